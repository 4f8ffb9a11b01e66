//! Uploaded certificates: validation, renewal, and the secrecy of their keys.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;

use super::cluster_fixture::{nodes, start};
use super::{SHOP, Stage};

/// Returns a certificate for `shop.test` and its key.
fn issue(from_day: i64, to_day: i64) -> [String; 2] {
    let directory = TempDir::new("upload");
    let mut pki = TestPki::new(&directory.0);
    let issued = pki.issue_with_validity("shop.test", from_day, to_day).expect("a certificate");
    [&issued.certificate_path, &issued.key_path].map(|it| fs::read_to_string(it).expect("PEM"))
}

fn upload(certificate: &str, key: &str) -> Value {
    json!([{"upload": {"certificate": certificate, "key": key}}])
}

#[test]
fn certificate_upload_explains_rejections_and_accepts_combined_or_swapped_pem() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let ([certificate, key], old, early) = (issue(-2, 90), issue(-9, -2), issue(2, 9));
    let files = stage.files();
    for (changes, cause) in [
        (upload(&certificate, &old[1]), "does not match"),
        (upload(&old[0], &old[1]), "expired"),
        (upload(&early[0], &early[1]), "not valid before"),
        (upload(&certificate, "shop.key"), "no private key"),
        (upload(&key, &key), "no certificate"),
        (upload(&certificate[..200], &key), "truncated"),
        (upload(&certificate.replace("CATE-", "CATE REQUEST-"), &key), "signing request"),
        (upload(&certificate, &key.replace("PRIVATE", "ENCRYPTED PRIVATE")), "encrypted"),
        (upload(&certificate, &format!("{key}{}", old[1])), "several private keys"),
        (upload(&certificate.repeat(200), &key), "64 KiB"),
    ] {
        let response = stage.apply(changes);
        assert!(response.1["message"].to_string().contains(cause), "{cause}: {response:?}");
        stage.refused(response, (422, "certificate"), &files);
    }
    stage.applied(upload(&certificate, &key));
    let combined = format!("\u{feff}{key}Bag Attributes\n{certificate}").replace('\n', "\r\n  ");
    assert_eq!(stage.applied(upload(&combined, ""))["number"], Value::Null);
    assert_eq!(stage.applied(upload(&key, &certificate))["number"], Value::Null);
}

#[test]
fn uploaded_key_replicates_with_mode_0600_and_stays_out_of_api_and_logs() {
    let nodes = start(nodes::<2>());
    let pairs = [issue(-2, 60), issue(-2, 90)];
    let secrets = pairs.each_ref().map(|[_, key]| key.lines().nth(2).expect("a line"));
    let first = nodes[0].apply(upload(&pairs[0][0], &pairs[0][1]));
    let file = first["files"][0]["file"].as_str().expect("a file");
    let renewal = upload(&pairs[1][0], &pairs[1][1]);
    let preview = nodes[1].call("POST preview", json!({"changes": renewal}));
    assert_eq!(preview["certificates"][0]["names"], json!(["shop.test"]));
    let second = nodes[1].apply(renewal);
    for node in &nodes {
        let text = node.file(file).expect("the file");
        assert_eq!(secrets.map(|it| text.contains(it)), [false, true]);
        let metadata = fs::metadata(node.path("dynamic").join(file)).expect("the file");
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
        let read = node.call(&format!("GET files?file={file}"), Value::Null);
        let shown = json!([first, preview, second, read, node.history(), node.log()]).to_string();
        assert_eq!(secrets.map(|it| shown.contains(it)), [false, false], "{shown}");
    }
}
