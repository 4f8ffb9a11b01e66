//! Two nodes that share certificates and drain state.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::wait::{eventually_within, wait_for};

use crate::binary::ferrovia_command;
use crate::pebble::{Authority, LIMIT};

/// Runs a command of the node whose files are in this folder.
fn command(folder: &Path, words: &[&str]) -> Output {
    let mut command = ferrovia_command();
    let file = format!("--configFile={}", folder.join("static.yml").display());
    command.args(words).arg(file).output().expect("the command runs")
}

fn nodes(folder: &Path) -> Value {
    let output = command(folder, &["nodes", "--json"]);
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

#[test]
#[expect(clippy::too_many_lines, reason = "each step needs the state that the last one left")]
fn two_node_cluster_orders_each_acme_certificate_once() {
    let Some(authority) = Authority::start("cluster", 7_776_000, 0) else { return };
    let secret = authority.directory.join("secret");
    fs::write(&secret, "0123456789abcdef0123456789abcdef\n").expect("a file");
    let ports = [(); 2].map(|()| ReservedPort::reserve().expect("a free port"));
    let addresses = ports.each_ref().map(|port| format!("127.0.0.1:{}", port.number()));
    let more = |name: &str, address: &str| {
        json!({
            "ping": {},
            "metrics": {"prometheus": {}},
            "cluster": {
                "peers": addresses, "secretFile": secret, "address": address,
                "nodeName": format!("edge-{name}.example"),
            },
        })
    };
    // Each node is the first to order some of them. The authority asks the first node about all.
    let names: Vec<String> = ('a'..='f').map(|letter| format!("{letter}.example")).collect();
    let resolver = |name: &str| if name < "e" { "http" } else { "tls" };
    let names: Vec<(&str, &str)> = names.iter().map(|name| (&**name, resolver(name))).collect();
    let start = |host: &str, name: &str, address: &str| {
        authority.start_proxy_at(host, name, &more(name, address), &names)
    };
    let mut one = start("127.0.0.1", "one", &addresses[0]);
    let mut two = start("127.0.0.2", "two", &addresses[1]);
    for (name, _) in &names {
        let same = wait_for(name, LIMIT, || {
            one.check_running()?;
            two.check_running()?;
            let shown = authority.served_certificate_at("127.0.0.1", name);
            Ok(shown.filter(|shown| {
                authority.served_certificate_at("127.0.0.2", name).as_ref() == Some(shown)
            }))
        });
        same.unwrap_or_else(|error| panic!("{error:#}\n{}\n{}", one.read_log(), two.read_log()));
    }
    let orders = authority.pebble.read_log().matches("Added order").count();
    assert_eq!(orders, names.len(), "{}\n{}", one.read_log(), two.read_log());

    let folder = |name: &str| authority.directory.join(name);
    let listed = nodes(&folder("one"));
    let lines = |listed: &Value| {
        let line = |node: &Value| format!("{} {} {}", node["name"], node["status"], node["leader"]);
        listed.as_array().into_iter().flatten().map(line).collect::<Vec<_>>()
    };
    assert_eq!(
        lines(&listed),
        [r#""edge-one.example" "ready" true"#, r#""edge-two.example" "ready" false"#]
    );

    // A limit holds for both together.
    let passes = |host: &str| {
        let address = format!("{host}:{}", authority.web.number()).parse().expect("an address");
        let mut connection = RawClientConnection::connect(address).expect("a connection");
        connection.get("limited.example", "/").expect("an answer").status != 429
    };
    assert!((0..5).all(|_| passes("127.0.0.1")));
    let question = ["explain", "http://limited.example/", "--running"];
    wait_for("the other node to count along", LIMIT, || {
        let answer = command(&authority.directory.join("two"), &question).stdout;
        Ok(String::from_utf8_lossy(&answer).contains("429").then_some(()))
    })
    .expect("it would refuse");
    assert!(!passes("127.0.0.2"));

    // A session goes on at the other node.
    let session = authority.directory.join("session");
    let shake = |host: &str, option: &str| {
        let mut client = Command::new("openssl");
        client.args(["s_client", "-tls1_2", "-servername", "a.example", option]).arg(&session);
        client.args(["-connect", &format!("{host}:{}", authority.websecure.number())]);
        let output = client.stdin(Stdio::null()).output().expect("OpenSSL");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    assert!(shake("127.0.0.1", "-sess_out").contains("New, TLSv1.2"));
    let resumed = shake("127.0.0.2", "-sess_in");
    assert!(resumed.contains("Reused, TLSv1.2"), "{resumed}");

    // A drained node says so to whoever asks, and serves on.
    let api_of = |host: &str| {
        RawClientConnection::connect(
            format!("{host}:{}", authority.api.number()).parse().expect("an address"),
        )
    };
    let ping = |host: &str| {
        let mut connection = api_of(host).expect("a connection");
        connection.get("localhost", "/ping").expect("an answer").status
    };
    let drained = command(&folder("one"), &["node", "drain", "edge-two.example"]);
    assert!(drained.status.success(), "{}", String::from_utf8_lossy(&drained.stderr));
    assert_eq!(String::from_utf8_lossy(&drained.stdout), "edge-two.example is drained\n");
    assert_eq!((ping("127.0.0.1"), ping("127.0.0.2")), (200, 503));
    assert!(authority.served_certificate_at("127.0.0.2", "a.example").is_some());
    two.signal("KILL").expect("a signal");
    two.wait(LIMIT).expect("an end");
    eventually_within("the node to be down", LIMIT, || {
        nodes(&folder("one"))[1]["status"] == "down"
    });
    let shows = |path: &str, text: &str| {
        let address = format!("127.0.0.1:{}", authority.api.number()).parse().expect("an address");
        let answer = RawClientConnection::connect(address)
            .ok()
            .and_then(|mut it| it.get("localhost", path).ok());
        Ok(answer.filter(|answer| answer.body.contains(text)).map(|_| ()))
    };
    wait_for("a finding", LIMIT, || shows("/api/diagnostics", "node \\\"edge-two.example\\\""))
        .expect("the other node says so");
    let metric = "ferrovia_cluster_node_up{node=\"edge-two.example\"} 0";
    wait_for("a metric", LIMIT, || shows("/metrics", metric)).expect("alerts can be made of it");
    let mut two = start("127.0.0.2", "two", &addresses[1]);
    wait_for("the node", LIMIT, || {
        two.check_running()?;
        // It speaks with other nodes before it listens for clients.
        let is_back =
            nodes(&folder("one"))[1]["status"] == "drained" && api_of("127.0.0.2").is_ok();
        Ok(is_back.then_some(()))
    })
    .expect("it is back, and drained");
    assert_eq!(ping("127.0.0.2"), 503);
    let undrained = command(&folder("two"), &["cluster", "undrain"]);
    let told = String::from_utf8_lossy(&undrained.stdout).into_owned();
    assert!(told.starts_with("edge-two.example (process "), "{told}");
    assert!(told.ends_with("static.yml) is back in service\n"), "{told}");
    assert_eq!(ping("127.0.0.2"), 200);
    let unknown = command(&folder("one"), &["node", "drain", "three"]);
    let message = String::from_utf8_lossy(&unknown.stderr).into_owned();
    assert!(
        !unknown.status.success()
            && message.contains("known nodes: edge-one.example, edge-two.example"),
        "{message}"
    );
}
