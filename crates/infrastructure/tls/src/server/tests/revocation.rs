use rcgen::{BasicConstraints, IsCa};
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;

use super::*;
use crate::testing::params;

const FUTURE: i32 = 2999;
const PAST: i32 = 2002;
const REVOKED: Option<&str> = Some("Revoked");

pub(super) fn options(authorities: &[&str], lists: &[&str]) -> TlsOptions {
    let client_auth = ClientAuth {
        ca_files: strings(authorities),
        crl_files: strings(lists),
        ..ClientAuth::default()
    };
    TlsOptions { client_auth, ..TlsOptions::default() }
}

pub(super) fn presenting(shown: &TestCertificate, version: &str) -> Arc<ClientConfig> {
    let max_version = version.to_owned();
    client(&ClientSettings {
        certificates: vec![shown.to_tls_certificate()],
        max_version,
        ..insecure()
    })
}

/// Expects the server to accept the client, or to refuse it with an error that has this text.
#[track_caller]
fn check(shown: &TestCertificate, authorities: &[&str], lists: &[&str], refusal: Option<&str>) {
    let server = server(&options(authorities, lists));
    for version in ["VersionTLS12", "VersionTLS13"] {
        match (handshake(&presenting(shown, version), "a.org", &server), refusal) {
            (Ok(_), None) => {}
            (Err(HandshakeError::AtServer(error)), Some(text)) => {
                assert!(error.to_string().contains(text), "{version}: {error}");
            }
            (result, _) => panic!("{version}: {:?}", result.map(drop)),
        }
    }
}

#[track_caller]
fn check_error(options: &TlsOptions, expected: &str) {
    let error = build_server_config(options, no_certificates(), HTTP).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn any_crl_of_the_issuer_can_revoke() {
    let ca = TestCa::new("staff");
    let (ann, bob) = (ca.issue(&["ann"]), ca.issue(&["bob"]));
    let (old, new) = (ca.issue_crl(&[], FUTURE), ca.issue_crl(&[&bob.certificate], FUTURE));
    check(&ann, &[&ca.pem()], &[&new], None);
    check(&bob, &[&ca.pem()], &[&new], REVOKED);
    check(&bob, &[&ca.pem()], &[&old, &new], REVOKED);
    check(&bob, &[&ca.pem()], &[&format!("{new}{old}")], REVOKED);
    check(&bob, &[&ca.pem()], &[&format!("\u{feff}{new}{old}")], REVOKED);
}

#[test]
fn missing_or_expired_crl_rejects_client() {
    let (ca, other) = (TestCa::new("staff"), TestCa::new("guests"));
    let (ann, expired) = (ca.issue(&["ann"]), ca.issue_crl(&[], PAST));
    check(&ann, &[&ca.pem()], &[&expired], Some("expired at 2002-01-01"));
    check(&ann, &[&ca.pem()], &[&expired, &ca.issue_crl(&[], FUTURE)], None);
    let missing = Some("no applicable revocation list of CA \"CN=staff\"");
    check(&ann, &[&ca.pem(), &other.pem()], &[&other.issue_crl(&[], FUTURE)], missing);

    let options = named(&[("mtls", options(&[&ca.pem(), &other.pem()], &[&expired]))]);
    let (_, problems) = ServerConfigs::build(&options, &no_certificates(), HTTP, None);
    assert!(problems[0].message.contains("\"CN=staff\" expired"), "{problems:?}");
    assert!(problems[1].message.contains("list of CA \"CN=guests\""), "{problems:?}");
}

#[test]
fn intermediate_ca_revocation_is_checked_whether_client_sent_or_configured() {
    let root = TestCa::new("root");
    let team = root.issue_intermediate("team");
    let mut ann = team.issue(&["ann"]);
    ann.certificate.push_str(&team.pem());
    let (of_root, of_team) = (root.issue_crl(&[], FUTURE), team.issue_crl(&[], FUTURE));
    let without_team = root.issue_crl(&[&team.pem()], FUTURE);
    let (root_pem, team_pem) = (root.pem(), team.pem());
    let (root_pem, team_pem) = (root_pem.as_str(), team_pem.as_str());
    for listed in [vec![root_pem], vec![root_pem, team_pem], vec![team_pem]] {
        check(&ann, &listed, &[&of_root, &of_team], None);
        check(&ann, &listed, &[&without_team, &of_team], REVOKED);
        check(&ann, &listed, &[&of_root, &team.issue_crl(&[&ann.certificate], FUTURE)], REVOKED);
        check(&ann, &listed, &[&of_root], Some("CN=team"));
    }
    check(&ann, &[root_pem], &[&of_team], Some("CN=root"));
    let forged = TestCa::new("team").issue_crl(&[], FUTURE);
    check(&ann, &[root_pem], &[&of_root, &forged], Some("invalid signature"));
}

#[test]
fn crl_also_revokes_pinned_and_ca_flagged_client_certificates() {
    let ca = TestCa::new("staff");
    let mut as_ca = params(&["ann"]);
    as_ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (ann, pinned) = (ca.sign(&as_ca), ca.issue(&["bob"]));
    let list = ca.issue_crl(&[&ann.certificate, &pinned.certificate], FUTURE);
    check(&ann, &[&ca.pem()], &[&ca.issue_crl(&[], FUTURE)], None);
    check(&ann, &[&ca.pem()], &[&list], REVOKED);
    check(&pinned, &[&ca.pem(), &pinned.certificate], &[&list], REVOKED);
    check(&pinned, &[&pinned.certificate], &[&list], REVOKED);
}

#[test]
fn cas_with_same_name_need_separate_crls() {
    let (old, new) = (TestCa::new("staff"), TestCa::new("staff"));
    let (ann, of_old) = (new.issue(&["ann"]), old.issue_crl(&[], FUTURE));
    check(&ann, &[&old.pem(), &new.pem()], &[&of_old, &new.issue_crl(&[], FUTURE)], None);
    check(&ann, &[&old.pem(), &new.pem()], &[&of_old], Some("invalid signature"));
}

#[test]
fn unusable_crl_files_are_errors() {
    let ca = TestCa::new("staff");
    let (pem, list) = (ca.pem(), ca.issue_crl(&[], FUTURE));
    let forged = TestCa::new("staff").issue_crl(&[], FUTURE);
    check_error(&options(&[&pem], &[&forged]), "invalid signature");
    check_error(&options(&[&pem], &[&pem]), "no revocation list found, but a certificate");
    check_error(&options(&[&pem], &[&list[..100]]), "probably truncated");
    check_error(&options(&[&pem], &[&format!("{list}{}", &list[1..])]), "line is damaged");
    check_error(&options(&[], &[&list]), "crlFiles has no effect");
    for mode in ["NoClientCert", "RequestClientCert", "RequireAnyClientCert"] {
        let mut options = options(&[&pem], &[&list]);
        options.client_auth.client_auth_type = mode.to_owned();
        check_error(&options, "crlFiles has no effect");
    }
}

#[test]
fn corrupt_crl_never_admits_revoked_client() {
    let (directory, ca) = (TempDir::new("tls"), TestCa::new("staff"));
    let bob = ca.issue(&["bob"]);
    let list = ca.issue_crl(&[&bob.certificate], FUTURE);
    let der = CertificateRevocationListDer::from_pem_slice(list.as_bytes()).unwrap().to_vec();
    let (path, client) = (directory.path_string("list.der"), presenting(&bob, "VersionTLS13"));
    std::fs::write(&path, &der).unwrap();
    check(&bob, &[&ca.pem()], &[&path], REVOKED);
    let (options, certificates) = (options(&[&ca.pem()], &[&path]), no_certificates());
    for at in 0..der.len() {
        let mut flipped = der.clone();
        flipped[at] ^= 1 << (at % 8);
        for damaged in [&der[..at], &flipped[..]] {
            std::fs::write(&path, damaged).unwrap();
            let built = build_server_config(&options, Arc::clone(&certificates), HTTP);
            assert!(!built.is_ok_and(|(server, _)| handshake(&client, "a.org", &server).is_ok()));
        }
    }
}

#[test]
fn changed_crl_ends_resumption_and_missing_crl_fails_closed() {
    let (directory, ca) = (TempDir::new("tls"), TestCa::new("staff"));
    let bob = ca.issue(&["bob"]);
    let path = directory.write("list.pem", ca.issue_crl(&[], FUTURE));
    let options = named(&[("mtls", options(&[&ca.pem()], &[&path]))]);
    let certificates = no_certificates();
    let build = |previous| ServerConfigs::build(&options, &certificates, HTTP, previous).0;
    let client = presenting(&bob, "VersionTLS13");
    let connect = |configs: &ServerConfigs| {
        let ends = handshake(&client, "a.org", &configs.find("mtls").unwrap().config);
        ends.ok().and_then(|ends| ends.server.handshake_kind())
    };
    let first = build(None);
    assert_eq!(first.files(), [std::path::PathBuf::from(&path)]);
    assert_eq!(connect(&first), Some(HandshakeKind::Full));
    assert_eq!(connect(&build(Some(&first))), Some(HandshakeKind::Resumed));
    directory.write("list.pem", ca.issue_crl(&[&bob.certificate], FUTURE));
    assert_eq!(connect(&build(Some(&first))), None);
    directory.remove("list.pem");
    assert!(!build(Some(&first)).is_usable("mtls"));
}
