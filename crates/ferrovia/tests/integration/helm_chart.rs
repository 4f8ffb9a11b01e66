//! The Helm chart's manifests and warnings. `scripts/sites/kubernetes-chart.sh` has the tests that
//! need an API server.

use std::env;
use std::process::Command;

use crate::binary::BINARY;

#[test]
fn chart_values_render_the_expected_manifests() {
    run("Manifests");
}

#[test]
fn invalid_values_warn_and_keep_access_restrictions() {
    run("Mistakes");
}

#[test]
fn generated_helm_chart_files_are_up_to_date() {
    run("GeneratedFiles");
}

/// Runs a class of `helm_chart/rendering.py`.
fn run(class: &str) {
    let unpacked = Some(testkit::tools_dir().join("helm/bin/helm")).filter(|file| file.is_file());
    let Some(helm) = unpacked.or_else(|| testkit::require_program("helm")) else { return };
    let Some(python) = testkit::require_python("yaml") else { return };
    let directory = helm.parent().expect("a directory").display();
    let output = Command::new(python)
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/helm_chart/rendering.py"))
        .arg(class)
        .env("PATH", format!("{directory}:{}", env::var("PATH").unwrap_or_default()))
        .env("FERROVIA", BINARY)
        .output()
        .expect("Python starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
