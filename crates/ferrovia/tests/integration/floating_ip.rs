//! Floating IPs between two machines, with the keepalived files in `docs/keepalived`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use testkit::temp_dir::TempDir;

use crate::binary::BINARY;

/// What the two machines need of this one.
const PROBE: &str = "command -v keepalived python3 curl && ip link add port type veth peer name other && \
                     nft add table ip probe && nft add chain ip probe in '{ type filter hook prerouting priority 0; }' && \
                     nft add rule ip probe in ct state invalid drop";

#[test]
fn floating_ip_moves_on_drain_without_losing_requests() {
    check("drain.sh", "enough requests, 0 lost\n");
}

#[test]
fn floating_ip_prefers_ready_over_drained_over_dead_nodes() {
    let expected = "ready, drained: machine 1\n\
                    frozen, drained: machine 2\n\
                    frozen, dead: machine 1\n\
                    dead, drained: machine 2\n\
                    ready, drained: machine 1\n";
    check("failover.sh", expected);
}

#[test]
fn connection_is_forwarded_to_a_live_peer_after_ip_move_or_else_reset() {
    let expected = "after the move: 200\nunknown to both: reset\nafter a power loss: reset\n";
    check("forwarding.sh", expected);
}

/// Runs a script of `floating_ip/` in its own namespaces, and compares its output.
fn check(script: &str, expected: &str) {
    let options = ["-nmpf", "--mount-proc", "--kill-child"];
    if testkit::require_program("keepalived").is_none()
        || testkit::require_program("nft").is_none()
        || !testkit::require_namespaces(&options, PROBE)
    {
        return;
    }
    let directory = TempDir::new("address");
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new("unshare");
    let script = folder.join("tests/integration/floating_ip").join(script);
    command.args(options).arg("bash").arg(script);
    command.arg(BINARY).arg(folder.join("../../docs/keepalived"));
    let output = command.current_dir(&directory.0).output().expect("a shell");
    let (said, complained) = (output.stdout, output.stderr);
    assert_eq!(
        String::from_utf8_lossy(&said),
        expected,
        "{}",
        String::from_utf8_lossy(&complained)
    );
}

/// Answers as the API of Hetzner Cloud: the first order comes while another one is under way.
fn cloud() -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    let orders = Arc::<Mutex<Vec<String>>>::default();
    let seen = Arc::clone(&orders);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = Vec::new();
            let mut buffer = [0; 4096];
            let is_whole = |request: &[u8]| match request.starts_with(b"GET") {
                true => request.ends_with(b"\r\n\r\n"),
                false => request.ends_with(b"}"),
            };
            while !is_whole(&request) {
                let count = stream.read(&mut buffer).unwrap_or(0);
                request.extend_from_slice(&buffer[..count]);
                if count == 0 {
                    break;
                }
            }
            let request = String::from_utf8_lossy(&request).into_owned();
            let mut orders = seen.lock().expect("no panic");
            let (status, body) = match request.split_once("\r\n\r\n") {
                _ if !request.contains("Authorization: Bearer t0ken\r\n") => (401, "{}"),
                Some((head, "")) if head.starts_with("GET /v1/floating_ips/7 ") => {
                    (200, if orders.len() < 2 { r#"{"server": 1}"# } else { r#"{"server": 42}"# })
                }
                Some((head, body))
                    if head.starts_with("POST /v1/floating_ips/7/actions/assign ") =>
                {
                    orders.push(body.to_owned());
                    if orders.len() < 2 {
                        (409, r#"{"error": {"code": "conflict"}}"#)
                    } else {
                        (201, "{}")
                    }
                }
                _ => (404, "{}"),
            };
            let _ = write!(
                stream,
                "HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            );
        }
    });
    (address, orders)
}

#[test]
fn cloud_script_reassigns_the_floating_ip_through_the_api() {
    let script =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/keepalived/cloud-address.sh");
    let Some(_) = testkit::require_program("curl") else { return };
    let (address, orders) = cloud();
    let mut command = Command::new(script);
    command.args(["7", "42"]).env("HCLOUD_TOKEN", "t0ken");
    command.env("HCLOUD_ENDPOINT", format!("http://{address}/v1"));
    let output = command.output().expect("a shell");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(*orders.lock().expect("no panic"), [r#"{"server": 42}"#; 2]);
}
