use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, GeneralSubtree,
    IsCa, KeyUsagePurpose, NameConstraints,
};

use super::*;
use crate::testing::params;

struct Clients {
    authority: TestCa,
    trusted: TestCertificate,
    stranger: TestCertificate,
    listed: TestCertificate,
}

fn clients() -> Clients {
    let authority = TestCa::new("clients");
    let trusted = authority.issue(&["trusted"]);
    let stranger = TestCa::new("strangers").issue(&["stranger"]);
    Clients { authority, trusted, stranger, listed: TestCertificate::self_signed(&["listed"]) }
}

fn options(mode: &str, authorities: &[String]) -> TlsOptions {
    let client_auth = ClientAuth {
        client_auth_type: mode.to_owned(),
        ca_files: authorities.to_vec(),
        crl_files: Vec::new(),
    };
    TlsOptions { client_auth, ..TlsOptions::default() }
}

/// Which of no certificate, a stranger's, a trusted and a listed one are let in.
#[track_caller]
fn check(mode: &str, with_authorities: bool, expected: [bool; 4]) {
    let clients = clients();
    let authorities = [clients.authority.pem(), clients.listed.certificate.clone()];
    let authorities = if with_authorities { &authorities[..] } else { &[] };
    let server = server(&options(mode, authorities));
    let shown = [None, Some(&clients.stranger), Some(&clients.trusted), Some(&clients.listed)];
    for version in ["VersionTLS12", "VersionTLS13"] {
        let let_in = shown.map(|shown| {
            let settings = ClientSettings {
                certificates: shown.map(TestCertificate::to_tls_certificate).into_iter().collect(),
                max_version: version.to_owned(),
                ..insecure()
            };
            let ends = handshake(&client(&settings), "a.org", &server);
            if let (Ok(ends), Some(shown)) = (&ends, shown)
                && mode != "NoClientCert"
            {
                assert_eq!(session_info(&ends.server).peer_certificates[0], shown.der);
            }
            ends.is_ok()
        });
        assert_eq!(let_in, expected, "{mode} {version}");
    }
}

#[test]
fn client_auth_types_accept_the_same_clients_as_go() {
    check("NoClientCert", false, [true, true, true, true]);
    check("RequestClientCert", false, [true, true, true, true]);
    check("RequireAnyClientCert", false, [false, true, true, true]);
    check("VerifyClientCertIfGiven", true, [true, false, true, true]);
    check("RequireAndVerifyClientCert", true, [false, false, true, true]);
    check("", true, [false, false, true, true]);
}

/// Whether a client with this certificate is let in where these authorities are listed.
fn is_let_in(shown: &TestCertificate, authorities: &[String]) -> bool {
    let settings = ClientSettings { certificates: vec![shown.to_tls_certificate()], ..insecure() };
    let server = server(&options("RequireAndVerifyClientCert", authorities));
    handshake(&client(&settings), "a.org", &server).is_ok()
}

#[track_caller]
fn check_signs(change: impl FnOnce(&mut CertificateParams), expected: bool) {
    let authority = TestCa::with_params("listed", change);
    assert_eq!(is_let_in(&authority.issue(&["client"]), &[authority.pem()]), expected);
}

#[test]
fn client_certificate_from_invalid_ca_is_rejected() {
    check_signs(|_| {}, true);
    check_signs(|listed| listed.is_ca = IsCa::NoCa, false);
    check_signs(|listed| listed.is_ca = IsCa::ExplicitNoCa, false);
    check_signs(|listed| listed.not_after = rcgen::date_time_ymd(2002, 1, 1), false);
    check_signs(|listed| listed.key_usages = vec![KeyUsagePurpose::KeyCertSign], true);
    check_signs(|listed| listed.key_usages = vec![KeyUsagePurpose::DigitalSignature], false);
    let usages =
        |usage| move |listed: &mut CertificateParams| listed.extended_key_usages = vec![usage];
    check_signs(usages(ExtendedKeyUsagePurpose::ClientAuth), true);
    check_signs(usages(ExtendedKeyUsagePurpose::ServerAuth), false);
    let unknown = || {
        let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        extension.set_criticality(true);
        extension
    };
    check_signs(|listed| listed.custom_extensions = vec![unknown()], false);
}

#[test]
fn ca_path_length_constraint_is_enforced() {
    for (most, expected) in [(0, false), (1, true)] {
        let constraints = IsCa::Ca(BasicConstraints::Constrained(most));
        let authority = TestCa::with_params("first", |params| params.is_ca = constraints);
        let between = authority.issue_intermediate("second");
        let mut shown = between.issue(&["client"]);
        shown.certificate.push_str(&between.pem());
        assert_eq!(is_let_in(&shown, &[authority.pem()]), expected, "{most}");
    }
}

#[test]
fn ca_certificate_is_accepted_as_client_certificate() {
    let authority = TestCa::new("clients");
    let mut params = params(&["client"]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    assert!(is_let_in(&authority.sign(&params), &[authority.pem()]));
    assert!(!is_let_in(&TestCa::new("clients").sign(&params), &[authority.pem()]));
    let bound = TestCa::with_params("clients", |listed| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("a.org".to_owned())];
        let excluded_subtrees = Vec::new();
        listed.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees });
    });
    assert!(!is_let_in(&bound.sign(&params), &[bound.pem()]));
}

/// As `openssl x509 -req -CA` makes them.
#[test]
fn x509_v1_client_certificate_is_accepted() {
    let shown = TestCertificate {
        certificate: include_str!("data/version-1.pem").to_owned(),
        key: include_str!("data/version-1.key").to_owned(),
        der: Vec::new(),
    };
    let authority = include_str!("data/version-1-authority.pem").to_owned();
    assert!(is_let_in(&shown, &[authority]));
    assert!(!is_let_in(&shown, &[TestCa::new("clients").pem()]));
    for version in ["VersionTLS12", "VersionTLS13"] {
        let settings = ClientSettings {
            certificates: vec![shown.to_tls_certificate()],
            max_version: version.to_owned(),
            ..insecure()
        };
        let server = server(&options("RequireAnyClientCert", &[]));
        assert!(handshake(&client(&settings), "a.org", &server).is_ok(), "{version}");
    }
}

#[track_caller]
fn check_error(options: &TlsOptions, expected: &str) {
    let error = build_server_config(options, no_certificates(), HTTP).unwrap_err();
    assert_eq!(error.to_string(), expected);
}

#[test]
fn unknown_client_auth_type_and_missing_or_invalid_ca_are_errors() {
    check_error(
        &options("RequireAndVerifyClientCert", &[]),
        "invalid clientAuthType: RequireAndVerifyClientCert, CAFiles is required",
    );
    check_error(&options("Maybe", &[]), "unknown client auth type \"Maybe\"");
    let not_a_certificate = "-----BEGIN NOTHING-----\n-----END NOTHING-----\n".to_owned();
    check_error(&options("", &[not_a_certificate]), "invalid certificate(s) in inline PEM");
}

#[test]
fn client_certificate_with_wrong_private_key_is_rejected() {
    let clients = clients();
    let trusted = clients.trusted.clone();
    let settings =
        ClientSettings { certificates: vec![trusted.to_tls_certificate()], ..insecure() };
    let mut config = ClientConfig::clone(&client(&settings));
    let chain = vec![rustls::pki_types::CertificateDer::from(trusted.der)];
    let other_key = crate::testing::generate_key().serialize_der().try_into().unwrap();
    let key = config.crypto_provider().key_provider.load_private_key(other_key).unwrap();
    let forged = rustls::sign::CertifiedKey::new(chain, key);
    config.client_auth_cert_resolver = Arc::new(rustls::sign::SingleCertAndKey::from(forged));
    let config = Arc::new(config);
    for mode in ["RequireAnyClientCert", "RequireAndVerifyClientCert"] {
        let server = server(&options(mode, &[clients.authority.pem()]));
        let broken = handshake(&config, "a.org", &server).unwrap_err();
        assert!(matches!(broken, HandshakeError::AtServer(_)), "{mode}: {broken:?}");
    }
}

#[test]
fn missing_ca_file_keeps_previous_cas_or_fails_closed() {
    let directory = TempDir::new("tls");
    let clients = clients();
    let path = directory.write("ca.pem", clients.authority.pem());
    let options = named(&[("mtls", options("", std::slice::from_ref(&path)))]);
    let certificates = no_certificates();
    let build = |previous| ServerConfigs::build(&options, &certificates, HTTP, previous);
    let (first, problems) = build(None);
    assert_eq!(problems, []);
    assert_eq!(first.files(), [std::path::PathBuf::from(&path)]);

    directory.remove("ca.pem");
    let (second, problems) = build(Some(&first));
    assert!(second.is_usable("mtls"));
    assert!(problems[0].message.ends_with("the previous CA certificates stay in use"));
    let (fresh, problems) = build(None);
    assert!(!fresh.is_usable("mtls"));
    assert!(problems[0].message.contains(&path));
}
