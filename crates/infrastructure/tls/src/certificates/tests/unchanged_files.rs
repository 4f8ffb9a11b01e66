//! Which files a reload reads again.

use std::time::Duration;

use super::*;

/// Loads at a time that is so many seconds from now.
fn load_after(
    seconds: u64,
    config: &TlsConfiguration,
    previous: Option<&Arc<CertificateStore>>,
) -> Arc<CertificateStore> {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("a time") + Duration::from_secs(seconds);
    load::load(config, previous, now).0
}

#[test]
fn file_is_read_again_only_after_its_metadata_has_changed() {
    let (folder, authority) = (TempDir::new("unchanged-files"), TestCa::new("ca"));
    let [first, marker, renewed] = [(); 3].map(|()| authority.issue(&["a.test"]));
    let write = |issued: &TestCertificate| {
        let CertificateAndStores { cert_file, key_file, .. } = issued.to_config_entry();
        let (staged, path) = (folder.write("new", cert_file + &key_file), folder.path().join("a"));
        std::fs::rename(staged, &path).expect("a rename");
        configuration(vec![config_entry(&path.to_string_lossy(), "")])
    };
    let config = write(&first);
    let store = load_after(60, &config, None);
    check(&store, "a.test", Some(&first));

    // A load that read the file would not return this certificate.
    let marked = Arc::clone(load(vec![marker.to_config_entry()]).iter().next().expect("one"));
    store.loaded_files.lock().unwrap().values_mut().for_each(|it| *it = Arc::clone(&marked));
    let store = load_after(60, &config, Some(&store));
    check(&store, "a.test", Some(&marker));

    check(&load_after(60, &write(&renewed), Some(&store)), "a.test", Some(&renewed));
}

#[test]
fn metadata_is_not_trusted_right_after_a_change() {
    let folder = TempDir::new("recent-files");
    let path = folder.write("a", "");
    let changed_at = folder.path().join("a").metadata().and_then(|it| it.modified()).unwrap();
    let changed_at = changed_at.duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let is_trusted = |now| loaded_files::FilePairVersion::read(&path, &path, now).is_some();
    let [second, minute] = [1, 60].map(Duration::from_secs);
    let times = [changed_at - minute, changed_at + second, changed_at + minute];
    assert_eq!(times.map(is_trusted), [false, false, true]);
}
