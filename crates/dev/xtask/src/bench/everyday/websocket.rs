//! Load for the WebSocket row. One message and its echo count as a request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustls::ClientConfig;
use testkit::client::{ClientStream, connect};
use testkit::websocket::{WebSocketClient, WebSocketFrame, WebSocketOpcode};

use super::rows::EverydayRow;
use crate::bench::load_stats::LoadStats;
use crate::compared_proxies::{HOST, RunningProxy};
use crate::load_generator::LoadGenerator;

/// Exchanges messages over TLS for `seconds`.
pub(in crate::bench) fn run(
    proxy: &RunningProxy,
    config: &Arc<ClientConfig>,
    row: &EverydayRow,
    seconds: u64,
) -> Result<LoadStats> {
    let started = Instant::now();
    let load = LoadGenerator::start(row.connections, Duration::ZERO, |_| {
        let (address, config, path) = (proxy.tls_address, Arc::clone(config), row.path);
        let message = WebSocketFrame::new(WebSocketOpcode::Text, &[b'm'; MESSAGE_BYTES]);
        let mut open: Option<WebSocketClient> = None;
        move |_| {
            let mut client = match open.take() {
                Some(client) => client,
                None => open_client(address, &config, path)?,
            };
            exchange(&mut client, &message)?;
            open = Some(client);
            Ok(())
        }
    });
    thread::sleep(Duration::from_secs(seconds));
    let [seen, ..] = load.stop();
    ensure!(seen.failure_count == 0, "{} messages failed: {:?}", seen.failure_count, seen.failures);
    let stats = LoadStats::from_latencies(&seen.latencies, started.elapsed(), 0);
    Ok(LoadStats { bytes_received: Some(stats.requests * MESSAGE_BYTES as u64), ..stats })
}

/// Exchanges a fixed number of messages over a few connections in turn.
pub(in crate::bench) fn run_fixed_count(
    proxy: &RunningProxy,
    config: &Arc<ClientConfig>,
    row: &EverydayRow,
    (connections, messages): (usize, usize),
) -> Result<()> {
    let message = WebSocketFrame::new(WebSocketOpcode::Text, &[b'm'; MESSAGE_BYTES]);
    let mut clients = (0..connections)
        .map(|_| open_client(proxy.tls_address, config, row.path))
        .collect::<Result<Vec<_>>>()?;
    (0..messages).try_for_each(|index| exchange(&mut clients[index % connections], &message))
}

fn open_client(
    address: SocketAddr,
    config: &Arc<ClientConfig>,
    path: &str,
) -> Result<WebSocketClient> {
    let stream = ClientStream::handshake(connect(address)?, config, Some(HOST))?;
    Ok(WebSocketClient::handshake(stream, HOST, path)?)
}

fn exchange(client: &mut WebSocketClient, message: &WebSocketFrame) -> Result<()> {
    client.send(message)?;
    ensure!(client.receive()? == *message, "the echo differs from the message");
    Ok(())
}

const MESSAGE_BYTES: usize = 120;
