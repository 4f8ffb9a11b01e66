//! The Settings page: a wildcard certificate from Pebble through BIND, and its backup.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use super::{Desk, SHOP};
use crate::binary::{ferrovia, ferrovia_command};
use crate::external_programs::reserve_port;

const TSIG_SECRET: &str = "c2VjcmV0LXNlY3JldC1zZWNyZXQ=";

#[test]
fn dns_provider_added_in_settings_yields_a_wildcard_cert_that_backup_restores() {
    if ["named", "pebble", "curl"].into_iter().any(|it| testkit::require_program(it).is_none()) {
        return;
    }
    let ports = [(); 4].map(|()| reserve_port());
    let [dns, ca, https, upstream] = ports.each_ref().map(|it| it.1);
    let [bind, pebble, restored] = ["bind", "pebble", "restored"].map(TempDir::new);
    let (_bind, (_pebble, acme)) = (start_bind(&bind, dns), start_pebble(&pebble, ca, dns));
    let websecure = json!({"address": https.to_string()});
    let builder = ferrovia().entry_point("websecure", websecure.clone()).routes(SHOP);
    let resolvers = json!({"certificatesResolvers": {"pebble": {"acme": acme}}});
    let Some(mut desk) = Desk::start_with(builder.settings(resolvers.clone())) else { return };
    desk.begin();
    add_provider(&mut desk, dns);

    desk.open("editor");
    desk.fill("Domain names", "*.wild.localhost");
    desk.fill("Upstream", &upstream.to_string());
    desk.press("Save");
    desk.browser.wait_for_text("saved.");
    eventually("the certificate", || has_wildcard_certificate(https));

    desk.open("settings/backup");
    let downloads = json!({"behavior": "allow", "downloadPath": restored.path()});
    desk.browser.call("Page.setDownloadBehavior", downloads);
    for (password, result) in [("wrong", "password is wrong"), ("correct horse", "Downloaded")] {
        desk.fill("Your password", password);
        desk.press("Download backup");
        desk.browser.wait_for_text(result);
    }
    let name = desk.browser.evaluate(r"document.body.innerText.match(/\S+\.tar\.gz/)[0]");
    let file = restored.join(name.as_str().expect("a file name"));
    eventually("the download", || file.exists());

    // Without the CA, only the backup can supply the certificate.
    drop((desk, _pebble));
    let mut node = resolvers;
    node["dataDir"] = "data".into();
    node["api"] = json!({"editor": {"folder": "sites"}});
    node["entryPoints"] = json!({"web": {"address": "127.0.0.1:0"}, "websecure": websecure});
    fs::write(restored.join("node.yml"), node.to_string()).expect("a file");
    let mut restore = ferrovia_command();
    restore.current_dir(restored.path()).args(["restore", "-c", "node.yml"]).arg(file);
    assert!(restore.status().expect("a process").success());
    let _node = ferrovia().settings(node).spawn_in(&restored);
    eventually("the restored certificate", || has_wildcard_certificate(https));
}

fn add_provider(desk: &mut Desk, dns: SocketAddr) {
    let choose = |desk: &mut Desk, label: &str| {
        desk.browser.evaluate(&format!(
            "{{ const option = [...document.querySelectorAll('option')].find((it) => it.text.startsWith('{label}'));
            option.selected = true;
            option.dispatchEvent(new Event('change', {{ bubbles: true }})); }}"
        ));
    };
    desk.open("settings/certificates");
    desk.press("Add DNS provider");
    choose(desk, "BIND");
    desk.fill("Nameserver", &dns.to_string());
    desk.fill("TSIG key name", "acme");
    desk.fill("TSIG secret", TSIG_SECRET);
    desk.press("Save");
    desk.browser.wait_for_text("Saved rfc2136.");

    desk.press("Edit");
    desk.fill("TSIG key name", "other");
    desk.browser.wait_for_text("Enter it again.");
    desk.fill("TSIG key name", "acme");
    desk.browser.evaluate("document.querySelector('main summary').click()");
    // BIND does not listen on port 53.
    desk.fill("DNS resolvers", &dns.to_string());
    choose(desk, "The DNS resolvers");
    desk.press("Save");
    desk.browser.wait_for_text("Saved rfc2136.");
    assert_eq!(desk.browser.take_page_errors(), Vec::<String>::new());
}

fn has_wildcard_certificate(https: SocketAddr) -> bool {
    let mut curl = Command::new("curl");
    curl.args(["-sk", "--noproxy", "*", "-w", "%{certs}", "--connect-to", &format!("::{https}")]);
    let output = curl.arg("https://any.wild.localhost/").output().expect("curl runs");
    let text = String::from_utf8_lossy(&output.stdout);
    text.contains("Pebble") && text.contains("*.wild.localhost")
}

fn start_bind(directory: &TempDir, address: SocketAddr) -> ProxyProcess {
    let (path, port) = (directory.display(), address.port());
    let configuration = format!(
        r#"options {{
            directory "{path}"; pid-file none; session-keyfile none; recursion no; notify no;
            listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }}; dnssec-validation no;
        }};
        controls {{ }};
        key "acme" {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};
        zone "localhost" {{ type master; file "zone"; allow-update {{ key "acme"; }}; }};"#
    );
    directory.write("named.conf", configuration);
    directory.write("zone", "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 127.0.0.1\n");
    let file = directory.join("named.conf");
    start_server(Command::new("named").args(["-g", "-c"]).arg(file), directory, address)
}

/// Also returns the settings of a resolver for this CA.
fn start_pebble(
    directory: &TempDir,
    address: SocketAddr,
    dns: SocketAddr,
) -> (ProxyProcess, Value) {
    let mut pki = TestPki::new(directory.path());
    let issued = pki.issue("127.0.0.1").expect("a certificate");
    let settings = json!({"pebble": {
        "listenAddress": address.to_string(),
        "certificate": issued.certificate_path,
        "privateKey": issued.key_path,
    }});
    directory.write("pebble.json", settings.to_string());
    let mut pebble = Command::new("pebble");
    pebble.env("PEBBLE_VA_NOSLEEP", "1").args(["-dnsserver", &dns.to_string(), "-config"]);
    let acme = json!({
        "caServer": format!("https://{address}/dir"),
        "caCertificates": [pki.ca_path("ca").expect("a CA")],
        "storage": directory.join("acme.json"),
        "keyType": "EC256",
        "httpChallenge": {"entryPoint": "web"},
    });
    (start_server(pebble.arg(directory.join("pebble.json")), directory, address), acme)
}

fn start_server(command: &mut Command, directory: &TempDir, address: SocketAddr) -> ProxyProcess {
    let mut server = ProxyProcess::spawn(command, directory).expect("a server");
    let listens = || TcpStream::connect(address).is_ok();
    server.await_ready(Duration::from_secs(60), listens).expect("a server");
    server
}
