use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;

use super::*;
use crate::testing::params;

fn build(
    options: &TlsOptions,
    certificates: &Arc<CertificateStore>,
    previous: Option<&ServerConfigs>,
) -> (ServerConfigs, Vec<TlsDiagnostic>) {
    let options = named(&[("a@file", options.clone()), ("b@file", options.clone())]);
    ServerConfigs::build(&options, certificates, HTTP, previous)
}

fn config(configs: &ServerConfigs, name: &str) -> Arc<ServerConfig> {
    Arc::clone(&configs.find(name).unwrap().config)
}

/// Whether a session made with the first configuration resumes with the second.
fn resumes(first: &Arc<ServerConfig>, second: &Arc<ServerConfig>, version: &str) -> bool {
    let settings = ClientSettings { max_version: version.to_owned(), ..insecure() };
    let client = client(&settings);
    let ends = handshake(&client, "a.org", first).unwrap();
    assert_ne!(ends.server.handshake_kind(), Some(HandshakeKind::Resumed));
    let ends = handshake(&client, "a.org", second).unwrap();
    ends.server.handshake_kind() == Some(HandshakeKind::Resumed)
}

#[track_caller]
fn check(first: &Arc<ServerConfig>, second: &Arc<ServerConfig>, expected: bool) {
    for version in ["VersionTLS12", "VersionTLS13"] {
        assert_eq!(resumes(first, second, version), expected, "{version}");
    }
}

#[test]
fn sessions_resume_only_under_their_own_options() {
    let (configs, _) = build(&TlsOptions::default(), &no_certificates(), None);
    check(&config(&configs, "a@file"), &config(&configs, "a@file"), true);
    check(&config(&configs, "a@file"), &config(&configs, "b@file"), false);
}

#[test]
fn sessions_resume_over_reloads_that_leave_the_options_alone() {
    let options = TlsOptions::default();
    let certificates = no_certificates();
    let (first, _) = build(&options, &certificates, None);
    let (same, _) = build(&options, &certificates, Some(&first));
    assert!(Arc::ptr_eq(&config(&first, "a@file"), &config(&same, "a@file")));

    let issued = TestCa::new("ca").issue(&["a.org"]);
    let renewed = super::certificates(&[&issued]);
    let (second, _) = build(&options, &renewed, Some(&first));
    check(&config(&first, "a@file"), &config(&second, "a@file"), true);
    let fresh = client(&insecure());
    let ends = handshake(&fresh, "a.org", &config(&second, "a@file")).unwrap();
    assert_eq!(peer(&ends), issued.der);
}

#[test]
fn tls_session_does_not_resume_after_client_auth_changes() {
    let certificates = no_certificates();
    let options = TlsOptions::default();
    let (first, _) = build(&options, &certificates, None);
    let stricter = TlsOptions {
        client_auth: ClientAuth {
            client_auth_type: "RequestClientCert".to_owned(),
            ..ClientAuth::default()
        },
        ..options
    };
    let (second, _) = build(&stricter, &certificates, Some(&first));
    check(&config(&first, "a@file"), &config(&second, "a@file"), false);
}

/// The clock of full handshakes. Tickets are checked against the real one.
#[derive(Debug)]
struct Year2001;

impl TimeProvider for Year2001 {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(1_000_000_000)))
    }
}

#[test]
fn session_resumes_only_while_its_client_certificate_is_valid() {
    let root = TestCa::new("root");
    let intermediate = root.issue_intermediate("clients");
    let valid_until = |year| {
        let mut params = params(&["client"]);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let mut issued = intermediate.sign(&params);
        issued.certificate.push_str(&intermediate.pem());
        vec![issued.to_tls_certificate()]
    };
    let client_auth = ClientAuth {
        client_auth_type: "VerifyClientCertIfGiven".to_owned(),
        ca_files: vec![root.pem()],
        ..ClientAuth::default()
    };
    let options = TlsOptions { client_auth, ..TlsOptions::default() };
    let mut config = ServerConfig::clone(&server(&options));
    config.time_provider = Arc::new(Year2001);
    let config = Arc::new(config);
    let cases = [(Vec::new(), true), (valid_until(3000), true), (valid_until(2002), false)];
    for (certificates, expected) in cases {
        for version in ["VersionTLS12", "VersionTLS13"] {
            // A client sends no server name for an address.
            for name in ["a.org", "127.0.0.1"] {
                let client = client(&ClientSettings {
                    certificates: certificates.clone(),
                    max_version: version.to_owned(),
                    ..insecure()
                });
                handshake(&client, name, &config).unwrap();
                let kind = handshake(&client, name, &config).unwrap().server.handshake_kind();
                assert_eq!(kind == Some(HandshakeKind::Resumed), expected, "{version} {name}");
            }
        }
    }
}

#[test]
fn disabled_session_tickets_prevent_resumption() {
    let options = TlsOptions { disable_session_tickets: true, ..TlsOptions::default() };
    let (configs, _) = build(&options, &no_certificates(), None);
    check(&config(&configs, "a@file"), &config(&configs, "a@file"), false);
}

#[test]
fn tls_option_warnings_are_reported_again_on_reload() {
    let options = TlsOptions { min_version: "VersionTLS10".to_owned(), ..TlsOptions::default() };
    let certificates = no_certificates();
    let (first, problems) = build(&options, &certificates, None);
    assert_eq!(problems.len(), 2);
    assert_eq!(build(&options, &certificates, Some(&first)).1, problems);
}
