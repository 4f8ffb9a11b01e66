//! Node discovery and shared state through an external store.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster::{Cluster, NodeSettings, PeerSettings};
use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually_within;

use crate::binary::{ferrovia, ferrovia_command};
use crate::external_programs::{TIMEOUT, reserve_port, start_consul, start_etcd};

fn command(folder: &Path, words: &[&str]) -> Command {
    let mut command = ferrovia_command();
    command.args(words).arg("--configFile=static.yml").current_dir(folder);
    command
}

fn nodes(folder: &Path) -> Vec<String> {
    let output = command(folder, &["nodes", "--json"]).output().expect("the command runs");
    let listed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let line = |node: &Value| format!("{} {}", node["name"], node["status"]).replace('"', "");
    listed.as_array().into_iter().flatten().map(line).collect()
}

/// Two nodes share a drain, which outlives both of them and their folders. `stored` gives what the store has below a
/// key.
fn check(store: &str, stored: impl Fn(&str) -> Option<String>) {
    let directory = TempDir::new("meeting");
    directory.write("secret", "0123456789abcdef0123456789abcdef\n");
    let ports = [reserve_port(), reserve_port(), reserve_port(), reserve_port()];
    let [first, second, one_api, two_api] = [0, 1, 2, 3].map(|index: usize| ports[index].1);
    let start = |name: &str, address: SocketAddr, api: SocketAddr| {
        let settings = json!({
            "entryPoints": {"traefik": {"address": api.to_string()}},
            "ping": {},
            "dataDir": "state",
            "cluster": {
                "store": store, "secretFile": "../secret", "address": address.to_string(), "nodeName": name,
            },
        });
        ferrovia().settings(settings).spawn_in(&directory.join(name))
    };
    let ping = |api: SocketAddr| {
        let answer = RawClientConnection::connect(api).ok()?.get("x", "/ping").ok();
        answer.map(|answer| answer.status)
    };
    let mut one = start("one", first, one_api);
    let mut two = start("two", second, two_api);
    let folder = |name: &str| directory.join(name);
    let mut both = ["one ready".to_owned(), "two ready".to_owned()];
    if second.to_string() < first.to_string() {
        both.reverse();
    }
    one.wait_until("both nodes", TIMEOUT, || nodes(&folder("one")) == both);
    two.wait_until("both nodes", TIMEOUT, || nodes(&folder("two")) == both);
    let output = command(&folder("one"), &["node", "drain", "two"]).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    two.wait_until("the drain", TIMEOUT, || ping(two_api) == Some(503));
    one.wait_until("a copy in the store", TIMEOUT, || {
        stored("objects/nodes/two").is_some_and(|value| !value.contains("drained"))
    });
    for proxy in [&mut one, &mut two] {
        proxy.signal("KILL").expect("a signal");
        proxy.wait(TIMEOUT).expect("an end");
    }
    fs::remove_dir_all(folder("two").join("state")).expect("a folder");
    let mut two = start("two", second, two_api);
    two.wait_until("what the store has", TIMEOUT, || ping(two_api) == Some(503));
}

/// Uses the store as the only link between nodes: its watch, its compare-and-swap, a refill after
/// `wipe`, and a listing of `count` records.
fn check_engine(
    store: &str,
    count: usize,
    stored: impl Fn(&str) -> Option<String>,
    wipe: impl Fn(),
) {
    wipe();
    let directory = TempDir::new("engine");
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let start = |name: &str| {
        let peers = PeerSettings {
            addresses: Vec::new(),
            store_url: Some(store.to_owned()),
            store_tls: None,
            secrets: vec!["the secret of the engine tests".into()],
            listen_addresses: vec![([127, 0, 0, 1], 0).into()],
        };
        let (name, data_dir) = (name.to_owned(), directory.join(name));
        let settings =
            NodeSettings { name, data_dir, peers: Some(peers), ..NodeSettings::default() };
        let node = runtime.block_on(Cluster::start(settings, Arc::default())).expect("a node");
        // Its peers can no longer connect.
        node.hand_over_membership();
        node.replicated_store().clone()
    };
    let (one, two) = (start("first"), start("second"));
    let record = |number| json!({"key": format!("orders/{number}"), "version": 1, "value": number});
    one.merge((0..count).map(|number| serde_json::from_value(record(number)).expect("a record")));
    eventually_within("the watch", TIMEOUT, || two.list("orders/").len() == count);

    // Without compare-and-swap, concurrent increments overwrite each other.
    let increments = [&one, &two, &one, &two, &one, &two].map(|node| {
        node.update("nodes/counter", |current| {
            Some(json!(current.and_then(|it| it.value.as_u64()).unwrap_or_default() + 1).into())
        })
    });
    increments.into_iter().for_each(|write| _ = runtime.block_on(write).expect("a write"));
    for node in [&one, &two] {
        eventually_within("all increments", TIMEOUT, || {
            node.value("nodes/counter") == Some(json!(6))
        });
    }

    two.stop();
    wipe();
    for number in 0..count {
        eventually_within("the refill", TIMEOUT, || {
            stored(&format!("objects/orders/{number}")).is_some()
        });
    }
    one.stop();
    assert_eq!(start("third").list("orders/").len(), count);
}

/// Sends a request with a body, and returns the response's body if its status is 200.
pub(crate) fn request(server: SocketAddr, method_and_path: &str, body: &str) -> Option<String> {
    let mut connection = RawClientConnection::connect(server).ok()?;
    let head = format!("{method_and_path} HTTP/1.1\r\nHost: x\r\nContent-Length: {}", body.len());
    connection.send(format!("{head}\r\n\r\n{body}").as_bytes());
    connection.read_response().ok().filter(|it| it.status == 200).map(|it| it.body)
}

#[test]
fn nodes_form_a_cluster_through_etcd() {
    let Some(etcd) = testkit::require_program("etcd") else { return };
    let folder = TempDir::new("etcd");
    let claimed = [reserve_port(), reserve_port()];
    let _program = start_etcd(&etcd, &folder.0, [claimed[0].1, claimed[1].1]);
    let client = claimed[0].1;
    let url = format!("etcd://{client}");
    let stored = |key: &str| {
        let key = STANDARD.encode(format!("ferrovia/{key}"));
        let question = json!({"key": key}).to_string();
        let answer: Value =
            serde_json::from_str(&request(client, "POST /v3/kv/range", &question)?).ok()?;
        let value = STANDARD.decode(answer["kvs"][0]["value"].as_str()?).ok()?;
        Some(String::from_utf8_lossy(&value).into_owned())
    };
    check(&url, stored);
    // More than one page.
    check_engine(&url, 510, stored, || {
        let all = json!({"key": "AA==", "range_end": "AA=="}).to_string();
        request(client, "POST /v3/kv/deleterange", &all).expect("a deletion");
    });
}

#[test]
fn nodes_form_a_cluster_through_consul() {
    let Some(consul) = testkit::require_program("consul") else { return };
    let folder = TempDir::new("consul");
    let claimed = [reserve_port(), reserve_port(), reserve_port(), reserve_port()];
    let ports = [0, 1, 2, 3].map(|index: usize| claimed[index].1);
    let _program = start_consul(&consul, &folder.0, ports);
    let url = format!("consul://{}/edge", ports[0]);
    let stored = |key: &str| request(ports[0], &format!("GET /v1/kv/edge/{key}?raw"), "");
    check(&url, stored);
    check_engine(&url, 10, stored, || {
        request(ports[0], "DELETE /v1/kv/edge?recurse", "").expect("a deletion");
    });
}

pub(crate) fn kubernetes_url(server: &MockKubernetes) -> String {
    format!("kubernetes+http://{TOKEN}@{}/edge", server.address)
}

fn config_map(server: &MockKubernetes, key: &str) -> Option<String> {
    let object = server.config_maps().into_iter().find(|object| object["data"]["key"] == key)?;
    let value = STANDARD.decode(object["binaryData"]["value"].as_str()?).ok()?;
    Some(String::from_utf8_lossy(&value).into_owned())
}

#[test]
fn nodes_form_a_cluster_through_kubernetes() {
    let server = MockKubernetes::start(true);
    let (url, stored) = (kubernetes_url(&server), |key: &str| config_map(&server, key));
    check(&url, stored);
    check_engine(&url, 10, stored, || {
        for object in server.config_maps() {
            let name = object["metadata"]["name"].as_str().expect("a name");
            server.delete("configmaps", &format!("edge/{name}"));
        }
    });
}

#[test]
fn kubernetes_store_polls_without_the_watch_permission() {
    let (server, began) = (MockKubernetes::start(false), Instant::now());
    check(&kubernetes_url(&server), |key| config_map(&server, key));
    // Two nodes ask once a second, and so does each that starts.
    let seconds = usize::try_from(began.elapsed().as_secs()).expect("a short test");
    let refused = server.denied_watch_count();
    assert!(refused > 0 && refused <= 2 * seconds + 6, "{refused} in {seconds} s");
}
