//! Runs a test of this binary in its own network, mount and PID namespaces.

use std::process::{Command, Stdio};

use testkit::temp_dir::TempDir;

/// Runs the ignored test `test` of `module`, which is the caller's `module_path!()`. Its processes
/// end with it.
pub(crate) fn run_test(module: &str, test: &str) {
    let options = ["-mnpf", "--mount-proc", "--kill-child"];
    if !testkit::require_namespaces(&options, "true") {
        return;
    }
    // The test runner's names do not include the crate.
    let test = module.split("::").skip(1).chain([test]).collect::<Vec<_>>().join("::");
    // The test cannot remove directories that contain its mounts. They end with the namespace.
    let directory = TempDir::create_short().expect("a directory");
    let mut command = Command::new("unshare");
    command.env("TMPDIR", directory.path());
    command.args(options).arg(std::env::current_exe().expect("a path"));
    command.args([&test, "--exact", "--ignored", "--nocapture"]).stderr(Stdio::inherit());
    let output = command.output().expect("unshare runs");
    let report = String::from_utf8_lossy(&output.stdout);
    // A filter that matches no test succeeds too.
    assert!(output.status.success() && report.contains("ok. 1 passed"), "{report}");
}
