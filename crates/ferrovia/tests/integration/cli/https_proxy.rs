//! `ferrovia proxy --from <hostname>` against Pebble.

use testkit::client::{RawClientConnection, TlsOptions};
use testkit::proxy_process::ProxyProcess;
use testkit::running_proxy::send_get;
use testkit::temp_dir::TempDir;

use super::command;
use crate::binary::ferrovia;
use crate::pebble::Authority;

#[test]
fn a_hostname_gets_a_certificate_that_outlasts_a_restart() {
    let Some(ca) = Authority::start("proxy-command", 7_776_000, 0) else { return };
    let (home, upstream) = (TempDir::new("home"), ferrovia().start_listening());
    let site = |hostname: &str| format!("https://{hostname}:{}", ca.websecure.number());
    let start = |hostnames: &[&str], http_port: &str| {
        let mut proxy = command(&home.0, &["proxy", "--bind=127.0.0.1", "--http-port", http_port]);
        proxy.args(hostnames.iter().map(|it| format!("--from={}", site(it))));
        proxy.arg(format!("--to=:{}", upstream.api().port()));
        proxy.arg(format!("--ca-server=https://{}/dir", ca.port.address()));
        proxy.arg("--cacert").arg(ca.directory.join("ca.ca.pem"));
        // With a forward proxy, the hostnames are not looked up before an order.
        let unused = format!("http://{}", ca.unused_address());
        proxy.env("HTTP_PROXY", &unused).env("HTTPS_PROXY", &unused);
        proxy.env("NO_PROXY", "127.0.0.1,localhost").env("HOME", &home.0);
        ProxyProcess::spawn(&mut proxy, &home.0).expect("it starts")
    };
    let mut proxy = start(&["a.example"], &ca.web.number().to_string());
    let first = ca.wait_for_certificate("a.example", &mut proxy);
    let options = TlsOptions { sni: Some("a.example".to_owned()), ..TlsOptions::default() };
    let secure = RawClientConnection::connect_tls(ca.websecure.address(), &options);
    let mut secure = secure.expect("a connection").expect("a handshake");
    assert_eq!(secure.get("a.example", "/ping").expect("a response").body, "OK");
    let mut plain = RawClientConnection::connect(ca.web.address()).expect("a connection");
    let head = send_get(&mut plain, "a.example", "/x").head.expect("a response");
    assert_eq!(head.header("Location"), Some(&*format!("{}/x", site("a.example"))));
    drop((secure, plain));
    proxy.stop().expect("an end");

    let mut proxy = start(&["a.example", "b.example"], "off");
    ca.wait_for_certificate("b.example", &mut proxy);
    assert_eq!(ca.wait_for_certificate("a.example", &mut proxy), first);
    assert!(home.join(".local/share/ferrovia/acme.json").exists());
}
