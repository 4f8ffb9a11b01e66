//! The recorded instructions per request, with which `bench instructions` compares each row.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::external_programs::{capture_output, require, workspace_root};

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RecordedCounts {
    build: Build,
    counts: BTreeMap<String, u64>,
}

impl RecordedCounts {
    pub(super) fn read() -> Result<Self> {
        let text = fs::read_to_string(workspace_root().join(FILE)).context(FILE)?;
        serde_json::from_str(&text).context(FILE)
    }

    pub(super) fn write(&self) -> Result<()> {
        let text = format!("{}\n", serde_json::to_string_pretty(self)?);
        fs::write(workspace_root().join(FILE), text).context(FILE)
    }

    /// Sets a row's count. Drops the counts of another architecture or compiler.
    pub(super) fn record(&mut self, build: &Build, row: &str, count: u64) {
        if self.build != *build {
            self.build = build.clone();
            self.counts.clear();
        }
        self.counts.insert(row.to_owned(), count);
    }

    /// Describes a row's change. Fails if the row grew too much, or has no count to compare with.
    pub(super) fn compare(&self, build: &Build, row: &str, count: u64) -> Result<String> {
        let recorded = *self.counts.get(row).context("no recorded count; run with --record")?;
        let Build { architecture, compiler } = &self.build;
        ensure!(*architecture == build.architecture, "the recorded count is for {architecture}");
        let percent = (count as f64 / recorded as f64 - 1.0) * 100.0;
        let mut change = format!("{percent:+.1}% from {recorded}");
        if *compiler != build.compiler {
            change += &format!(", recorded with rustc {compiler}");
        }
        ensure!(
            count * 100 <= recorded * (100 + TOLERANCE_PERCENT),
            "{change}; the tolerance is {TOLERANCE_PERCENT}%"
        );
        Ok(change)
    }
}

/// The properties of a binary that change its counts.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Build {
    architecture: String,
    /// The version of rustc.
    compiler: String,
}

impl Build {
    /// Reads the compiler from the binary, because the installed one may not have built it.
    pub(super) fn detect(binary: &Path) -> Result<Self> {
        require("readelf", "binutils")?;
        let comments =
            capture_output(Command::new("readelf").args(["-p", ".comment"]).arg(binary))?;
        let compiler = comments
            .split_once("rustc version ")
            .and_then(|(_, rest)| rest.split_whitespace().next())
            .unwrap_or("unknown");
        Ok(Self { architecture: env::consts::ARCH.to_owned(), compiler: compiler.to_owned() })
    }
}

const FILE: &str = "crates/dev/xtask/instruction-counts.json";
const TOLERANCE_PERCENT: u64 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    fn build(architecture: &str, compiler: &str) -> Build {
        Build { architecture: architecture.to_owned(), compiler: compiler.to_owned() }
    }

    #[track_caller]
    fn check(current: &Build, row: &str, count: u64, expected: Result<&str, &str>) {
        let mut recorded = RecordedCounts::default();
        recorded.record(&build("x86_64", "1.95.0"), "api", 1000);
        let outcome = recorded.compare(current, row, count).map_err(|error| error.to_string());
        assert_eq!(outcome, expected.map(str::to_owned).map_err(str::to_owned));
    }

    #[test]
    fn instruction_count_more_than_5_percent_above_the_baseline_fails() {
        let same = build("x86_64", "1.95.0");
        check(&same, "api", 800, Ok("-20.0% from 1000"));
        check(&same, "api", 1050, Ok("+5.0% from 1000"));
        check(&same, "api", 1051, Err("+5.1% from 1000; the tolerance is 5%"));
    }

    #[test]
    fn instruction_check_fails_without_a_baseline_for_workload_and_architecture() {
        check(&build("x86_64", "1.95.0"), "post", 1, Err("no recorded count; run with --record"));
        check(&build("aarch64", "1.95.0"), "api", 1, Err("the recorded count is for x86_64"));
    }

    #[test]
    fn comparison_mentions_the_baseline_rustc_version_if_it_differs() {
        let expected = "+1.0% from 1000, recorded with rustc 1.95.0";
        check(&build("x86_64", "1.96.0"), "api", 1010, Ok(expected));
    }

    #[test]
    fn recording_with_another_rustc_version_discards_old_instruction_counts() {
        let mut recorded = RecordedCounts::default();
        recorded.record(&build("x86_64", "1.95.0"), "api", 1);
        recorded.record(&build("x86_64", "1.96.0"), "post", 2);
        recorded.record(&build("x86_64", "1.96.0"), "token", 3);
        assert_eq!(recorded.counts.into_keys().collect::<Vec<_>>(), ["post", "token"]);
    }

    #[test]
    fn checked_in_instruction_count_baseline_parses() {
        RecordedCounts::read().expect("the recorded counts");
    }
}
