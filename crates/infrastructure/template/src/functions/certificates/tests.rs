use x509_parser::prelude::{FromDer, X509Certificate};

use super::Pem;
use crate::render;

fn rendered(source: &str) -> String {
    render("test", source).expect(source)
}

fn der(text: &str) -> Vec<u8> {
    Pem::parse(text).expect("a PEM block").der
}

#[test]
fn gen_signed_cert_issues_certificate_with_dns_and_ip_sans() {
    let text = rendered(concat!(
        r#"{{ $ca := genCA "my-ca" 365 }}"#,
        r#"{{ $cert := genSignedCert "leaf" (list "10.0.0.1") (list "a.test" "b.test") 30 $ca }}"#,
        "{{ $ca.Cert }}|{{ $cert.Cert }}|{{ $cert.Key }}",
    ));
    let parts: Vec<&str> = text.split('|').collect();
    let (authority, leaf) = (der(parts[0]), der(parts[1]));
    let (_, authority) = X509Certificate::from_der(&authority).expect("the authority parses");
    let (_, leaf) = X509Certificate::from_der(&leaf).expect("the certificate parses");
    assert!(authority.is_ca());
    assert!(!leaf.is_ca());
    assert_eq!(leaf.issuer().as_raw(), authority.subject().as_raw());
    assert_eq!(leaf.subject().to_string(), "CN=leaf");
    let names = leaf.subject_alternative_name().expect("extensions parse").expect("names exist");
    assert_eq!(names.value.general_names.len(), 3);
    let validity = leaf.validity();
    assert_eq!(validity.not_after.timestamp() - validity.not_before.timestamp(), 30 * 86_400);
    assert!(parts[2].starts_with("-----BEGIN RSA PRIVATE KEY-----\n"));
}

#[test]
fn with_key_functions_use_the_supplied_private_key() {
    let text = rendered(concat!(
        r#"{{ $key := genPrivateKey "ecdsa" }}"#,
        r#"{{ $ca := genCAWithKey "ca" 1 $key }}"#,
        r#"{{ $cert := genSelfSignedCertWithKey "leaf" nil (list "a.test") 1 $key }}"#,
        "{{ eq $ca.Key $key }} {{ eq $cert.Key $key }} ",
        r#"{{ $built := buildCustomCert (b64enc $ca.Cert) (b64enc $ca.Key) }}{{ eq $built.Cert $ca.Cert }} "#,
        r#"{{ $signed := genSignedCertWithKey "x" (list) (list) 1 $built $key }}{{ contains "CERTIFICATE" $signed.Cert }}"#,
    ));
    assert_eq!(text, "true true true true");
}

#[test]
fn gen_private_key_uses_pem_format_of_key_type() {
    assert!(
        rendered(r#"{{ genPrivateKey "ecdsa" }}"#).starts_with("-----BEGIN EC PRIVATE KEY-----")
    );
    assert!(
        rendered(r#"{{ genPrivateKey "ed25519" }}"#).starts_with("-----BEGIN PRIVATE KEY-----")
    );
    assert_eq!(rendered(r#"{{ genPrivateKey "other" }}"#), "Unknown type other");
}

#[test]
fn invalid_certificate_arguments_are_errors() {
    for source in [
        r#"{{ genSelfSignedCert "x" (list "not an address") nil 1 }}"#,
        r#"{{ genSelfSignedCert "x" nil (list 1) 1 }}"#,
        r#"{{ genCA "x" 99999999 }}"#,
        r#"{{ buildCustomCert "eA==" "eA==" }}"#,
        r#"{{ genCAWithKey "x" 1 "no key" }}"#,
    ] {
        assert!(render("test", source).is_err(), "{source}");
    }
}
