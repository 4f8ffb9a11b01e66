//! Classifies the files given on the command line.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use config::decode::schema::{OptionTree, list_options};
use config::located_tree::ConfigTreeNode;
use config::parse::{self, FileFormat};
use config::static_config::StaticConfiguration;
use kubernetes::Manifests;

/// Input files, grouped by kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InputFiles {
    /// Compose and stack files.
    pub(crate) compose: Vec<PathBuf>,
    /// Dynamic configuration for the `file` provider.
    pub(crate) dynamic: Vec<PathBuf>,
    /// The directories in which files of `dynamic` were found.
    pub(crate) dynamic_directories: Vec<PathBuf>,
    /// The path that the one file in `dynamic` will have.
    pub(crate) replaced: Option<PathBuf>,
    /// Consul service definitions.
    pub(crate) consul_services: Vec<PathBuf>,
    /// Kubernetes manifests; `-` is standard input.
    pub(crate) manifests: Vec<PathBuf>,
    /// Static configurations.
    pub static_configs: Vec<PathBuf>,
}

impl InputFiles {
    /// Groups files and directories by kind. Also returns the operands that are of no known kind.
    pub fn classify(operands: &[String]) -> (Self, Vec<String>) {
        let (mut named, mut others) = (Self::default(), Vec::new());
        for argument in operands {
            if argument == "-" {
                named.manifests.push(PathBuf::from(argument));
                continue;
            }
            let dir = Path::new(argument);
            let inside = if dir.is_dir() { find_manifests(dir) } else { Vec::new() };
            if !inside.is_empty() {
                named.manifests.extend(inside);
                continue;
            }
            let inside = find_dynamic_files(dir);
            if !inside.is_empty() {
                named.dynamic.extend(inside);
                named.dynamic_directories.push(dir.to_owned());
                continue;
            }
            let name = argument.to_lowercase();
            if !EXTENSIONS.iter().any(|end| name.ends_with(end)) {
                // Deployment tools validate a temporary file, whose name has no such extension.
                match dir.is_file() && Kind::detect(dir) == Kind::Dynamic {
                    true => named.dynamic.push(dir.to_owned()),
                    false => others.push(argument.clone()),
                }
                continue;
            }
            let path = PathBuf::from(argument);
            if is_manifest(&path) {
                named.manifests.push(path);
                continue;
            }
            if name.ends_with(".json") {
                named.consul_services.push(path);
                continue;
            }
            match Kind::detect(&path) {
                Kind::Compose => named.compose.push(path),
                Kind::Dynamic => named.dynamic.push(path),
                Kind::Static => named.static_configs.push(path),
            }
        }
        (named, others)
    }

    /// Returns one dynamic file of any name, which is to be installed as `replaced`.
    pub fn for_replacement(candidate: &str, replaced: &str) -> Self {
        Self { dynamic: vec![candidate.into()], replaced: Some(replaced.into()), ..Self::default() }
    }

    /// Returns `true` if any file replaces a provider's input.
    pub fn has_provider_files(&self) -> bool {
        !(self.compose.is_empty()
            && self.dynamic.is_empty()
            && self.consul_services.is_empty()
            && self.manifests.is_empty())
    }

    /// Formats those files for display.
    pub(crate) fn format_names(&self) -> String {
        let files = self.compose.iter().chain(&self.dynamic).chain(&self.consul_services);
        let name = |file: &PathBuf| match file.to_str() {
            Some("-") => "standard input".to_owned(),
            _ => file.display().to_string(),
        };
        let names: Vec<String> = files.chain(&self.manifests).map(name).collect();
        match &names[..] {
            [_, _, _, _, ..] => format!("{} files", names.len()),
            _ => names.join(", "),
        }
    }
}

/// Returns `true` for a Compose file.
pub(crate) fn is_compose(path: &Path) -> bool {
    Kind::detect(path) == Kind::Compose
}

fn is_manifest(path: &Path) -> bool {
    fs::read(path).is_ok_and(|bytes| Manifests::is_manifest(&util::text::decode(&bytes).text))
}

/// Returns all manifests below a directory, sorted by name.
fn find_manifests(dir: &Path) -> Vec<PathBuf> {
    let mut found = find_files(dir, &["yml", "yaml", "json"]);
    found.retain(|path| is_manifest(path));
    found
}

/// Returns the dynamic configuration files below a directory, or none if it also holds other kinds
/// of configuration.
fn find_dynamic_files(dir: &Path) -> Vec<PathBuf> {
    let found = if dir.is_dir() { find_files(dir, &["yml", "yaml", "toml"]) } else { Vec::new() };
    let are_dynamic = found.iter().all(|path| Kind::detect(path) == Kind::Dynamic);
    if are_dynamic { found } else { Vec::new() }
}

/// Returns the files with these extensions below a directory, sorted by name.
fn find_files(dir: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![dir.to_owned()];
    while let Some(dir) = folders.pop() {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        for entry in entries {
            let path = entry.path();
            let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
            match entry.file_type() {
                Ok(kind) if kind.is_dir() && !is_hidden => folders.push(path),
                // A symlink could form a loop.
                Ok(kind) if kind.is_symlink() && path.is_dir() => {}
                _ => found.push(path),
            }
        }
    }
    found.retain(|path| {
        let end = path.extension().and_then(|end| end.to_str()).unwrap_or_default();
        extensions.contains(&end.to_lowercase().as_str())
    });
    found.sort();
    found
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Compose,
    Dynamic,
    Static,
}

impl Kind {
    fn detect(path: &Path) -> Self {
        let name = path.display().to_string();
        let format = FileFormat::from_file_name(&name).unwrap_or(FileFormat::Yaml);
        let fallback = if format == FileFormat::Toml { Self::Dynamic } else { Self::Compose };
        let Ok(bytes) = fs::read(path) else { return fallback };
        let is_called_compose = name.to_lowercase().contains("compose");
        let text = util::text::decode(&bytes).text;
        let keys: Vec<String> = match parse::parse(&text, &name, format) {
            Ok(root) if root.entries().iter().any(|(_, node)| is_compose_v1_service(node)) => {
                return Self::Compose;
            }
            Ok(root) => root.entries().iter().map(|(key, _)| key.text.clone()).collect(),
            // A template is not valid YAML until it is rendered.
            Err(_) => text.lines().filter_map(top_level_key).map(str::to_owned).collect(),
        };
        let has = |names: &[&str]| {
            keys.iter().any(|key| names.iter().any(|name| key.eq_ignore_ascii_case(name)))
        };
        match () {
            () if has(&["services", "include"]) => Self::Compose,
            () if has(&MAIN_STATIC_SECTIONS) => Self::Static,
            () if has(&["http", "tcp", "udp", "tls"]) => Self::Dynamic,
            () if keys.iter().any(|key| STATIC_SCHEMA.child(key).is_some()) => Self::Static,
            // The `file` provider accepts files that contain only comments.
            () if keys.is_empty() && !is_called_compose => Self::Dynamic,
            () => fallback,
        }
    }
}

/// Returns `true` if a node is a service in the Compose v1 format.
fn is_compose_v1_service(node: &ConfigTreeNode) -> bool {
    node.child("image").is_some() || node.child("build").is_some()
}

/// Returns the top-level key that starts a line: `http:` or `[http.routers]`.
fn top_level_key(line: &str) -> Option<&str> {
    let line = line.trim_start_matches('[');
    let end = line.find(|letter: char| !letter.is_alphanumeric())?;
    Some(&line[..end]).filter(|key| !key.is_empty())
}

/// The recognized file extensions.
const EXTENSIONS: [&str; 4] = [".yml", ".yaml", ".toml", ".json"];
static STATIC_SCHEMA: LazyLock<OptionTree> =
    LazyLock::new(|| OptionTree::new(&list_options::<StaticConfiguration>()));
/// The static sections that decide the kind of a file even if it has dynamic ones too.
const MAIN_STATIC_SECTIONS: [&str; 12] = [
    "entryPoints",
    "providers",
    "certificatesResolvers",
    "authSources",
    "api",
    "log",
    "accessLog",
    "metrics",
    "tracing",
    "ping",
    "serversTransport",
    "global",
];

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;

    fn check(args: &[&str], files: &[&str], others: &[&str]) {
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        let (named, rest) = InputFiles::classify(&args);
        assert_eq!(named.compose, files.iter().map(PathBuf::from).collect::<Vec<_>>(), "{args:?}");
        assert_eq!(rest, others, "{args:?}");
    }

    #[test]
    fn arguments_without_a_config_extension_are_not_treated_as_files() {
        check(&["a.yml", "b.yaml"], &["a.yml", "b.yaml"], &[]);
        check(&["stack", "a.yml"], &["a.yml"], &["stack"]);
    }

    #[test]
    fn file_kind_is_detected_from_content() {
        let dir = TempDir::create("named").expect("a folder");
        let check = |name: &str, text: &str, expected: Kind| {
            let path = dir.0.join(name);
            fs::write(&path, text).expect("a file");
            assert_eq!(Kind::detect(&path), expected, "{text}");
        };
        check("a.yml", "services: {http: {image: a}}", Kind::Compose);
        check("a.yml", "http:\n  image: a\n", Kind::Compose);
        check("a.yml", "include: [b.yml]", Kind::Compose);
        check("a.yml", "http: {routers: {}}", Kind::Dynamic);
        check("a.yml", "http:\n{{ range $i := .x }}\n  a: {{ $i }}\n{{ end }}\n", Kind::Dynamic);
        check("a.toml", "[[tls.certificates]]\ncertFile = 'a'\n", Kind::Dynamic);
        check("a.yml", "", Kind::Dynamic);
        check("a.yml", "# http:\n#   routers: {}\n", Kind::Dynamic);
        check("compose.yml", "# services:\n", Kind::Compose);
        check("a.yml", "entryPoints: {}\nhttp: {}\n", Kind::Static);
        check("a.toml", "[providers.file]\ndirectory = 'a'\n", Kind::Static);
    }

    #[test]
    fn directory_argument_expands_to_its_dynamic_files() {
        let dir = TempDir::create("named-folder").expect("a folder");
        let write = |name: &str, text: &str| fs::write(dir.0.join(name), text).expect("a file");
        write("b.yml", "http: {}");
        write("a.toml", "[http]");
        write("notes.txt", "");
        let path = dir.0.display().to_string();
        let (named, others) = InputFiles::classify(std::slice::from_ref(&path));
        assert_eq!(named.dynamic, [dir.0.join("a.toml"), dir.0.join("b.yml")]);
        assert!(others.is_empty());
        // Nobody knows which of them is meant.
        write("compose.yml", "services: {}");
        assert_eq!(InputFiles::classify(std::slice::from_ref(&path)).1, [path]);
    }
}
