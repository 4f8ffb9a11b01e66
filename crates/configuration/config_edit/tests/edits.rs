//! Applies random edits to the files in `examples/`, the configurations in `scenarios/` and
//! hand-formatted texts. Each edit must change only the necessary lines, or be rejected for a
//! reason that is visible in the text.

use std::path::{Path, PathBuf};

use config::decode::schema::{self, OptionTree};
use config::dynamic::Configuration;
use config::located_tree::{ConfigTreeNode, ConfigTreeValue};
use config::parse::{FileFormat, parse};
use config_edit::{EditErrorKind, KeyPathSegment, ValueEdit, edit};
use serde_json::{Value as Json, json};

#[test]
fn random_edits_change_their_own_lines_only() {
    let options = OptionTree::new(&schema::list_options::<Configuration>());
    let texts = texts();
    assert!(texts.len() > 200, "only {} texts", texts.len());
    let (mut made, mut declined) = (0, 0);
    let mut wrong = Vec::new();
    for (name, text) in &texts {
        let format = FileFormat::from_file_name(name).expect("a format");
        let Ok(root) = parse(text, name, format) else { continue };
        if !matches!(root.value, ConfigTreeValue::Mapping(_)) {
            continue;
        }
        let seed = std::env::var("EDITS_SEED").map_or(1, |seed| seed.parse().expect("a number"));
        let mut dice =
            Dice(name.bytes().fold(seed, |sum, byte| sum * 31 % 1_000_003 + u64::from(byte)));
        for _ in 0..20 {
            let change = change(&root, format, &mut dice);
            match edit(text, name, format, &options, std::slice::from_ref(&change)) {
                Ok(changed) => {
                    if let Some(what) = wrong_lines(text, &changed, &change) {
                        wrong.push(format!("{name}: {change:?}: {what}"));
                    }
                    made += 1;
                }
                Err(why) => {
                    let has = |marks: &[&str]| marks.iter().any(|mark| text.contains(mark));
                    let is_right = match why.kind {
                        EditErrorKind::Anchor => has(&[": *", ": &", "- *", "- &"]),
                        EditErrorKind::Flow => has(&["{", "["]) && format == FileFormat::Yaml,
                        EditErrorKind::Template => has(&["{{"]),
                        _ => false,
                    };
                    if !is_right {
                        wrong.push(format!("{name}: {change:?}: {why:?}"));
                    }
                    declined += 1;
                }
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{} wrong refusals:\n{}",
        wrong.len(),
        wrong[..wrong.len().min(12)].join("\n")
    );
    assert!(made > 10 * declined, "{made} made, {declined} declined");
}

/// Says what else became different than the lines of the change.
fn wrong_lines(before: &str, after: &str, change: &ValueEdit) -> Option<String> {
    let mut old: Vec<&str> = before.lines().collect();
    let is_new = |line: &&str| match old.iter().position(|old| old == line) {
        Some(at) => {
            old.swap_remove(at);
            false
        }
        None => !line.is_empty(),
    };
    let come: Vec<&str> = after.lines().filter(is_new).collect();
    let most = match &change.value {
        // The rest of a line in braces, or the dash of a list.
        None => 1,
        Some(value) => lines_of(value) + change.path.len() + 2,
    };
    (come.len() > most)
        .then(|| format!("{} lines for {most}: {old:#?} became {come:#?}", come.len()))
}

/// How many lines a value may take.
fn lines_of(value: &Json) -> usize {
    match value {
        Json::Array(items) => 1 + items.iter().map(lines_of).sum::<usize>(),
        Json::Object(entries) => 1 + entries.values().map(lines_of).sum::<usize>(),
        Json::String(text) => 1 + text.lines().count(),
        _ => 1,
    }
}

fn change(root: &ConfigTreeNode, format: FileFormat, dice: &mut Dice) -> ValueEdit {
    let mut path: Vec<KeyPathSegment> = Vec::new();
    let mut node = root;
    loop {
        let stays = !path.is_empty() && dice.below(6) == 0;
        match &node.value {
            ConfigTreeValue::Mapping(entries) if !stays && !entries.is_empty() => {
                let (key, below) = &entries[dice.below(entries.len())];
                path.push(KeyPathSegment::Name(key.text.clone()));
                node = below;
            }
            ConfigTreeValue::Sequence(items) if !stays && !items.is_empty() => {
                let at = dice.below(items.len());
                path.push(KeyPathSegment::Index(at));
                node = &items[at];
            }
            _ => break,
        }
    }
    let removes = dice.below(4) == 0;
    if removes {
        return ValueEdit { path, value: None };
    }
    match &node.value {
        ConfigTreeValue::Mapping(_) if dice.below(4) > 0 => {
            path.push(KeyPathSegment::Name(dice.text(NAMES)))
        }
        ConfigTreeValue::Sequence(items) if dice.below(4) > 0 => {
            path.push(KeyPathSegment::Index(items.len()))
        }
        _ => {}
    }
    let value = value(dice, format, 0);
    // A list of tables in TOML has nothing else.
    let is_table = matches!(path.last(), Some(KeyPathSegment::Index(_)))
        && format == FileFormat::Toml
        && !value.is_object();
    ValueEdit { path, value: Some(if is_table { json!({"new": value}) } else { value }) }
}

fn value(dice: &mut Dice, format: FileFormat, depth: usize) -> Json {
    match dice.below(if depth < 3 { 12 } else { 8 }) {
        0 => json!(dice.below(70_000)),
        1 => json!(dice.below(2) == 0),
        2 => json!(1.5),
        3 if format == FileFormat::Yaml => json!(null),
        4 => json!([]),
        5 => json!({}),
        8 | 9 => (0..=dice.below(3)).map(|_| value(dice, format, depth + 1)).collect(),
        10 | 11 => {
            let entry = |_| (dice.text(NAMES), value(dice, format, depth + 1));
            Json::Object((0..=2).map(entry).collect())
        }
        _ => json!(dice.text(TEXTS)),
    }
}

/// All texts, with names that tell their formats.
fn texts() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut files = Vec::new();
    for folder in ["examples", "scenarios", "crates/ferrovia/tests", "packaging"] {
        list(&root.join(folder), &mut files);
    }
    // Stored data is no configuration. It is JSON on one line, for which every edit is declined.
    let recorded = root.join("crates/ferrovia/tests/last_release");
    files.retain(|file| {
        !file.strip_prefix(&recorded).is_ok_and(|path| path.iter().any(|name| name == "data"))
    });
    let mut texts: Vec<(String, String)> =
        WRITTEN.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
    for (number, file) in files.into_iter().enumerate() {
        let Ok(text) = std::fs::read_to_string(&file) else { continue };
        // Names seed the edits, so they must not depend on the checkout's path.
        let name = file.strip_prefix(&root).expect("a relative path").display().to_string();
        if let Ok(table) = text.parse::<toml::Table>() {
            let dynamic =
                table.get("dynamic").and_then(toml::Value::as_table).into_iter().flatten();
            let inner = dynamic.filter_map(|(name, text)| Some((name, text.as_str()?)));
            texts.extend(inner.map(|(inner, text)| (format!("{name}/{inner}"), text.to_owned())));
        }
        // The scenarios themselves are long, and much alike.
        if !name.contains("scenarios") || number % 5 == 0 {
            texts.push((name, text));
        }
    }
    texts.retain(|(name, _)| FileFormat::from_file_name(name).is_some());
    let windows = texts
        .iter()
        .step_by(5)
        .map(|(name, text)| (name.clone(), text.replace("\r\n", "\n").replace('\n', "\r\n")));
    let unended =
        texts.iter().step_by(7).map(|(name, text)| (name.clone(), text.trim_end().to_owned()));
    let others: Vec<_> = windows.chain(unended).collect();
    texts.extend(others);
    texts
}

fn list(folder: &Path, files: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        match path.is_dir() {
            true => list(&path, files),
            false => files.push(path),
        }
    }
}

struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        ((self.0 >> 33) % end as u64) as usize
    }

    fn text(&mut self, texts: &[&str]) -> String {
        texts[self.below(texts.len())].to_owned()
    }
}

const NAMES: &[&str] = &[
    "new", "x-y", "true", "12", "a b", "a.b", "a: b", "#x", "é", "\"q\"", "it's", "*", "<<", "-",
    "", "~", "a#b",
];

const TEXTS: &[&str] = &[
    "plain",
    "",
    " ",
    "a b",
    "Host(`a`) && Path(`/b #1`)",
    "a: b",
    "a:",
    "- a",
    "-a",
    "#",
    "a #b",
    "a,b",
    "[a",
    "{a}",
    "it's",
    "\"q\"",
    "back\\slash",
    "20",
    "0x1F",
    "1_000",
    "true",
    "no",
    "~",
    "null",
    "*a",
    "&a",
    "!a",
    "%a",
    "@a",
    "`a`",
    "two\nlines",
    "two\nlines\n",
    "\nfirst",
    "last\n\n",
    "  indented\nthen",
    "tab\there",
    "bell\u{7}",
    "é🦀",
    "\u{85}",
    "a\r\nb",
    "---",
    "...",
    "<<",
    "=",
    "? a",
    ": a",
    "|",
    ">",
    "12:30",
    "2001-01-01",
    "\u{feff}x",
    "a\n\n \nb",
    "x ",
    "#a\nb",
];

const WRITTEN: &[(&str, &str)] = &[
    (
        "comments.yml",
        "\u{feff}# top\n---\n# sites\nhttp:   # all\n    routers:\n        # first\n        a:   # the a\n            rule: >-\n                Host(`a`)\n                && Path(`/b`)\n\n            # many\n            middlewares:   # in order\n            # one\n            - x   # x\n\n            # two\n            - 'y'\n            tls: {}\n            # last words\n        b: {rule: \"Path(`/b`)\", service: s}\n\n        'c': # c\n\n            service:   s\n            rule: |+\n              Path(`/c`)\n\n# the end\n",
    ),
    (
        "lists.yml",
        "http:\n  services:\n    s:\n      loadBalancer:\n        servers:\n        - url: http://a\n          weight: 2\n          # spare\n        -   url: http://b\n            preservePath: true\n        - # alone\n          url: http://c\n        healthCheck:\n          headers: {a: b, 'c': \"d\", e}\n          path:\n          hostname: ~\n  middlewares:\n    m:\n      chain: {middlewares: [a , 'b', \"c\" , ]}\n    n:\n      - - a\n        - b\n      - - c\ntls:\n  options:\n    default:\n      ? minVersion\n      : VersionTLS12\n      cipherSuites: [ ]\n...\n",
    ),
    (
        "anchors.yml",
        "x-all: &all\n  - zip\n  - &one fair\nx-base: &base {service: s, priority: 2}\nhttp:\n  routers:\n    a:\n      <<: *base\n      rule: Path(`/a`)\n      middlewares: *all\n    b:\n      rule: !!str Path(`/b`)\n      middlewares: [*one, x]\n      priority: &p 4\n",
    ),
    (
        "site.json",
        "{\"http\": {\"routers\": {\"a\": {\"rule\": \"Path(`/a`)\", \"service\": \"s\", \"middlewares\": [\"x\", \"y\"]}}}}\n",
    ),
    (
        "tables.toml",
        "# top\n\n[http]\n  [http.routers]\n    # the a\n    [http.routers.a]\n      rule = 'Path(`/a`)'   # a\n      service = \"s\"\n      middlewares = [\n        \"x\",  # x\n        # two\n        \"y\"\n      ]\n      [http.routers.a.tls]\n        options = \"o\"\n        [[http.routers.a.tls.domains]]\n          main = \"a.org\"\n          sans = [\"b.org\", \"c.org\",]\n        [[http.routers.a.tls.domains]]\n          main = \"d.org\"\n\n  [http.services.s.loadBalancer]\n    sticky.cookie.name = \"c\"\n    sticky.cookie.secure = true\n    servers = [{ url = \"http://a\" }, { url = \"http://b\", weight = 2 }]\n\n  [http.middlewares]\n    \"x.y\" = { addPrefix.prefix = \"/x\", compress = {} }\n    text = \"\"\"\nlong\ntext\"\"\"\n\n[[tls.certificates]]\ncertFile = \"a\"\nkeyFile = \"b\"\n\n# second\n[[tls.certificates]]\ncertFile = \"c\"\nkeyFile = \"d\"\n",
    ),
];
