//! Rules of ARCHITECTURE.md that neither the compiler nor clippy can check.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::cli_args::Options;
use crate::external_programs::workspace_root;
use crate::{code_maps, doc_links, import_cycles, text_decisions};

/// Checks crate dependencies, source files, recordings and documentation pages, and prints all
/// problems.
pub(crate) fn run(options: Options) -> Result<()> {
    options.finish()?;
    let root = workspace_root();
    let mut problems = Vec::new();
    let crates = find_crates(&root.join("crates"))?;
    check_rule_targets(&crates)?;
    check_crate_layers(&crates, &mut problems)?;
    check_rebuild_size(&crates, &mut problems)?;
    check_source_files(&root.join("crates"), &mut problems)?;
    check_middleware_fields(&crates, &mut problems)?;
    for directory in crates.values().filter(|it| !it.ends_with("xtask")) {
        import_cycles::check(directory, &mut problems)?;
    }
    for directory in crates.values() {
        code_maps::check(&root, directory, &mut problems)?;
    }
    check_recordings(&root.join("scenarios"), &mut problems)?;
    doc_links::check(&root, &mut problems)?;
    for problem in &problems {
        println!("{problem}");
    }
    match problems.len() {
        0 => Ok(()),
        count => bail!("{count} problems"),
    }
}

/// The directory of each crate, by name.
type Crates = BTreeMap<String, PathBuf>;

fn find_crates(directory: &Path) -> Result<Crates> {
    let mut crates = Crates::new();
    for path in list_dir(directory)?.into_iter().filter(|path| path.is_dir()) {
        if path.join("Cargo.toml").exists() {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            crates.insert(name, path);
        } else {
            crates.extend(find_crates(&path)?);
        }
    }
    Ok(crates)
}

/// Fails if a rule names a crate that has no sources, because that rule would check nothing.
fn check_rule_targets(crates: &Crates) -> Result<()> {
    let lists: [&[&str]; 3] =
        [&PURE_CRATES, CRATES_WITHOUT_FIELD_ACCESS, &CRATES_WITH_OWN_UTILITIES];
    let leaves = LEAF_CRATES.iter().flat_map(|(leaf, dependents)| dependents.iter().chain([leaf]));
    for name in lists.into_iter().flatten().chain(leaves) {
        if !crates.get(*name).is_some_and(|directory| directory.join("src").is_dir()) {
            bail!("a rule names the crate {name}, which does not exist");
        }
    }
    Ok(())
}

/// Checks that no crate depends on a higher layer, or on a leaf that it must not know.
fn check_crate_layers(crates: &Crates, problems: &mut Vec<String>) -> Result<()> {
    for (name, directory) in crates {
        let manifest = fs::read_to_string(directory.join("Cargo.toml"))
            .with_context(|| format!("manifest of crate {name}"))?;
        let found = check_manifest(crates, name, &manifest)?;
        problems.extend(found.iter().map(|problem| format!("{name}/Cargo.toml: {problem}")));
    }
    Ok(())
}

fn check_manifest(crates: &Crates, name: &str, manifest: &str) -> Result<Vec<String>> {
    let own_layer = layer(&crates[name])?;
    let mut problems = Vec::new();
    for dependency in dependencies(manifest) {
        let Some(directory) = crates.get(dependency) else { continue };
        let other_layer = layer(directory)?;
        if other_layer > own_layer {
            let (own, other) = (LAYERS[own_layer], LAYERS[other_layer]);
            problems.push(format!("depends on {dependency}, but {other} is above {own}"));
        }
        if LEAF_CRATES.iter().any(|(leaf, users)| *leaf == dependency && !users.contains(&name)) {
            problems.push(format!("depends on {dependency}, which is not allowed for this crate"));
        }
    }
    Ok(problems)
}

/// Returns the dependencies in a manifest, except those of its tests.
fn dependencies(manifest: &str) -> BTreeSet<&str> {
    let mut table = "";
    let names = manifest.lines().map(str::trim).filter_map(move |mut line| {
        if line.starts_with('[') {
            (table, line) = (line, "");
        }
        let keys = table.split(['[', '.', ']']).chain(line.split(['.', ' ', '=']));
        let keys = keys.filter(|key| !key.is_empty());
        keys.skip_while(|key| !["dependencies", "build-dependencies"].contains(key)).nth(1)
    });
    names.collect()
}

/// Returns the position of a crate's directory in [`LAYERS`].
fn layer(directory: &Path) -> Result<usize> {
    let top = directory.iter().rev().take_while(|part| *part != "crates").last();
    let position = LAYERS.iter().position(|name| top.is_some_and(|top| top == *name));
    position.with_context(|| format!("{} is in none of {LAYERS:?}", directory.display()))
}

/// The directories in `crates`, from the bottom.
const LAYERS: [&str; 12] = [
    "base",
    "configuration",
    "infrastructure",
    "data_plane",
    "middlewares",
    "clustering",
    "control_plane",
    "observability",
    "admin",
    "app",
    "ferrovia",
    "dev",
];

/// Leaf crates and their only allowed dependents, which limits what a change recompiles, and keeps
/// the two planes independent.
const LEAF_CRATES: [(&str, &[&str]); 8] = [
    ("proxy", &["config_check", "explain", "lifecycle", "monitoring", "node", "ferrovia"]),
    ("cluster", &["node", "monitoring", "ferrovia"]),
    ("registry", &["config_check", "ferrovia"]),
    ("kubernetes", &["providers", "config_check"]),
    ("auth", &["editor", "middleware", "node", "ferrovia"]),
    ("middleware", &["registry"]),
    ("plugins", &["registry"]),
    ("providers", &["config_check", "ferrovia"]),
];

/// Checks how many lines a change to a middleware or plugin recompiles.
fn check_rebuild_size(crates: &Crates, problems: &mut Vec<String>) -> Result<()> {
    for changed in ["middleware", "plugins"] {
        let mut lines = 0;
        for name in rebuilt_crates(changed) {
            lines += count_code_lines(&crates[name].join("src"))?;
        }
        if lines > REBUILD_LINES_MAX {
            problems.push(format!(
                "{changed}: a change recompiles {lines} lines, more than {REBUILD_LINES_MAX}"
            ));
        }
    }
    Ok(())
}

/// Returns a leaf and the crates that are recompiled with it.
fn rebuilt_crates(leaf: &str) -> BTreeSet<&str> {
    let above = LEAF_CRATES.iter().filter(|(name, _)| *name == leaf).flat_map(|(_, above)| *above);
    above.flat_map(|name| rebuilt_crates(name)).chain([leaf]).collect()
}

/// Counts the lines under a path, excluding tests, comments and blank lines.
fn count_code_lines(root: &Path) -> Result<usize> {
    if TEST_FILES.iter().any(|name| root.ends_with(name)) {
        return Ok(0);
    }
    if root.is_dir() {
        return list_dir(root)?.iter().map(|path| count_code_lines(path)).sum();
    }
    if root.extension().is_none_or(|extension| extension != "rs") {
        return Ok(0);
    }
    let text = fs::read_to_string(root)?;
    let code = text.lines().take_while(|line| *line != "mod tests {").map(str::trim);
    Ok(code.filter(|line| !line.is_empty() && !line.starts_with("//")).count())
}

const REBUILD_LINES_MAX: usize = 30_000;
const TEST_FILES: [&str; 4] = ["fixture.rs", "previews.rs", "tests", "tests.rs"];

/// Checks that only the settings, the middlewares and code that generates them access the fields of
/// `Middleware`. Other crates must use its methods.
fn check_middleware_fields(crates: &Crates, problems: &mut Vec<String>) -> Result<()> {
    let settings = fs::read_to_string(crates["config"].join("src/dynamic/middlewares/mod.rs"))?;
    let fields = struct_fields("Middleware", &settings)?;
    for name in CRATES_WITHOUT_FIELD_ACCESS {
        check_field_accesses(&crates[*name].join("src"), &fields, problems)?;
    }
    Ok(())
}

fn struct_fields(structure: &str, text: &str) -> Result<Vec<String>> {
    let items = syn::parse_file(text)?.items;
    let found = items.into_iter().find_map(|item| match item {
        syn::Item::Struct(it) if it.ident == structure => Some(it.fields),
        _ => None,
    });
    let fields = found.with_context(|| format!("struct {structure} not found"))?;
    let names = fields.iter().filter_map(|field| Some(field.ident.as_ref()?.to_string()));
    Ok(names.filter(|name| !AMBIGUOUS_FIELD_NAMES.contains(&name.as_str())).collect())
}

fn check_field_accesses(dir: &Path, fields: &[String], problems: &mut Vec<String>) -> Result<()> {
    for path in list_dir(dir)? {
        if path.is_dir() {
            check_field_accesses(&path, fields, problems)?;
        } else if path.extension().is_some_and(|it| it == "rs") && !path.ends_with("tests.rs") {
            let text = fs::read_to_string(&path)?;
            for field in fields.iter().filter(|field| accesses_field(&text, field)) {
                let path = path.display();
                problems.push(format!("{path}: accesses the field {field} of Middleware"));
            }
        }
    }
    Ok(())
}

/// Returns `true` if the source accesses the field. Calls to a method of the same name are ignored.
fn accesses_field(text: &str, field: &str) -> bool {
    let mut code = text.lines().take_while(|line| *line != "mod tests {");
    let is_it =
        |rest: &str| !rest.starts_with(|it: char| it.is_alphanumeric() || "_(".contains(it));
    let dotted = format!(".{field}");
    code.any(|line| line.split(&dotted).skip(1).any(is_it))
}

const CRATES_WITHOUT_FIELD_ACCESS: &[&str] = &[
    "acme",
    "api",
    "cluster",
    "control",
    "editor",
    "exchange",
    "explain",
    "exporters",
    "provider_api",
    "proxy",
    "routing",
    "site_status",
    "storage",
];
/// Field names that other structs also have.
const AMBIGUOUS_FIELD_NAMES: [&str; 11] = [
    "bandwidth_limit",
    "chain",
    "content_type",
    "encoded_characters",
    "errors",
    "headers",
    "ip_allow_list",
    "ip_white_list",
    "plugin",
    "rate_limit",
    "retry",
];

fn check_source_files(directory: &Path, problems: &mut Vec<String>) -> Result<()> {
    for path in list_dir(directory)? {
        if path.is_dir() {
            check_source_files(&path, problems)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path)?;
            check_source_file(&path, &text, problems);
        }
    }
    Ok(())
}

fn check_source_file(path: &Path, text: &str, problems: &mut Vec<String>) {
    let mut report = |problem: String| problems.push(format!("{}: {problem}", path.display()));
    if !path.ends_with("xtask/src/tidy.rs") {
        for word in ["TODO", "FIXME"].into_iter().filter(|word| text.contains(word)) {
            report(format!("contains {word}"));
        }
    }
    let is_in = |name: &str| path.to_string_lossy().contains(&format!("/{name}/src/"));
    if !is_in("system") && !path.ends_with("xtask/src/tidy.rs") && text.contains("target_os") {
        report("uses target_os, which only crates/base/system may do".to_owned());
    }
    if path.iter().any(|part| part == "tests" || part == "tests.rs") {
        return;
    }
    let code: Vec<&str> = text.lines().take_while(|line| *line != "mod tests {").collect();
    if code.len() > FILE_LINES_LIMIT {
        report(format!("{} lines", code.len()));
    }
    let uses_utilities = !CRATES_WITH_OWN_UTILITIES.into_iter().any(is_in);
    let is_product = uses_utilities && !path.to_string_lossy().ends_with("_tests.rs");
    // A verifier must not share the importer's bugs, and redaction also masks invalid URLs.
    let may_copy = !uses_utilities || is_in("import_verify") || path.ends_with("url_redaction.rs");
    let is_pure = PURE_CRATES.into_iter().any(is_in);
    let is_hot = code.iter().any(|line| line.starts_with("//! hot path"));
    let may_lock = UNCONTENDED_LOCK_FILES.iter().any(|file| path.ends_with(file));
    let forbidden: &[&str] = match (is_pure, is_hot) {
        (true, _) => &FORBIDDEN_IN_PURE_CRATES,
        (false, true) => &LOCK_TYPES,
        (false, _) => &[],
    };
    for line in code.iter().filter(|line| !line.trim_start().starts_with("//")) {
        if let Some(word) = forbidden.iter().find(|word| line.contains(**word))
            && !(may_lock && LOCK_TYPES.contains(word))
        {
            report(format!("uses {word}, which ARCHITECTURE.md forbids here"));
        }
        if let Some(problem) = text_decisions::check(line).filter(|_| is_product) {
            report(problem.to_owned());
        }
        if is_product && text_decisions::searches_rule(path, line) {
            report(
                "searches the text of a rule; use SyntaxTree, or ProtectionModel::reach".to_owned(),
            );
        }
        if let Some((_, utility)) =
            UTILITY_COPIES.iter().find(|(text, _)| !may_copy && line.contains(text))
        {
            report(format!("has a copy of {utility}"));
        }
    }
}

const FILE_LINES_LIMIT: usize = 500;
const CRATES_WITH_OWN_UTILITIES: [&str; 4] = ["system", "testkit", "util", "xtask"];
/// Code that only a copy of a shared utility contains, and that utility.
const UTILITY_COPIES: [(&str, &str); 7] = [
    ("split_once(\"://\")", "util::url"),
    ("ipnet::", "util::IpRange"),
    ("\"{byte:02x}\"", "util::hex::encode"),
    ("\"%{byte:02X}\"", "util::percent::encode_byte"),
    ("replace('+', \" \")", "util::percent::decode_form"),
    ("\"&lt;\"", "util::html::escape"),
    ("recursive(true).mode(0o700)", "system::create_private_directory"),
];
/// Crates without sockets, threads, clock reads, locks and runtime.
const PURE_CRATES: [&str; 10] = [
    "availability",
    "balance",
    "codec",
    "config",
    "config_edit",
    "exchange",
    "header_list",
    "rule_language",
    "util",
    "waf",
];
const FORBIDDEN_IN_PURE_CRATES: [&str; 8] = [
    "Instant::now",
    "SystemTime::now",
    "TcpStream",
    "UdpSocket",
    "thread::",
    "tokio::",
    "Mutex",
    "RwLock",
];
/// Files of the hot path take no lock.
const LOCK_TYPES: [&str; 2] = ["Mutex", "RwLock"];
/// The exceptions in ARCHITECTURE.md: no worker ever waits for these locks.
const UNCONTENDED_LOCK_FILES: [&str; 2] = ["upstream/http2/socket_io.rs", "results/mod.rs"];

/// Checks that every scenario has a recording, and every recording a scenario.
fn check_recordings(scenarios: &Path, problems: &mut Vec<String>) -> Result<()> {
    for family in list_dir(scenarios)?.iter().filter(|path| path.is_dir()) {
        for path in list_dir(family)? {
            let text = path.to_string_lossy();
            let partner = match text.strip_suffix(".expected.json") {
                Some(stem) => format!("{stem}.toml"),
                None => path.with_extension("expected.json").to_string_lossy().into_owned(),
            };
            let ignored =
                || fs::read_to_string(&path).is_ok_and(|text| text.contains("\nignored = "));
            if !Path::new(&partner).exists() && !ignored() {
                problems.push(format!("{text}: missing {partner}"));
            }
        }
    }
    Ok(())
}

fn list_dir(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        paths.push(entry?.path());
    }
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(path: &str, text: &str, expected: &[&str]) {
        let mut problems = Vec::new();
        check_source_file(Path::new(path), text, &mut problems);
        assert_eq!(problems, expected);
    }

    #[test]
    fn lint_rule_naming_a_nonexistent_crate_is_an_error() {
        let mut crates = find_crates(&workspace_root().join("crates")).expect("the crates");
        check_rule_targets(&crates).expect("all crates exist");
        crates.remove("waf");
        assert!(check_rule_targets(&crates).is_err());
    }

    #[test]
    fn lint_rejects_a_dependency_on_a_higher_directory_except_in_tests() {
        let crates = find_crates(&workspace_root().join("crates")).expect("the crates");
        let check = |name, manifest, expected: &[&str]| {
            assert_eq!(check_manifest(&crates, name, manifest).expect("layers"), expected);
        };
        for manifest in [
            "[dependencies]\nconfig.workspace = true",
            "[dependencies.config]\nworkspace = true",
            "[build-dependencies]\nconfig = { workspace = true }",
            "[target.'cfg(unix)'.dependencies]\nconfig.workspace = true",
        ] {
            check("util", manifest, &["depends on config, but configuration is above base"]);
            check("config_edit", manifest, &[]);
            check("ferrovia", manifest, &[]);
        }
        check("util", "[dev-dependencies]\nconfig.workspace = true", &[]);
        let problem = "depends on proxy, which is not allowed for this crate";
        check("control", "[dependencies]\nproxy.workspace = true", &[problem]);
        assert!(layer(Path::new("/base/crates/other/app")).is_err());
    }

    #[test]
    fn lint_rejects_instant_now_in_clock_free_crates_except_in_tests() {
        let text = "// Instant::now\nfn f() { Instant::now(); }\nmod tests {\nInstant::now();\n}\n";
        let problem = "/crates/data_plane/balance/src/a.rs: uses Instant::now, which ARCHITECTURE.md forbids here";
        check("/crates/data_plane/balance/src/a.rs", text, &[problem]);
        check("/crates/data_plane/balance/src/tests.rs", text, &[]);
        check("/crates/control_plane/control/src/a.rs", text, &[]);
    }

    #[test]
    fn lint_rejects_a_mutex_in_a_hot_path_module() {
        let problem =
            "/crates/data_plane/proxy/src/a.rs: uses Mutex, which ARCHITECTURE.md forbids here";
        check(
            "/crates/data_plane/proxy/src/a.rs",
            "//! hot path\nuse std::sync::Mutex;\n",
            &[problem],
        );
    }

    #[test]
    fn field_access_lint_ignores_method_calls_and_fields_that_only_share_a_prefix() {
        let check = |line: &str, expected| {
            assert_eq!(accesses_field(line, "strip_prefix"), expected, "{line}");
        };
        check("if let Some(strip) = &middleware.strip_prefix {", true);
        check("text.strip_prefix(\"/\")", false);
        check("middleware.strip_prefix_regex.is_some()", false);
        check("mod tests {\nmiddleware.strip_prefix", false);
    }

    #[test]
    fn middleware_and_plugins_crates_do_not_depend_on_each_other() {
        assert!(rebuilt_crates("middleware").into_iter().eq([
            "config_check",
            "ferrovia",
            "middleware",
            "registry"
        ]));
        assert!(rebuilt_crates("plugins").into_iter().eq([
            "config_check",
            "ferrovia",
            "plugins",
            "registry"
        ]));
    }

    #[test]
    fn lint_rejects_source_files_over_500_lines() {
        check("/a.rs", &"x\n".repeat(501), &["/a.rs: 501 lines"]);
    }
}
