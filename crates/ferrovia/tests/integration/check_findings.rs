//! `ferrovia check` on one example of each finding code, and on correct configurations.
//!
//! A case is a file `findings/<code>.case` or `findings/good/<name>.case`. It contains files, each
//! after a line `-- name --`, and ends with the expected findings after `-- expect --`.
//! `-- args --` lists arguments, one per line, and `-- environment --` lists variables.
//! `-- symlink <name> <target> --` creates a symlink.
//! `-- certificate <name> <day> <day> --` generates `<name>.crt` and `<name>.key`, valid between
//! two days relative to today. A case without `ferrovia.yml` gets a default one; an empty one means
//! none. With `FERROVIA_ACCEPT=1` the tests record the actual findings; review the diff before you
//! commit it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use config::diagnostic_codes::CODES;
use serde_json::Value;
use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;

use crate::binary::isolated_ferrovia_command;

/// What a case has.
struct Case {
    path: PathBuf,
    text: String,
}

/// The findings, as texts and as codes.
struct Found {
    texts: Vec<String>,
    codes: BTreeSet<String>,
}

impl Case {
    fn all(folder: &str) -> Vec<Self> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/findings").join(folder);
        let entries = fs::read_dir(folder).expect("the folder is there").flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "case"));
        paths.sort();
        let read = |path: PathBuf| {
            let text = fs::read_to_string(&path).expect("readable");
            Self { path, text }
        };
        paths.into_iter().map(read).collect()
    }

    fn name(&self) -> &str {
        self.path.file_stem().and_then(|name| name.to_str()).expect("a name")
    }

    /// Headings with what follows them.
    fn sections(&self) -> Vec<(&str, String)> {
        let mut sections: Vec<(&str, String)> = Vec::new();
        for line in self.text.lines() {
            let heading = line.strip_prefix("-- ").and_then(|line| line.strip_suffix(" --"));
            if let Some(heading) = heading {
                sections.push((heading, String::new()));
            } else if let Some((_, text)) = sections.last_mut() {
                text.push_str(line);
                text.push('\n');
            }
        }
        sections
    }

    /// Lays the files down and runs `ferrovia check` there.
    fn run(&self, format: &str) -> Value {
        let folder = TempDir::new("findings");
        fs::create_dir_all(folder.join("dynamic")).expect("a folder for the test");
        fs::write(folder.join("ferrovia.yml"), USUAL).expect("writable");
        let mut certificates = TestPki::new(&folder);
        let mut variables: Vec<(String, String)> = Vec::new();
        let variable = |line: &str| {
            line.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
        };
        let mut args = vec!["check".to_owned(), format!("--format={format}")];
        for (heading, text) in self.sections() {
            let words: Vec<&str> = heading.split(' ').collect();
            match words.as_slice() {
                ["expect"] => {}
                ["args"] => args.extend(text.lines().map(str::to_owned)),
                ["environment"] => variables.extend(text.lines().filter_map(variable)),
                ["certificate", name, from, to] => {
                    let day = |text: &str| text.parse().expect("a number of days");
                    certificates
                        .issue_with_validity(name, day(from), day(to))
                        .expect("a certificate");
                }
                ["symlink", name, target] => {
                    std::os::unix::fs::symlink(target, folder.join(name)).expect("writable");
                }
                _ => {
                    folder.write(heading, text);
                }
            }
        }
        if self.text.contains("-- ferrovia.yml --\n--") {
            fs::remove_file(folder.join("ferrovia.yml")).expect("it is there");
        }
        let mut command = isolated_ferrovia_command();
        command.args(&args).envs(variables).current_dir(&folder);
        let output = command.output().expect("the program runs");
        let text = String::from_utf8_lossy(&output.stdout);
        serde_json::from_str(&text).unwrap_or_else(|error| {
            panic!("{}: {error}:\n{text}{}", self.name(), String::from_utf8_lossy(&output.stderr))
        })
    }

    fn found(&self) -> Found {
        let report = self.run("json");
        let findings = report["findings"].as_array().expect("a list");
        let texts = |key: &str| {
            let values = findings.iter().map(|finding| finding[key].as_str());
            values.map(|value| value.expect("a text").to_owned()).collect::<Vec<_>>()
        };
        Found { texts: texts("text"), codes: texts("code").into_iter().collect() }
    }

    /// Expects what the case says.
    fn check(&self) -> Found {
        let found = self.found();
        if std::env::var_os("FERROVIA_ACCEPT").is_some() {
            let (files, _) = self.text.split_once("-- expect --\n").unwrap_or((&self.text, ""));
            let lines: String = found.texts.iter().map(|text| format!("{text}\n")).collect();
            fs::write(&self.path, format!("{files}-- expect --\n{lines}")).expect("writable");
            return found;
        }
        let sections = self.sections();
        let expected = sections.iter().find(|(heading, _)| *heading == "expect");
        let expected: Vec<&str> = expected.map_or(Vec::new(), |(_, text)| text.lines().collect());
        assert_eq!(found.texts, expected, "{}", self.name());
        found
    }
}

#[test]
fn each_diagnostic_code_is_reported_for_its_fixture() {
    // The first two are said of what was good before, by a running Ferrovia only; the third needs a
    // second provider, the last a bug in Ferrovia, and the others a cluster or other programs.
    let mut planted = BTreeSet::from([
        "empty-file",
        "deleted-but-referred-to",
        "conflicting-defaults",
        "unreachable-container",
        "hostname-limit",
        "emptied-provider",
        "certificate-status",
        "service-trouble",
        "silent-node",
        "removed-node",
        "secret-rotation",
        "replication-conflict",
        "local-ca",
        "editor-file-modified",
        "editor-out-of-sync",
        "state-not-stored",
        "store-full",
        "clock-skew",
        "revision-rejected",
        "revision-held-back",
        "stale-configuration",
        "missing-access-control",
        "configuration-drift",
        "ask-allows-everything",
        "ask-unreachable",
        "internal",
    ]);
    let cases = Case::all("");
    for case in &cases {
        let found = case.check();
        assert!(found.codes.contains(case.name()), "{}: {:?}", case.name(), found.codes);
        planted.insert(case.name());
    }
    assert_eq!(planted, CODES.iter().copied().collect());
}

#[test]
fn valid_configurations_have_no_findings() {
    let cases = Case::all("good");
    assert!(cases.len() >= 20);
    for case in cases {
        assert_eq!(case.check().texts, Vec::<String>::new(), "{}", case.name());
    }
}

/// What SARIF 2.1.0 asks for beyond being JSON, and what GitHub asks for beyond SARIF.
#[test]
fn sarif_output_has_valid_rules_levels_and_locations() {
    for case in Case::all("") {
        let log = case.run("sarif");
        let run = &log["runs"][0];
        let rules = run["tool"]["driver"]["rules"].as_array().expect("rules");
        let results = run["results"].as_array().expect("results");
        assert!(!results.is_empty(), "{}", case.name());
        for result in results {
            let index = result["ruleIndex"].as_u64().expect("an index");
            let rule = &rules[usize::try_from(index).expect("a small number")];
            assert_eq!(rule["id"], result["ruleId"]);
            assert!(rule["help"]["text"].as_str().is_some_and(|text| !text.is_empty()));
            assert!(rule["shortDescription"]["text"].as_str().is_some_and(|text| !text.is_empty()));
            assert!(["error", "warning"].contains(&result["level"].as_str().expect("a level")));
            let location = &result["locations"][0]["physicalLocation"];
            if location.is_null() {
                // Flags and variables are in no file.
                continue;
            }
            assert!(location["region"]["startLine"].as_u64().is_some_and(|line| line > 0));
            let uri = location["artifactLocation"]["uri"].as_str().expect("a file");
            assert!(!uri.starts_with('/') && !uri.contains(' '), "{uri}");
        }
    }
}

const USUAL: &str = "\
entryPoints:
  web: {address: ':80'}
  websecure: {address: ':443'}
providers: {file: {directory: dynamic}}
";
