//! The visitors of both nodes: one steady client for each protocol and feature.

use std::io::{Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustls::ClientConfig;
use testkit::client::{ClientStream, CompleteResponse, connect};
use testkit::websocket::{WebSocketClient, WebSocketFrame, WebSocketOpcode};

use super::deployment::{Deployment, ECHO_PORT, PAGE_BYTES};
use crate::bench::http3;
use crate::chaos::configuration::{TLS_PORT, WEB_PORT};
use crate::chaos::node::Node;
use crate::chaos::site::{self, Denial, Site};
use crate::client::{ClientTarget, KeepAliveClient, tls_config};
use crate::compared_proxies::BenchRequest;
use crate::faults::leak_check::run_misbehaving_client;
use crate::load_generator::LoadGenerator;
use crate::proxy_fixture::HOST;

pub(super) struct Traffic {
    nodes: Arc<[Node]>,
    loads: Vec<(&'static str, LoadGenerator)>,
}

impl Traffic {
    pub(super) fn start(deployment: &Deployment) -> Result<Self> {
        let mut traffic = Self { nodes: Arc::clone(&deployment.nodes), loads: Vec::new() };
        let (http1_tls, http2_tls) =
            (Arc::new(tls_config("http/1.1")?), Arc::new(tls_config("h2")?));
        let http1 = |node: &Node| ClientTarget::Http1(address(node, WEB_PORT));
        let http2 = |node: &Node| {
            ClientTarget::Http2(address(node, TLS_PORT), Some(Arc::clone(&http2_tls)))
        };
        traffic.add("HTTP/1.1", 5, |node| browse(http1(node)));
        traffic.add("HTTP/2", 5, |node| browse(http2(node)));
        traffic.add("gRPC", 10, |node| call_grpc(http2(node)));
        traffic.add("HTTP/3", 100, |_| fetch_over_http3(Arc::clone(&http2_tls)));
        traffic.add("WebSocket", 1000, |_| chat(Arc::clone(&http1_tls)));
        traffic.add("TCP", 50, |_| echo_over_tcp);
        traffic.add("UDP", 50, |_| echo_over_udp);
        traffic.add("cache and gzip", 20, |_| fetch_cached);
        traffic.add("certificate", 200, |_| {
            let client = Arc::clone(&deployment.verifying_client);
            move |node: &Node, _| client.check(std::slice::from_ref(node))
        });
        traffic.add("login and logout", 2000, |_| log_in_and_out(Arc::clone(&deployment.site)));
        traffic.add("dashboard", 500, |_| watch_dashboard);
        traffic.add("misbehaving", 50, |_| {
            |node: &Node, number| {
                run_misbehaving_client(address(node, WEB_PORT), address(node, TLS_PORT), number);
                Ok(())
            }
        });
        Ok(traffic)
    }

    /// Starts a client for each node. It pauses for some milliseconds after each step.
    fn add<F>(&mut self, name: &'static str, pause: u64, client: impl Fn(&Node) -> F)
    where
        F: FnMut(&Node, u64) -> Result<()> + Send + 'static,
    {
        let load = LoadGenerator::start(self.nodes.len(), Duration::from_millis(pause), |index| {
            let (nodes, mut step) = (Arc::clone(&self.nodes), client(&self.nodes[index]));
            let (mut count, mut failure_count) = (0, 0);
            move |_| {
                count += 1;
                let result = step(&nodes[index], count);
                result.with_context(|| nodes[index].name().to_owned()).inspect_err(|error| {
                    failure_count += 1;
                    if failure_count <= FAILURES_SHOWN {
                        println!("  {name} failed: {error:#}");
                    }
                })
            }
        });
        self.loads.push((name, load));
    }

    /// Prints the statistics, and returns the failures.
    pub(super) fn stop(self) -> Vec<String> {
        let mut problems = Vec::new();
        for (name, load) in self.loads {
            let [seen, ..] = load.stop();
            let (latencies, failed) = (&seen.latencies, seen.failure_count);
            println!(
                "  {name:<17}{:>9} succeeded, {failed} failed, p99 {:>8.1?}, max {:>8.1?}",
                latencies.count(),
                latencies.quantile(0.99),
                latencies.max()
            );
            let failures = seen.failures.iter().take(FAILURES_SHOWN);
            problems.extend(failures.map(|error| format!("{name}: {error}")));
        }
        problems
    }
}

fn address(node: &Node, port: u16) -> SocketAddr {
    (node.host.address, port).into()
}

/// Fetches small responses and pages under ever new URLs, sends forms, and sometimes reconnects.
fn browse(target: ClientTarget) -> impl FnMut(&Node, u64) -> Result<()> + use<> {
    let mut client = KeepAliveClient::new(target);
    move |_, number| {
        if number.is_multiple_of(500) {
            client.disconnect();
        }
        let (path, body, length) = match number % 10 {
            0 => ("/pool/page".to_owned(), None, PAGE_BYTES),
            1 => ("/pool/form".to_owned(), Some("name=ann"), "pool".len()),
            _ => (format!("/pool/item/{number}"), None, "pool".len()),
        };
        let response = client.request(HOST, &path, body)?;
        ensure!(response.body.len() == length, "{path}: {} bytes", response.body.len());
        expect_status(&response, 200)
    }
}

fn call_grpc(target: ClientTarget) -> impl FnMut(&Node, u64) -> Result<()> + use<> {
    let mut client = KeepAliveClient::new(target);
    move |_, _| expect_status(&client.request(HOST, "/grpc/Call", Some("\0\0\0\0\0"))?, 200)
}

fn fetch_over_http3(tls: Arc<ClientConfig>) -> impl FnMut(&Node, u64) -> Result<()> {
    let request = BenchRequest { host: HOST.to_owned(), path: "/pool/page".to_owned() };
    move |node, _| {
        let (_, bytes) =
            http3::time_request(address(node, TLS_PORT), &tls, (&request, 0), TIMEOUT)?;
        ensure!(bytes >= PAGE_BYTES as u64, "{bytes} bytes");
        Ok(())
    }
}

fn chat(tls: Arc<ClientConfig>) -> impl FnMut(&Node, u64) -> Result<()> {
    move |node, number| {
        let stream = ClientStream::handshake(connect(address(node, TLS_PORT))?, &tls, Some(HOST))?;
        let mut client = WebSocketClient::handshake(stream, HOST, "/chat")?;
        let message = WebSocketFrame::new(WebSocketOpcode::Text, number.to_string().as_bytes());
        for _ in 0..100 {
            client.send(&message)?;
            ensure!(client.receive()? == message, "the echo differs from the message");
        }
        Ok(())
    }
}

fn echo_over_tcp(node: &Node, number: u64) -> Result<()> {
    let (mut stream, mut echo) = (connect(address(node, ECHO_PORT))?, [0; 8]);
    stream.write_all(&number.to_be_bytes())?;
    stream.read_exact(&mut echo)?;
    ensure!(echo == number.to_be_bytes(), "the echo differs from the message");
    Ok(())
}

fn echo_over_udp(node: &Node, number: u64) -> Result<()> {
    let (socket, mut echo) = (UdpSocket::bind("0.0.0.0:0")?, [0; 8]);
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send_to(&number.to_be_bytes(), address(node, ECHO_PORT))?;
    socket.recv(&mut echo)?;
    ensure!(echo == number.to_be_bytes(), "the echo differs from the message");
    Ok(())
}

/// Requests each URL ten times. Half of the requests accept gzip.
fn fetch_cached(node: &Node, number: u64) -> Result<()> {
    let headers = if number.is_multiple_of(2) { "Accept-Encoding: gzip\r\n" } else { "" };
    let response = site::get(node, &format!("/pool/cached?{}", number / 10), headers)?;
    let is_compressed = response.head.header("Content-Encoding").is_some();
    ensure!(is_compressed != headers.is_empty(), "{:?}", response.head);
    ensure!(response.head.header("X-Cache-Status").is_some(), "{:?}", response.head);
    expect_status(&response, 200)
}

fn log_in_and_out(site: Arc<Mutex<Site>>) -> impl FnMut(&Node, u64) -> Result<()> {
    move |node, _| {
        let cookie = site.lock().unwrap_or_else(PoisonError::into_inner).log_in(node)?;
        let headers = format!("Accept: text/html\r\nCookie: {cookie}\r\n");
        expect_status(&site::get(node, "/account", &headers)?, 200)?;
        expect_status(&site::get(node, "/account/logout", &headers)?, 302)?;
        ensure!(Denial::Logout(cookie).is_enforced_on(node)?, "a session outlives its logout");
        Ok(())
    }
}

fn watch_dashboard(node: &Node, number: u64) -> Result<()> {
    let path = DASHBOARD_PATHS[number as usize % DASHBOARD_PATHS.len()];
    expect_status(&site::api_request(node, path, None)?, 200).context(path)
}

fn expect_status(response: &CompleteResponse, status: u16) -> Result<()> {
    ensure!(response.status == status, "status {}: {:.200}", response.status, response.body);
    Ok(())
}

const DASHBOARD_PATHS: [&str; 8] = [
    "/dashboard/",
    "/api/overview",
    "/api/sites",
    "/api/requests",
    "/api/traffic",
    "/api/diagnostics",
    "/api/nodes",
    "/api/journal",
];
/// Each client prints its first failures immediately, so that a developer can stop a failed run.
const FAILURES_SHOWN: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(10);
