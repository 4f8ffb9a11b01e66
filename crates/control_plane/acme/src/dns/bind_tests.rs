//! Tests RFC 2136 updates against a real BIND server.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use config::static_config::{DnsChallenge, DnsPropagation};
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;

use super::lookup::{DnsLookup, PropagationChecks};
use super::{ChallengeRecord, DnsSolver};

const CONFIGURATION: &str = r#"
options {
    directory "FOLDER"; pid-file none; session-keyfile none; managed-keys-directory "FOLDER";
    listen-on port PORT { 127.0.0.1; }; listen-on-v6 { none; }; recursion no; dnssec-validation no;
};
controls { };
key "acme." { algorithm hmac-sha256; secret "c2VjcmV0LXNlY3JldC1zZWNyZXQ="; };
zone "example.org" { type master; file "example.org"; };
zone "challenges.example.net" { type master; file "challenges"; allow-update { key "acme."; }; };
"#;

const ZONE: &str =
    "$TTL 60\n@ SOA ns.example.org. admin.example.org. 1 60 60 60 60\n@ NS ns.example.org.\n";

#[tokio::test]
async fn rfc2136_updates_delegated_challenge_record_in_bind() {
    let Some(_) = testkit::require_program("named") else { return };
    let directory = TempDir::create("bind").expect("a directory");
    let folder = &directory.0;
    let port = ReservedPort::reserve().expect("a free port").leak();
    let write = |name: &str, text: &str| fs::write(folder.join(name), text).expect("a file");
    let path = folder.to_str().expect("a path");
    write("named.conf", &CONFIGURATION.replace("FOLDER", path).replace("PORT", &port.to_string()));
    write("challenges", ZONE);
    let delegation = "_acme-challenge.shop CNAME shop.challenges.example.net.\nns A 127.0.0.1\n";
    write("example.org", &format!("{ZONE}{delegation}"));
    let mut named = Command::new("named");
    named.args(["-g", "-c"]).arg(folder.join("named.conf"));
    let mut named = ProxyProcess::spawn(&mut named, folder).expect("a DNS server");
    let listens = || TcpStream::connect(("127.0.0.1", port)).is_ok();
    named.await_ready(Duration::from_secs(60), listens).expect("a DNS server");

    let server = format!("127.0.0.1:{port}");
    let settings = DnsChallenge {
        provider: "rfc2136".to_owned(),
        resolvers: vec![server.clone()],
        // The authoritative server does not listen on port 53.
        propagation: Some(DnsPropagation { disable_ans_checks: true, ..DnsPropagation::default() }),
        ..DnsChallenge::default()
    };
    let solver = |secret: &'static str| {
        let server = server.clone();
        let variable = move |name: &str| match name {
            "RFC2136_NAMESERVER" => Some(server.clone()),
            "RFC2136_TSIG_KEY" => Some("acme.".to_owned()),
            "RFC2136_TSIG_SECRET" => Some(secret.to_owned()),
            "RFC2136_TSIG_ALGORITHM" => Some("hmac-sha256.".to_owned()),
            _ => None,
        };
        DnsSolver::with_env(&settings, &variable).expect("a solver")
    };
    // A domain and its wildcard share the record name.
    let records = ["one", "two"].map(|value| ChallengeRecord {
        name: "_acme-challenge.shop.example.org".to_owned(),
        value: value.to_owned(),
        authorization: String::new(),
    });
    let stranger = solver("b3RoZXI=").present(&records).await;
    let refused = stranger.expect_err("another key").to_string();
    assert!(refused.contains("the key is wrong"), "{refused}");

    let solver = solver("c2VjcmV0LXNlY3JldC1zZWNyZXQ=");
    solver.present(&records).await.unwrap_or_else(|error| panic!("{error}\n{}", named.read_log()));
    let lookup = DnsLookup::new(std::slice::from_ref(&server));
    let has = async |value: &str| {
        let wanted = PropagationChecks { recursive: true, authoritative: false };
        lookup.is_propagated("shop.challenges.example.net", value, wanted).await
    };
    assert!(has("one").await && has("two").await);
    solver.clean_up(&records[..1]).await;
    assert!(!has("one").await && has("two").await);
    solver.clean_up(&records[1..]).await;
    assert!(!has("two").await);
}
