//! Tests of the provider against a mock Docker daemon.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use provider_api::Provider;
use serde_json::{Value, json};
use testkit::temp_dir::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::broadcast::{self, Sender};
use tokio::task::{JoinHandle, JoinSet};

use super::{container, with};
use crate::docker::{DockerProvider, Settings};

/// A stand-in for Docker's daemon on a Unix socket: one list of containers, and events for all who follow.
struct StandIn {
    folder: Arc<TempDir>,
    containers: Containers,
    events: Sender<String>,
    server: JoinHandle<()>,
}

/// The list, or with `/version` and `/containers/ID/json` what else is asked for.
type Containers = Arc<Mutex<Value>>;
/// Gives the status for a path. 200: it is answered.
type Allows = fn(&str) -> u16;

impl StandIn {
    fn start(name: &str, containers: Value) -> Self {
        Self::start_behind(Arc::new(TempDir::new(name)), containers, |_| 200)
    }

    fn start_behind(folder: Arc<TempDir>, containers: Value, allows: Allows) -> Self {
        let listener = UnixListener::bind(folder.join("docker.sock")).expect("a socket");
        let containers = Arc::new(Mutex::new(containers));
        let (events, _) = broadcast::channel(1024);
        let (listed, sender) = (Arc::clone(&containers), events.clone());
        let server = tasks::spawn(async move {
            // They end with the server, as they do with the daemon.
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(answer(stream, Arc::clone(&listed), sender.clone(), allows));
            }
        });
        Self { folder, containers, events, server }
    }

    fn provider(&self) -> Arc<dyn Provider> {
        let endpoint = format!("unix://{}", self.folder.join("docker.sock").display());
        Arc::new(DockerProvider::new(&Settings { endpoint, ..Settings::default() }))
    }

    fn change(&self, containers: Value, event: &str) {
        *self.containers.lock().expect("no panic") = containers;
        self.tell(event, json!({"ID": "any"}));
    }

    fn tell(&self, event: &str, actor: Value) {
        let event = json!({"Type": "container", "Action": event, "Actor": actor});
        let _ = self.events.send(format!("{event}\n"));
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.server.abort();
        let _ = std::fs::remove_file(self.folder.join("docker.sock"));
    }
}

async fn answer(
    mut stream: UnixStream,
    containers: Containers,
    events: Sender<String>,
    allows: Allows,
) -> std::io::Result<()> {
    let mut head = Vec::new();
    loop {
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await?);
        }
        let text = String::from_utf8_lossy(&head).into_owned();
        head.clear();
        let path = text.split(' ').nth(1).expect("a path");
        let refusal = Some(allows(path)).filter(|status| *status != 200);
        if let Some(status) = refusal {
            let answer =
                format!("HTTP/1.1 {status} No\r\nApi-Version: 1.41\r\nContent-Length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).await?;
            continue;
        }
        let version = path.strip_prefix("/v1.").and_then(|rest| rest.find('/'));
        let path = version.map_or(path, |length| &path["/v1.".len() + length..]);
        if path.starts_with("/events") {
            let mut events = events.subscribe();
            stream.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n").await?;
            while let Ok(event) = events.recv().await {
                let chunk = format!("{:x}\r\n{event}\r\n", event.len());
                stream.write_all(chunk.as_bytes()).await?;
            }
            return Ok(());
        }
        let known = containers.lock().expect("no panic").clone();
        let answer =
            if known.is_array() { json!({"/containers/json?all=1": known}) } else { known };
        let (status, body) = match &answer[path] {
            Value::Null if path == "/version" || path.starts_with("/libpod/") => {
                ("404 Not Found", String::new())
            }
            Value::Bool(false) => ("500 Internal Server Error", String::new()),
            Value::Null => panic!("Docker is asked for {path}"),
            answer => ("200 OK", answer.to_string()),
        };
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await?;
    }
}

/// A container on this machine's own loopback network.
fn local(name: &str) -> Value {
    let networks = json!({"lo": {"IPAddress": "127.0.0.2", "IPPrefixLen": 8}});
    with(container(name, &[]), "NetworkSettings", json!({"Networks": networks}))
}

async fn next(running: &mut provider_api::ProviderSupervisor) -> (Vec<String>, Vec<&'static str>) {
    let next = tokio::time::timeout(Duration::from_secs(30), running.next_update()).await;
    let update = next.expect("an update in time");
    let codes = update.diagnostics.iter().map(|found| found.code).collect();
    (update.configuration.http.routers.keys().cloned().collect(), codes)
}

fn nothing() -> (Vec<String>, Vec<&'static str>) {
    (Vec::new(), Vec::new())
}

#[tokio::test(flavor = "multi_thread")]
async fn provider_applies_events_and_reconnects_after_outage() {
    let daemon = StandIn::start("docker", json!([]));
    let mut running = provider_api::ProviderSupervisor::start(daemon.provider(), Arc::default());
    assert_eq!(next(&mut running).await, nothing());
    daemon.change(json!([local("a")]), "start");
    assert_eq!(next(&mut running).await, (vec!["a".to_owned()], Vec::new()));
    daemon.change(json!([]), "die");
    assert_eq!(next(&mut running).await, nothing());
    let folder = Arc::clone(&daemon.folder);
    drop(daemon);
    assert_eq!(next(&mut running).await.1, ["unreachable-provider"]);
    let _back = StandIn::start_behind(folder, json!([local("b")]), |_| 200);
    let mut found = next(&mut running).await;
    while found.0.is_empty() {
        found = next(&mut running).await;
    }
    assert_eq!(found, (vec!["b".to_owned()], Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn podman_ports_and_health_come_from_inspect() {
    let listed = |name: &str| with(with(local(name), "Ports", json!([])), "HostConfig", json!({}));
    let details = |health: &str| {
        json!({
            "State": {"Health": {"Status": health}},
            "Config": {"ExposedPorts": {"53/udp": {}, "8080/tcp": {}}},
            "HostConfig": {"NetworkMode": "bridge"},
        })
    };
    let answers = json!({
        "/version": {"Version": "5.4.0", "Components": [{"Name": "Podman Engine"}]},
        "/containers/json?all=1": [listed("a"), listed("b")],
        "/containers/id-of-a/json": details("healthy"),
        "/containers/id-of-b/json": details("unhealthy"),
    });
    let daemon = StandIn::start("podman", answers);
    let mut running = provider_api::ProviderSupervisor::start(daemon.provider(), Arc::default());
    let update = tokio::time::timeout(Duration::from_secs(30), running.next_update()).await;
    let services = update.expect("an update in time").configuration.http.services;
    let balancer = services["a"].load_balancer.as_ref().expect("a load balancer");
    assert_eq!(balancer.servers[0].url, "http://127.0.0.2:8080");
    assert_eq!(services.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn podman_containers_need_one_successful_inspection_per_change() {
    let answers = |a: Value, b: Value| {
        json!({
            "/version": {"Version": "5.4.0"},
            "/containers/json?all=1": [local("a"), local("b")],
            "/containers/id-of-a/json": a,
            "/containers/id-of-b/json": b,
        })
    };
    let (healthy, fails) = (json!({"State": {"Health": {"Status": "healthy"}}}), json!(false));
    let daemon = StandIn::start("inspections", answers(healthy.clone(), fails.clone()));
    let mut running = provider_api::ProviderSupervisor::start(daemon.provider(), Arc::default());
    assert_eq!(next(&mut running).await.0, ["a"]);
    // Nothing has happened to `a`, so it is not inspected again.
    daemon.change(answers(Value::Null, healthy.clone()), "die");
    assert_eq!(next(&mut running).await.0, ["a", "b"]);
    daemon.change(answers(fails, healthy), "attach");
    daemon.tell("health_status", json!({"ID": "id-of-a"}));
    assert_eq!(next(&mut running).await.0, ["b"]);
}

/// Expects that containers are found although only some paths are answered.
async fn check_paths(name: &str, allows: Allows) {
    let daemon = StandIn::start_behind(Arc::new(TempDir::new(name)), json!([local("a")]), allows);
    let mut running = provider_api::ProviderSupervisor::start(daemon.provider(), Arc::default());
    assert_eq!(next(&mut running).await, (vec!["a".to_owned()], Vec::new()), "{name}");
}

#[tokio::test(flavor = "multi_thread")]
async fn api_version_adapts_to_old_daemons_and_socket_proxies() {
    check_paths("guard", |path| if path.starts_with("/v1.") { 200 } else { 403 }).await;
    check_paths("old-docker", |path| match path.split('/').nth(1) {
        Some("v1.41") => 200,
        _ => 400,
    })
    .await;
    check_paths("old-guard", |path| if path.starts_with("/v1.") { 403 } else { 200 }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_configured_stop_signal_removes_container() {
    let containers = json!({
        "/containers/json?all=1": [local("java"), local("httpd")],
        "/containers/id-of-java/json": {"Config": {"StopSignal": ""}},
        "/containers/id-of-httpd/json": {"Config": {"StopSignal": "SIGWINCH"}},
    });
    let daemon = StandIn::start("signals", containers);
    let mut running = provider_api::ProviderSupervisor::start(daemon.provider(), Arc::default());
    let both = vec!["httpd".to_owned(), "java".to_owned()];
    assert_eq!(next(&mut running).await, (both, Vec::new()));
    // Java writes a list of its threads, and works on.
    daemon.tell("kill", json!({"ID": "id-of-java", "Attributes": {"signal": "3"}}));
    daemon.tell("kill", json!({"ID": "id-of-httpd", "Attributes": {"signal": "28"}}));
    assert_eq!(next(&mut running).await, (vec!["java".to_owned()], Vec::new()));
}

/// Lets a container exit after some events, and expects that it has failed or not. `flags` are
/// Podman's `StoppedByUser` before and after the exit.
async fn check_exit(engine: &str, events: &[&str], flags: [bool; 2], code: i32, is_failure: bool) {
    let answers = |listed: Value, state: Value, others: &[Value]| {
        json!({
            "/version": {"Version": "5.8.2", "Components": [{"Name": engine}]},
            "/containers/json?all=1": ([&[listed], others].concat()),
            "/containers/id-of-a/json": {},
            "/containers/id-of-marker/json": {},
            "/libpod/containers/id-of-a/json": {"State": state},
        })
    };
    let running = json!({"StoppedByUser": flags[0]});
    let daemon = StandIn::start("exit", answers(local("a"), running, &[]));
    let mut running = provider_api::ProviderSupervisor::start(daemon.provider(), Arc::default());
    assert_eq!(next(&mut running).await.0, ["a"]);
    let exited = with(local("a"), "State", json!("exited"));
    let exited = with(exited, "Status", json!(format!("Exited ({code}) 1 second ago")));
    let health = if events.contains(&"health_status") { "unhealthy" } else { "" };
    let state = json!({"StoppedByUser": flags[1], "Health": {"Status": health}});
    *daemon.containers.lock().expect("no panic") = answers(exited.clone(), state.clone(), &[]);
    for event in events.iter().chain(&["die"]) {
        daemon.tell(event, json!({"ID": "id-of-a", "Attributes": {"exitCode": code.to_string()}}));
    }
    assert_eq!(next(&mut running).await, nothing());
    daemon.change(answers(exited, state, &[local("marker")]), "start");
    let update = loop {
        let update = tokio::time::timeout(Duration::from_secs(30), running.next_update()).await;
        let update = update.expect("an update in time");
        if !update.configuration.http.routers.is_empty() {
            break update;
        }
    };
    let failed = update.failed_instances.iter().flatten().count();
    assert_eq!(failed, usize::from(is_failure), "{engine}, {events:?}, {flags:?}, {code}");
}

#[tokio::test(flavor = "multi_thread")]
async fn podman_is_asked_whether_an_exit_was_a_stop() {
    const PODMAN: &str = "Podman Engine";
    for code in [143, 137, 1] {
        check_exit(PODMAN, &[], [false, true], code, false).await;
        check_exit(PODMAN, &[], [false, false], code, true).await;
    }
    check_exit("Engine", &[], [false, true], 143, true).await;
    check_exit(PODMAN, &["health_status"], [false, true], 143, true).await;
    // The next start clears the flag.
    check_exit(PODMAN, &["restart"], [false, false], 143, false).await;
    // A reload by signal has set the flag, also one before the provider started.
    check_exit(PODMAN, &["kill"], [false, true], 1, true).await;
    check_exit(PODMAN, &[], [true, true], 1, true).await;
    check_exit(PODMAN, &["kill"], [false, true], 137, true).await;
    check_exit(PODMAN, &["kill"], [false, true], 143, false).await;
}
