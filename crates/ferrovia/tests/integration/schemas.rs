//! The generated schemas, checked with Python's `jsonschema` and `openapi-spec-validator`.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::binary::{BINARY, ferrovia};
use crate::external_programs::reserve_port;

#[test]
fn schemas_accept_the_examples_and_reject_invalid_files() {
    let Some(python) = testkit::require_python("jsonschema, yaml") else { return };
    run(&python, "config_files.py", &[BINARY]);
}

#[test]
fn every_operation_responds_as_the_openapi_document_says() {
    if testkit::require_program("ip").is_some() {
        // Site checks and certificate orders query DNS.
        crate::namespaces::run_test(module_path!(), "api_responses_match_the_openapi_contract");
    }
}

#[test]
#[ignore = "runs in the namespaces of the test above"]
fn api_responses_match_the_openapi_contract() {
    assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("ip").success());
    let Some(python) = testkit::require_python("openapi_spec_validator") else { return };
    let (_port, closed) = reserve_port();
    let ca = format!("https://{closed}/dir");
    let proxy = ferrovia()
        .with_data_dir()
        .api(json!({"debug": true, "editor": {"requireLogin": true, "anonymousLoopback": true}}))
        .settings(json!({
            "entryPoints": {"dns": {"address": "127.0.0.1:0/udp"}},
            "providers": {"rest": {"insecure": true}},
            "certificatesResolvers": {
                "ca": {"acme": {"caServer": ca, "keyType": "EC256", "tlsChallenge": {}}},
                "lan": {"local": {}},
                "customers": {"acme": {
                    "caServer": ca, "keyType": "EC256", "tlsChallenge": {}, "storage": "customers/",
                    "onDemand": {"ask": format!("http://{closed}")},
                }},
            },
        }))
        .routes(&include_str!("schemas/routes.yml").replace("CLOSED", &closed.to_string()))
        .start();
    let mut pki = testkit::certificates::TestPki::new(&proxy.directory().0);
    let issued = pki.issue("shop.localhost").expect("a certificate");
    let setup = json!({
        "api": proxy.api(), "web": proxy.web(), "closed": closed, "data": proxy.directory().join("data"),
        "certificate": issued.certificate_path, "key": issued.key_path,
    });
    run(&python, "api_contract.py", &[&setup.to_string()]);
}

#[track_caller]
fn run(python: &Path, script: &str, args: &[&str]) {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(python);
    command.arg(package.join("tests/integration/schemas").join(script)).args(args);
    let output = command.current_dir(package.join("../..")).output().expect("Python runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
