//! Requests that try to reach a router with `clientAuth` under other TLS options than its own.

use std::sync::Arc;

use serde_json::json;
use testkit::certificates::TestPki;
use testkit::client::{RawClientConnection, TlsOptions, client_config};
use testkit::http2_frames::encode_header_block;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;

use crate::binary::ferrovia;
use crate::client_revocation::Http2Client;

#[test]
fn public_router_for_the_same_host_does_not_lift_client_certificates() {
    let directory = TempDir::new("client-certificates");
    let mut pki = TestPki::new(directory.path());
    for public_rule in [
        "Host(`staff.test`) && Path(`/public`)",
        "Host(`staff.test.`) && Path(`/public`)",
        "Host(`public.test`) && !Host(`staff.test`)",
    ] {
        let proxy = start(&mut pki, public_rule);
        for server_name in ["staff.test", "staff.test.", "public.test"] {
            for host in ["staff.test", "staff.test."] {
                let options =
                    TlsOptions { sni: Some(server_name.to_owned()), ..TlsOptions::default() };
                let connection =
                    RawClientConnection::connect_tls(proxy.web(), &options).expect("a connection");
                let response = connection.and_then(|mut it| it.get(host, "/").ok());
                let status = response.map(|response| response.status);
                assert_ne!(status, Some(STAFF_STATUS), "{public_rule}, {server_name}, {host}");
            }
        }
    }
}

#[test]
fn router_admits_a_client_with_a_certificate_beside_a_negated_host() {
    let directory = TempDir::new("client-certificates");
    let mut pki = TestPki::new(directory.path());
    let proxy = start(&mut pki, "Host(`public.test`) && !Host(`staff.test`)");
    let ann = pki.issue("ann").expect("a certificate");
    let options = TlsOptions {
        sni: Some("staff.test".to_owned()),
        client_certificate: Some((ann.certificate.clone(), ann.key.clone_key())),
        ..TlsOptions::default()
    };
    let connection = RawClientConnection::connect_tls(proxy.web(), &options).expect("a connection");
    let response = connection.expect("a handshake").get("staff.test", "/").expect("a response");
    assert_eq!(response.status, STAFF_STATUS);
}

#[test]
fn scheme_of_an_http2_request_does_not_skip_the_check_of_its_server_name() {
    let directory = TempDir::new("client-certificates");
    let proxy = start(&mut TestPki::new(directory.path()), "Host(`public.test`)");
    let options = TlsOptions { alpn: vec!["h2".to_owned()], ..TlsOptions::default() };
    let config = Arc::new(client_config(&options).expect("a client configuration"));
    for scheme in ["https", "http"] {
        for (host, expected) in [("public.test", PUBLIC_STATUS), ("staff.test", 421)] {
            let request = encode_header_block(&[
                (b":method", b"GET"),
                (b":scheme", scheme.as_bytes()),
                (b":authority", host.as_bytes()),
                (b":path", b"/"),
            ]);
            let mut client = Http2Client::connect(&proxy, &config, "public.test");
            assert_eq!(client.status_of(1, &request), Some(expected), "{scheme}://{host}");
        }
    }
}

/// Starts a proxy with a public router, and one for `staff.test` that requires a certificate.
fn start(pki: &mut TestPki, public_rule: &str) -> RunningProxy {
    let ca = pki.ca_path("ca").expect("a CA");
    let client_auth = json!({"caFiles": [ca], "clientAuthType": "RequireAndVerifyClientCert"});
    let routes = json!({
        "http": {
            "routers": {
                "r": {"rule": public_rule, "service": "public", "tls": {}},
                "staff": {"rule": "Host(`staff.test`)", "service": "staff", "tls": {"options": "mtls"}},
            },
            "services": {
                "public": {"answer": {"status": PUBLIC_STATUS}},
                "staff": {"answer": {"status": STAFF_STATUS}},
            },
        },
        "tls": {"options": {"mtls": {"clientAuth": client_auth}}},
    });
    ferrovia().routes(&format!("{routes:#}")).start()
}

const PUBLIC_STATUS: u16 = 200;
const STAFF_STATUS: u16 = 202;
