//! Exports every option of the schema that can name a file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use config::decode::json::decode;
use config::decode::schema::{OptionInfo, OptionKind, list_options};
use config::dynamic::Configuration;
use config::secret_resource_refs::StringOptionKind as Role;
use registry::MiddlewareAndServiceFactory;
use serde_json::json;
use testkit::json_merge::option_patch;
use testkit::temp_dir::TempDir;

use super::export::FileEmbedder;
use super::{ExportedProviderConfig, encode_providers};

/// The ends of the options whose files are not exported.
const NOT_EXPORTED: &[&str] = &[
    // Each node has its own, as `docs/data-nodes.md` says.
    "errors.file",
    "files.root",
    "statiq.root",
    // Names below such a root.
    "indexFiles",
    "tryFiles",
    // A path on the upstream.
    "fastcgi.root",
    // Ferrovia ignores these.
    "logFilePath",
    "redisCachePasswordFile",
];

#[test]
fn every_referenced_file_reaches_data_nodes() {
    let directory = TempDir::new("file-options");
    let mut options = list_options::<Configuration>();
    options.retain(|it| it.role != Role::None && (takes_path(it) || it.allows_reference));
    options.retain(|it| !NOT_EXPORTED.iter().any(|end| it.path.ends_with(end)));
    assert!(options.iter().any(|it| it.path.ends_with("clientAuth.crlFiles")));
    let failure = |option: &OptionInfo| {
        check_export(option, &directory.0).err().map(|error| format!("{}: {error}", option.path))
    };
    let failures: Vec<String> = options.iter().filter_map(failure).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Also goes by the name, to find an option whose type does not declare its role.
fn takes_path(option: &OptionInfo) -> bool {
    let name = option.path.to_lowercase();
    let endings = ["file", "files", "filename", "filepath", "directory", ".root", "cas", ".ca"];
    endings.iter().any(|end| name.ends_with(end))
        || matches!(
            option.role,
            Role::FilePath
                | Role::DatabasePath
                | Role::FileOrContent
                | Role::FilePattern
                | Role::FolderPath
                | Role::RulesFolder
        )
}

fn check_export(option: &OptionInfo, directory: &Path) -> Result<(), String> {
    const MARKER: &str = "exported-content";
    let file = directory.join("file.conf");
    // This is also an account, in both formats of a users file.
    replace_with_same_time(&file, &format!("{MARKER}:realm:hash"));
    let path = if option.role == Role::RulesFolder { directory } else { &file };
    let path = path.display().to_string();
    let text = if takes_path(option) { path.clone() } else { format!("file:{path}") };
    let value = if option.kind == OptionKind::List { json!([text]) } else { json!(text) };
    let mut configuration: Configuration =
        decode(&option_patch(&option.path, "a", value)).map_err(|error| format!("{error:?}"))?;

    let mut files = FileEmbedder::new(&MiddlewareAndServiceFactory);
    files.embed(&mut configuration);
    let mut provider = ExportedProviderConfig { configuration, ..Default::default() };
    let copy = |name: &String| (name.clone(), PathBuf::from("/copy"));
    let copies: BTreeMap<_, _> = files.contents.keys().map(copy).collect();
    provider.remap_files(|_| &copies);
    let settings = json!(encode_providers(&[provider])).to_string();
    let is_copied = files.contents.values().any(|it| String::from_utf8_lossy(it).contains(MARKER));
    if !is_copied && !settings.contains(MARKER) {
        return Err("the content is not exported".to_owned());
    }
    if settings.contains(&path) {
        return Err("a data node would open the control node's path".to_owned());
    }

    replace_with_same_time(&file, "changed");
    // A change to one of these causes a new generation instead.
    if files.file_versions.are_current() && !option.path.starts_with("tls.certificates") {
        return Err("a change does not outdate the export".to_owned());
    }
    Ok(())
}

fn replace_with_same_time(file: &Path, content: &str) {
    let next = file.with_extension("next");
    fs::write(&next, content).expect("a file");
    let opened = fs::File::options().write(true).open(&next).expect("the file");
    opened.set_modified(UNIX_EPOCH).expect("a time");
    fs::rename(next, file).expect("a new version");
}
