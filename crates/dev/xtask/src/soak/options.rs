//! The options of `cargo xtask soak`.

use std::path::PathBuf;

use anyhow::Result;

use crate::cli_args::Options as Words;

pub(crate) const USAGE: &str = "\
usage: cargo xtask soak [--ferrovia PATH] [--only part,part] [--requests N] [--changes N]
                        [--connections N] [--rounds N]

  --ferrovia     the binary to run; default: built here with the profile `release`
  --only         parts to run; default: all of reload, signals, drain
  --requests     requests that must succeed during `reload`; default 1000000
  --changes      file changes during `reload`, of which every tenth is invalid; default 200
  --connections  connections that send requests continuously; default 8
  --rounds       how often `drain` starts and stops the proxy; default 5
";

/// One part of the soak test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SoakTest {
    /// Files change under load.
    Reload,
    /// SIGHUP under load, adding and removing entry points.
    Signals,
    /// SIGTERM under load.
    Drain,
}

#[derive(Debug, PartialEq)]
pub(super) struct Options {
    pub(super) ferrovia_binary: Option<PathBuf>,
    pub(super) tests: Vec<SoakTest>,
    pub(super) requests: u64,
    pub(super) changes: u64,
    pub(super) connections: usize,
    pub(super) rounds: u64,
}

impl SoakTest {
    const ALL: [Self; 3] = [Self::Reload, Self::Signals, Self::Drain];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Reload => "reload",
            Self::Signals => "signals",
            Self::Drain => "drain",
        }
    }
}

impl Options {
    pub(super) fn parse(mut args: Words) -> Result<Self> {
        let options = Self {
            ferrovia_binary: args.take_path("--ferrovia")?,
            tests: args
                .take_list("--only", "part", &SoakTest::ALL, |part, name| part.name() == name)?,
            requests: args.take_number("--requests", 1_000_000, u64::MAX)?,
            changes: args.take_number("--changes", 200, 1_000_000)?,
            connections: args.take_number("--connections", 8, 1000)? as usize,
            rounds: args.take_number("--rounds", 5, 1000)?,
        };
        args.finish()?;
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expected: Result<(&[SoakTest], u64, u64), &str>) {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        match (Options::parse(Words::new(&words, USAGE)), expected) {
            (Ok(options), Ok((parts, requests, changes))) => {
                assert_eq!(options.tests, parts);
                assert_eq!((options.requests, options.changes), (requests, changes));
            }
            (Err(error), Err(expected)) => {
                assert!(error.to_string().starts_with(expected), "{error}");
            }
            (got, expected) => panic!("{line}: got {got:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn all_soak_tests_run_by_default() {
        check("", Ok((&SoakTest::ALL, 1_000_000, 200)));
    }

    #[test]
    fn flags_select_soak_tests_and_counts() {
        let parts = [SoakTest::Drain, SoakTest::Reload];
        check("--only drain,reload --requests=5 --changes 7", Ok((&parts, 5, 7)));
    }
}
