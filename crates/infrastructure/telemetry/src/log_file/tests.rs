use std::fs::Permissions;
use std::io::Read;
use std::os::unix::fs::{PermissionsExt, symlink};

use testkit::temp_dir::TempDir;

use super::cleanup::clean_up;
use super::*;

const TINY: Rotation =
    Rotation { bytes_max: 10, age_days_max: None, backups_max: None, compresses_backups: false };

fn directory(name: &str) -> (TempDir, PathBuf) {
    let directory = TempDir::create(name).expect("a directory");
    let log = directory.0.join("access.log");
    (directory, log)
}

fn write(file: &mut LogFile, lines: &[&str]) {
    for line in lines {
        file.write_all(line.as_bytes()).expect("written");
    }
}

/// Returns the contents of the backups and of the file itself.
fn contents(log: &Path) -> Vec<String> {
    let read = |backup: &Backup| {
        let mut text = String::new();
        backup.open().and_then(|mut lines| lines.read_to_string(&mut text)).expect("readable");
        text
    };
    let backups = Backup::list(log).expect("a listing");
    backups.iter().map(read).chain(fs::read_to_string(log).ok()).collect()
}

fn names(directory: &TempDir) -> Vec<String> {
    let entries = fs::read_dir(&directory.0).expect("a listing").flatten();
    let mut names: Vec<_> = entries.map(|it| it.file_name().display().to_string()).collect();
    names.sort();
    names
}

#[test]
fn log_rotation_is_off_by_default_and_uses_100_mib_if_enabled_without_max_size() {
    assert_eq!(Rotation::new(0, 0, 0, false), None);
    assert_eq!(Rotation::new(-1, -1, -1, false), None);
    assert_eq!(Rotation::new(0, 0, 3, false).map(|it| it.bytes_max), Some(100 << 20));
    assert_eq!(Rotation::new(i64::MAX, 0, 0, false).map(|it| it.bytes_max), Some(u64::MAX));
}

#[test]
fn a_full_file_is_rotated_and_keeps_its_permissions() {
    let (_directory, log) = directory("log-rotation");
    fs::write(&log, "old\n").expect("written");
    fs::set_permissions(&log, Permissions::from_mode(0o660)).expect("permissions");
    let mut file = LogFile::open(&log, Some(TINY)).expect("a file");
    write(&mut file, &["12345\n", "a\n", "longer than the limit\n", "b\n"]);
    assert_eq!(contents(&log), ["old\n12345\n", "a\n", "longer than the limit\n", "b\n"]);
    assert_eq!(fs::metadata(&log).expect("a file").mode() & 0o777, 0o660);
}

#[test]
fn two_writers_lose_no_line() {
    let (_directory, log) = directory("log-two-writers");
    let rotation = Rotation { bytes_max: 1000, compresses_backups: true, ..TINY };
    thread::scope(|scope| {
        for line in ["from one\n", "from two\n"] {
            let mut file = LogFile::open(&log, Some(rotation)).expect("a file");
            scope.spawn(move || write(&mut file, &[line; 1000]));
        }
    });
    clean_up(&log, rotation, OffsetDateTime::now_utc()).expect("compressed");
    let contents = contents(&log);
    assert_eq!(contents.concat().matches("from one\n").count(), 1000);
    assert_eq!(contents.concat().matches("from two\n").count(), 1000);
    assert!(contents.iter().all(|text| text.len() <= 1000));
}

#[test]
fn symlinked_log_file_is_not_rotated() {
    let (directory, log) = directory("log-link");
    symlink("target", &log).expect("a link");
    write(&mut LogFile::open(&log, Some(TINY)).expect("a file"), &["12345678\n", "12345678\n"]);
    assert_eq!(names(&directory), ["access.log", "target"]);
    assert_eq!(contents(&log), ["12345678\n12345678\n"]);
}

#[test]
fn cleanup_touches_only_its_own_backups() {
    let (directory, log) = directory("log-cleanup");
    let unrelated = [
        "access-+020-01-01T00-00-00.000.log",
        "access-2020-01-01T00-00-00.000.log.bak",
        "access-2020-01-01T00-00-00.000.txt",
        "access-2020-13-01T00-00-00.000.log",
        "access-api-2020-01-01T00-00-00.000.log",
        "access.log.1",
    ];
    let own = [
        "access-2026-01-01T00-00-00.000.log.gz",
        "access-2026-01-08T00-00-00.000.log",
        "access-2026-01-08T00-00-00.000.log.gz.tmp",
        "access-2026-01-09T00-00-00.000.log",
        "access-2026-01-09T00-00-00.000.log.gz",
    ];
    for name in unrelated.iter().chain(&own) {
        fs::write(directory.0.join(name), name).expect("written");
    }
    // 2026-01-10.
    let now = OffsetDateTime::from_unix_timestamp(1_768_003_200).expect("a time");
    let check = |rotation: Rotation, kept: &[&str]| {
        clean_up(&log, rotation, now).expect("cleaned up");
        let mut expected = [&unrelated[..], kept].concat();
        expected.sort_unstable();
        assert_eq!(names(&directory), expected);
    };
    check(Rotation { age_days_max: Some(i64::MAX), backups_max: Some(3), ..TINY }, &own);
    check(Rotation { age_days_max: Some(7), ..TINY }, &own[1..]);
    check(
        Rotation { compresses_backups: true, ..TINY },
        &["access-2026-01-08T00-00-00.000.log.gz", own[4]],
    );
    assert_eq!(contents(&log), [own[1], own[3]]);
    check(Rotation { backups_max: Some(1), ..TINY }, &own[4..]);
}
