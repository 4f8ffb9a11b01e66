//! Isolates tests that measure their process. `cargo test` runs all tests in one.

use std::process::Command;
use std::{env, thread};

/// Runs the current test in a child process, unless it is alone already. Returns `true` if it has
/// passed there. The caller then returns.
pub(crate) fn has_passed_in_own_process() -> bool {
    let test = thread::current().name().expect("a test's thread").to_owned();
    if env::args().any(|it| it == "--exact") && env::args().any(|it| it == test) {
        return false;
    }
    let mut command = Command::new(env::current_exe().expect("this program"));
    let output = command.args(["--exact", &test]).output().expect("a child process");
    let report = String::from_utf8_lossy(&output.stdout);
    // A filter that matches no test succeeds too.
    assert!(output.status.success() && report.contains("ok. 1 passed"), "{report}");
    true
}
