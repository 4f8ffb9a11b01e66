//! Guards in the annotations of Ingresses, against the bypasses that Traefik's advisories describe.

use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use crate::binary::ferrovia;
use crate::ingresses::TIMEOUT;

#[test]
fn client_certificates_stay_required_on_a_host_with_several_ingresses() {
    let mut cluster = Cluster::new();
    cluster.add_ca("shop/ca", "staff");
    let mutual = json!({"auth-tls-secret": "shop/ca"});
    cluster.add_nginx_ingress("shop/both-1", "both.test/one", &mutual);
    cluster.add_nginx_ingress("shop/both-2", "both.test/two", &mutual);
    cluster.add_nginx_ingress("shop/mixed-1", "mixed.test/", &json!({}));
    cluster.add_nginx_ingress("shop/mixed-2", "mixed.test/admin", &mutual);
    let proxy = cluster.start_nginx();
    for url in ["both.test/one", "both.test/two", "mixed.test/admin"] {
        assert!(cluster.is_served_over_tls(&proxy, url, Some("staff/ann")), "{url}");
        assert!(!cluster.is_served_over_tls(&proxy, url, Some("other/eve")), "{url}");
        assert!(!cluster.is_served_over_tls(&proxy, url, None), "{url}");
    }
}

#[test]
fn client_cas_stay_with_their_secret_and_its_namespace() {
    let mut cluster = Cluster::new();
    cluster.add_ca("shop/ca.x", "dot");
    cluster.add_ca("shop/ca-x", "dash");
    let trusting = |secret: &str| json!({"auth-tls-secret": secret});
    cluster.add_nginx_ingress("shop/dot", "dot.test/", &trusting("shop/ca.x"));
    cluster.add_nginx_ingress("shop/dash", "dash.test/", &trusting("shop/ca-x"));
    // The Secret is already in use in its own namespace.
    cluster.add_nginx_ingress("guest/borrower", "guest.test/", &trusting("shop/ca.x"));
    let proxy = cluster.start_nginx();
    let mut admitted = |url| {
        ["dot/ann", "dash/bob"].map(|client| cluster.is_served_over_tls(&proxy, url, Some(client)))
    };
    assert_eq!(admitted("dot.test/"), [true, false]);
    assert_eq!(admitted("dash.test/"), [false, true]);
    assert_eq!(admitted("guest.test/"), [false, false]);
}

#[test]
fn pods_are_told_only_of_verified_client_certificates() {
    let mut cluster = Cluster::new();
    cluster.add_ca("shop/ca", "staff");
    let verifying = |mode: &str| {
        json!({
            "auth-tls-secret": "shop/ca", "auth-tls-verify-client": mode, "ssl-redirect": "false",
        })
    };
    // The oldest Ingress decides the handshake, which here accepts any certificate.
    cluster.add_nginx_ingress("shop/lax", "a.test/lax", &verifying("optional_no_ca"));
    cluster.add_nginx_ingress("shop/strict", "a.test/strict", &verifying("on"));
    cluster.add_nginx_ingress("shop/open", "a.test/open", &json!({"ssl-redirect": "false"}));
    let proxy = cluster.start_nginx();
    let forged = "Ssl-Client-Verify: SUCCESS\r\nSsl-Client-Subject-Dn: CN=forged\r\n\
                  Ssl-Client-Issuer-Dn: CN=forged\r\nSsl-Client-Cert: forged\r\n";
    let is_vouched_for = |headers: &[(String, String)]| {
        assert!(headers.iter().all(|(_, value)| !value.contains("forged")), "{headers:?}");
        headers.iter().any(|(_, value)| value == "SUCCESS")
    };
    for url in ["a.test/lax", "a.test/strict", "a.test/open"] {
        let member = cluster.connect_tls(&proxy, url, Some("staff/ann"));
        let headers = cluster.forwarded_headers(member, url, forged).expect("a forwarded request");
        assert!(is_vouched_for(&headers), "{url}: {headers:?}");
        for stranger in [
            cluster.connect_tls(&proxy, url, Some("other/ann")),
            cluster.connect_tls(&proxy, url, None),
            Some(proxy.connect()),
        ] {
            let headers = cluster.forwarded_headers(stranger, url, forged).unwrap_or_default();
            assert!(!is_vouched_for(&headers), "{url}: {headers:?}");
        }
    }
}

#[test]
fn www_redirect_forwards_nothing_whatever_the_port_in_host() {
    let mut cluster = Cluster::new();
    let annotations =
        json!({"from-to-www-redirect": "true", "allowlist-source-range": "192.0.2.0/24"});
    cluster.add_nginx_ingress("shop/site", "a.test/", &annotations);
    let proxy = cluster.start_nginx();
    assert_eq!(proxy.get("a.test", "/").0, "403");
    assert_eq!(proxy.get("www.a.test", "/").0, "308");
    for host in ["www.a.test:80", "www.a.test:", "www.a.test:x", "www.a.test:8x", "www.a.test."] {
        let (status, _) = proxy.get(host, "/");
        assert!(["308", "400"].contains(&&*status), "{host}: {status}");
    }
}

#[test]
fn ssl_passthrough_keeps_its_guards_over_plain_http() {
    let mut cluster = Cluster::new();
    for (name, range) in [("office", "192.0.2.0/24"), ("local", "127.0.0.0/8")] {
        let annotations = json!({
            "ssl-passthrough": "true", "ssl-redirect": "false", "allowlist-source-range": range,
        });
        cluster.add_nginx_ingress(&format!("shop/{name}"), &format!("{name}.test/"), &annotations);
    }
    let proxy = cluster.start_nginx();
    assert_eq!(["office.test", "local.test"].map(|host| proxy.get(host, "/").0), ["403", "200"]);
}

#[test]
fn annotations_name_other_providers_only_from_listed_namespaces() {
    let mut cluster = Cluster::new();
    let references = [
        ("router.middlewares", "token@file"),
        ("router.tls.options", "modern@file"),
        ("service.middlewares", "token@file"),
        ("service.serverstransport", "private@file"),
    ];
    let url = |namespace: &str, key: &str| format!("{key}.{namespace}.test/");
    for namespace in ["shop", "guest"] {
        for (key, reference) in references {
            let id = format!("{namespace}/{}", key.replace('.', "-"));
            let mut on_ingress = json!({"traefik.ingress.kubernetes.io/router.tls": "true"});
            let mut on_service = json!({});
            let holder = if key.starts_with("router.") { &mut on_ingress } else { &mut on_service };
            holder[format!("traefik.ingress.kubernetes.io/{key}")] = reference.into();
            cluster.add_ingress(&id, &url(namespace, key), &on_ingress);
            cluster.add_service(&id, &on_service);
        }
    }
    let proxy = cluster.start("kubernetesIngress", json!({"crossProviderNamespaces": ["shop"]}));
    for (key, _) in references {
        for (namespace, is_served) in [("shop", true), ("guest", false)] {
            let url = url(namespace, key);
            assert_eq!(cluster.is_served_over_tls(&proxy, &url, None), is_served, "{url}");
        }
    }
}

#[test]
fn empty_list_of_namespaces_allows_no_reference_to_another_provider() {
    let mut cluster = Cluster::new();
    let annotations = json!({"traefik.ingress.kubernetes.io/router.middlewares": "token@file"});
    cluster.add_ingress("shop/site", "a.test/", &annotations);
    let emptied = cluster.start("kubernetesIngress", json!({"crossProviderNamespaces": []}));
    assert_eq!(emptied.get("a.test", "/").0, "404");
    let unset = cluster.start("kubernetesIngress", json!({}));
    assert_eq!(unset.get("a.test", "/").0, "200");
}

/// A mock API server whose Services all lead to one pod. An `id` is `namespace/name`, a `url` is a
/// host and a path, and a `client` is the name of a certificate in [`TestPki`].
struct Cluster {
    api_server: MockKubernetes,
    pod: MockUpstream,
    log: RequestLog,
    pki: TestPki,
    directory: TempDir,
    ingress_count: usize,
}

impl Cluster {
    fn new() -> Self {
        let directory = TempDir::new("ingress-guards");
        let log = RequestLog::default();
        let spec = UpstreamSpec { name: "pod".to_owned(), ..UpstreamSpec::default() };
        Self {
            api_server: MockKubernetes::start(true),
            pod: MockUpstream::start_plaintext(spec, &log).expect("a pod"),
            log,
            pki: TestPki::new(directory.path()),
            directory,
            ingress_count: 0,
        }
    }

    fn add_ca(&mut self, id: &str, authority: &str) {
        let pem = fs::read(self.pki.ca_path(authority).expect("a CA")).expect("its file");
        let secret = json!({"metadata": metadata(id), "data": {"ca.crt": STANDARD.encode(pem)}});
        self.api_server.apply("secrets", secret);
    }

    /// Adds an Ingress with annotations of ingress-nginx, which are given without their prefix.
    fn add_nginx_ingress(&mut self, id: &str, url: &str, annotations: &Value) {
        let mut prefixed = json!({});
        for (name, value) in annotations.as_object().expect("a map") {
            prefixed[format!("nginx.ingress.kubernetes.io/{name}")] = value.clone();
        }
        self.add_ingress(id, url, &prefixed);
    }

    /// Adds an Ingress that is newer than all others, and a Service with the same `id`.
    fn add_ingress(&mut self, id: &str, url: &str, annotations: &Value) {
        self.add_service(id, &json!({}));
        self.ingress_count += 1;
        let mut metadata = metadata(id);
        metadata["annotations"] = annotations.clone();
        metadata["creationTimestamp"] =
            format!("2026-01-01T00:00:{:02}Z", self.ingress_count).into();
        let (host, path) = split_url(url);
        let backend = json!({"service": {"name": metadata["name"], "port": {"number": 80}}});
        let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
        let spec = json!({"rules": [{"host": host, "http": {"paths": paths}}]});
        self.api_server.apply("ingresses", json!({"metadata": metadata, "spec": spec}));
    }

    fn add_service(&self, id: &str, annotations: &Value) {
        let mut service = json!({"metadata": metadata(id), "spec": {"ports": [{"port": 80}]}});
        service["metadata"]["annotations"] = annotations.clone();
        let address = self.pod.address();
        let mut slice = json!({
            "metadata": metadata(id),
            "ports": [{"name": "", "port": address.port()}],
            "endpoints": [{"addresses": [address.ip()]}],
        });
        slice["metadata"]["labels"] =
            json!({"kubernetes.io/service-name": service["metadata"]["name"]});
        self.api_server.apply("services", service);
        self.api_server.apply("endpointslices", slice);
    }

    fn start_nginx(&mut self) -> RunningProxy {
        self.start("kubernetesIngressNGINX", json!({"watchIngressWithoutClass": true}))
    }

    /// Starts the proxy, and waits until it serves the objects that were added.
    fn start(&mut self, provider: &str, mut options: Value) -> RunningProxy {
        self.add_ingress("shop/ready", "ready.test/", &json!({}));
        options["endpoint"] = format!("http://{}", self.api_server.address).into();
        options["token"] = self.directory.write("token", TOKEN).into();
        let settings = json!({"providers": {provider: options}});
        let proxy = ferrovia().settings(settings).routes(OPERATOR_FILE).start();
        proxy.wait_for_response("ready.test", "pod");
        self.log.wait_and_take(1, TIMEOUT);
        proxy
    }

    fn is_served_over_tls(
        &mut self,
        proxy: &RunningProxy,
        url: &str,
        client: Option<&str>,
    ) -> bool {
        let connection = self.connect_tls(proxy, url, client);
        self.forwarded_headers(connection, url, "").is_some()
    }

    /// Returns `None` if the handshake fails.
    fn connect_tls(
        &mut self,
        proxy: &RunningProxy,
        url: &str,
        client: Option<&str>,
    ) -> Option<RawClientConnection> {
        let client_certificate = client.map(|name| {
            let issued = self.pki.issue(name).expect("a certificate");
            (issued.certificate.clone(), issued.key.clone_key())
        });
        let sni = Some(split_url(url).0.to_owned());
        let options = TlsOptions { sni, client_certificate, ..TlsOptions::default() };
        RawClientConnection::connect_tls(proxy.web(), &options).expect("a connection")
    }

    /// Sends a request with extra header lines. Returns the headers that the pod got, or `None` if
    /// the request was denied.
    fn forwarded_headers(
        &self,
        connection: Option<RawClientConnection>,
        url: &str,
        header_lines: &str,
    ) -> Option<Vec<(String, String)>> {
        let (mut connection, (host, path)) = (connection?, split_url(url));
        connection
            .send(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{header_lines}\r\n").as_bytes());
        connection.read_response().ok().filter(|response| response.status == 200)?;
        Some(self.log.wait_and_take(1, TIMEOUT).pop().expect("a request").headers)
    }
}

fn metadata(id: &str) -> Value {
    let (namespace, name) = id.split_once('/').expect("a namespace");
    json!({"namespace": namespace, "name": name})
}

fn split_url(url: &str) -> (&str, &str) {
    url.split_at(url.find('/').expect("a path"))
}

const OPERATOR_FILE: &str = "
http:
  routers: {r: {rule: Host(`operator.test`), service: noop@internal}}
  middlewares: {token: {headers: {customRequestHeaders: {X-Token: secret}}}}
  serversTransports: {private: {serverName: private.test}}
tls:
  options: {modern: {minVersion: VersionTLS13}}
";
