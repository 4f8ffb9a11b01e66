use std::collections::BTreeSet;

use config::decode::decode;
use config::decode::schema::{self, OptionKind};
use config::decode_dynamic::decode_dynamic;
use config::parse::{FileFormat, parse};
use config::secret_resource_refs::StringOptionKind;

use super::options::{OptionEntry, ReferencePart};
use super::*;

const FLAGS: &str = include_str!("../../../../configuration/config/testdata/traefik-3.7-flags.txt");
const DYNAMIC: &str =
    include_str!("../../../../configuration/config/testdata/traefik-3.7-dynamic.txt");

fn collected() -> Reference {
    Reference::collect(&workspace_root()).expect("the sources of config can be read")
}

fn paths(part: &ReferencePart) -> impl Iterator<Item = (&str, &OptionEntry)> {
    part.options.iter().map(|entry| (entry.path.as_str(), entry))
}

#[test]
fn every_option_is_fully_documented() {
    let problems = collected().problems;
    assert!(problems.is_empty(), "in crates/configuration/config/src:\n{}", problems.join("\n"));
}

#[test]
fn generated_reference_pages_are_up_to_date() {
    let (written, fresh) =
        (read_generated_pages(&workspace_root().join(DOCS_DIR)), page::render(&collected()));
    let written = written.expect("pages");
    let stale: Vec<&String> = written
        .keys()
        .chain(fresh.keys())
        .filter(|name| written.get(*name) != fresh.get(*name))
        .collect();
    assert!(stale.is_empty(), "run `cargo xtask reference`: {stale:?}");
}

#[test]
fn only_files_with_the_generated_notice_are_read_as_generated_pages() {
    let docs = testkit::temp_dir::TempDir::new("reference");
    fs::create_dir(docs.join("reference")).expect("a directory");
    docs.write("reference/commands.md", "# Commands");
    docs.write("reference/log.md", page::GENERATED_NOTICE);
    fs::write(docs.join("reference/screenshot.png"), b"\x89PNG").expect("a file");
    let pages = read_generated_pages(&docs.0).expect("pages");
    assert_eq!(Vec::from_iter(pages.into_keys()), ["reference/log.md"]);
}

#[test]
fn generated_json_schemas_are_up_to_date() {
    let written = fs::read_to_string(workspace_root().join(SCHEMA_PATH)).expect("the options");
    for (name, fresh) in render_schemas(&collected()).expect("the schemas") {
        let written = fs::read_to_string(workspace_root().join(name)).expect(name);
        assert!(written == fresh, "run `cargo xtask reference`: {name}");
    }
    let options: serde_json::Value = serde_json::from_str(&written).expect("JSON");
    let options = options["options"].as_array().expect("a list");
    let find = |path: &str| options.iter().find(|option| option["path"] == path).expect(path);
    assert_eq!(find("http.routers.<name>.rule")["type"], "text");
    assert_eq!(find("http.middlewares.<name>.basicAuth.users")["secret"], true);
    assert_eq!(find("http.middlewares.<name>.waf.threshold")["default"], "5");
    let mode = find("http.middlewares.<name>.waf.mode");
    assert_eq!(mode["values"], serde_json::json!(["detect", "block"]));
    assert_eq!(mode["default"], "detect");
    for option in options {
        let Some(values) = option["values"].as_array() else { continue };
        let default = &option["default"];
        assert!(values.contains(&option["example"]), "{option}");
        assert!(default.is_null() || default == "\"\"" || values.contains(default), "{option}");
    }
}

#[test]
fn each_generated_reference_page_is_under_50_kb() {
    for (name, text) in page::render(&collected()) {
        assert!(text.len() < 50_000, "{name} has {} bytes", text.len());
    }
}

/// The reference finds the keys in the source; the decoder finds them in the compiled types.
#[test]
fn documented_options_match_the_config_decoder() {
    let reference = collected();
    let walked = [
        schema::list_options::<config::static_config::StaticConfiguration>(),
        schema::list_options::<config::dynamic::Configuration>(),
    ];
    for (part, walked) in reference.parts.iter().zip(walked) {
        let is_value =
            |kind: &OptionKind| !matches!(kind, OptionKind::Section | OptionKind::Switch);
        // Lists and maps of sections are identified by their contents.
        let walked: BTreeSet<String> = walked
            .iter()
            .filter(|option| is_value(&option.kind))
            .map(|option| option.path.clone())
            .filter(|path| !part.options.iter().any(|entry| entry.is_section_of(path)))
            .map(|path| path.strip_suffix(".<name>").unwrap_or(&path).to_owned())
            .collect();
        let listed: BTreeSet<String> = paths(part)
            .filter(|(_, entry)| entry.kind != options::EntryKind::Section)
            .map(|(path, _)| path.to_owned())
            .collect();
        let differing: Vec<_> = walked.symmetric_difference(&listed).collect();
        assert!(differing.is_empty(), "{}: {differing:?}", part.title);
    }
}

#[test]
fn every_example_can_be_decoded() {
    let reference = collected();
    let mut wrong = Vec::new();
    for (place, part) in reference.parts.iter().enumerate() {
        for (path, entry) in paths(part).filter(|(_, entry)| !entry.example.is_empty()) {
            let text = yaml_at(path, &entry.example);
            let found = match (place, parse(&text, "example", FileFormat::Yaml)) {
                (_, Err(error)) => vec![error.to_string()],
                (0, Ok(node)) => {
                    let decoded =
                        decode::<config::static_config::StaticConfiguration>(&node, None, "");
                    decoded.diagnostics.iter().map(ToString::to_string).collect()
                }
                (_, Ok(node)) => {
                    let decoded = decode_dynamic(node);
                    decoded.diagnostics.iter().map(ToString::to_string).collect()
                }
            };
            wrong.extend(found.into_iter().map(|found| format!("{path}: {found}\n{text}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// An option's type decides what the API redacts, what control nodes forward, what Kubernetes objects may reference, and where
/// their Secrets may be used.
#[test]
fn middleware_options_for_secrets_or_files_use_a_dedicated_type_not_string() {
    let reference = collected();
    let mut wrong = Vec::new();
    for (path, entry) in paths(&reference.parts[1]) {
        let Some(option) = path.strip_prefix("http.middlewares.<name>.") else { continue };
        let mut keys = option.split('.').flat_map(|key| key.split_inclusive("[n]"));
        let found = keys.try_fold(config::secret_visitor::middleware_schema(), |tree, key| {
            let tree = tree.child(key.trim_end_matches("[n]"))?;
            Some(if key.ends_with("[n]") { tree.item() } else { tree })
        });
        let role = found.map(|it| it.child("<name>").unwrap_or(it).role);
        let name = option.rsplit('.').next().unwrap_or_default();
        let words = format!("{} {}", in_words(name), entry.doc.description.to_lowercase());
        let mut words = words.split(|letter: char| !letter.is_alphanumeric());
        let is_without_effect = entry.doc.description.starts_with("Accepted without effect");
        if role == Some(StringOptionKind::Text)
            && !is_without_effect
            && words.any(|word| SENSITIVE.contains(&word))
            && !HARMLESS.contains(&option)
        {
            wrong.push(option);
        }
    }
    let advice = "give them a type of config::references, or add them to HARMLESS";
    assert!(wrong.is_empty(), "{advice}:\n{}", wrong.join("\n"));
}

/// Splits `clientSecret` into `client secret`.
fn in_words(name: &str) -> String {
    let split = |letter: char| match letter.is_uppercase() {
        true => vec![' ', letter.to_ascii_lowercase()],
        false => vec![letter],
    };
    name.chars().flat_map(split).collect()
}

const SENSITIVE: &[&str] = &[
    "secret",
    "secrets",
    "password",
    "passwords",
    "token",
    "key",
    "keys",
    "credentials",
    "file",
    "files",
    "folder",
    "variable",
];
/// Options that sound like a secret or a reference, but are neither.
const HARMLESS: &[&str] = &[
    "browserCheck.allow",
    "headers.publicKey",
    "httpCache.ignoreQueryParameters",
    "oidc.session.store.keyPrefix",
    "oidc.csrf.headerName",
    "jwt.publicKey",
    "jwt.jwksUrl",
    "jwt.tokenKey",
    "jwt.claims",
    "oAuthIntrospection.clientConfig.tokenTypeHint",
    "oAuthIntrospection.tokenTypeHint",
    "crowdsec.captchaSiteKey",
    "crowdsec.captchaCustomKey",
    "badger.accessTokenQueryParam",
    "badger.accessTokenIdHeader",
    "badger.accessTokenHeader",
    "badger.remoteVirtualApiKeyIdHeader",
    "geoblock.api",
    "statiq.indexFiles",
    "statiq.errorPage404",
    "statiq.cacheControl",
];

/// A file with one option.
fn yaml_at(path: &str, value: &str) -> String {
    let mut text = String::new();
    let mut indent = String::new();
    for key in path.replace("<name>", "name").split('.') {
        let (key, is_list) = match key.strip_suffix("[n]") {
            Some(key) => (key, true),
            None => (key, false),
        };
        text.push_str(&format!("\n{indent}{key}:"));
        indent.push_str("  ");
        if is_list {
            text.push_str(&format!("\n{indent}-"));
            indent.push_str("  ");
        }
    }
    text.push_str(&format!(" {value}\n"));
    // `- ` and the first key of an item are on one line.
    let mut lines: Vec<String> = Vec::new();
    for line in text.lines() {
        match lines.last_mut() {
            Some(last) if last.ends_with('-') => {
                last.push(' ');
                last.push_str(line.trim_start());
            }
            _ => lines.push(line.to_owned()),
        }
    }
    lines.join("\n")
}

/// "Not in Traefik." is written exactly where it is true: the names come from the Traefik binary.
#[test]
fn options_exist_in_traefik_unless_marked_ferrovia_only() {
    let reference = collected();
    let flags: BTreeSet<&str> =
        FLAGS.lines().filter_map(|line| Some(line.split_once('\t')?.0)).collect();
    let dynamic: BTreeSet<&str> = DYNAMIC.lines().filter(|line| !line.starts_with('#')).collect();
    let mut wrong = Vec::new();
    for (place, part) in reference.parts.iter().enumerate() {
        for (path, entry) in
            paths(part).filter(|(_, entry)| entry.kind != options::EntryKind::Section)
        {
            let is_traefiks = match place {
                // In Traefik's types, but missing from its list of flags.
                0 if path == "global.sendAnonymousUsage" => true,
                0 => {
                    let name = path.to_lowercase();
                    let map = format!("{name}.<name>");
                    flags.contains(name.as_str()) || flags.contains(map.as_str())
                }
                _ => dynamic.contains(path),
            };
            if is_traefiks == entry.doc.is_ferrovia_only {
                let told = if is_traefiks { "Traefik has it" } else { "Traefik does not have it" };
                wrong.push(format!("{path}: {told}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
