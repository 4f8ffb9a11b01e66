//! Fuzzes the import of other proxies' configurations. It must not panic, and its output must parse.
#![no_main]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::LazyLock;

use import::{ImportOptions, SourceFiles, SourceFormat, import};
use libfuzzer_sys::fuzz_target;

/// A per-process in-memory directory, so that includes can resolve only to the input itself.
static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
    let folder = PathBuf::from(format!("/dev/shm/fuzz-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    folder
});

fuzz_target!(|input: (u8, &str)| {
    let (kind, text) = input;
    let format = match kind % 3 {
        0 => SourceFormat::Haproxy,
        1 => SourceFormat::Nginx,
        _ => SourceFormat::Caddy,
    };
    std::fs::write(FOLDER.join("main"), text).expect("a file");
    let files = RefCell::new(SourceFiles::new(&FOLDER, BTreeMap::new()));
    let hash_password = |_: &str| Some("$apr1$salt$hash".to_owned());
    let settings = ImportOptions {
        main_file: "/main",
        more_files: &[],
        format: Some(format),
        output_dir: "/etc/new",
        is_simple: false,
        hash_password,
        generate_password: || None,
    };
    if let Ok(imported) = import(&settings, &files) {
        for written in imported.files {
            if written.path.ends_with(".yml") {
                let text = match written.path.starts_with("dynamic/") {
                    true => template::render("new", &written.text).expect("a valid template"),
                    false => written.text,
                };
                let read = config::parse::parse(&text, "new", config::parse::FileFormat::Yaml);
                assert!(read.is_ok(), "{text}");
            }
        }
    }
});
