//! SRV discovery against BIND.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::running_proxy::{RunningProxy, get};
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

#[test]
fn servers_follow_the_records_and_outlast_a_dns_outage() {
    let Some(mut dns) = Bind::new() else { return };
    let [a, b] = ["a", "b"].map(|name| {
        let spec = UpstreamSpec { name: name.to_owned(), ..UpstreamSpec::default() };
        MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream")
    });
    let (a_port, b_port) = (a.address().port(), b.address().port());
    // The additional section has no address for an alias.
    dns.serve(&format!(
        "_s._tcp SRV 10 0 {a_port} alias\n_s._tcp SRV 20 7 {b_port} ns\n_s._tcp SRV 1 1 1 missing\n"
    ));
    let tcp = ReservedPort::reserve().expect("a free port");
    let proxy = dns.start_proxy(&tcp, ROUTES);
    let replies = || [proxy.web(), tcp.address()].map(|address| get(address, "x", "/").1);
    eventually("the lowest priority responds", || replies() == ["a", "a"]);
    for protocol in ["http", "tcp"] {
        let all = servers(&proxy, protocol);
        let all: Value = all.iter().map(|it| json!([it["weight"], it["standby"]])).collect();
        assert_eq!(all, json!([[1, null], [7, true]]));
    }

    dns.process = None;
    eventually("a lookup fails", || proxy.log().contains("DNS lookup failed"));
    assert_eq!(replies(), ["a", "a"]);
    drop(a);
    assert_eq!(replies(), ["b", "b"]);

    // Too many for UDP. They are on standby, and get no connection.
    let many: String = (1..=1100).map(|port| format!("_s._tcp SRV 9 1 {port} ns\n")).collect();
    dns.serve(&format!("{many}_s._tcp SRV 1 1 {b_port} ns\n"));
    eventually("the limit is reached", || servers(&proxy, "tcp").len() == 1000);
    assert_eq!(servers(&proxy, "tcp")[0]["address"], b.address().to_string());

    dns.serve("_s._tcp SRV 0 0 80 .\n");
    eventually("the service is not offered", || servers(&proxy, "http").is_empty());
}

#[test]
fn srv_upstream_uses_the_service_domain_for_tls_verification_and_host_header() {
    let Some(mut dns) = Bind::new() else { return };
    let (mut pki, log) = (TestPki::new(dns.directory.path()), RequestLog::default());
    let spec = UpstreamSpec {
        name: "a".to_owned(),
        tls: Some("app.test".to_owned()),
        ..UpstreamSpec::default()
    };
    let upstream = MockUpstream::start(spec, &mut pki, &log).expect("an upstream");
    let (port, ca) = (upstream.address().port(), pki.ca_path("ca").expect("a CA"));
    dns.serve(&format!("_s._tcp SRV 0 0 {port} ns\n"));
    let routes = ROUTES
        .replace("servers: [{url: 'http:", "passHostHeader: false, servers: [{url: 'https:")
        .replace("address:", "tls: true, address:")
        .replace("servers:", "serversTransport: t, servers:")
        .replace("passHostHeader", "healthCheck: {path: /}, passHostHeader")
        .replace("{serversTransport", "{healthCheck: {}, serversTransport")
        .replace("http:\n", &format!("http:\n  serversTransports: {{t: {{rootCAs: [{ca:?}]}}}}\n"))
        .replace(
            "tcp:\n",
            &format!("tcp:\n  serversTransports: {{t: {{tls: {{rootCAs: [{ca:?}]}}}}}}\n"),
        );
    let tcp = ReservedPort::reserve().expect("a free port");
    let proxy = dns.start_proxy(&tcp, &routes);
    for protocol in ["http", "tcp"] {
        eventually("a check passes", || {
            servers(&proxy, protocol).iter().any(|it| it["health"]["state"] == "ok")
        });
    }
    assert_eq!(proxy.body_or_status("x"), "a");
    let headers = log.wait_and_take(2, TIMEOUT).into_iter().flat_map(|request| request.headers);
    let hosts: Vec<_> =
        headers.filter(|it| it.0.eq_ignore_ascii_case("host")).map(|it| it.1).collect();
    assert_eq!(hosts[..2], vec![format!("app.test:{port}"); 2]);
    assert_eq!(get(tcp.address(), "x", "/").1, "a");
}

fn servers(proxy: &RunningProxy, protocol: &str) -> Vec<Value> {
    let path = format!("/api/{protocol}/services/s@file/servers");
    serde_json::from_str(&get(proxy.api(), "localhost", &path).1).expect("a list")
}

/// The authoritative server of `app.test`.
struct Bind {
    process: Option<ProxyProcess>,
    port: ReservedPort,
    directory: TempDir,
}

impl Bind {
    fn new() -> Option<Self> {
        testkit::require_program("named")?;
        let port = ReservedPort::reserve().expect("a free port");
        Some(Self { process: None, port, directory: TempDir::new("bind") })
    }

    /// Restarts with these records.
    fn serve(&mut self, records: &str) {
        self.process = None;
        let directory = &self.directory;
        directory.write("proxy.log", "");
        directory.write("zone", format!("{ZONE}{records}"));
        let file = directory
            .write("named.conf", SETTINGS.replace("PORT", &self.port.number().to_string()));
        let mut command = Command::new("named");
        command.args(["-g", "-n", "1", "-c", &file]);
        let process = ProxyProcess::spawn(&mut command, directory.path()).expect("a DNS server");
        eventually("BIND starts", || process.read_log().contains(" running\n"));
        self.process = Some(process);
    }

    fn start_proxy(&self, tcp: &ReservedPort, routes: &str) -> RunningProxy {
        let resolvers = json!({"bind": {"nameservers": [self.port.address()]}});
        ferrovia()
            .settings(json!({"resolvers": resolvers, "log": {"level": "DEBUG"}}))
            .entry_point("raw", json!({"address": tcp.address()}))
            .routes(routes)
            .start()
    }
}

const ROUTES: &str = "http:
  routers: {r: {entryPoints: [web], rule: 'PathPrefix(`/`)', service: s}}
  services: {s: {loadBalancer: {servers: [{url: 'http://_s._tcp.app.test:0', resolve: {resolver: bind}}]}}}
tcp:
  routers: {r: {entryPoints: [raw], rule: 'HostSNI(`*`)', service: s}}
  services: {s: {loadBalancer: {servers: [{address: _s._tcp.app.test., resolve: {resolver: bind}}]}}}
";
const SETTINGS: &str = r#"
options {
    pid-file none; session-keyfile none; recursion no; dnssec-validation no; notify no;
    listen-on port PORT { 127.0.0.1; }; listen-on-v6 { none; }; max-records-per-type 0;
};
controls { };
zone "app.test" { type master; file "zone"; };
"#;
const ZONE: &str =
    "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 127.0.0.1\nalias CNAME ns\n";
const TIMEOUT: Duration = Duration::from_secs(15);
