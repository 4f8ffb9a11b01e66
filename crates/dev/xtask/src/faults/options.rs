//! The options of `cargo xtask faults`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::Scenario;
use super::mixed::Search;
use crate::cli_args::Options as Words;

pub(crate) const USAGE: &str = "\
usage: cargo xtask faults [--ferrovia PATH] [--only name,name] [--seconds N] [--rounds N]
                          [--clients N] [--leak-seconds N] [--reload-seconds N] [--wide]
                          [--seed N] [--seeds N] [--mixed-seconds N] [--case JSON] [--jobs N]
                          [--shrink-seconds N] [--no-shrink] [--print] [--surge-seconds N]
                          [--baseline PATH] [--vm]

  --ferrovia        the binary to run; default: built here with the profile `release`
  --only            scenarios to run, or groups of them; default: all of
                    servers    killed, stopped, refuse, reset, cut, errors; each also with -h2
                    responses  cut-off
                    clients    slow-heads, slow-bodies, slow-reads, idle; each also with -tls, and
                               with -h2 (HTTP/2 over TLS)
                    attacks    rapid-reset, made-you-reset, continuation, header-blocks, settings,
                               ping, empty-data, priority, unknown-frames, hpack-bomb, zero-window,
                               unread
                    resources  descriptors, log-limit, log-disk, memory, overload
                    time       leaks, mixed
  --seconds         how long a fault lasts; default 2
  --rounds          how often each server fault is injected; default 2
  --clients         concurrent slow clients; default 5000
  --leak-seconds    duration of `leaks`; default 60
  --reload-seconds  time between two reloads of `leaks`; default 10
  --wide            --seconds 10 --rounds 10 --leak-seconds 1800 --mixed-seconds 1800, unless set
                    explicitly

`mixed` and `overload` generate a case from each seed. They need root. `overload` runs one case at
a time, and does not reduce it.

  --seed            the first seed; default: random. Alone, it runs only that seed
  --seeds           how many seeds to run
  --mixed-seconds   how long to start new cases; default 60, unless seeds are given
  --case            a case that a failure printed, to run instead
  --jobs            concurrent cases; default 4, or 2 with a baseline
  --baseline        an earlier build with the same profile; `mixed` also reports what is worse
  --shrink-seconds  time to reduce a case, for each violated guarantee; default 90
  --no-shrink       print only the seeds
  --print           print the case of --seed, and do not run it
  --surge-seconds   the longest time for the clients of an `overload` case to arrive; default 20
  --vm              run `overload` under QEMU, on Debian's kernel with cgroup v2 and swap
";

#[derive(Debug, PartialEq)]
pub(super) struct Options {
    pub(super) ferrovia_binary: Option<PathBuf>,
    pub(super) scenarios: Vec<Scenario>,
    pub(super) fault_duration: Duration,
    pub(super) rounds: usize,
    pub(super) clients: usize,
    pub(super) leak_check_duration: Duration,
    pub(super) reload_interval: Duration,
    pub(super) surge_seconds: u64,
    pub(super) search: Search,
    pub(super) machine: Machine,
}

/// The role of this process with regard to `--vm`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Machine {
    Host,
    StartsGuest,
    Guest,
}

impl Options {
    pub(super) fn parse(mut args: Words) -> Result<Self> {
        let (seconds, rounds, long_seconds) =
            if args.take_flag("--wide") { (10, 10, 1800) } else { (2, 2, 60) };
        let options = Self {
            ferrovia_binary: args.take_path("--ferrovia")?,
            scenarios: args.take_list(
                "--only",
                "scenario",
                &Scenario::all(),
                Scenario::matches_name,
            )?,
            fault_duration: Duration::from_secs(args.take_number("--seconds", seconds, 3600)?),
            rounds: args.take_number("--rounds", rounds, 1000)? as usize,
            clients: args.take_number("--clients", 5000, 20_000)? as usize,
            leak_check_duration: Duration::from_secs(args.take_number(
                "--leak-seconds",
                long_seconds,
                1_000_000,
            )?),
            reload_interval: Duration::from_secs(args.take_number("--reload-seconds", 10, 3600)?),
            surge_seconds: args.take_number("--surge-seconds", 20, 3600)?,
            search: Search::parse(&mut args, long_seconds)?,
            machine: match (args.take_flag("--vm"), args.take_flag("--in-vm")) {
                (false, false) => Machine::Host,
                (true, false) => Machine::StartsGuest,
                (_, true) => Machine::Guest,
            },
        };
        args.finish()?;
        ensure!(
            options.machine == Machine::Host || options.scenarios == [Scenario::Overload],
            "option --vm needs --only overload"
        );
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, scenarios: &[Scenario], seconds: u64, rounds: usize, mixed: u64) {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let options = Options::parse(Words::new(&words, USAGE)).expect("options");
        assert_eq!(options.scenarios, scenarios);
        assert_eq!((options.fault_duration.as_secs(), options.rounds), (seconds, rounds));
        assert_eq!(options.search.duration.as_secs(), mixed);
    }

    #[test]
    fn all_fault_scenarios_run_briefly_by_default() {
        check("", &Scenario::all(), 2, 2, 60);
    }

    #[test]
    fn explicit_flags_override_the_wide_preset() {
        check("--wide", &Scenario::all(), 10, 10, 1800);
        check("--rounds=1 --wide --only mixed", &[Scenario::Mixed], 10, 1, 1800);
    }

    #[test]
    fn only_flag_accepts_groups_and_scenario_names_are_unique() {
        check("--only time", &[Scenario::Leaks, Scenario::Mixed], 2, 2, 60);
        let names: Vec<_> = Scenario::all().into_iter().map(Scenario::name).collect();
        for name in &names {
            assert!(
                USAGE.contains(name.trim_end_matches("-tls").trim_end_matches("-h2")),
                "{name}"
            );
            assert_eq!(names.iter().filter(|other| *other == name).count(), 1, "{name}");
        }
    }
}
