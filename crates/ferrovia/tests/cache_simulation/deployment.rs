//! One proxy that serves a site twice, on different entry points: with and without the cache.

use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::ClientConfig;
use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::client::{RawClientConnection, TlsOptions, client_config};
use testkit::json_merge::merge;
use testkit::ports::ReservedPort;
use testkit::proxy_builder::ProxyBuilder;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;

use crate::application::Application;
use crate::logins::LoginServers;
use crate::protocols::Servers;
use crate::site::{Entry, Site, balancer};
use crate::visitor::Visitor;

pub(crate) struct Deployment {
    proxy: RunningProxy,
    pub(crate) cached: Twin,
    pub(crate) uncached: Twin,
    pub(crate) logins: LoginServers,
    /// By visitor.
    tls_clients: [Arc<ClientConfig>; 4],
    tls: Value,
    /// Each trial's cache has a name of its own, so that it starts empty.
    cache_number: u64,
    reload_count: u64,
}

/// One of the two copies of a site.
pub(crate) struct Twin {
    pub(crate) name: &'static str,
    pub(crate) application: Application,
    pub(crate) servers: Servers,
    /// The directory with the static files.
    pub(crate) root: String,
    /// By [`Entry`].
    ports: [ReservedPort; 3],
}

impl Deployment {
    pub(crate) fn start() -> Self {
        let directory = TempDir::new("cache-simulation");
        let root = write_static_files(&directory);
        let [cached, uncached] = ["cached", "uncached"].map(|name| Twin::start(name, &root));
        let mut pki = TestPki::new(directory.path());
        let tls_clients = Visitor::ALL.map(|visitor| {
            let issued = pki.issue(visitor.name()).expect("a certificate");
            let certificate = (issued.certificate.clone(), issued.key.clone_key());
            let client_certificate = visitor.is_user().then_some(certificate);
            let options = TlsOptions { client_certificate, ..TlsOptions::default() };
            Arc::new(client_config(&options).expect("TLS options"))
        });
        let authority = pki.ca_path("ca").expect("a CA");
        let client_auth =
            json!({"caFiles": [authority], "clientAuthType": "VerifyClientCertIfGiven"});
        let own = pki.issue("site.test").expect("a certificate");
        let tls = json!({
            "certificates": [{"certFile": own.certificate_path, "keyFile": own.key_path}],
            "options": {"default": {"clientAuth": client_auth}},
        });
        let binary = std::env::var("SIMULATION_BINARY");
        let proxy = ProxyBuilder::new(binary.as_deref().unwrap_or(env!("CARGO_BIN_EXE_ferrovia")))
            .directory(directory)
            .api(json!({"token": TOKEN}))
            .settings(json!({"log": {"level": "ERROR"}}))
            .settings(cached.entry_points())
            .settings(uncached.entry_points())
            .routes("http: {routers: {r: {rule: Host(`idle.test`), service: noop@internal}}}")
            .start();
        let logins = LoginServers::start();
        Self { proxy, cached, uncached, logins, tls_clients, tls, cache_number: 0, reload_count: 0 }
    }

    /// Deploys a site with an empty cache.
    pub(crate) fn deploy(&mut self, site: &Site) {
        self.cache_number += 1;
        self.reload(site, 0);
    }

    /// Deploys one of the site's revisions, together with an unrelated change.
    pub(crate) fn reload(&mut self, site: &Site, revision: usize) {
        self.reload_count += 1;
        let cache = format!("cache-{}", self.cache_number);
        let options = json!({"purgeFrom": ["0.0.0.0/0"], "store": {"memory": {"limit": "4Mi"}}});
        let marker = format!("unrelated-{}.test", self.reload_count);
        let rule = format!("Host(`{marker}`)");
        let mut http = json!({
            "routers": {"r": {"rule": rule, "entryPoints": ["web"], "service": "noop@internal"}},
            "services": {"error-pages": balancer("http", self.uncached.servers.http1)},
            "middlewares": {
                &cache: {"httpCache": options},
                "fallback": {"addPrefix": {"prefix": "/fallback"}},
            },
        });
        for middleware in site.before.iter().chain(&site.behind).flatten() {
            http["middlewares"][middleware.name()] = middleware.settings(site, &self.logins);
        }
        http = merge(http, site.objects(&self.cached, &[cache], revision));
        http = merge(http, site.objects(&self.uncached, &[], revision));
        self.proxy.replace_file("r.yml", &format!("{:#}", json!({"http": http, "tls": self.tls})));
        self.proxy.wait_for_response(&marker, "418");
        assert!(!self.proxy.generation().1, "the configuration is invalid: {site:?}");
    }

    pub(crate) fn connect(
        &self,
        twin: &Twin,
        entry: Entry,
        visitor: Visitor,
    ) -> RawClientConnection {
        let address = twin.ports[entry as usize].address();
        if entry != Entry::Tls {
            return RawClientConnection::connect(address).expect("a connection");
        }
        let client = &self.tls_clients[visitor as usize];
        let connection =
            RawClientConnection::connect_with_config(address, client, Some("site.test"));
        connection.expect("a connection").expect("a handshake")
    }

    /// Purges a URL through the API.
    pub(crate) fn purge(&self, url: &str) {
        let (number, body) = (self.cache_number, json!({"urls": [url]}).to_string());
        let mut connection = RawClientConnection::connect(self.proxy.api()).expect("a connection");
        let request = format!(
            "POST /api/http/middlewares/cache-{number}@file/purge HTTP/1.1\r\nHost: localhost\r\n\
             Authorization: Bearer {TOKEN}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        connection.send(request.as_bytes());
        let response = connection.read_response().expect("a response");
        assert_eq!(response.status, 200, "{}", response.body);
    }
}

impl Twin {
    fn start(name: &'static str, root: &str) -> Self {
        let application = Application::default();
        let ports = [(); 3].map(|()| ReservedPort::reserve().expect("a free port"));
        Self { name, servers: Servers::start(&application), application, root: root.into(), ports }
    }

    pub(crate) fn entry_point(&self, entry: Entry) -> String {
        format!("{}-{}", self.name, entry as u8)
    }

    fn entry_points(&self) -> Value {
        let mut entry_points = json!({});
        for entry in [Entry::Direct, Entry::Balancer, Entry::Tls] {
            let options = &mut entry_points[self.entry_point(entry)];
            options["address"] = json!(self.ports[entry as usize].address());
            if entry != Entry::Direct {
                options["forwardedHeaders"] = json!({"trustedIPs": ["127.0.0.1"]});
                options["clientAddress"] = json!({"trustedIPs": ["127.0.0.1"]});
            }
            if entry == Entry::Tls {
                options["http"] = json!({"tls": {}});
            }
        }
        json!({"entryPoints": entry_points})
    }
}

/// Writes one page as a file, at each path that rewrites can lead to. Returns the root.
fn write_static_files(directory: &TempDir) -> String {
    let folders = ["", "/a/v1", "/b/v1", "/v1", "/v2"].into_iter();
    let pages = folders.flat_map(|it| ["", "/internal"].map(|top| format!("{top}{it}/docs/start")));
    for name in pages.chain(["/index.php", "/error.html"].map(str::to_owned)) {
        let content =
            format!("the file {name} is the same for all visitors, and has no version at all");
        let path = directory.write(format!("www{name}"), content);
        // An old date gives the file a heuristic lifetime.
        let file = File::options().write(true).open(path).expect("the file");
        file.set_modified(UNIX_EPOCH + Duration::from_secs(1_700_000_000)).expect("a date");
    }
    directory.path_string("www")
}

const TOKEN: &str = "s3cret";
