//! Isolation between two teams' Gateways on one entry point. The bank requires client certificates
//! from its own CA, and the shop is public. A connection to the shop cannot reach the bank.

use std::cell::RefCell;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::{eventually_within, wait_for};

use crate::binary::ferrovia;
use crate::http3::client::{Client, python};

const TIMEOUT: Duration = Duration::from_secs(40);
const GROUP: &str = "gateway.networking.k8s.io";

struct Street {
    proxy: ProxyProcess,
    cluster: MockKubernetes,
    web: SocketAddr,
    certificates: RefCell<TestPki>,
    _directory: TempDir,
    _port: ReservedPort,
    _pods: Vec<MockUpstream>,
}

fn object(kind: &str, id: &str, created: u8, spec: Value) -> Value {
    let (namespace, name) = id.split_once('/').unwrap_or(("", id));
    let created = format!("2026-01-01T00:00:{created:02}Z");
    json!({
        "apiVersion": format!("{GROUP}/v1"),
        "kind": kind,
        "metadata": {"name": name, "namespace": namespace, "creationTimestamp": created},
        "spec": spec,
    })
}

impl Street {
    fn open() -> Self {
        let directory = TempDir::new("gateways");
        let mut certificates = TestPki::new(&directory.0);
        let port = ReservedPort::reserve().expect("a free port");
        let web = port.address();
        let cluster = MockKubernetes::start(true);
        cluster.apply(
            "gatewayclasses",
            object(
                "GatewayClass",
                "all",
                0,
                json!({"controllerName": "traefik.io/gateway-controller"}),
            ),
        );
        let mut pods = Vec::new();
        for (age, team) in ["bank", "shop"].into_iter().enumerate() {
            let age = u8::try_from(age).expect("a small number") + 1;
            pods.push(pod(&cluster, team));
            let issued = certificates.issue("*.bank.test+*.test").expect("a certificate");
            let text = |path: &Path| STANDARD.encode(fs::read(path).expect("a file"));
            let data = json!({
                "tls.crt": text(&issued.certificate_path), "tls.key": text(&issued.key_path),
            });
            let metadata = json!({"name": "tls", "namespace": team});
            let secret = json!({"metadata": metadata, "type": "kubernetes.io/tls", "data": data});
            cluster.apply("secrets", secret);
            let authority = certificates.ca_path("staff").expect("an authority");
            let authority = fs::read_to_string(authority).expect("a file");
            let metadata = json!({"name": "staff", "namespace": team});
            cluster
                .apply("configmaps", json!({"metadata": metadata, "data": {"ca.crt": authority}}));
            let listener = json!({
                "name": "https", "port": web.port(), "protocol": "HTTPS",
                "tls": {"certificateRefs": [{"name": "tls"}]},
            });
            let mut spec = json!({"gatewayClassName": "all", "listeners": [listener]});
            if team == "bank" {
                let staff = json!([{"kind": "ConfigMap", "group": "", "name": "staff"}]);
                spec["tls"] =
                    json!({"frontend": {"default": {"validation": {"caCertificateRefs": staff}}}});
            }
            cluster.apply("gateways", object("Gateway", &format!("{team}/gw"), age, spec));
        }
        let street = Self::start(cluster, web, certificates, directory, port, pods);
        street.route("bank", "vault", 3, json!(["vault.bank.test"]));
        street.route("bank", "branches", 3, json!(["*.bank.test"]));
        street.route("shop", "all", 4, json!(["a.test", "*.test"]));
        street
    }

    fn start(
        cluster: MockKubernetes,
        web: SocketAddr,
        certificates: TestPki,
        directory: TempDir,
        port: ReservedPort,
        pods: Vec<MockUpstream>,
    ) -> Self {
        let token = directory.write("token", TOKEN);
        let access = json!({"endpoint": format!("http://{}", cluster.address), "token": token});
        let proxy = ferrovia()
            .web(json!({"address": web, "http3": {}}))
            .providers(json!({"kubernetesGateway": access, "kubernetesCRD": access}))
            .settings(json!({"providers": {"providersThrottleDuration": "1ms"}}))
            .settings(json!({"ping": {"manualRouting": true}}))
            .spawn_in(&directory);
        let certificates = RefCell::new(certificates);
        Self { proxy, cluster, web, certificates, _directory: directory, _port: port, _pods: pods }
    }

    /// Leads hosts to the pod of a team.
    fn route(&self, team: &str, name: &str, age: u8, hostnames: Value) {
        let mut spec = json!({
            "parentRefs": [{"name": "gw"}],
            "rules": [{"backendRefs": [{"name": "web", "port": 80}]}],
        });
        if hostnames != json!([]) {
            spec["hostnames"] = hostnames;
        }
        self.cluster.apply("httproutes", object("HTTPRoute", &format!("{team}/{name}"), age, spec));
    }

    /// Asks over HTTP/1.1. `asked` is the name of the handshake. Gives the body, or else the status.
    fn get(&self, asked: Option<&str>, host: &str, client: Option<&str>) -> String {
        let mut certificates = self.certificates.borrow_mut();
        let client = client.map(|name| {
            let issued = certificates.issue(name).expect("a certificate");
            (issued.certificate.clone(), issued.key.clone_key())
        });
        let options = TlsOptions {
            sni: asked.map(str::to_owned),
            client_certificate: client,
            ..TlsOptions::default()
        };
        let Ok(Some(mut connection)) = RawClientConnection::connect_tls(self.web, &options) else {
            return "no handshake".to_owned();
        };
        match connection.get(host, "/") {
            Ok(answer) if answer.status == 200 => answer.body.trim().to_owned(),
            Ok(answer) => answer.status.to_string(),
            Err(_) => "no answer".to_owned(),
        }
    }

    #[track_caller]
    fn awaits(&self, asked: &str, host: &str, expected: &str) {
        let mut last = String::new();
        let awaited = wait_for("an answer", TIMEOUT, || {
            last = self.get(Some(asked), host, None);
            Ok((last == expected).then_some(()))
        });
        assert!(awaited.is_ok(), "{host}: {last}, not {expected}\n{}", self.proxy.read_log());
    }

    /// The same over HTTP/2, with curl. `None`: there is none.
    fn over_http2(&self, asked: &str, host: &str) -> Option<String> {
        let port = self.web.port();
        let mut curl = Command::new("curl");
        curl.args(["-q", "-sk", "--http2", "--noproxy", "*", "--max-time", "10"]);
        curl.args(["--resolve", &format!("{asked}:{port}:127.0.0.1")]);
        curl.args(["-H", &format!("Host: {host}"), "-w", " %{http_version} %{http_code}"]);
        let output = curl.arg(format!("https://{asked}:{port}/")).stderr(Stdio::null()).output();
        let output = output.ok().filter(|output| output.status.code() != Some(2));
        let output = testkit::require_some("curl with HTTP/2", output)?;
        Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}

/// A server behind the Service `web` of a team, which answers with the team's name.
fn pod(cluster: &MockKubernetes, team: &str) -> MockUpstream {
    let spec = UpstreamSpec {
        name: team.to_owned(),
        reply: vec![MockReply { quiet: true, ..MockReply::default() }],
        ..UpstreamSpec::default()
    };
    let upstream = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("a server");
    let address = upstream.address();
    let metadata = json!({"name": "web", "namespace": team});
    let spec = json!({"ports": [{"port": 80}]});
    cluster.apply("services", json!({"metadata": metadata, "spec": spec}));
    let labels = json!({"kubernetes.io/service-name": "web"});
    let endpoints = json!([{"addresses": [address.ip().to_string()]}]);
    cluster.apply(
        "endpointslices",
        json!({
            "metadata": {"name": "web-1", "namespace": team, "labels": labels},
            "addressType": "IPv4",
            "ports": [{"name": "", "port": address.port()}],
            "endpoints": endpoints,
        }),
    );
    upstream
}

#[test]
fn sni_of_another_tenant_cannot_bypass_mtls() {
    let street = Street::open();
    street.awaits("a.test", "a.test", "shop");
    street.awaits("vault.bank.test", "vault.bank.test", "no answer");
    let (ann, eve) = (Some("staff/ann"), Some("others/eve"));
    assert_eq!(street.get(Some("vault.bank.test"), "vault.bank.test", ann), "bank");
    assert_eq!(street.get(Some("x.y.bank.test"), "x.y.bank.test", ann), "bank");
    for host in ["vault.bank.test", "VAULT.bank.test", "vault.bank.test.", "x.y.bank.test"] {
        let asked = [Some("a.test"), Some("b.test"), Some("bank.test"), None, Some("unknown.org")];
        for asked in asked {
            for client in [None, eve, ann] {
                let answer = street.get(asked, host, client);
                assert!(
                    ["421", "no answer", "no handshake"].contains(&&*answer),
                    "{host} after {asked:?}: {answer}"
                );
            }
        }
        for asked in ["vault.bank.test", "Vault.Bank.test", "x.y.bank.test"] {
            for client in [None, eve] {
                let answer = street.get(Some(asked), host, client);
                assert!(["no answer", "no handshake"].contains(&&*answer), "{host}: {answer}");
            }
        }
        let Some(shop) = street.over_http2("a.test", "a.test") else { continue };
        assert_eq!(shop, "shop 2 200");
        let answer = street.over_http2("a.test", host).unwrap_or_default();
        assert!(answer.ends_with("2 421"), "{host}: {answer}");
        let answer = street.over_http2("vault.bank.test", host).unwrap_or_default();
        assert!(answer.ends_with(" 000"), "{host}: {answer}");
    }
}

#[test]
fn sni_of_another_tenant_cannot_bypass_mtls_over_http3() {
    let Some(python) = python() else { return };
    let street = Street::open();
    street.awaits("a.test", "a.test", "shop");
    street.awaits("vault.bank.test", "vault.bank.test", "no answer");
    let hosts = ["vault.bank.test", "VAULT.bank.test", "vault.bank.test.", "x.y.bank.test"];
    // The statuses of all hosts on one connection; none where the handshake fails.
    let statuses = |name: &str, client: Option<&str>| -> Vec<u64> {
        let steps = hosts.map(|host| json!({"host": host, "path": "/"}));
        let mut asked = json!({"port": street.web.port(), "name": name, "steps": steps});
        if let Some(client) = client {
            let mut certificates = street.certificates.borrow_mut();
            let issued = certificates.issue(client).expect("a certificate");
            asked["certificate"] = json!(issued.certificate_path);
            asked["key"] = json!(issued.key_path);
        }
        let said = Client::begin(&python, &asked).end();
        let answers = said["answers"].as_array().into_iter().flatten();
        answers.filter_map(|answer| answer["status"].as_u64()).collect()
    };
    assert_eq!(statuses("vault.bank.test", Some("staff/ann")), [200; 4]);
    for client in [None, Some("others/eve")] {
        assert_eq!(statuses("Vault.Bank.test", client), [0; 0], "{client:?}");
        assert_eq!(statuses("x.y.bank.test", client), [0; 0], "{client:?}");
    }
    for client in [None, Some("staff/ann")] {
        assert_eq!(statuses("a.test", client), [421; 4], "{client:?}");
    }
}

#[test]
fn tenant_cannot_hijack_hostnames_of_another_tenant() {
    let street = Street::open();
    street.awaits("a.test", "a.test", "shop");
    // Its own name, a wildcard that the bank has, and all hosts.
    street.route("shop", "thief", 5, json!(["vault.bank.test", "thief.test"]));
    street.route("shop", "branches", 5, json!(["*.bank.test", "branch.test"]));
    street.route("shop", "more", 5, json!([]));
    street.awaits("thief.test", "thief.test", "shop");
    street.awaits("branch.test", "branch.test", "shop");
    for host in ["vault.bank.test", "x.bank.test"] {
        assert_eq!(street.get(Some(host), host, Some("staff/ann")), "bank");
        assert_eq!(street.get(Some(host), host, None), "no answer");
    }
}

#[test]
fn missing_client_ca_fails_closed() {
    let street = Street::open();
    street.awaits("vault.bank.test", "vault.bank.test", "no answer");
    street.cluster.delete("configmaps", "bank/staff");
    let is_closed = || {
        let gateway = street.cluster.get("gateways", "bank/gw");
        gateway["status"]["listeners"][0]["conditions"]
            .as_array()
            .is_some_and(|all| all.iter().any(|it| it["reason"] == "NoValidCACertificate"))
    };
    eventually_within("a status", TIMEOUT, is_closed);
    // The status may be written before the configuration is active.
    eventually_within("the listener closes", TIMEOUT, || {
        assert_ne!(street.get(Some("vault.bank.test"), "vault.bank.test", None), "bank");
        street.get(Some("vault.bank.test"), "vault.bank.test", Some("staff/ann")) != "bank"
    });
    for client in [None, Some("staff/ann")] {
        let answer = street.get(Some("vault.bank.test"), "vault.bank.test", client);
        assert_ne!(answer, "bank");
    }
}

#[test]
fn middlewares_on_a_traefik_service_backend_reference_are_enforced() {
    let street = Street::open();
    let apply = |kind: &str, name: &str, spec: Value| {
        let mut object = object(kind, &format!("shop/{name}"), 5, spec);
        if kind != "HTTPRoute" {
            object["apiVersion"] = json!("traefik.io/v1alpha1");
        }
        street.cluster.apply(&format!("{}s", kind.to_lowercase()), object);
    };
    apply(
        "TraefikService",
        "pool",
        json!({"weighted": {"services": [{"name": "web", "port": 80}]}}),
    );
    apply("Middleware", "deny", json!({"ipAllowList": {"sourceRange": ["192.0.2.1/32"]}}));
    apply("Middleware", "allow", json!({"ipAllowList": {"sourceRange": ["127.0.0.1/32"]}}));
    let cases = [
        ("pool", "deny", "403"),
        ("pool", "allow", "shop"),
        ("ping@internal", "deny", "403"),
        ("ping@internal", "allow", "OK"),
    ];
    for (index, (service, middleware, expected)) in cases.into_iter().enumerate() {
        let reference = json!({"group": "traefik.io", "kind": "Middleware", "name": middleware});
        let filters = json!([{"type": "ExtensionRef", "extensionRef": reference}]);
        let backend = json!({"group": "traefik.io", "kind": "TraefikService", "name": service, "filters": filters});
        let (name, rules) = (format!("gateway{index}"), json!([{"backendRefs": [backend]}]));
        let host = format!("{name}.example");
        apply(
            "HTTPRoute",
            &name,
            json!({"parentRefs": [{"name": "gw"}], "hostnames": [host], "rules": rules}),
        );
        street.awaits(&host, &host, expected);

        let backend = json!({"kind": "TraefikService", "name": service, "middlewares": [{"name": middleware}]});
        for (name, services) in [("one", json!([backend])), ("two", json!([backend, backend]))] {
            let host = format!("{name}{index}.example");
            let routes = json!([{"match": format!("Host(`{host}`)"), "priority": 1000, "services": services}]);
            apply("IngressRoute", &format!("{name}{index}"), json!({"routes": routes, "tls": {}}));
            street.awaits(&host, &host, expected);
        }
    }
}
