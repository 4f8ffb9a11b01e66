//! How a data node handles messages from later releases, and its local files.

use std::fs;
use std::io::Read;
use std::net::{TcpListener, TcpStream, UdpSocket};

use serde_json::{Value, json};
use testkit::ports::ReservedPort;
use testkit::running_proxy::get;
use testkit::wait::eventually_within;

use super::{Node, OPEN, message, password, sites};
use crate::data_nodes::LIMIT;

#[test]
fn only_routers_with_unknown_future_options_fail_closed() {
    let mut configuration = sites(&[
        ("known", password()),
        ("field", json!({"compress": {"futureField": true}})),
        ("kind", json!({"futureKind": {}})),
        ("value", json!({"compress": {"encodings": ["future-value"]}})),
        ("chain", json!({"chain": {"middlewares": ["field"]}})),
        ("router", Value::Null),
        ("rule", Value::Null),
    ]);
    let routers = &mut configuration["http"]["routers"];
    routers["router"]["futureOption"] = 1.into();
    routers["rule"]["rule"] = "Host(`rule.test`) && FutureMatcher(`x`)".into();
    routers["wide"] = json!({"rule": "PathPrefix(`/`)", "service": "noop@internal", "priority": 1});
    let mut message = message(&configuration);
    (message["format"], message["futureSection"]) = (4.into(), true.into());
    let mut data = Node::data(&[Node::control("absent").address()]);
    data.store(&message.to_string());
    data.start();
    data.wait_for_status("other", OPEN);
    assert_eq!(data.status("known"), 401);
    for site in ["field", "kind", "value", "chain", "router", "rule"] {
        assert_eq!(data.status(site), 404, "{site}");
    }
    let names = ["compress.futureField", "futureKind", "future-value", "futureOption"];
    for name in names.into_iter().chain(["FutureMatcher", "futureSection"]) {
        eventually_within(name, LIMIT, || data.log().contains(name));
    }

    data.kill();
    message["requires"] = json!(["futureSection"]);
    data.store(&message.to_string());
    data.start();
    data.wait_for_status("other", 404);
    assert_eq!(data.status("known"), 404);
}

#[test]
fn failed_tcp_or_udp_router_does_not_fall_through_to_another() {
    let (stream_upstream, datagram_upstream) =
        (TcpListener::bind("127.0.0.1:0"), UdpSocket::bind("127.0.0.1:0"));
    let stream_upstream = stream_upstream.expect("a free port");
    let datagram_upstream = datagram_upstream.expect("a free port");
    let layer4 = |upstream, rule: Value, entry_point: &str| {
        let balancer = json!({"servers": [{"address": upstream}]});
        let mut routers = json!({
            "a": {"service": "known", "entryPoints": [entry_point]},
            "b": {"service": "future", "entryPoints": [entry_point]},
        });
        if !rule.is_null() {
            (routers["a"]["rule"], routers["b"]["rule"]) = (rule.clone(), rule);
            routers["b"]["priority"] = 9.into();
        }
        let future = json!({"loadBalancer": balancer, "future": 1});
        json!({"routers": routers, "services": {"known": {"loadBalancer": balancer}, "future": future}})
    };
    let mut configuration = sites(&[("other", Value::Null)]);
    let upstream = stream_upstream.local_addr().expect("an address");
    configuration["tcp"] = layer4(upstream, "HostSNI(`*`)".into(), "stream");
    let upstream = datagram_upstream.local_addr().expect("an address");
    configuration["udp"] = layer4(upstream, Value::Null, "closed");
    configuration["udp"]["routers"]["c"] = json!({"service": "known", "entryPoints": ["open"]});
    let [stream, closed, open] = [(); 3].map(|()| ReservedPort::reserve().expect("a free port"));
    let mut data = Node::data(&[Node::control("absent").address()]);
    let entry_points = &mut data.settings["entryPoints"];
    entry_points["stream"] = json!({"address": stream.address()});
    entry_points["closed"] = json!({"address": format!("{}/udp", closed.address())});
    entry_points["open"] = json!({"address": format!("{}/udp", open.address())});
    data.store(&message(&configuration).to_string());
    data.start();
    data.wait_for_status("other", OPEN);

    let mut connection = TcpStream::connect(stream.address()).expect("a connection");
    connection.set_read_timeout(Some(LIMIT)).expect("a timeout");
    assert_eq!(connection.read(&mut [0]).expect("an end"), 0);
    let client = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    client.send_to(b"c", closed.address()).expect("a datagram");
    client.send_to(b"o", open.address()).expect("a datagram");
    datagram_upstream.set_read_timeout(Some(LIMIT)).expect("a timeout");
    let mut first = [0];
    datagram_upstream.recv(&mut first).expect("a datagram");
    assert_eq!(&first, b"o");
}

#[test]
fn data_node_prefers_its_local_maintenance_page_and_enforces_both_deny_lists() {
    let deny =
        |file: &str| json!({"fail2ban": {"rules": {"maxretry": 3}, "denylist": {"files": [file]}}});
    let page = json!({"maintenance": {"enabled": true, "filename": "page"}});
    let mut control = Node::control("control");
    let all = [("own", deny("own")), ("central", deny("central")), ("page", page)];
    control.write("dynamic.yml", sites(&all).to_string());
    let mut data = Node::data(&[control.address()]);
    for (node, [own, central]) in [(&control, ["::9", "127.0.0.1"]), (&data, ["127.0.0.1", "::9"])]
    {
        node.write("own", own);
        node.write("central", central);
    }
    control.write("page", "of the control node");
    control.start();
    data.start();
    data.wait_for_status("page", 503);
    control.wait_for_status("page", 503);
    let denied = control.status("central");
    assert!(denied != OPEN && control.status("own") == OPEN, "{denied}");
    assert_eq!([data.status("own"), data.status("central")], [denied; 2]);
    let page = || get(data.web.address(), "page.test", "/").1;
    assert_eq!(page(), "of the control node");
    data.write("page", "of the data node");
    eventually_within("its own page", LIMIT, || page() == "of the data node");
}

#[test]
fn data_node_reads_a_secret_from_its_environment_if_no_copy_is_cached() {
    let mut control = Node::control("control");
    let mut data = Node::data(&[control.address()]);
    let token = json!({"jwt": {"signingSecret": "env:SIGNING"}});
    control.write("dynamic.yml", sites(&[("app", token)]).to_string());
    for node in [&mut control, &mut data] {
        node.variables.push(("SIGNING", "0123456789abcdef0123456789abcdef01234567"));
        node.start();
    }
    data.wait_for_status("app", 401);
    control.kill();
    data.kill();
    // Data nodes of the first format did not store the copies.
    fs::remove_dir_all(data.path("state/last/files")).expect("a directory");
    data.start();
    data.wait_for_status("app", 401);
}

#[test]
fn cluster_nodes_command_shows_the_build_version() {
    let mut control = Node::control("control");
    control.write("dynamic.yml", sites(&[("app", Value::Null)]).to_string());
    control.start();
    control.wait_for_status("app", OPEN);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/version");
    let output = std::process::Command::new("bash").arg(script).output().expect("bash");
    let of_commit = String::from_utf8_lossy(&output.stdout);
    let expected = option_env!("FERROVIA_VERSION").unwrap_or(of_commit.trim());
    let list = crate::data_nodes::command_output(&control.directory.0, &["cluster", "nodes"]);
    assert!(list.split_whitespace().any(|word| word == expected), "{expected}: {list}");
}
