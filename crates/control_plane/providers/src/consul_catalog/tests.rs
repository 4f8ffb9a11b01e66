//! Tests with responses from Consul 1.8.7.

use std::sync::Mutex;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::*;

fn check(checks: &serde_json::Value, expected: &str) {
    let entry: Entry = serde_json::from_value(json!({"Checks": checks})).expect("an entry");
    assert_eq!(entry.status(), expected, "{checks}");
}

#[test]
fn worst_health_check_status_wins() {
    check(&json!(null), "passing");
    check(&json!([{"CheckID": "serfHealth", "Status": "passing"}]), "passing");
    check(&json!([{"Status": "warning"}, {"Status": "passing"}]), "warning");
    check(&json!([{"Status": "warning"}, {"Status": "critical"}]), "critical");
    check(&json!([{"CheckID": "_service_maintenance:web", "Status": "critical"}]), "maintenance");
}

#[test]
fn service_address_overrides_node_address() {
    let address = |service: &str| {
        let entry = json!({
            "Node": {"Node": "n1", "Address": "10.0.0.1"},
            "Service": {"ID": "web-1", "Service": "web", "Tags": null, "Address": service, "Port": 80},
        });
        let entry: Entry = serde_json::from_value(entry).expect("an entry");
        entry.to_instance().server.expect("a server").host
    };
    assert_eq!(address(""), "10.0.0.1");
    assert_eq!(address("10.0.0.2"), "10.0.0.2");
}

/// Expects whether an instance with this tag and status gets requests, and how many findings it has.
#[track_caller]
fn check_routed(settings: &Settings, tag: &str, status: &str, expected: (bool, usize)) {
    let service = json!({"ID": "web-1", "Service": "web", "Tags": [tag], "Port": 80});
    let entries = json!([{"Service": service, "Checks": [{"Status": status}]}]);
    let mut watcher = CatalogWatcher::new(settings, None).expect("valid settings");
    watcher.instances.insert("web".to_owned(), serde_json::from_value(entries).expect("entries"));
    let mut findings = Vec::new();
    watcher.report_unreachable_mesh(&mut findings);
    let is_routed = watcher.routable_instances(&watcher.instances["web"]).next().is_some();
    assert_eq!((is_routed, findings.len()), expected);
}

#[test]
fn strict_check_any_admits_every_status() {
    check_routed(&Settings::default(), "", "critical", (false, 0));
    let settings = Settings { strict_checks: vec!["Any".to_owned()], ..Settings::default() };
    check_routed(&settings, "", "critical", (true, 0));
    check_routed(&settings, "", "passing", (true, 0));
}

#[test]
fn connect_service_is_left_out_without_connect_aware() {
    let settings = Settings::default();
    check_routed(&settings, "traefik.consulcatalog.connect=true", "passing", (false, 1));
    check_routed(&settings, "traefik.consulcatalog.connect=yes", "passing", (false, 1));
    check_routed(&settings, "traefik.consulcatalog.connect=false", "passing", (true, 0));
    let settings = Settings { connect_by_default: true, ..settings };
    check_routed(&settings, "", "passing", (false, 1));
    check_routed(&settings, "traefik.enable=false", "passing", (false, 0));
}

#[test]
fn each_namespace_gets_its_own_provider() {
    let settings = Settings { namespaces: vec!["shop".to_owned()], ..Settings::default() };
    let names = |settings: &Settings| {
        ConsulCatalogProvider::per_namespace(settings)
            .iter()
            .map(Provider::name)
            .collect::<Vec<_>>()
    };
    assert_eq!(names(&settings), [Arc::from("consulcatalog-shop")]);
    assert_eq!(names(&Settings::default()), [Arc::from("consulcatalog")]);
}

/// A stand-in for an agent: some services, and what fails.
struct Agent {
    services: Value,
    /// Grows with each change of health.
    health: watch::Receiver<(u64, Value)>,
    /// The paths that were asked for.
    asked: Mutex<Vec<String>>,
}

impl Agent {
    /// Starts an agent and a provider that asks it.
    async fn follow(
        services: Value,
        settings: Settings,
    ) -> (Arc<Self>, watch::Sender<(u64, Value)>, provider_api::ProviderSupervisor) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let (health, receiver) = watch::channel((1, json!([])));
        let agent = Arc::new(Self { services, health: receiver, asked: Mutex::default() });
        let answering = Arc::clone(&agent);
        tasks::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let agent = Arc::clone(&answering);
                tasks::spawn(async move { agent.answer(stream).await });
            }
        });
        let endpoint = ConsulCatalogEndpoint { address, ..ConsulCatalogEndpoint::default() };
        let settings = Settings { endpoint: Some(endpoint), ..settings };
        let provider = ConsulCatalogProvider::per_namespace(&settings).remove(0);
        let running = provider_api::ProviderSupervisor::start(Arc::new(provider), Arc::default());
        (agent, health, running)
    }

    async fn answer(&self, mut stream: TcpStream) -> std::io::Result<()> {
        loop {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await?);
            }
            let head = String::from_utf8_lossy(&head).into_owned();
            let whole = head.split(' ').nth(1).unwrap_or_default();
            let (path, query) = whole.split_once('?').unwrap_or((whole, ""));
            self.asked.lock().expect("no panic").push(whole.to_owned());
            let mut health = self.health.clone();
            let (index, body) = match path {
                SERVICES_PATH if query.contains("index=7") => std::future::pending().await,
                SERVICES_PATH => (7, self.services.clone()),
                NODES_PATH => (7, json!([])),
                HEALTH_PATH => {
                    let seen = query.split('&').find_map(|it| it.strip_prefix("index="));
                    let is_new = |now: &(u64, Value)| seen != Some(&now.0.to_string());
                    health.wait_for(is_new).await.expect("a test").clone()
                }
                path => {
                    let name = path.rsplit('/').next().unwrap_or_default();
                    let service = json!({
                        "ID": format!("{name}-1"), "Service": name, "Address": "127.0.0.1", "Port": 80,
                    });
                    (7, json!([{"Node": {"Node": "n"}, "Service": service, "Checks": []}]))
                }
            };
            let body = body.to_string();
            let length = body.len();
            let answer = format!(
                "HTTP/1.1 200 OK\r\nX-Consul-Index: {index}\r\nContent-Length: {length}\r\n\r\n{body}"
            );
            stream.write_all(answer.as_bytes()).await?;
        }
    }

    /// How often a path that begins so was asked for.
    fn count(&self, beginning: &str) -> usize {
        let asked = self.asked.lock().expect("no panic");
        asked.iter().filter(|path| path.starts_with(beginning)).count()
    }
}

/// The names of routers and the codes of findings.
async fn next(running: &mut provider_api::ProviderSupervisor) -> String {
    let update = tokio::time::timeout(Duration::from_secs(30), running.next_update()).await;
    let update = update.expect("an update in time");
    let routers = update.configuration.http.routers.keys().cloned();
    let codes = update.diagnostics.iter().map(|finding| finding.code.to_owned());
    routers.chain(codes).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn health_change_does_not_refetch_every_service() {
    let services = json!({"consul": [], "a": [], "b": [], "c": []});
    let (agent, health, mut running) = Agent::follow(services, Settings::default()).await;
    assert_eq!(next(&mut running).await, "a b c");
    let check = json!({"Node": "n", "CheckID": "x", "ServiceID": "b-1", "Status": "critical"});
    health.send_replace((2, json!([check])));
    assert_eq!(next(&mut running).await, "a c");
    assert_eq!(agent.count("/v1/health/service/"), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn critical_instances_are_removed_immediately() {
    let services = json!({"consul": [], "a": [], "b": []});
    let (_agent, health, mut running) = Agent::follow(services, Settings::default()).await;
    assert_eq!(next(&mut running).await, "a b");
    health.send_replace((2, json!([{"Node": "n", "CheckID": "disk", "Status": "critical"}])));
    assert_eq!(next(&mut running).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_option_uses_agent_cache() {
    let settings = Settings { cache: true, ..Settings::default() };
    let (agent, _health, mut running) = Agent::follow(json!({"a": []}), settings).await;
    assert_eq!(next(&mut running).await, "a");
    assert!(agent.count("/v1/health/service/a?cached") > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_catalog_is_an_error_except_in_a_namespace() {
    let (_agent, _health, mut running) = Agent::follow(json!({}), Settings::default()).await;
    assert_eq!(next(&mut running).await, "unreachable-provider");
    let settings = Settings { namespaces: vec!["shop".to_owned()], ..Settings::default() };
    let (_agent, _health, mut running) = Agent::follow(json!({}), settings).await;
    assert_eq!(next(&mut running).await, "");
}

#[test]
fn critical_instance_is_a_failure_once_it_has_served_unless_it_is_in_maintenance() {
    use provider_api::InstanceFailure::{Unconfirmed, Unexplained, Withdrawn};
    let settings = Settings::default();
    let mut watcher = CatalogWatcher::new(&settings, None).expect("valid settings");
    for (id, status, expected) in [
        ("http", "critical", Some(Unconfirmed)),
        ("http", "passing", None),
        ("http", "critical", Some(Withdrawn)),
        ("_node_maintenance", "critical", None),
        ("http", "deregistered", None),
        ("http", "passing", None),
        ("http", "deregistered", Some(Unexplained)),
        ("http", "passing", None),
    ] {
        let service = json!({"ID": "web-1", "Service": "web", "Address": "10.0.0.1", "Port": 80});
        let entries = json!([{"Service": service, "Checks": [{"CheckID": id, "Status": status}]}]);
        let mut entries: Vec<Entry> = serde_json::from_value(entries).expect("entries");
        entries.retain(|_| status != "deregistered");
        let routed = Vec::from_iter(watcher.routable_instances(&entries).map(Entry::to_instance));
        let mut delivery = watcher.translator.translate(&routed);
        delivery.listed_sources.extend(entries.iter().map(Entry::id));
        watcher.instances.insert("web".to_owned(), entries);
        assert_eq!(watcher.failed_instances(&delivery).first().map(|it| it.kind), expected);
    }
}
