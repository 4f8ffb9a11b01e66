//! Clients that stall hold a bounded amount of memory, and others are still served.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;
use testkit::client::connect;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;

use super::mock_upstream;
use crate::binary::ferrovia;

#[test]
fn stalled_readers_of_ssi_pages_hold_little_memory() {
    let (site, _root) = start(".");
    let resident = || {
        let status = fs::read_to_string(format!("/proc/{}/status", site.id())).expect("a process");
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        line.and_then(|it| it.split_whitespace().next()?.parse::<u64>().ok()).expect("KiB")
    };
    let before = resident();
    let readers: Vec<_> = (0..16).map(|_| stall(&site)).collect();
    assert!(readers.iter().all(|(status, _)| status == "200"));
    assert!(resident() < before + (48 << 10), "{before} KiB, then {} KiB", resident());
    assert!(site.get("a", "/outer.html").1 == format!("<{0}GET{0}>", rows()));
}

#[test]
fn without_a_temporary_directory_only_large_pages_are_refused() {
    let (site, _root) = start("missing");
    assert!(site.get("a", "/outer.html").1 == format!("<{0}GET{0}>", rows()));
    let readers: Vec<_> = (0..16).map(|_| stall(&site)).collect();
    assert_eq!(readers[15].0, "500");
    assert_eq!(site.get("a", "/small.html").1.len(), 200_003);
}

#[test]
fn ssi_include_from_a_single_process_upstream_does_not_deadlock() {
    let (site, _root) = start(".");
    let page = format!("<!--#include virtual='/app/part' -->{0}{0}", rows());
    let head = "POST /app/ HTTP/1.1\r\nHost: a\r\nSend-Content-Type: text/html\r\nContent-Length";
    let mut client = site.connect();
    client.send(format!("{head}: {}\r\n\r\n{page}", page.len()).as_bytes());
    let body = client.read_response().expect("a response").body;
    assert!(body.contains("GET /app/part") && body.ends_with(&rows().repeat(2)));
}

/// `temp_dir` is relative to the root.
fn start(temp_dir: &str) -> (RunningProxy, TempDir) {
    let root = TempDir::new("ssi");
    let echo = "<!--#echo var='request_method' -->";
    for (name, text) in [
        ("outer.html", "<<!--#include virtual='inner.html' -->>".to_owned()),
        ("inner.html", format!("{}{echo}<!--#include virtual='rows.txt' -->", rows())),
        ("rows.txt", rows()),
        ("small.html", "x".repeat(200_000) + echo),
    ] {
        root.write(name, text);
    }
    let config = format!(
        "server {{ root {}; ssi on; client_max_body_size 0;
            location /app/ {{ proxy_pass http://app; }} }}",
        root.0.display()
    );
    let url = format!("http://{}", mock_upstream::start());
    let upstreams = json!([{"address": "http://app", "service": "app"}]);
    let file = json!({"http": {
        "routers": {"r": {"rule": "PathPrefix(`/`)", "service": "s"}},
        "services": {
            "s": {"nginx": {"config": config, "upstreams": upstreams}},
            "app": {"loadBalancer": {"servers": [{"url": url}]}},
        },
    }});
    let site = ferrovia().env("TMPDIR", root.join(temp_dir)).routes(&format!("{file:#}")).start();
    (site, root)
}

/// Returns 6 MB, more than a socket takes.
fn rows() -> String {
    "0123456789abcd\n".repeat(400_000)
}

/// Requests the large page, and reads only the status.
fn stall(site: &RunningProxy) -> (String, TcpStream) {
    let (mut socket, mut line) = (connect(site.web()).expect("a connection"), [0; 12]);
    socket.write_all(b"GET /outer.html HTTP/1.1\r\nHost: a\r\n\r\n").expect("a request");
    socket.read_exact(&mut line).expect("a status line");
    (String::from_utf8_lossy(&line[9..]).into_owned(), socket)
}
