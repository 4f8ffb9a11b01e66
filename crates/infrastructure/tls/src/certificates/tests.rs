mod unchanged_files;

use std::collections::BTreeMap;
use std::time::Instant;

use config::Severity;
use config::dynamic::{CertificateAndStores, TlsDomain, TlsStore};
use testkit::temp_dir::TempDir;
use util::hex;

use crate::testing::{TestCa, TestCertificate, config_entry, generate_key, params};
use crate::{DiagnosticSubject, certificate};

use super::*;

fn configuration(certificates: Vec<CertificateAndStores>) -> TlsConfiguration {
    TlsConfiguration { certificates, ..TlsConfiguration::default() }
}

fn with_default(store: TlsStore) -> TlsConfiguration {
    let stores = BTreeMap::from([("default".to_owned(), store)]);
    TlsConfiguration { stores, ..TlsConfiguration::default() }
}

fn load(certificates: Vec<CertificateAndStores>) -> Arc<CertificateStore> {
    let (loaded, problems) = CertificateStore::load(&configuration(certificates), None);
    assert_eq!(problems, []);
    loaded
}

#[track_caller]
fn check(certificates: &CertificateStore, server_name: &str, expected: Option<&TestCertificate>) {
    let found = certificates.find(server_name).map(|found| found.chain()[0].to_vec());
    assert_eq!(found, expected.map(|issued| issued.der.clone()), "{server_name}");
}

#[test]
fn names_match_exactly_or_by_a_wildcard_for_one_label() {
    let authority = TestCa::new("ca");
    let one = authority.issue(&["one.example.org"]);
    let any = authority.issue(&["*.example.net", "example.net"]);
    let certificates = load(vec![one.to_config_entry(), any.to_config_entry()]);
    check(&certificates, "one.example.org", Some(&one));
    check(&certificates, "ONE.Example.org.", Some(&one));
    check(&certificates, "two.example.org", None);
    check(&certificates, "two.example.net", Some(&any));
    check(&certificates, "example.net", Some(&any));
    check(&certificates, "a.b.example.net", None);
    check(&certificates, "", None);
    check(&certificates, "net", None);
}

#[test]
fn certificate_matches_by_common_name() {
    let authority = TestCa::new("ca");
    let mut params = params(&["san.example.org"]);
    params.distinguished_name.push(rcgen::DnType::CommonName, "CN.example.org");
    let issued = authority.sign(&params);
    let certificates = load(vec![issued.to_config_entry()]);
    check(&certificates, "cn.example.org", Some(&issued));
    let info = certificates.iter().next().unwrap().info();
    assert_eq!(info.server_names, ["cn.example.org", "san.example.org"]);
    assert_eq!(info.common_name, "CN.example.org");
    assert_eq!(info.sans, ["san.example.org"]);
    assert_eq!(info.fingerprint.len(), 64);
    assert!(info.not_before < info.not_after);
}

#[test]
fn certificate_matches_by_ip_san() {
    let authority = TestCa::new("ca");
    let issued = authority.issue(&["192.0.2.1", "2001:db8::1"]);
    let certificates = load(vec![issued.to_config_entry()]);
    let find = |ip: &str| certificates.find_by_ip(ip.parse().unwrap()).is_some();
    assert!(find("192.0.2.1") && find("::ffff:192.0.2.1") && find("2001:db8::1"));
    assert!(!find("192.0.2.2"));
}

/// The index must find what a scan over all certificates finds, in Traefik's order but names before wildcards.
#[test]
fn indexed_certificate_lookup_matches_a_linear_search() {
    let universe = ["a.org", "b.a.org", "*.a.org", "c.b.a.org", "*.b.a.org", "*", "z", "10.0.0.1"];
    let key = generate_key();
    let mut issued: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    let mut configured_all = Vec::new();
    for (position, first) in universe.iter().enumerate() {
        for second in &universe[position..] {
            let mut names = vec![*first, *second];
            names.sort_unstable();
            names.dedup();
            let certificate = params(&names).self_signed(&key).unwrap();
            issued.insert(names.join(","), certificate.der().to_vec());
            configured_all.push(config_entry(&certificate.pem(), &key.serialize_pem()));
        }
    }
    let certificates = load(configured_all);
    let scan = |name: &str| {
        let labels: Vec<&str> = name.split('.').collect();
        let starred = [&["*"], &labels[1..]].concat().join(".");
        let find = |wanted: &str| {
            issued.iter().rev().find(|(key, _)| key.split(',').any(|domain| domain == wanted))
        };
        find(name).or_else(|| find(&starred)).map(|(_, der)| der.clone())
    };
    for name in ["a.org", "b.a.org", "x.a.org", "c.b.a.org", "x.b.a.org", "z", "y", "q.q"] {
        let found = certificates.find(name).map(|found| found.chain()[0].to_vec());
        assert_eq!(found, scan(name), "{name}");
    }
}

#[test]
fn of_two_certificates_with_the_same_names_the_first_is_used() {
    let authority = TestCa::new("ca");
    let (first, second) = (authority.issue(&["a.org"]), authority.issue(&["A.org"]));
    let config = configuration(vec![first.to_config_entry(), second.to_config_entry()]);
    let (certificates, problems) = CertificateStore::load(&config, None);
    check(&certificates, "a.org", Some(&first));
    assert_eq!(problems[0].subject, DiagnosticSubject::Certificate(1));
    assert_eq!(problems[0].severity, Severity::Warning);
}

#[test]
fn latest_expiry_wins_among_certificates_with_same_names() {
    let authority = TestCa::new("ca");
    let mut old = params(&["a.org"]);
    old.not_after = rcgen::date_time_ymd(2900, 1, 1);
    let (old, new) = (authority.sign(&old), authority.issue(&["a.org"]));
    let order = config::dynamic::GeneratedCertificate {
        resolver: "le".to_owned(),
        domain: Some(TlsDomain { main: "a.org".to_owned(), sans: Vec::new() }),
    };
    let store = TlsStore { default_generated_cert: Some(order), ..TlsStore::default() };
    let mut config = with_default(store);
    config.certificates = vec![old.to_config_entry(), new.to_config_entry()];
    let (certificates, problems) = CertificateStore::load(&config, None);
    check(&certificates, "a.org", Some(&new));
    assert_eq!(certificates.default_certificate().unwrap().chain()[0].as_ref(), new.der);
    assert_eq!(problems[0].subject, DiagnosticSubject::Certificate(0));
}

#[test]
fn next_certificate_is_no_duplicate_and_is_served_once_it_is_valid() {
    let authority = TestCa::new("ca");
    let [current, next] = [(2000, 2910), (2900, 3000)].map(|(start, end)| {
        let mut params = params(&["a.org"]);
        params.not_before = rcgen::date_time_ymd(start, 1, 1);
        params.not_after = rcgen::date_time_ymd(end, 1, 1);
        authority.sign(&params)
    });
    let certificates = load(vec![current.to_config_entry(), next.to_config_entry()]);
    check(&certificates, "a.org", Some(&current));
    let end = certificates.find("a.org").unwrap().info().not_after;
    let later = certificates.served_index.find_at(end + 1, "a.org", |_| true);
    assert_eq!(later.unwrap().chain()[0].as_ref(), next.der);
}

#[test]
fn certificate_yields_to_valid_wildcard_once_expired() {
    let authority = TestCa::new("ca");
    let mut short = params(&["a.org"]);
    short.not_after = rcgen::date_time_ymd(2900, 1, 1);
    let (short, wildcard) = (authority.sign(&short), authority.issue(&["*.org"]));
    let certificates = load(vec![short.to_config_entry(), wildcard.to_config_entry()]);
    let end = certificates.find("a.org").unwrap().info().not_after;
    let found = |now| {
        certificates.served_index.find_at(now, "a.org", |_| true).unwrap().chain()[0].to_vec()
    };
    assert_eq!((found(end), found(end + 1)), (short.der, wildcard.der));
}

#[test]
fn certificate_outside_the_default_tls_store_is_not_selected_by_sni() {
    let authority = TestCa::new("ca");
    let issued = authority.issue(&["a.org"]);
    let in_store = |store: &str| {
        let mut configured = issued.to_config_entry();
        configured.stores = vec![store.to_owned()];
        CertificateStore::load(&configuration(vec![configured]), None)
    };
    let (certificates, problems) = in_store("default");
    check(&certificates, "a.org", Some(&issued));
    assert_eq!(problems, []);
    let (certificates, problems) = in_store("other");
    check(&certificates, "a.org", None);
    assert_eq!(problems[0].severity, Severity::Warning);
    let (certificates, problems) = in_store("acme-tls/1");
    check(&certificates, "a.org", None);
    assert!(certificates.find_challenge("a.org").is_some());
    assert_eq!(problems, []);
    let mut configured = authority.issue(&["192.0.2.1"]).to_config_entry();
    configured.stores = vec!["acme-tls/1".to_owned()];
    let (certificates, _) = CertificateStore::load(&configuration(vec![configured]), None);
    assert!(certificates.has_challenge_certificate("1.2.0.192.in-addr.arpa"));
}

#[test]
fn files_that_become_unusable_keep_their_last_good_certificate() {
    let directory = TempDir::new("tls");
    let authority = TestCa::new("ca");
    let (old, new) = (authority.issue(&["a.org"]), authority.issue(&["a.org"]));
    let cert = directory.write("a.crt", &old.certificate);
    let key = directory.write("a.key", &old.key);
    let config = configuration(vec![config_entry(&cert, &key)]);
    let (first, problems) = CertificateStore::load(&config, None);
    assert_eq!(problems, []);
    assert_eq!(first.files(), [PathBuf::from(&cert), PathBuf::from(&key)]);

    directory.write("a.crt", &new.certificate);
    let (second, problems) = CertificateStore::load(&config, Some(&first));
    check(&second, "a.org", Some(&old));
    assert!(problems[0].message.contains(&key) && problems[0].message.contains(&cert));
    assert!(problems[0].message.ends_with("the previous certificate stays in use"));

    directory.remove("a.key");
    let (third, problems) = CertificateStore::load(&config, Some(&second));
    check(&third, "a.org", Some(&old));
    assert_eq!(problems[0].severity, Severity::Error);

    directory.write("a.key", &new.key);
    let (fourth, problems) = CertificateStore::load(&config, Some(&third));
    check(&fourth, "a.org", Some(&new));
    assert_eq!(problems, []);
}

#[track_caller]
fn check_problem(cert: &str, key: &str, expected: &str) {
    let authority = TestCa::new("ca");
    let good = authority.issue(&["good.org"]);
    let config = configuration(vec![config_entry(cert, key), good.to_config_entry()]);
    let (certificates, problems) = CertificateStore::load(&config, None);
    check(&certificates, "good.org", Some(&good));
    let messages: Vec<&str> = problems.iter().map(|problem| problem.message.as_str()).collect();
    assert_eq!(messages, [expected]);
    assert_eq!(problems[0].subject, DiagnosticSubject::Certificate(0));
}

#[test]
fn broken_certificates_are_reported_and_skipped() {
    let issued = TestCa::new("ca").issue(&["a.org"]);
    let other = generate_key().serialize_pem();
    let (cert, key) = (issued.certificate.as_str(), issued.key.as_str());
    check_problem("", key, "certFile is empty; it is skipped");
    check_problem(cert, "", "inline PEM: no private key found, but a certificate; it is skipped");
    check_problem(
        cert,
        &other,
        "inline PEM: private key does not belong to inline PEM; it is skipped",
    );
    check_problem(
        "/nonexistent/a.crt",
        key,
        "/nonexistent/a.crt: No such file or directory (os error 2); it is skipped",
    );
    check_problem(key, key, "inline PEM: no certificate found, but a private key; it is skipped");
    check_problem(cert, cert, "inline PEM: no private key found, but a certificate; it is skipped");
    let request = key.replace("PRIVATE KEY", "CERTIFICATE REQUEST");
    check_problem(
        &request,
        key,
        "inline PEM: no certificate found, but a certificate request; have a CA sign it; it is skipped",
    );
    check_problem(
        cert,
        "-----BEGIN PRIVATE KEY-----\nnot!base64\n-----END PRIVATE KEY-----\n",
        "inline PEM: not valid PEM: invalid base64; it is skipped",
    );
}

#[test]
fn unreadable_der_is_reported() {
    let cert = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let config = configuration(vec![config_entry(cert, &generate_key().serialize_pem())]);
    let (certificates, problems) = CertificateStore::load(&config, None);
    assert_eq!(certificates.iter().count(), 0);
    assert!(problems[0].message.starts_with("inline PEM: unable to parse certificate: "));
}

#[test]
fn unchanged_reload_reuses_certificate_store() {
    let authority = TestCa::new("ca");
    let (a, b) = (authority.issue(&["a.org"]), authority.issue(&["b.org"]));
    let config = configuration(vec![a.to_config_entry(), b.to_config_entry()]);
    let (first, _) = CertificateStore::load(&config, None);
    let (second, _) = CertificateStore::load(&config, Some(&first));
    assert!(Arc::ptr_eq(&first, &second));

    let config = configuration(vec![b.to_config_entry()]);
    let (third, _) = CertificateStore::load(&config, Some(&first));
    assert!(!Arc::ptr_eq(&first, &third));
    assert!(Arc::ptr_eq(first.find("b.org").unwrap(), third.find("b.org").unwrap()));
}

#[test]
fn default_certificate_is_generated_once_per_process() {
    let (first, _) = CertificateStore::load(&configuration(Vec::new()), None);
    let (second, _) = CertificateStore::load(&configuration(Vec::new()), None);
    let (first, second) = (first.default_certificate(), second.default_certificate());
    assert!(Arc::ptr_eq(first.unwrap(), second.unwrap()));
    let info = first.unwrap().info();
    assert_eq!(info.common_name, "TRAEFIK DEFAULT CERT");
    assert!(info.sans[0].ends_with(".ferrovia.default"));
}

#[test]
fn client_without_ecdsa_gets_an_rsa_self_signed_default_certificate() {
    let generated = self_signed::SelfSignedCertificate::shared().unwrap();
    let twin = generated.wait_for_rsa_variant();
    let rsa_only = [SignatureScheme::RSA_PSS_SHA256];
    assert!(Arc::ptr_eq(generated.key_for_schemes(&rsa_only), twin.certified_key()));
    let both = [SignatureScheme::RSA_PSS_SHA256, SignatureScheme::ECDSA_NISTP256_SHA256];
    assert!(Arc::ptr_eq(generated.key_for_schemes(&both), generated.certificate.certified_key()));
}

#[test]
fn default_certificate_comes_from_its_store_and_survives_broken_files() {
    let directory = TempDir::new("tls");
    let issued = TestCa::new("ca").issue(&["default.org"]);
    let pair = config::dynamic::TlsCertificate {
        cert_file: directory.write("d.crt", &issued.certificate),
        key_file: directory.write("d.key", &issued.key),
    };
    let config = with_default(TlsStore { default_certificate: Some(pair), ..TlsStore::default() });
    let (first, problems) = CertificateStore::load(&config, None);
    assert_eq!(problems, []);
    assert_eq!(first.default_certificate().unwrap().chain()[0].as_ref(), issued.der);
    assert_eq!(first.files().len(), 2);
    check(&first, "default.org", None);

    directory.remove("d.crt");
    let (second, problems) = CertificateStore::load(&config, Some(&first));
    assert_eq!(problems[0].subject, DiagnosticSubject::DefaultStore);
    assert_eq!(second.default_certificate().unwrap().chain()[0].as_ref(), issued.der);
    let (third, _) = CertificateStore::load(&config, None);
    assert_eq!(third.default_certificate().unwrap().info().common_name, "TRAEFIK DEFAULT CERT");
}

#[test]
fn default_generated_cert_is_found_among_certificates_that_cover_its_domains() {
    let authority = TestCa::new("ca");
    let (bare, wildcard) = (authority.issue(&["a.org"]), authority.issue(&["*.a.org"]));
    let default_for = |main: &str, sans: &[&str]| {
        let sans = sans.iter().map(|&name| name.to_owned()).collect();
        let order = config::dynamic::GeneratedCertificate {
            resolver: "le".to_owned(),
            domain: Some(TlsDomain { main: main.to_owned(), sans }),
        };
        let store = TlsStore { default_generated_cert: Some(order), ..TlsStore::default() };
        let mut config = with_default(store);
        config.certificates = vec![wildcard.to_config_entry(), bare.to_config_entry()];
        let (certificates, _) = CertificateStore::load(&config, None);
        certificates.default_certificate().unwrap().chain()[0].to_vec()
    };
    assert_eq!(default_for("www.a.org", &[]), wildcard.der);
    assert_eq!(default_for("a.org", &["*.a.org", "www.a.org"]), wildcard.der);
    assert_ne!(default_for("www.a.org", &["b.org"]), wildcard.der);
}

#[test]
fn default_generated_cert_must_cover_all_its_domains() {
    let authority = TestCa::new("ca");
    let issued = authority.issue(&["a.org", "b.org", "c.org"]);
    let order = |main: &str, san: &str| TlsStore {
        default_generated_cert: Some(config::dynamic::GeneratedCertificate {
            resolver: "le".to_owned(),
            domain: Some(TlsDomain { main: main.to_owned(), sans: vec![san.to_owned()] }),
        }),
        ..TlsStore::default()
    };
    let mut config = with_default(order("C.org", "a.org"));
    config.certificates = vec![issued.to_config_entry()];
    let (found, problems) = CertificateStore::load(&config, None);
    assert_eq!(problems, []);
    assert_eq!(found.default_certificate().unwrap().chain()[0].as_ref(), issued.der);

    let (missing, problems) = CertificateStore::load(&with_default(order("d.org", "a.org")), None);
    assert_eq!(problems[0].severity, Severity::Warning);
    assert_ne!(missing.default_certificate().unwrap().chain()[0].as_ref(), issued.der);
}

#[test]
fn ten_thousand_certificates_are_found_without_scanning_and_reused() {
    let key = generate_key();
    let key_pem = key.serialize_pem();
    let all: Vec<CertificateAndStores> = (0..10_000)
        .map(|number| {
            let names = [format!("n{number}.example.org"), format!("*.w{number}.example.org")];
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            config_entry(&params(&names).self_signed(&key).unwrap().pem(), &key_pem)
        })
        .collect();
    let config = configuration(all);
    let (loaded, problems) = CertificateStore::load(&config, None);
    assert_eq!(problems, []);
    let (again, _) = CertificateStore::load(&config, Some(&loaded));
    assert!(Arc::ptr_eq(&loaded, &again));

    let found = |name: &str| loaded.find(name).unwrap().info().server_names[1].clone();
    assert_eq!(found("n9999.example.org"), "n9999.example.org");
    assert_eq!(found("x.w77.example.org"), "n77.example.org");
    let start = Instant::now();
    for _ in 0..100_000 {
        assert!(loaded.find("x.w5000.example.org").is_some());
    }
    // A scan would compare two thousand million names.
    assert!(start.elapsed().as_secs() < 10, "{:?}", start.elapsed());
}

#[test]
fn sha256_is_rendered_in_lower_case() {
    let digest = hex::encode(&certificate::sha256(b"abc"));
    assert!(digest.starts_with("ba7816bf8f01cfea"));
}

#[test]
fn valid_certificate_is_preferred_over_expired_one() {
    let authority = TestCa::new("ca");
    let mut old = params(&["z.org", "a.org"]);
    old.not_after = rcgen::date_time_ymd(2020, 1, 1);
    old.not_before = rcgen::date_time_ymd(2019, 1, 1);
    let (old, new) = (authority.sign(&old), authority.issue(&["*.org"]));
    let certificates = load(vec![old.to_config_entry(), new.to_config_entry()]);
    check(&certificates, "a.org", Some(&new));
    check(&load(vec![old.to_config_entry()]), "a.org", Some(&old));
}

/// Expects a certificate for `a.org` from files with these contents.
fn check_files(cert: &[u8], key: &[u8], expected: Result<&TestCertificate, &str>) {
    let directory = TempDir::new("tls");
    let path = |name: &str, content: &[u8]| {
        let path = directory.write(name, "");
        std::fs::write(&path, content).unwrap();
        path
    };
    let config = configuration(vec![config_entry(&path("a.crt", cert), &path("a.key", key))]);
    let (certificates, problems) = CertificateStore::load(&config, None);
    match expected {
        Ok(expected) => {
            assert_eq!(problems, []);
            check(&certificates, "a.org", Some(expected));
        }
        Err(expected) => assert!(problems[0].message.contains(expected), "{problems:?}"),
    }
}

#[test]
fn der_swapped_and_combined_certificate_files_load() {
    let authority = TestCa::new("ca");
    let issued = authority.issue(&["a.org"]);
    let (cert, key) = (issued.certificate.as_bytes(), issued.key.as_bytes());
    check_files(cert, key, Ok(&issued));
    check_files(key, cert, Ok(&issued));
    check_files(&issued.der, key, Ok(&issued));
    check_files(&[authority.pem().as_bytes(), cert].concat(), key, Ok(&issued));
    let both = [cert, key].concat();
    check_files(&both, &both, Ok(&issued));
    let encrypted =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----";
    check_files(cert, encrypted.as_bytes(), Err("openssl pkey -in "));
    check_files(&[0x30, 0x82, 9, 9, 2, 1, 3, 0x30], key, Err("openssl pkcs12 -in "));
}

#[test]
fn certificates_load_from_a_directory() {
    let directory = TempDir::new("tls");
    let authority = TestCa::new("ca");
    let (a, b) = (authority.issue(&["a.org"]), authority.issue(&["b.org"]));
    directory.write("a.pem", format!("{}{}", a.certificate, a.key));
    let path = PathBuf::from(directory.write("b.crt", &b.certificate));
    directory.write("b.key", &b.key);
    let folder = path.parent().unwrap().to_str().unwrap().to_owned();
    let config = configuration(vec![config_entry(&folder, "")]);
    let (certificates, problems) = CertificateStore::load(&config, None);
    assert_eq!(problems, []);
    check(&certificates, "a.org", Some(&a));
    check(&certificates, "b.org", Some(&b));
    assert!(certificates.files().contains(&PathBuf::from(folder)));
}

#[test]
fn directory_that_goes_away_keeps_its_certificates_but_a_deleted_file_goes() {
    let directory = TempDir::new("tls");
    let [folder, away] = ["all", "away"].map(|name| directory.0.join(name));
    let issued = TestCa::new("ca").issue(&["a.org"]);
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("a.pem"), format!("{}{}", issued.certificate, issued.key)).unwrap();
    let config = configuration(vec![config_entry(folder.to_str().unwrap(), "")]);
    let (mut certificates, mut problems) = CertificateStore::load(&config, None);
    std::fs::rename(&folder, &away).unwrap();
    for _ in 0..2 {
        (certificates, problems) = CertificateStore::load(&config, Some(&certificates));
    }
    check(&certificates, "a.org", Some(&issued));
    assert!(problems[0].severity == Severity::Error && certificates.files().contains(&folder));
    std::fs::create_dir(&folder).unwrap();
    check(&CertificateStore::load(&config, Some(&certificates)).0, "a.org", None);
}

#[test]
fn clients_reject_top_level_wildcards_and_common_names() {
    let mut params = params(&["*.lan", "nas.lan", "*.home.arpa"]);
    params.distinguished_name.push(rcgen::DnType::CommonName, "cn.test");
    let certificates = load(vec![TestCa::new("ca").sign(&params).to_config_entry()]);
    let check = |hostname, expected| {
        let info = certificates.find(hostname).unwrap().info();
        assert_eq!(info.name_error(hostname).as_deref(), expected);
    };
    check("nas.lan", None);
    check("a.home.arpa", None);
    check("a.lan", Some("has only the top-level wildcard *.lan for a.lan"));
    check("cn.test", Some("lacks the subject alternative name cn.test"));
}
