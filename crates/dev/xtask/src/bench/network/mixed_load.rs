//! Sends small requests while h2load keeps a proxy busy.

use std::io::{self, Read};
use std::net::TcpListener;
use std::process::Command;
use std::thread::{self, JoinHandle, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use socket2::SockRef;
use testkit::client::RawClientConnection;
use testkit::proxy_process::ProxyProcess;

use super::rows::LARGE;
use crate::bench::Bench;
use crate::compared_proxies::{InstalledProxy, RoutingTable, RunningProxy};
use crate::latencies::Latencies;

const WARM_UP_TIME: Duration = Duration::from_millis(700);
const SAMPLE_TIME: Duration = Duration::from_secs(3);
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
const UPLOADS: usize = 1000;
/// The upstream reads this much of each upload, so that its window grows.
const BYTES_BEFORE_STALL: u64 = 1 << 20;
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the 95th percentile of a small request's latency.
pub(super) fn latency_beside(
    bench: &Bench,
    proxy: &RunningProxy,
    path: &str,
    args: &str,
) -> Result<Duration> {
    let mut client = bench.connect_tls(proxy.tls_address)?;
    let mut load = ProxyProcess::spawn(h2load(proxy, path).args(args.split(' ')), &bench.dir.0)?;
    sleep(WARM_UP_TIME);
    let (started_at, mut latencies) = (Instant::now(), Latencies::default());
    while started_at.elapsed() < SAMPLE_TIME {
        latencies.add(time_small_request(&mut client)?);
    }
    load.check_running()?;
    Ok(latencies.quantile(0.95))
}

/// Returns the peak memory growth in MiB. Fails unless every upload reaches the upstream, and every
/// small request succeeds.
pub(super) fn stalled_upload_growth(bench: &mut Bench, installed: &InstalledProxy) -> Result<f64> {
    let upstream = TcpListener::bind("127.0.0.1:0")?;
    SockRef::from(&upstream).listen(UPLOADS as i32)?;
    // Otherwise the kernel would buffer gigabytes.
    SockRef::from(&upstream).set_recv_buffer_size(128 << 10)?;
    upstream.set_nonblocking(true)?;
    let sink = std::mem::replace(&mut bench.everyday_ports.upload, upstream.local_addr()?.port());
    let proxy = bench.start_unchecked(installed, RoutingTable::Network);
    bench.everyday_ports.upload = sink;
    let proxy = proxy?;
    let mut client = bench.connect_tls(proxy.tls_address)?;
    let before = proxy.process.anonymous_bytes()?;
    let mut command = h2load(&proxy, "/upload");
    command.arg(format!("-c{UPLOADS}")).arg("-d").arg(bench.upstream.sized_file(LARGE));
    let mut load = ProxyProcess::spawn(&mut command, &bench.dir.0)?;
    let started_at = Instant::now();
    let (mut peak, mut readers, mut last_read_at) = (before, Vec::new(), started_at);
    while last_read_at.elapsed() < SAMPLE_TIME {
        ensure!(started_at.elapsed() < STALL_TIMEOUT, "timed out with {} uploads", readers.len());
        while let Ok((socket, _)) = upstream.accept() {
            // The thread's result keeps the connection open.
            readers.push(thread::spawn(move || {
                io::copy(&mut (&socket).take(BYTES_BEFORE_STALL), &mut io::sink()).map(|_| socket)
            }));
        }
        time_small_request(&mut client)?;
        peak = peak.max(proxy.process.anonymous_bytes()?);
        if readers.len() < UPLOADS || !readers.iter().all(JoinHandle::is_finished) {
            last_read_at = Instant::now();
        }
    }
    load.check_running()?;
    proxy.process.signal("KILL")?;
    Ok((peak - before) as f64 / f64::from(1 << 20))
}

/// It shares a core with the small requests' client, so it has a lower priority.
fn h2load(proxy: &RunningProxy, path: &str) -> Command {
    let mut command = Command::new("nice");
    command.args(["h2load", "-D150", &format!("https://{}{path}", proxy.tls_address)]);
    command
}

fn time_small_request(client: &mut RawClientConnection) -> Result<Duration> {
    sleep(REQUEST_INTERVAL);
    let started_at = Instant::now();
    RoutingTable::Network.request(0).send(client, "")?;
    Ok(started_at.elapsed())
}
