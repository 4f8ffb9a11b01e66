//! Address lists on a control node and its data node.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use serde_json::json;
use testkit::wait::eventually;

use super::{Node, OPEN, sites};

/// Resolves every name to `127.0.0.<last_octet>`, or with 0 to nothing. From 2 on, AAAA queries fail, and
/// 3 stands for 1.
fn start_nameserver(last_octet: Arc<AtomicU8>) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let address = socket.local_addr().expect("an address");
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((_, client)) = socket.recv_from(&mut query) {
            let name_end = 12 + query[12..].iter().position(|byte| *byte == 0).expect("a name");
            let is_ipv4 = query[name_end + 2] == 1;
            let mut response = query[..name_end + 5].to_vec();
            let octet = last_octet.load(Ordering::SeqCst);
            let count = u8::from(is_ipv4 && octet > 0);
            let code = if is_ipv4 || octet < 2 { 0x80 } else { 0x82 };
            response[2..12].copy_from_slice(&[0x81, code, 0, 1, 0, count, 0, 0, 0, 0]);
            if count > 0 {
                response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
                response.extend([127, 0, 0, if octet == 3 { 1 } else { octet }]);
            }
            let _ = socket.send_to(&response, client);
        }
    });
    address
}

#[test]
fn changed_record_file_or_definition_reaches_both_nodes() {
    let last_octet = Arc::new(AtomicU8::new(1));
    let nameserver = start_nameserver(Arc::clone(&last_octet));
    let mut control = Node::control("control");
    control.settings["resolvers"] = json!({"mock": {"nameservers": [nameserver]}});
    control.settings["addressLists"] = json!({
        "home": {"hostnames": ["home.test"], "resolver": "mock", "refreshInterval": "1s"},
        "abuse": {"files": ["abuse.txt"]},
    });
    let routes = sites(&[
        ("home", json!({"ipAllowList": {"sourceLists": ["home"]}})),
        ("shop", json!({"denyip": {"sourceLists": ["abuse"]}})),
    ]);
    control.write("dynamic.yml", routes.to_string());
    control.write("abuse.txt", "# no one");
    let mut data = Node::data(&[control.address()]);
    control.start();
    data.start();
    for (octet, blocked, expected) in
        [(1, "::2", OPEN), (0, "127.0.0.1", 403), (1, "::2", OPEN), (2, "127.0.0.1", 403)]
    {
        last_octet.store(octet, Ordering::SeqCst);
        control.write("abuse.txt", blocked);
        for node in [&control, &data] {
            node.wait_for_status("home", expected);
            node.wait_for_status("shop", expected);
        }
    }

    control.kill();
    data.kill();
    last_octet.store(1, Ordering::SeqCst);
    data.start();
    data.wait_for_status("home", OPEN);
    assert_eq!(data.status("shop"), 403);

    control.settings["addressLists"] = json!(null);
    control.start();
    data.wait_for_status("home", 403);
    data.wait_for_status("shop", 503);
}

#[test]
fn failing_aaaa_query_gives_an_allowlist_its_a_records_but_loads_no_denylist() {
    let last_octet = Arc::new(AtomicU8::new(3));
    let nameserver = start_nameserver(Arc::clone(&last_octet));
    let mut node = Node::control("control");
    node.settings["resolvers"] = json!({"mock": {"nameservers": [nameserver]}});
    node.settings["addressLists"] =
        json!({"home": {"hostnames": ["home.test"], "resolver": "mock", "refreshInterval": "1s"}});
    let routes = sites(&[
        ("allow", json!({"ipAllowList": {"sourceLists": ["home"]}})),
        ("deny", json!({"denyip": {"sourceLists": ["home"]}})),
    ]);
    node.write("dynamic.yml", routes.to_string());
    node.start();
    for (octet, allowlist, denylist) in
        [(3, OPEN, 403), (2, 403, 503), (1, OPEN, 403), (2, 403, OPEN), (3, OPEN, 403)]
    {
        last_octet.store(octet, Ordering::SeqCst);
        node.wait_for_status("allow", allowlist);
        node.wait_for_status("deny", denylist);
    }
}

#[test]
fn node_that_starts_without_one_file_still_revokes_in_another_list() {
    let [mut one, mut two] = ["one", "two"].map(Node::control);
    let peers = [one.address(), two.address()];
    let mut data = Node::data(&peers);
    let names = ["late", "staff"];
    let guards = names.map(|name| (name, json!({"ipAllowList": {"sourceLists": [name]}})));
    for node in [&mut one, &mut two] {
        node.settings["cluster"]["peers"] = json!(peers);
        for name in names {
            node.settings["addressLists"][name] = json!({"files": [name]});
            node.write(name, "127.0.0.1");
        }
        node.write("dynamic.yml", sites(&guards).to_string());
        node.start();
    }
    data.start();
    names.into_iter().for_each(|name| data.wait_for_status(name, OPEN));

    one.kill();
    std::fs::remove_file(one.path("late")).expect("a file");
    let mut routes = sites(&guards);
    routes["http"]["routers"]["new"] =
        json!({"rule": "Host(`new.test`)", "service": "noop@internal"});
    one.start();
    eventually("the node abstains", || one.log().contains("abstains"));
    one.write("dynamic.yml", routes.to_string());
    two.write("dynamic.yml", routes.to_string());
    data.wait_for_status("new", OPEN);
    assert_eq!(data.status("late"), OPEN);

    two.kill();
    one.write("staff", "127.0.0.2");
    data.wait_for_status("staff", 403);
}
