//! Tests for the translation of each format's pitfalls.

mod cache;
mod caddy;
mod exact_meaning;
mod fail_closed;
mod haproxy;
mod haproxy_checks;
mod haproxy_selection;
mod haproxy_stats;
mod invalid_bytes;
mod nginx;
mod nginx_and_caddy_upstreams;
mod nginx_service;
mod simple_mode;
mod unread_words;
mod unsupported_directives;
mod valid_input;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use import::{ImportOptions, ImportResult, LineOutcome, SourceFiles};
use testkit::temp_dir::TempDir;

/// A translated text.
struct Translation {
    /// All files, one behind the other.
    text: String,
    import: ImportResult,
}

impl Translation {
    /// Translates a main file with others beside it.
    fn of(main: &str, files: &[(&str, &str)]) -> Result<Self, Vec<String>> {
        Self::with(main, files, false)
    }

    /// The same with only what a person would write.
    fn simple(main: &str, files: &[(&str, &str)]) -> Result<Self, Vec<String>> {
        Self::with(main, files, true)
    }

    fn with(
        main_file: &str,
        files: &[(impl AsRef<Path>, impl AsRef<[u8]>)],
        is_simple: bool,
    ) -> Result<Self, Vec<String>> {
        let folder = TempDir::create("import").expect("a folder");
        for (path, text) in files {
            let path = folder.0.join(path.as_ref().strip_prefix("/").unwrap_or(path.as_ref()));
            fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
            fs::write(path, text).expect("a file");
        }
        let files = RefCell::new(SourceFiles::new(&folder.0, BTreeMap::new()));
        let settings = ImportOptions {
            main_file,
            more_files: &[],
            format: None,
            output_dir: "/etc/ferrovia",
            is_simple,
            hash_password: |password| Some(format!("$2y$10${password}")),
            generate_password: || Some("unguessable".to_owned()),
        };
        let import = import::import(&settings, &files).map_err(|parse_errors| {
            parse_errors.iter().map(ToString::to_string).collect::<Vec<_>>()
        })?;
        let mut text = String::new();
        for file in import.files.iter().filter(|file| !file.is_secret) {
            config::parse::parse(&file.text, &file.path, config::parse::FileFormat::Yaml)
                .unwrap_or_else(|error| panic!("{}: {}\n{}", file.path, error.message, file.text));
            text.push_str(&file.text);
        }
        Ok(Self { text, import })
    }

    /// Expects these lines somewhere, in this order.
    fn has(&self, lines: &[&str]) -> &Self {
        let mut rest = self.text.as_str();
        for line in lines {
            let found = rest.find(line);
            let at = found.unwrap_or_else(|| panic!("no {line:?} in its place in\n{}", self.text));
            rest = &rest[at + line.len()..];
        }
        self
    }

    /// Expects a text anywhere.
    fn mentions(&self, text: &str) -> &Self {
        assert!(self.text.contains(text), "no {text:?} in\n{}", self.text);
        self
    }

    fn lacks(&self, text: &str) -> &Self {
        assert!(!self.text.contains(text), "{text:?} is in\n{}", self.text);
        self
    }

    /// Expects an outcome of a line of the main file.
    fn line(&self, number: u32, outcome: LineOutcome) -> &Self {
        let line = self.import.report.lines().find(|line| line.line == number).expect("a line");
        assert_eq!(line.outcome, outcome, "line {number}: {:?}", line.reason);
        self
    }

    fn denies_nothing(&self) -> &Self {
        assert_eq!(self.import.report.lines().find(|line| line.breaks), None);
        self
    }

    /// Expects that nobody gets in because of a line.
    fn is_closed_by(&self, number: u32) -> &Self {
        let closed: Vec<u32> =
            self.import.report.lines().filter(|line| line.closed).map(|line| line.line).collect();
        assert_eq!(closed, [number]);
        // An `nginx` service denies at request time, which the tests of the binary check.
        if self.text.contains("config: |") { self } else { self.has(&["status: 403"]) }
    }
}

/// Expects that a file is refused, with a message that begins so.
fn check_refused(main: &str, files: &[(&str, &str)], expected: &str) {
    let parse_errors = Translation::of(main, files).err().unwrap_or_default();
    assert!(
        parse_errors.iter().any(|it| it.starts_with(expected)),
        "{expected:?} is not among {parse_errors:?}"
    );
}
