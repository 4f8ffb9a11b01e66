//! Runs h2spec and parses its output.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// How HTTP/2 is negotiated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Plaintext, with prior knowledge.
    Plain,
    /// Over TLS, with ALPN.
    Tls,
}

impl Mode {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Plain => "h2c",
            Self::Tls => "TLS",
        }
    }
}

/// The h2spec binary.
pub(super) struct H2spec(PathBuf);

/// The result of a run.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SuiteResult {
    pub(super) mode: Mode,
    pub(super) case_count: u32,
    pub(super) passed_count: u32,
    /// The report on the failed cases.
    pub(super) failure_report: String,
}

impl SuiteResult {
    pub(super) fn all_passed(&self) -> bool {
        self.passed_count == self.case_count && self.case_count > 0
    }

    pub(super) fn format_score(&self) -> String {
        format!("{}/{}", self.passed_count, self.case_count)
    }

    /// Parses h2spec's output. Returns `None` if it has no summary line.
    fn parse(mode: Mode, output: &str) -> Option<Self> {
        // 146 tests, 145 passed, 0 skipped, 1 failed
        let line = output.lines().rev().find(|line| line.contains(" tests, "))?;
        let count = |word: &str| {
            let mut parts = line.split(", ").map(str::trim);
            parts.find_map(|part| part.strip_suffix(word)?.trim().parse::<u32>().ok())
        };
        let (case_count, passed_count) = (count("tests")?, count("passed")?);
        let failures = match output.split_once("\nFailures:") {
            Some((_, failures)) => {
                let (failures, _) = failures.rsplit_once("\nFinished in").unwrap_or((failures, ""));
                failures.trim().to_owned()
            }
            None => String::new(),
        };
        Some(Self { mode, case_count, passed_count, failure_report: failures })
    }
}

impl H2spec {
    pub(super) fn from_path(path: &Path) -> anyhow::Result<Self> {
        ensure!(path.is_file(), "{} is not an executable", path.display());
        Ok(Self(path.to_owned()))
    }

    /// Runs all cases against a local port.
    pub(super) fn run(&self, mode: Mode, port: u16) -> anyhow::Result<SuiteResult> {
        let mut command = Command::new(&self.0);
        command.args(["--host", "127.0.0.1", "--port", &port.to_string()]);
        if mode == Mode::Tls {
            command.args(["--tls", "--insecure"]);
        }
        let output =
            command.stdin(Stdio::null()).output().with_context(|| self.0.display().to_string())?;
        let text = String::from_utf8_lossy(&output.stdout);
        // The exit code only indicates that some case failed.
        SuiteResult::parse(mode, &text).with_context(|| {
            let said = String::from_utf8_lossy(&output.stderr);
            format!("h2spec produced no result: {}{}", said.trim(), last_lines(&text))
        })
    }
}

fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.trim().lines().collect();
    lines[lines.len().saturating_sub(3)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(output: &str, expected: Option<(u32, u32, &str)>) {
        let tally = SuiteResult::parse(Mode::Tls, output);
        let tally =
            tally.as_ref().map(|it| (it.case_count, it.passed_count, it.failure_report.as_str()));
        assert_eq!(tally, expected, "{output}");
    }

    #[test]
    fn summary_counts_and_failures_are_parsed() {
        check(
            "Generic tests\n    \u{2714} 1: x\n\nFinished in 0.3 seconds\n\
             146 tests, 146 passed, 0 skipped, 0 failed\n",
            Some((146, 146, "")),
        );
        check(
            "    \u{d7} 2: y\n\nFailures: \n\n  3. Start\n      \u{d7} 2: y\n\nFinished in 0.1 seconds\n\
             146 tests, 145 passed, 0 skipped, 1 failed\n",
            Some((146, 145, "3. Start\n      \u{d7} 2: y")),
        );
        check("Error: dial tcp 127.0.0.1:1: connection refused\n", None);
        check("", None);
    }

    #[test]
    fn h2spec_run_with_skipped_cases_does_not_count_as_all_passed() {
        let output = "Finished in 0.1 seconds\n146 tests, 140 passed, 6 skipped, 0 failed\n";
        assert!(!SuiteResult::parse(Mode::Plain, output).expect("a result").all_passed());
    }
}
