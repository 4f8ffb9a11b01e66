//! Upgrades from earlier releases, with every kind of middleware.
//!
//! `stored/releases/<commit>.json` has what the nodes of a commit stored and sent for the sites in
//! `stored/releases/sites.json`, and the status of each site. With the program of a commit,
//!
//! ```text
//! FERROVIA_RELEASE=<commit>=<program> cargo test -p ferrovia --test integration -- --ignored record_release_fixture
//! ```
//!
//! records that file, and `--ignored in_both_orders` runs both orders of a rolling upgrade with the program.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, mpsc};

use config::dynamic::MIDDLEWARE_KINDS;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually_within;

use super::{Node, protocol_replay};
use crate::data_nodes::LIMIT;

#[test]
fn release_fixtures_cover_every_middleware_type() {
    let mut kinds = BTreeSet::new();
    for recording in Recording::all().values() {
        let message: Value = serde_json::from_str(&recording.message).expect("JSON");
        let providers = message["providers"].as_array().expect("a list").iter();
        let named =
            providers.filter_map(|it| it["configuration"]["http"]["middlewares"].as_object());
        let middlewares = named.flat_map(|it| it.values()).filter_map(Value::as_object);
        kinds.extend(middlewares.flat_map(|it| it.keys().cloned()));
    }
    let missing = MIDDLEWARE_KINDS.iter().map(|kind| kind.name).filter(|it| !kinds.contains(*it));
    assert_eq!(missing.collect::<Vec<_>>(), [""; 0], "add them to sites.json, and record a commit");
}

#[test]
fn a_data_node_serves_what_an_earlier_release_stored() {
    let sites = Sites::start();
    for (commit, recording) in Recording::all() {
        let mut data = sites.data_node(Node::control("absent").address());
        data.store(&sites.with_addresses(&recording.message));
        for (name, content) in &recording.copies {
            data.write(&format!("state/last/files/{name}"), content);
        }
        data.start();
        sites.check(&data, &recording.statuses, &commit);
    }
}

#[test]
fn a_data_node_serves_what_an_earlier_control_node_sends() {
    let sites = Sites::start();
    for (commit, recording) in Recording::all() {
        let Recording { message, copies, mut reply, statuses, .. } = recording;
        if reply.get("head").is_some() {
            // It sends revisions, as this release does. A recording holds only a snapshot.
            continue;
        }
        let message = sites.with_addresses(&message);
        reply["configuration"] = cluster::content_version(message.as_bytes()).into();
        let control = protocol_replay::serve(move |path, _| match path {
            "/v1/data" => Some(reply.to_string().into_bytes()),
            "/v1/configuration" => Some(message.clone().into_bytes()),
            _ => copies.values().find(|it| path.ends_with(&cluster::content_version(it))).cloned(),
        });
        let mut data = sites.data_node(control);
        data.start();
        sites.check(&data, &statuses, &commit);
    }
}

#[test]
fn control_node_sends_old_data_nodes_a_compatible_configuration() {
    let sites = Sites::start();
    let mut control = sites.control_node();
    control.start();
    for (commit, recording) in Recording::all() {
        let recorded: Value = serde_json::from_str(&recording.message).expect("JSON");
        if recorded.get("format").is_some() {
            // It reads strictly, as this release does.
            continue;
        }
        let is_first = recorded.get("files").is_none();
        let mut document = Value::Null;
        eventually_within("a readable document", LIMIT, || {
            document = download(&control, &recording.report).unwrap_or_default();
            document.to_string().contains("ingress-snippet") && is_readable(&document, is_first)
        });
        assert!(!is_readable(&document, !is_first), "{commit}");
        if is_first {
            for unknown in ["waf", "browserCheck", "filterRequest", "refusal"] {
                assert!(!fields(&document).contains(unknown), "{commit} ignores {unknown}");
            }
        }
        // The same document is what the node has stored at its own upgrade.
        let mut data = sites.data_node(Node::control("absent").address());
        data.store(&document.to_string());
        data.start();
        sites.check(&data, &recording.statuses, &commit);
    }
}

/// Reports as a data node that serves nothing, and downloads what the control node announces.
fn download(control: &Node, report: &Value) -> Option<Value> {
    let reply = protocol_replay::request(control.address(), "/v1/data", &report.to_string())?;
    let reply: Value = serde_json::from_str(&reply).ok()?;
    let document = protocol_replay::request(control.address(), "/v1/configuration", "")?;
    let is_announced = reply["configuration"] == cluster::content_version(document.as_bytes());
    serde_json::from_str(&document).ok().filter(|_| is_announced)
}

/// Returns `false` if the first or second format fails to decode a message.
fn is_readable(document: &Value, is_first: bool) -> bool {
    let text = document.to_string();
    let has_new_step =
        ["auth", "access"].iter().any(|it| text.contains(&format!(r#""step":{{"{it}""#)));
    if is_first { !has_new_step } else { document["on_demand"].is_array() }
}

/// The names of all fields within middlewares and services.
fn fields(document: &Value) -> BTreeSet<String> {
    let providers = document["providers"].as_array().into_iter().flatten();
    let sections = providers
        .flat_map(|it| ["middlewares", "services"].map(|name| &it["configuration"]["http"][name]));
    let mut next: Vec<&Value> =
        sections.filter_map(Value::as_object).flat_map(|it| it.values()).collect();
    let mut names = BTreeSet::new();
    while let Some(value) = next.pop() {
        for (name, value) in value.as_object().into_iter().flatten() {
            names.insert(name.clone());
            next.push(value);
        }
    }
    names
}

#[test]
#[ignore = "needs the program of an earlier commit, and rewrites its recording"]
fn record_release_fixture() {
    let (commit, program) = release();
    let sites = Sites::start();
    let mut control = sites.control_node();
    let mut data = sites.data_node(control.address());
    let (sender, reports) = mpsc::channel();
    let sender = Mutex::new(sender);
    let mut reporter = Node::data(&[protocol_replay::serve(move |path, body| {
        if path == "/v1/data" {
            sender.lock().ok()?.send(body.to_vec()).ok()?;
        }
        None
    })]);
    for node in [&mut control, &mut data, &mut reporter] {
        node.program.clone_from(&program);
        node.start();
    }
    data.wait_for_status("ingress-open", 200);
    eventually_within("the stored configuration", LIMIT, || data.stored().contains("ingress-open"));
    let report = String::from_utf8(reports.recv_timeout(LIMIT).expect("a report")).expect("JSON");
    let reply = protocol_replay::request(control.address(), "/v1/data", &report).expect("a reply");
    let copies = fs::read_dir(data.path("state/last/files")).into_iter().flatten().flatten();
    let copy = |it: fs::DirEntry| {
        (it.file_name().to_string_lossy().into_owned(), fs::read(it.path()).expect("a file"))
    };
    let recording = Recording {
        statuses: sites.statuses(&data),
        report: serde_json::from_str(&report).expect("JSON"),
        reply: serde_json::from_str(&reply).expect("JSON"),
        copies: copies.map(copy).collect(),
        message: sites.without_addresses(&data.stored()),
    };
    let text = serde_json::to_string(&recording).expect("JSON") + "\n";
    fs::write(directory().join(format!("{commit}.json")), text).expect("a file");
}

#[test]
#[ignore = "needs the program of an earlier commit"]
fn old_and_new_binaries_interoperate_in_both_orders() {
    let (commit, program) = release();
    let (sites, statuses) = (Sites::start(), &Recording::all()[&commit].statuses);
    for is_control_old in [true, false] {
        let mut control = sites.control_node();
        let mut data = sites.data_node(control.address());
        let old = if is_control_old { &mut control } else { &mut data };
        let new = std::mem::replace(&mut old.program, program.clone());
        control.start();
        data.start();
        sites.check(&data, statuses, &format!("{commit}, old control node: {is_control_old}"));
        control.kill();
        data.kill();
        data.program = new;
        data.start();
        sites.check(&data, statuses, &format!("{commit}, after the upgrade"));
    }
}

fn release() -> (String, PathBuf) {
    let release = std::env::var("FERROVIA_RELEASE").expect("FERROVIA_RELEASE=<commit>=<program>");
    let (commit, program) = release.split_once('=').expect("<commit>=<program>");
    (commit.to_owned(), program.into())
}

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/stored/releases")
}

/// What the nodes of one commit stored and sent.
#[derive(Serialize, Deserialize)]
struct Recording {
    /// Of each site, at the data node.
    statuses: BTreeMap<String, u16>,
    report: Value,
    reply: Value,
    /// The files in `last/files`.
    copies: BTreeMap<String, Vec<u8>>,
    /// The configuration in `last/new`, with placeholders for the addresses of upstreams.
    message: String,
}

impl Recording {
    fn all() -> BTreeMap<String, Self> {
        let read = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let commit = name.strip_suffix(".json").filter(|name| *name != "sites")?.to_owned();
            let text = fs::read(entry.path()).expect("a file");
            Some((commit, serde_json::from_slice(&text).expect("a recording")))
        };
        let entries = fs::read_dir(directory()).expect("a directory").flatten();
        let all: BTreeMap<_, _> = entries.filter_map(read).collect();
        assert!(all.contains_key("b150f5b") && all.contains_key("5ddaffd5"));
        all
    }
}

/// The sites of `sites.json`, with their upstreams and a Kubernetes API server.
struct Sites {
    description: Value,
    /// By placeholder.
    upstreams: [(&'static str, MockUpstream); 2],
    kubernetes: MockKubernetes,
}

impl Sites {
    fn start() -> Self {
        let upstream = |status| {
            let reply =
                vec![MockReply { status: Some(status), quiet: true, ..MockReply::default() }];
            let spec = UpstreamSpec { name: "app".to_owned(), reply, ..UpstreamSpec::default() };
            MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream")
        };
        let upstreams = [("$ALLOWS", upstream(200)), ("$DENIES", upstream(401))];
        let mut sites =
            Self { description: Value::Null, upstreams, kubernetes: MockKubernetes::start(true) };
        let text = fs::read_to_string(directory().join("sites.json")).expect("a file");
        sites.description = serde_json::from_str(&sites.with_addresses(&text)).expect("JSON");
        sites.add_ingresses();
        sites
    }

    fn section(&self, name: &str) -> impl Iterator<Item = (&String, &Value)> {
        self.description[name].as_object().expect("a section").iter()
    }

    fn add_ingresses(&self) {
        let metadata = json!({
            "name": "app", "namespace": "shop", "labels": {"kubernetes.io/service-name": "app"},
        });
        let ports = json!([{"name": "http", "port": 80}]);
        self.kubernetes.apply("services", json!({"metadata": metadata, "spec": {"ports": ports}}));
        let ports = json!([{"name": "http", "port": self.upstreams[0].1.address().port()}]);
        let endpoints = json!([{"addresses": ["127.0.0.1"], "conditions": {"ready": true}}]);
        let slice = json!({"metadata": metadata, "ports": ports, "endpoints": endpoints});
        self.kubernetes.apply("endpointslices", slice);
        let backend = json!({"service": {"name": "app", "port": {"number": 80}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        for (name, annotations) in self.section("ingresses") {
            let annotations = annotations.as_object().expect("annotations").iter();
            let annotations: BTreeMap<_, _> = annotations
                .map(|(key, it)| (format!("nginx.ingress.kubernetes.io/{key}"), it))
                .collect();
            let ingress = json!({
                "metadata": {"name": name, "namespace": "shop", "annotations": annotations},
                "spec": {"rules": [{"host": format!("{name}.test"), "http": {"paths": paths}}]},
            });
            self.kubernetes.apply("ingresses", ingress);
        }
    }

    fn control_node(&self) -> Node {
        let url = format!("http://{}", self.upstreams[0].1.address());
        let mut http = json!({"services": {"app": {"loadBalancer": {"servers": [{"url": url}]}}}});
        for section in ["middlewares", "services"] {
            for (name, settings) in self.section(section) {
                let mut router = json!({"rule": format!("Host(`{name}.test`)"), "service": "app"});
                match section {
                    "services" => router["service"] = json!(name),
                    _ => router["middlewares"] = json!([name]),
                }
                (http["routers"][name], http[section][name]) = (router, settings.clone());
            }
        }
        let mut node = Node::control("control");
        node.write("dynamic.yml", json!({"http": http}).to_string());
        node.write("token", TOKEN);
        node.settings["providers"]["kubernetesIngressNGINX"] = json!({
            "endpoint": format!("http://{}", self.kubernetes.address),
            "token": "token",
            "watchIngressWithoutClass": true,
            "allowSnippetAnnotations": true,
        });
        self.add_files(&node);
        node
    }

    fn data_node(&self, control: std::net::SocketAddr) -> Node {
        let node = Node::data(&[control]);
        self.add_files(&node);
        node
    }

    fn add_files(&self, node: &Node) {
        for (name, content) in self.section("files") {
            node.write(name, content.as_str().expect("a string"));
        }
        node.write("guest.wasm", GUEST);
    }

    fn with_addresses(&self, text: &str) -> String {
        let replace = |text: String, (name, it): &(&str, MockUpstream)| {
            text.replace(name, &it.address().to_string())
        };
        self.upstreams.iter().fold(text.to_owned(), replace)
    }

    fn without_addresses(&self, text: &str) -> String {
        let replace = |text: String, (name, it): &(&str, MockUpstream)| {
            text.replace(&it.address().to_string(), name)
        };
        self.upstreams.iter().fold(text.to_owned(), replace)
    }

    fn statuses(&self, node: &Node) -> BTreeMap<String, u16> {
        let all =
            ["middlewares", "services", "ingresses"].into_iter().flat_map(|it| self.section(it));
        all.map(|(name, _)| (name.clone(), node.status(name))).collect()
    }

    #[track_caller]
    fn check(&self, node: &Node, expected: &BTreeMap<String, u16>, context: &str) {
        node.wait_for_status("ingress-open", 200);
        let found = self.statuses(node);
        let wrong = expected.iter().filter(|(name, status)| found[*name] != **status);
        let wrong: Vec<_> =
            wrong.map(|(name, it)| format!("{name}: {}, not {it}", found[name])).collect();
        assert!(wrong.is_empty(), "{context}: {wrong:#?}\n{}", node.log());
    }
}

/// A WebAssembly guest that passes every request: types, functions, memory, exports and code.
const GUEST: &[u8] = b"\0asm\x01\0\0\0\
    \x01\x0a\x02\x60\0\x01\x7e\x60\x02\x7f\x7f\0\
    \x03\x03\x02\0\x01\
    \x05\x03\x01\0\x01\
    \x07\x2d\x03\x06memory\x02\0\x0ehandle_request\0\0\x0fhandle_response\0\x01\
    \x0a\x09\x02\x04\0\x42\x01\x0b\x02\0\x0b";
