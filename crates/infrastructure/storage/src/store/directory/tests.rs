use serde_json::json;

use testkit::temp_dir::TempDir;

use super::super::conformance;
use super::*;

fn names(directory: &Path) -> Vec<String> {
    let entries =
        fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry"));
    let mut names: Vec<_> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[tokio::test]
async fn directory_store_passes_conformance_suite() {
    let directory = TempDir::create("store").expect("a folder");
    let root = directory.0.join("not/there/yet");
    conformance::run_suite(&DirectoryStore::new(&root), &DirectoryStore::new(&root)).await;
}

#[test]
fn reads_do_not_create_store_directory() {
    let directory = TempDir::create("store").expect("a folder");
    let store = DirectoryStore::new(directory.0.join("state"));
    assert_eq!(store.list_blocking("").expect("a list"), []);
    assert_eq!(store.get_blocking("a").expect("an answer"), None);
    store.delete_blocking("a", WriteCondition::Any).expect("deleted already");
    assert_eq!(names(&directory.0), [""; 0]);
}

/// Files like this one are read by every later release.
#[test]
fn store_reads_and_writes_file_format_version_1() {
    let directory = TempDir::create("store").expect("a folder");
    let store = DirectoryStore::new(&directory.0);
    fs::create_dir(directory.0.join("certificates")).expect("a directory");
    let path = directory.0.join("certificates/%2a.example.com.json");
    let text =
        "{\n  \"format\": 1,\n  \"version\": 7,\n  \"value\": {\n    \"key\": \"k\"\n  }\n}\n";
    fs::write(&path, text).expect("a written file");
    let found =
        store.get_blocking("certificates/*.example.com").expect("an answer").expect("an object");
    assert_eq!((found.version, found.value), (7, json!({"key": "k"})));
    let version = store
        .put_blocking("certificates/*.example.com", json!({"key": "k"}), WriteCondition::Version(7))
        .expect("a stored object");
    assert_eq!(version, 8);
    let written = fs::read_to_string(&path).expect("a file");
    assert_eq!(written, text.replace('7', "8"));
}

#[cfg(unix)]
#[test]
fn stored_files_have_owner_only_permissions() {
    use std::os::unix::fs::PermissionsExt;

    let directory = TempDir::create("store").expect("a folder");
    let store = DirectoryStore::new(directory.0.join("state"));
    store
        .put_blocking("accounts/ca", json!("secret"), WriteCondition::Any)
        .expect("a stored object");
    let mode = |path: &str| {
        let metadata = fs::metadata(directory.0.join(path)).expect("a file");
        metadata.permissions().mode() & 0o777
    };
    assert_eq!(mode("state/accounts"), 0o700);
    assert_eq!(mode("state/accounts/ca.json"), 0o600);
    assert_eq!(mode("state/.revision"), 0o600);
}

#[test]
fn corrupt_file_is_quarantined_and_others_still_load() {
    let directory = TempDir::create("store").expect("a folder");
    let store = DirectoryStore::new(&directory.0);
    for key in ["a", "b"] {
        store.put_blocking(key, json!(key), WriteCondition::Any).expect("a stored object");
    }
    for text in ["", "{\"format\": 1, \"ver"] {
        fs::write(directory.0.join("a.json"), text).expect("a written file");
        let keys: Vec<_> =
            store.list_blocking("").expect("a list").into_iter().map(|it| it.key).collect();
        assert_eq!(keys, ["b"]);
    }
    assert_eq!(
        names(&directory.0),
        [".revision", "a.damaged-1", "a.damaged-2", "b.json"],
        "nothing is deleted"
    );
    store.put_blocking("a", json!(1), WriteCondition::Absent).expect("a new object");
}

#[test]
fn newer_format_files_are_not_overwritten() {
    let directory = TempDir::create("store").expect("a folder");
    let store = DirectoryStore::new(&directory.0);
    let text = "{\"format\": 2, \"something\": \"else\"}";
    fs::write(directory.0.join("a.json"), text).expect("a written file");
    let refused =
        store.put_blocking("a", json!(1), WriteCondition::Any).expect_err("not understood");
    assert!(
        refused.to_string().contains("was written by a later release of Ferrovia"),
        "{refused}"
    );
    assert!(matches!(store.get_blocking("a"), Err(StoreError::Newer { format: 2, .. })));
    assert_eq!(fs::read_to_string(directory.0.join("a.json")).expect("a file"), text);
}

#[test]
fn a_write_that_fails_leaves_the_old_object() {
    let directory = TempDir::create("store").expect("a folder");
    let store = DirectoryStore::new(&directory.0);
    store.put_blocking("a", json!(1), WriteCondition::Any).expect("a stored object");
    // In the way of the new file.
    fs::create_dir(directory.0.join("a.new")).expect("a directory");
    assert!(matches!(
        store.put_blocking("a", json!(2), WriteCondition::Any),
        Err(StoreError::Io { .. })
    ));
    assert_eq!(store.get_blocking("a").expect("an answer").expect("an object").value, json!(1));
    fs::remove_dir(directory.0.join("a.new")).expect("a removed directory");
    // Left by a process that was killed.
    fs::write(directory.0.join("a.new"), "{\"form").expect("a written file");
    store.put_blocking("a", json!(3), WriteCondition::Any).expect("a stored object");
    assert_eq!(store.get_blocking("a").expect("an answer").expect("an object").value, json!(3));
}
