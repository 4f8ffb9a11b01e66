//! Many downloads from a real nginx over HTTP/2, by clients that read late.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};
use testkit::client::connect;
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;

use crate::binary::ferrovia;
use crate::real_nginx::start_nginx;

#[test]
fn downloads_stay_below_the_flood_protection_of_nginx() {
    for directive in ["", "http2_max_concurrent_streams 1000;", "http2_chunk_size 4k;"] {
        let directives = format!("sendfile on; {directive}");
        let Some(site) = Site::start(&directives, json!({"workers": 1})) else { return };
        site.finish(site.stall(100));
    }
}

#[test]
fn small_memory_limit_fits_400_stalled_downloads() {
    let Some(site) = Site::start("", json!({"workers": 1, "memoryLimit": "128Mi"})) else { return };
    site.finish(site.stall(400));
}

#[test]
fn small_frames_arrive_although_a_small_memory_limit_pauses_their_connection() {
    let core = json!({"workers": 1, "memoryLimit": "128Mi"});
    let Some(site) = Site::start("http2_chunk_size 100;", core) else { return };
    site.finish(site.stall(4));
}

struct Site {
    proxy: RunningProxy,
    content: Vec<u8>,
    _nginx: (ProxyProcess, ReservedPort, TempDir),
}

impl Site {
    /// Returns `None` if nginx is not installed.
    fn start(directives: &str, core: Value) -> Option<Self> {
        let program = testkit::require_program("nginx")?;
        let directory = TempDir::new("nginx-upstream");
        let content: Vec<_> = (0..500_000).flat_map(u32::to_be_bytes).collect();
        fs::write(directory.0.join("file"), &content).expect("a file");
        let port = ReservedPort::reserve().expect("a port");
        let address = port.address();
        let server = format!("server {{ listen {address} http2; root .; {directives} }}");
        let nginx = start_nginx(&program, &directory.0, address, &server);
        let routes = json!({"http": {
            "routers": {"r": {"rule": "Host(`a`)", "service": "s"}},
            "services": {"s": {"loadBalancer": {"servers": [{"url": format!("h2c://{address}")}]}}},
        }});
        let builder = ferrovia().settings(json!({"core": core}));
        let proxy = builder.routes(&format!("{routes:#}")).start();
        Some(Self { proxy, content, _nginx: (nginx, port, directory) })
    }

    /// Starts downloads, and reads only their status.
    fn stall(&self, count: usize) -> Vec<TcpStream> {
        let start = |number| {
            let mut client = connect(self.proxy.web()).expect("a connection");
            let request = b"GET /file HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
            client.write_all(request).expect("a request");
            let mut status = [0; 12];
            client.read_exact(&mut status).expect("a status line");
            assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200", "download {number}");
            client
        };
        (0..count).map(start).collect()
    }

    fn finish(&self, clients: Vec<TcpStream>) {
        for mut client in clients {
            let mut response = Vec::new();
            client.read_to_end(&mut response).expect("the rest of a download");
            assert!(response.ends_with(&self.content), "wrong body in {} bytes", response.len());
        }
    }
}
