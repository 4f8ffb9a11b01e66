use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use serde_json::json;
use testkit::temp_dir::TempDir;

use super::archive::{ArchiveWriter, FileContent, MANIFEST_NAME, Manifest};
use super::*;

const LOGOUT: &str = "00000000 {\"key\":\"sessions/a\",\"value\":1}\n";
const DRAIN: &str = "00000000 {\"key\":\"nodes/a\",\"value\":1}\n";
/// Names that the file provider reads, but the editor may not write.
const SERVED_NAMES: [&str; 7] = [
    "dynamic/*.example.org.yml",
    "dynamic/.hidden/a.yaml",
    "dynamic/.yml",
    "dynamic/Shop.YML",
    "dynamic/a\\b?.Toml",
    "dynamic/app:8080.yml",
    "dynamic/lost+found/a.yml",
];

fn layout(root: &TempDir) -> NodeLayout {
    layout_with_provider(root, json!({"directory": root.join("dynamic")}))
}

fn layout_with_provider(root: &TempDir, provider: serde_json::Value) -> NodeLayout {
    let acme = |name| json!({"acme": {"storage": root.path_string(name), "tlsChallenge": {}}});
    let settings = json!({
        "dataDir": root.join("data"),
        "providers": {"file": provider},
        "api": {"editor": {"folder": root.join("dynamic")}},
        "certificatesResolvers": {"a": acme("tls/a.json"), "b": acme("tls/a.json"), "c": acme("many/")},
    });
    let outside = TempDir::new("backup");
    let flag = format!("--configFile={}", outside.write("static.yml", settings.to_string()));
    let configuration = config::load_static::load(&[flag], &[]).configuration.expect("settings");
    NodeLayout::new(&configuration, Some(&root.join("dynamic/static.yml"))).expect("a layout")
}

fn node() -> TempDir {
    let files = [
        ("data/editor/users.json", "users"),
        ("data/journal/1.log1", DRAIN),
        ("dynamic/sites/a.yml", "a"),
        (&format!("dynamic/{}.yml", "long".repeat(50)), "long"),
        ("tls/a.json", "{}"),
        ("many/account.json", "account"),
        (&format!("many/ab/{}.json", "ab".repeat(32)), "certificate"),
    ];
    TempDir::with_files("backup", &files)
}

fn back_up(root: &TempDir) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_backup(&layout(root), &mut bytes).expect("a backup");
    bytes
}

fn walk(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.flat_map(|it| [vec![it.path()], walk(&it.path())].concat()).collect()
}

/// Returns the text files, which excludes backups.
fn contents(root: &Path) -> BTreeMap<PathBuf, String> {
    let read =
        |it: &PathBuf| Some((it.strip_prefix(root).ok()?.into(), fs::read_to_string(it).ok()?));
    walk(root).iter().filter_map(read).collect()
}

fn restore_to_new_machine(backup: &[u8]) -> TempDir {
    let target = TempDir::new("backup");
    restore(&layout(&target), backup, None).expect("a restore");
    target
}

#[track_caller]
fn check_refused(target: &TempDir, backup: &[u8], expected: &str) {
    let before = (walk(target), contents(target));
    let error = restore(&layout(target), backup, None).expect_err("a refusal");
    assert!(format!("{error:#}").contains(expected), "{error:#}");
    assert_eq!((walk(target), contents(target)), before);
}

fn craft(manifest: &Manifest, names: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = ArchiveWriter::new(&mut bytes, manifest).expect("an archive");
    names.iter().for_each(|it| writer.add(it, &FileContent::private(Vec::new())).expect("a file"));
    writer.finish().expect("an archive");
    bytes
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("gzip")
}

#[test]
fn restore_on_a_new_machine_copies_only_state_files() {
    let source = node();
    let expected = contents(&source);
    for name in ["data/www/a", "data/setup-link", "dynamic/static.yml", "dynamic/..data/a.yml"] {
        source.write(name, "other");
    }
    source.write("data/journal/1.log1", format!("{DRAIN}half a line"));
    assert_eq!(contents(&restore_to_new_machine(&back_up(&source))), expected);
}

#[test]
fn backup_in_format_version_1_can_be_restored() {
    let restored = restore_to_new_machine(include_bytes!("../testdata/format-1.tar.gz"));
    assert_eq!(contents(&restored), contents(&node()));
}

#[test]
fn backup_has_every_file_that_the_provider_reads() {
    let source = node();
    SERVED_NAMES.iter().for_each(|name| _ = source.write(name, "site"));
    source.write(format!("dynamic/{}.yml", "a".repeat(251)), "site");
    assert_eq!(contents(&restore_to_new_machine(&back_up(&source))), contents(&source));
}

#[test]
fn backup_includes_only_the_dynamic_config_named_by_the_filename_option() {
    let single = |root: &TempDir| {
        layout_with_provider(root, json!({"filename": root.join("dynamic/routes.json")}))
    };
    let source = node();
    let target = TempDir::new("backup");
    source.write("dynamic/routes.json", "{}");
    let mut backup = Vec::new();
    write_backup(&single(&source), &mut backup).expect("a backup");
    restore(&single(&target), &backup, None).expect("a restore");
    assert_eq!(walk(&target.join("dynamic")), [target.join("dynamic/routes.json")]);
}

#[test]
fn file_with_newline_or_non_utf8_name_warns_and_survives_restore() {
    let root = node();
    let complete = back_up(&root);
    let names = [&b"a\nb.yml"[..], b"m\xfcller.yml"];
    let paths = names.map(|name| root.join("dynamic").join(OsStr::from_bytes(name)));
    paths.iter().for_each(|path| fs::write(path, "site").expect("a file"));
    let saved = write_backup(&layout(&root), Vec::new()).expect("a backup");
    let restored = restore(&layout(&root), &complete, None).expect("a restore");
    for warnings in [saved.warnings, restored.warnings] {
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].contains(r"a\nb.yml") && warnings[1].contains(r"m\xFCller.yml"));
    }
    assert!(paths.iter().all(|path| path.exists()));
}

#[test]
fn restore_deletes_files_added_after_the_backup_and_undo_recovers_them() {
    let root = node();
    let backup = back_up(&root);
    SERVED_NAMES.iter().for_each(|name| _ = root.write(name, "site"));
    let before = contents(&root);
    let report = restore(&layout(&root), &backup, None).expect("a restore");
    assert_eq!((contents(&root), report.warnings), (contents(&node()), Vec::new()));
    restore(&layout(&root), &fs::read(report.replaced).expect("a file"), None).expect("an undo");
    assert_eq!(contents(&root), before);
}

#[test]
fn restore_keeps_and_warns_about_files_the_old_backup_format_omitted() {
    let root = node();
    let paths = SERVED_NAMES.map(|name| root.write(name, "site"));
    let expected = contents(&root);
    root.write("dynamic/newer.yml", "site");
    let backup = include_bytes!("../testdata/format-1.tar.gz");
    let report = restore(&layout(&root), backup, None).expect("a restore");
    assert_eq!(contents(&root), expected);
    let kept = paths.map(|path| format!("{path} is not in the backup, and was kept"));
    assert_eq!(report.warnings, kept);
}

#[test]
fn retried_restore_keeps_and_warns_about_files_changed_since_the_failed_attempt() {
    let root = node();
    let backup = back_up(&root);
    root.write("dynamic/changed.yml", "saved");
    let obstacle = root.join("tls/.a.json.next");
    fs::create_dir(&obstacle).expect("a directory");
    assert!(restore(&layout(&root), &backup, None).is_err());
    fs::remove_dir(obstacle).expect("a removal");
    let paths = ["dynamic/added.yml", "dynamic/changed.yml"].map(|name| root.write(name, "new"));
    let report = restore(&layout(&root), &backup, None).expect("a restore");
    assert!(paths.iter().all(|path| Path::new(path).exists()));
    assert_eq!(report.warnings.len(), 2);
}

#[test]
fn an_interrupted_restore_blocks_the_node_and_can_be_repeated_and_undone() {
    let root = node();
    let (backup, old, layout) = (back_up(&root), contents(&root), layout(&root));
    root.write("dynamic/new.yml", "new");
    root.write("tls/a.json", "{\"new\": {}}");
    let inode = || root.join("tls/a.json").metadata().expect("a file").ino();
    let (new, before) = (contents(&root), inode());
    // It cannot be removed like a file.
    let obstacle = root.join("tls/.a.json.next");
    fs::create_dir(&obstacle).expect("a directory");
    assert!(restore(&layout, &backup, None).is_err());
    assert!(DataDirLock::shared(&layout.data_dir).is_err());
    fs::remove_dir(obstacle).expect("a removal");
    let report = restore(&layout, &backup, None).expect("a restore");
    assert_eq!((contents(&root), inode()), (old, before));
    restore(&layout, &fs::read(report.replaced).expect("a file"), None).expect("an undo");
    assert_eq!(contents(&root), new);
}

#[test]
fn restore_keeps_logouts_but_discards_drains_recorded_after_the_backup() {
    let root = node();
    let backup = back_up(&root);
    root.write("data/journal/1.log1", [DRAIN, LOGOUT, DRAIN].concat());
    restore(&layout(&root), &backup, None).expect("a restore");
    let mut segments = Vec::from_iter(contents(&root.join("data/journal")).into_values());
    segments.sort();
    assert_eq!(segments, [DRAIN, LOGOUT]);
}

#[test]
fn backup_taken_after_a_crash_includes_the_pending_file_writes() {
    let (root, expected) = (node(), node());
    let staged = json!([
        {"path": root.join("dynamic/b.yml"), "beside": root.write("dynamic/.#b", "b")},
        {"path": root.join("dynamic/sites/a.yml"), "beside": null},
    ]);
    root.write(
        "data/editor/pending.json",
        json!({"format": 1, "version": 1, "value": staged}).to_string(),
    );
    root.write("tls/.a.json.next", "{}");
    root.write("tls/a.json", "{");
    expected.write("dynamic/b.yml", "b");
    expected.remove("dynamic/sites/a.yml");
    assert_eq!(contents(&restore_to_new_machine(&back_up(&root))), contents(&expected));
}

#[test]
fn concurrent_journal_compaction_loses_no_record() {
    let root = node();
    let layout = layout(&root);
    std::thread::scope(|scope| {
        let compactions = scope.spawn(|| {
            for number in 1..500 {
                let new = root.write("data/journal/next.new", DRAIN);
                let path = root.join(format!("data/journal/{}.log1", number + 1));
                fs::rename(new, path).expect("a segment");
                root.remove(format!("data/journal/{number}.log1"));
            }
        });
        while !compactions.is_finished() {
            let mut segments = journal::open_segments(&layout).expect("segments");
            assert_eq!(segments[0].read().expect("lines").bytes, DRAIN.as_bytes());
        }
    });
}

#[test]
fn truncated_or_bit_flipped_backup_is_rejected_or_yields_the_original_files() {
    let read = |bytes: &[u8]| {
        let mut all = Vec::new();
        let visit = |name, content| {
            all.push((name, content));
            Ok(())
        };
        archive::read(bytes, visit).ok().map(|_| all)
    };
    let (backup, mut random) = (back_up(&node()), fastrand::Rng::with_seed(1));
    let expected = read(&backup).expect("files");
    for position in 0..backup.len() {
        assert_eq!(read(&backup[..position]), None, "{position}");
        let mut damaged = backup.clone();
        damaged[position] ^= 1 << random.u8(..8);
        assert!(read(&damaged).is_none_or(|it| it == expected), "{position}");
    }
}

#[test]
fn invalid_backups_change_nothing() {
    let (backup, target) = (back_up(&node()), TempDir::new("backup"));
    check_refused(&target, b"", "not a Ferrovia backup");
    check_refused(&target, &[&backup[..], b"more"].concat(), "damaged");
    let mut tar = Vec::new();
    flate2::read::GzDecoder::new(&*backup).read_to_end(&mut tar).expect("an archive");
    let position = tar.windows(7).position(|it| it == b"nodes/a").expect("the journal");
    tar[position] ^= 1;
    check_refused(&target, &gzip(&tar), "checksums differ");

    let resolvers = ["a", "b", "c", "d"].map(|it| vec![it.to_owned()]).into();
    let valid = Manifest { format: 1, has_editor: true, resolvers, ..Manifest::default() };
    check_refused(&target, &craft(&Manifest { format: 2, ..valid.clone() }, &[]), "later release");
    check_refused(&target, &craft(&Manifest { is_data_node: true, ..valid.clone() }, &[]), "role");
    for (names, expected) in [
        (&["data/www/index.html"][..], "does not know"),
        (&["data/editor/pending.json"], "does not know"),
        (&["data/journal/1.log2"], "does not know"),
        (&["files/run.sh"], "set providers.file"),
        (&["files/..data/a.yml"], "set providers.file"),
        (&["files/a.yml", "files/a.yml/b.yml"], "invalid path"),
        (&["acme/0/acme.json", "acme/1/acme.json"], "several files"),
        (&["acme/2/acme.json"], "must be a file"),
        (&["acme/3/acme.json"], "configure the resolver d"),
    ] {
        check_refused(&target, &craft(&valid, names), expected);
    }
    for (name, kind, expected) in [
        ("data/editor/../../a", tar::EntryType::Regular, "invalid path"),
        (&target.path_string("a"), tar::EntryType::Regular, "invalid path"),
        ("files/a.yml", tar::EntryType::Symlink, "not a regular file"),
        ("files/a.yml", tar::EntryType::Link, "not a regular file"),
    ] {
        let (mut builder, text) = (tar::Builder::new(Vec::new()), json!(valid).to_string());
        for (name, kind) in [(MANIFEST_NAME, tar::EntryType::Regular), (name, kind)] {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name.iter_mut().zip(name.bytes()).for_each(|(to, it)| *to = it);
            header.set_entry_type(kind);
            header.set_mode(0o600);
            header.set_size(text.len() as u64);
            header.set_cksum();
            builder.append(&header, text.as_bytes()).expect("an entry");
        }
        check_refused(&target, &gzip(&builder.into_inner().expect("an archive")), expected);
    }
    target.write("dynamic/static.yml", "");
    check_refused(&target, &craft(&valid, &["files/static.yml"]), "static configuration");
    target.write("dynamic/other/b.yml", "");
    symlink("other", target.join("dynamic/sites")).expect("a link");
    check_refused(&target, &backup, "is a symlink");
}

#[test]
fn restore_as_root_sets_file_owner_and_rejects_symlink_to_another_users_files() {
    if !testkit::require_condition("root", system::effective_uid_gid().0 == 0) {
        return;
    }
    let give = |path: PathBuf, id| lchown(path, Some(id), Some(id)).expect("a new owner");
    let check = |root: &Path, id| {
        for path in walk(root) {
            let metadata = path.metadata().expect("a file");
            assert_eq!((metadata.uid(), metadata.gid()), (id, id), "{path:?}");
        }
    };
    let (source, target) = (node(), TempDir::new("backup"));
    give(source.join("data"), 4321);
    let backup = back_up(&source);
    check(&restore_to_new_machine(&backup), 4321);
    ["data", "dynamic"].iter().for_each(|it| fs::create_dir(target.join(it)).expect("a directory"));
    give(target.join("data"), 4322);
    restore(&layout(&target), &backup, None).expect("a restore");
    check(&target, 4322);
    restore(&layout(&target), &backup, "4323".parse().ok()).expect("a restore");
    assert_eq!(FileOwner::of_nearest(&target.join("data/restore")).uid, 4323);
    symlink(source.join("tls"), target.join("data/orders")).expect("a link");
    give(target.join("data/orders"), 4322);
    check_refused(&target, &backup, "a file of another user");
}
