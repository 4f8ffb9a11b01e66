//! Runs the scenarios against this build: `cargo test -p ferrovia --test scenarios -- [FILTER]`.
//!
//! The expected results were recorded from Traefik (`cargo xtask record`), so the comparison needs
//! only this workspace. The file works as a custom harness (`harness = false`), whose arguments are
//! filters, and as an ordinary test, which takes a filter from the `SCENARIOS` environment
//! variable.

use std::env;
use std::path::Path;
use std::thread;

use testkit::record_replay_harness::{HarnessMode, HarnessOptions, HarnessSummary, run_all};

#[allow(dead_code, reason = "the common harness has a main function of its own")]
fn main() {
    let filter = env::args().skip(1).find(|argument| !argument.starts_with('-'));
    if replay(&filter.unwrap_or_default()).failed > 0 {
        std::process::exit(101);
    }
}

#[test]
fn scenario_responses_match_traefik_recordings() {
    let summary = replay(&env::var("SCENARIOS").unwrap_or_default());
    assert_eq!(summary.failed, 0, "scenarios failed");
}

fn replay(filter: &str) -> HarnessSummary {
    let options = HarnessOptions {
        scenarios_dir: Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scenarios"),
        binary: env!("CARGO_BIN_EXE_ferrovia").into(),
        filter: filter.to_owned(),
        mode: HarnessMode::Replay,
        allows_known_differences: true,
        threads: thread::available_parallelism().map_or(2, usize::from) + 1,
    };
    run_all(&options).expect("the scenarios can be read")
}
