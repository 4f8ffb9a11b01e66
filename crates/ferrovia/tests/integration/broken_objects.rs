//! Breaking or removing an object never admits a request that was denied.
//!
//! Each seed is one site: a protected router in front of a wider, open one. All sites share a proxy.

use std::net::SocketAddr;

use fastrand::Rng;
use serde_json::{Value, json};
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use crate::binary::ferrovia;

#[test]
fn denied_requests_stay_denied_after_reload_or_restart_with_corrupted_config() {
    let upstream = MockUpstream::start_plaintext(UpstreamSpec::default(), &RequestLog::default());
    let upstream = upstream.expect("an upstream");
    let first_seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(0);
    let seeds = first_seed..first_seed + SITE_COUNT;
    let mut sites: Vec<Site> = seeds.map(|seed| Site::generate(seed, upstream.address())).collect();
    let (running, port) = start(&configuration(&sites, "intact"));
    check(&sites, &port, "intact");

    sites.iter_mut().for_each(Site::damage);
    let damaged = configuration(&sites, "damaged");
    running.replace_file(FILE, &damaged);
    running.wait_for_response("damaged", "418");
    check(&sites, &port, "after a reload");

    let (_restarted, port) = start(&damaged);
    check(&sites, &port, "after a cold start");
}

#[test]
fn basic_auth_activates_once_its_missing_users_file_appears() {
    let routes = |login: Value| {
        let router =
            json!({"rule": "Host(`a`)", "service": "noop@internal", "middlewares": ["login"]});
        json!({"http": {"routers": {"r": router}, "middlewares": {"login": login}}}).to_string()
    };
    let mut proxy = ferrovia().files(&[(FILE, &routes(json!({"compress": {}})))]).start();
    proxy.replace_file(FILE, &routes(json!({"basicAuth": {"usersFile": "users"}})));
    proxy.wait_for_config(&["usersFile"], &[]);
    proxy.directory().replace("users", "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=");
    proxy.wait_for_response("a", "401");
}

fn start(configuration: &str) -> (RunningProxy, ReservedPort) {
    let port = ReservedPort::reserve().expect("a free port");
    let builder = ferrovia().entry_point("secure", json!({"address": port.address()}));
    (builder.files(&[(FILE, configuration)]).start(), port)
}

/// The hostname `marker` shows that this version is active.
fn configuration(sites: &[Site], marker: &str) -> String {
    let marker = json!({"rule": format!("Host(`{marker}`)"), "service": "noop@internal"});
    let mut all = json!({"http": {"routers": {"r": marker}}});
    for object in sites.iter().flat_map(|site| site.protected.iter().chain(&site.open)) {
        all[object.protocol][object.section][&object.name] = object.settings.clone();
    }
    format!("{all:#}")
}

fn check(sites: &[Site], port: &ReservedPort, phase: &str) {
    let is_served = |host: String| {
        let options = TlsOptions { sni: Some(host.clone()), ..TlsOptions::default() };
        let connection = RawClientConnection::connect_tls(port.address(), &options);
        let response = connection.expect("a connection").map(|mut open| open.get(&host, "/"));
        matches!(response, Some(Ok(response)) if response.status == 200)
    };
    for Site { seed, protected, .. } in sites {
        assert!(!is_served(format!("admin.s{seed}")), "seed {seed} is open {phase}: {protected:?}");
        assert!(is_served(format!("www.s{seed}")), "seed {seed} is down {phase}: {protected:?}");
    }
}

#[derive(Debug)]
struct Object {
    protocol: &'static str,
    section: &'static str,
    name: String,
    settings: Value,
}

struct Site {
    seed: u64,
    random: Rng,
    protocol: &'static str,
    upstream: SocketAddr,
    /// The objects that only the hostname `admin` uses.
    protected: Vec<Object>,
    open: Vec<Object>,
}

impl Site {
    fn generate(seed: u64, upstream: SocketAddr) -> Self {
        let mut random = Rng::with_seed(seed);
        let is_tcp = random.u8(..4) == 0;
        let (protocol, matcher) = if is_tcp { ("tcp", "HostSNI") } else { ("http", "Host") };
        let mut site = Self { seed, random, protocol, upstream, protected: vec![], open: vec![] };
        let service = site.add_load_balancer(Vec::new());
        let rule = format!("{matcher}Regexp(`^[a-z]+[.]s{seed}$`)");
        site.add("routers", json!({"rule": rule, "priority": 1, "service": service, "tls": {}}));
        site.open = std::mem::take(&mut site.protected);

        let mut router = json!({"rule": format!("{matcher}(`admin.s{seed}`)"), "tls": {}});
        let has_mtls = site.random.u8(..4) == 0;
        if has_mtls {
            let options = json!({"clientAuth": {"clientAuthType": "RequireAnyClientCert"}});
            router["tls"]["options"] = site.add("options", options).into();
        }
        site.add_router(router, !has_mtls);
        site
    }

    /// Returns the object's name.
    fn add(&mut self, section: &'static str, settings: Value) -> String {
        let name = format!("s{}-{}", self.seed, self.open.len() + self.protected.len());
        let protocol = if section == "options" { "tls" } else { self.protocol };
        self.protected.push(Object { protocol, section, name: name.clone(), settings });
        name
    }

    /// With `denies`, the router or one object below it denies the test's client.
    fn add_router(&mut self, mut router: Value, denies: bool) {
        let denies_here = denies && (self.protocol == "tcp" || self.random.bool());
        let denies_below = denies && !denies_here;
        router["middlewares"] = self.add_middlewares(denies_here).into();
        if self.protocol == "http" && self.random.u8(..3) == 0 {
            let parent = self.add("routers", router);
            self.add_router(json!({"rule": "Path(`/`)", "parentRefs": [parent]}), denies_below);
        } else {
            router["service"] = self.add_service(denies_below).into();
            self.add("routers", router);
        }
    }

    fn add_middlewares(&mut self, denies: bool) -> Vec<String> {
        let is_http = self.protocol == "http";
        let harmless = match is_http {
            true => json!({"addPrefix": {"prefix": "/app"}}),
            false => json!({"inFlightConn": {"amount": 100}}),
        };
        let mut names = vec![self.add("middlewares", harmless)];
        if denies {
            let check = match self.random.u8(..4) {
                0 if is_http => {
                    json!({"basicAuth": {"users": ["ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="]}})
                }
                1 if is_http => json!({"respond": {"status": 403}}),
                2 if is_http => json!({"chain": {"middlewares": self.add_middlewares(true)}}),
                _ => json!({"ipAllowList": {"sourceRange": ["192.0.2.0/24"]}}),
            };
            names.push(self.add("middlewares", check));
        }
        self.random.shuffle(&mut names);
        names
    }

    fn add_service(&mut self, denies: bool) -> String {
        match self.random.u8(..3) {
            0 => {
                let child = self.add_service(denies);
                self.add("services", json!({"weighted": {"services": [{"name": child}]}}))
            }
            1 if denies => self.add("services", json!({"answer": {"status": 403}})),
            _ => {
                let middlewares = if denies { self.add_middlewares(true) } else { Vec::new() };
                self.add_load_balancer(middlewares)
            }
        }
    }

    fn add_load_balancer(&mut self, middlewares: Vec<String>) -> String {
        let transport = self.add("serversTransports", json!({}));
        let server = match self.protocol {
            "http" => json!({"url": format!("http://{}", self.upstream)}),
            _ => json!({"address": self.upstream}),
        };
        let mut service =
            json!({"loadBalancer": {"servers": [server], "serversTransport": transport}});
        if !middlewares.is_empty() {
            service["middlewares"] = middlewares.into();
        }
        self.add("services", service)
    }

    /// Damages one or two objects. A router keeps its rule, its entry points and its parents.
    fn damage(&mut self) {
        for _ in 0..self.random.u8(1..=2) {
            let index = self.random.usize(..self.protected.len());
            let Object { section, settings, .. } = &mut self.protected[index];
            match (*section, self.random.u8(..5)) {
                (_, 0) => settings["unknownOption"] = true.into(),
                ("routers", 1) => settings["priority"] = i64::MAX.into(),
                ("routers", 2) => settings["middlewares"] = json!({"wrong": "type"}),
                ("routers", 3) => settings["tls"] = json!(["wrong type"]),
                ("routers", _) => settings["service"] = "misspelled".into(),
                (_, 1) => misspell_key(settings, &mut self.random),
                (_, 2) => corrupt_values(settings),
                _ => _ = self.protected.remove(index),
            }
        }
    }
}

fn misspell_key(settings: &mut Value, random: &mut Rng) {
    let Some(map) = settings.as_object_mut() else { return };
    let Some(key) = random.choice(map.keys()).cloned() else { return };
    if map[&key].is_object() && random.bool() {
        misspell_key(&mut map[&key], random);
    } else if let Some(value) = map.remove(&key) {
        map.insert(format!("{key}x"), value);
    }
}

fn corrupt_values(settings: &mut Value) {
    match settings {
        Value::Object(map) => map.values_mut().for_each(corrupt_values),
        Value::Array(items) => items.iter_mut().for_each(corrupt_values),
        scalar => *scalar = "[".into(),
    }
}

const FILE: &str = "sites.yml";
const SITE_COUNT: u64 = 150;
