//! Tests with several nodes on loopback.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use http::{Method, StatusCode};
use storage::store::{StoredObject, WriteCondition};
use testkit::ports::ReservedPort;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually_async;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::*;
use crate::membership::NodeHello;

struct Machine {
    cluster: Cluster,
    drained: Arc<AtomicBool>,
    _folder: TempDir,
}

async fn start(name: &str, peers: &[SocketAddr], listen: SocketAddr, secret: &str) -> Machine {
    let folder = TempDir::create("cluster").expect("a folder");
    let peers = PeerSettings {
        addresses: peers.iter().map(ToString::to_string).collect(),
        store_url: None,
        store_tls: None,
        secrets: vec![secret.as_bytes().to_vec()],
        listen_addresses: vec![listen],
    };
    let settings = NodeSettings {
        name: name.to_owned(),
        version: "1".to_owned(),
        data_dir: folder.0.clone(),
        peers: Some(peers),
        // These tests do not depend on the wait for other nodes.
        is_binary_upgrade: true,
        ..NodeSettings::default()
    };
    let drained = Arc::new(AtomicBool::new(false));
    let cluster = Cluster::start(settings, Arc::clone(&drained)).await.expect("a node");
    Machine { cluster, drained, _folder: folder }
}

fn ports<const N: usize>() -> ([ReservedPort; N], [SocketAddr; N]) {
    let ports: [ReservedPort; N] =
        std::array::from_fn(|_| ReservedPort::reserve().expect("a port"));
    let address = |port: &ReservedPort| SocketAddr::from((Ipv4Addr::LOCALHOST, port.number()));
    let addresses = std::array::from_fn(|index| address(&ports[index]));
    (ports, addresses)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn stored_objects_replicate_to_all_nodes() {
    let (_ports, [one, two]) = ports();
    let first = start("one", &[one, two], one, "secret").await;
    let early = first.cluster.object_store();
    early.put("certificates/a", json!({"notAfter": 5}), WriteCondition::Any).await.expect("stored");
    let second = start("two", &[one, two], two, "secret").await;
    let store = second.cluster.replicated_store.clone();
    eventually_async("the certificate", move || store.value("certificates/a").is_some()).await;
    // What is changed now is there when the change returns.
    let (one_knows, two_knows) = (first.cluster.clone(), second.cluster.clone());
    eventually_async("both nodes", move || {
        let ready = |cluster: &Cluster| {
            cluster.nodes().iter().filter(|node| node.status == NodeStatus::Ready).count()
        };
        ready(&one_knows) == 2 && ready(&two_knows) == 2
    })
    .await;
    early.put("orders/a", json!({"url": "x"}), WriteCondition::Absent).await.expect("stored");
    assert_eq!(second.cluster.replicated_store.value("orders/a"), Some(json!({"url": "x"})));
    let objects = second.cluster.object_store().list("").await.expect("a list");
    let mut keys: Vec<&str> = objects.iter().map(|StoredObject { key, .. }| key.as_str()).collect();
    keys.retain(|key| !key.starts_with("members/"));
    assert_eq!(keys, ["certificates/a", "orders/a"]);
    // Both agree on who cares for something.
    let ranks = [&first, &second].map(|machine| machine.cluster.task_rank("a.example"));
    assert!(ranks == [0, 1] || ranks == [1, 0], "{ranks:?}");
}

/// A line between nodes, which can be cut. With a pause after 64 KiB, it is a slow one.
fn line(from: SocketAddr, to: SocketAddr, pause: Duration) -> JoinHandle<()> {
    async fn pass(
        mut from: impl AsyncReadExt + Unpin,
        mut to: impl AsyncWriteExt + Unpin,
        pause: Duration,
    ) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            if to.write_all(&buffer[..count]).await.is_err() {
                return;
            }
            tokio::time::sleep(pause * count as u32 / buffer.len() as u32).await;
        }
    }
    tasks::spawn(async move {
        let listener = TcpListener::bind(from).await.expect("the address is free");
        let mut connections = JoinSet::new();
        while let Ok((near, _)) = listener.accept().await {
            connections.spawn(async move {
                let Ok(far) = TcpStream::connect(to).await else { return };
                let ((a, b), (c, d)) = (near.into_split(), far.into_split());
                tokio::select! {
                    () = pass(a, d, pause) => {}
                    () = pass(c, b, pause) => {}
                }
            });
        }
    })
}

fn has(machine: &Machine, name: &str, status: NodeStatus) -> impl Fn() -> bool + Send + 'static {
    let (cluster, name) = (machine.cluster.clone(), name.to_owned());
    move || cluster.nodes().iter().any(|node| node.name == name && node.status == status)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn large_certificates_replicate_over_a_slow_link() {
    let (_ports, [one, two, to_one, to_two]) = ports();
    // More than a sign of life may take.
    let pause = Duration::from_millis(60);
    let _lines = [line(to_one, one, pause), line(to_two, two, pause)];
    let first = start("one", &[to_one, to_two], one, "secret").await;
    let store = first.cluster.object_store();
    for number in 0..8 {
        let value = json!({"notAfter": 5, "chain": "x".repeat(400_000)});
        store
            .put(&format!("certificates/{number}"), value, WriteCondition::Any)
            .await
            .expect("stored");
    }
    let second = start("two", &[to_one, to_two], two, "secret").await;
    let shared = second.cluster.replicated_store.clone();
    eventually_async("all certificates", move || shared.list("certificates/").len() == 8).await;
    assert!(has(&first, "two", NodeStatus::Ready)() && has(&second, "one", NodeStatus::Ready)());
}

struct FakeCounters(AtomicUsize);

impl RateLimitCounters for FakeCounters {
    fn take_usage(&self) -> Vec<RateLimitUsageReport> {
        Vec::new()
    }

    fn apply_peer_usage(&self, _: &[RateLimitUsageReport]) {}

    fn resend_state(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn reconnected_peer_triggers_full_counter_resync() {
    let (_ports, [one, two, to_two]) = ports();
    let first = start("one", &[one, to_two], one, "secret").await;
    let _second = start("two", &[one, to_two], two, "secret").await;
    let told = Arc::new(FakeCounters(AtomicUsize::new(0)));
    first.cluster.start_rate_limit_sync(told.clone());
    let open = line(to_two, two, Duration::ZERO);
    // Until the relay has responded, the node is reached at the address that it advertises.
    let membership = Arc::clone(&first.cluster.membership);
    eventually_async("the other node", move || membership.lock_table().is_seeded("two")).await;
    open.abort();
    assert!(open.await.is_err());
    eventually_async("an interruption", has(&first, "two", NodeStatus::Down)).await;
    let before = told.0.load(Ordering::Relaxed);
    let _open = line(to_two, two, Duration::ZERO);
    eventually_async("a greeting", move || told.0.load(Ordering::Relaxed) > before).await;
}

#[tokio::test]
async fn data_node_cannot_drain_a_control_node() {
    let folder = TempDir::create("cluster").expect("a folder");
    let settings = NodeSettings {
        name: "edge1".to_owned(),
        data_dir: folder.0.clone(),
        ..NodeSettings::default()
    };
    let cluster = Cluster::start(settings, Arc::default()).await.expect("a node");
    for (name, expected) in [("edge1", None), ("data1", Some(json!({"drained": true})))] {
        let key = drain_key(name);
        let report = json!({
            "hello": {"id": 7, "name": name, "status": "ready", "version": "1"},
            "configuration": "",
            "followsRevisions": true,
            "drain": {"key": key, "version": 9, "node": name, "value": {"drained": true}},
        });
        let body = Bytes::from(report.to_string());
        let (status, _) = data_node_server::handle_request(
            &cluster,
            &Method::POST,
            data_node_server::REPORT_PATH,
            body,
        )
        .await;
        assert_eq!((status, cluster.replicated_store.value(&key)), (StatusCode::OK, expected));
    }
}

#[tokio::test]
async fn peer_that_asks_for_a_removed_protocol_is_refused() {
    let folder = TempDir::new("cluster");
    let settings = NodeSettings { data_dir: folder.0.clone(), ..NodeSettings::default() };
    let cluster = Cluster::start(settings, Arc::default()).await.expect("a node");
    // The version plays no part.
    let hello = json!({"id": 7, "name": "old", "status": "ready", "version": "9.0.0"});
    let report = Bytes::from(json!({"hello": hello, "configuration": ""}).to_string());
    let heartbeat = json!({"hello": hello, "summary": 1, "records": []}).to_string();
    let from_data_node =
        |method, path| data_node_server::handle_request(&cluster, method, path, report.clone());
    let (status, _) = from_data_node(&Method::POST, data_node_server::REPORT_PATH).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    for path in ["/v1/configuration", "/v2/configuration", "/v1/files/0123"] {
        assert_eq!(from_data_node(&Method::GET, path).await.0, StatusCode::NOT_FOUND, "{path}");
    }
    let (status, _) = heartbeats::handle_heartbeat(&cluster, heartbeat.as_bytes()).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(cluster.nodes().iter().all(|node| node.name != "old"));
}

#[test]
fn unknown_node_status_is_treated_as_down() {
    let hello = json!({"id": 7, "name": "a", "status": "future", "version": "9", "future": 1});
    assert_eq!(
        serde_json::from_value::<NodeHello>(hello).expect("a hello").status,
        NodeStatus::Down
    );
}

#[tokio::test]
async fn old_process_returns_503_to_data_nodes_after_handover() {
    let folder = TempDir::create("cluster").expect("a folder");
    let settings = NodeSettings { data_dir: folder.0.clone(), ..NodeSettings::default() };
    let cluster = Cluster::start(settings, Arc::default()).await.expect("a node");
    cluster.hand_over_membership();
    let (status, _) = data_node_server::handle_request(
        &cluster,
        &Method::POST,
        data_node_server::REPORT_PATH,
        Bytes::new(),
    )
    .await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_can_be_drained_from_another_one() {
    let (_ports, [one, two]) = ports();
    let first = start("one", &[one, two], one, "secret").await;
    let second = start("two", &[one, two], two, "secret").await;
    first.cluster.write_drain_state("two", true).await.expect("stored");
    let drained = Arc::clone(&second.drained);
    eventually_async("the drain", move || drained.load(Ordering::Relaxed)).await;
    assert!(!first.drained.load(Ordering::Relaxed));
    second.cluster.write_drain_state("two", false).await.expect("stored");
    assert!(!second.drained.load(Ordering::Relaxed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn node_with_wrong_secret_cannot_connect_or_replicate() {
    let (_ports, [one, two]) = ports();
    let first = start("one", &[one, two], one, "secret").await;
    first
        .cluster
        .object_store()
        .put("a", Value::from(1), WriteCondition::Any)
        .await
        .expect("stored");
    let stranger = start("two", &[one, two], two, "other").await;
    let tls = tls::control_node_configs(&[b"other".to_vec()]).expect("a key");
    let options = clients::HttpClientOptions {
        tls: Some(tls.client.into()),
        ..clients::HttpClientOptions::default()
    };
    let url = format!("https://{one}").parse().expect("a URL");
    let answer =
        clients::OutboundHttpClient::new(url, options).get(crate::peer_message::PATH).await;
    assert!(answer.is_err(), "{answer:?}");
    assert_eq!(stranger.cluster.replicated_store.value("a"), None);
    let down = |machine: &Machine| {
        machine.cluster.nodes().iter().filter(|node| node.status == NodeStatus::Down).count()
    };
    assert!(down(&first) >= 1 && down(&stranger) >= 1);
}
