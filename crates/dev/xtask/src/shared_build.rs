//! Tests that the demo, the tests of one crate and all tests can use one build.

use std::collections::BTreeSet;

use crate::external_programs::{capture_output, cargo_command};

/// Returns a line for each package that a selection builds, with its features.
fn resolve_features(selection: &[&str], edges: &str) -> BTreeSet<String> {
    let mut command = cargo_command();
    command.args(["tree", "--offline", "--prefix=none", "--format={p} {f}", "--edges", edges]);
    let tree = capture_output(command.args(selection)).expect("Cargo resolves the packages");
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[track_caller]
fn check(selection: &[&str], edges: &str) {
    let all = resolve_features(&["--workspace"], "normal,build,dev");
    let selected = resolve_features(selection, edges);
    let rebuilt = Vec::from_iter(selected.difference(&all));
    assert!(selected.len() > 100, "{selected:?}");
    assert!(rebuilt.is_empty(), "these lack features that the workspace enables: {rebuilt:#?}");
}

#[test]
fn the_demo_has_the_features_of_the_tests() {
    // As the alias `ferrovia` in .cargo/config.toml selects it.
    check(&["--package=ferrovia", "--features=tokio/test-util"], "normal,build");
}

#[test]
fn shared_features_has_the_features_of_the_tests() {
    // The tests of any other crate add to these, and cannot exceed the workspace's.
    check(&["--package=shared_features"], "normal,build,dev");
}
