//! Measures goodput in a reconnect storm (`cargo xtask bench storm`).

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::temp_dir::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_rustls::TlsConnector;

use super::cpu_pinning::Cores;
use super::upstream::Nginx;
use super::{handshake, isolation};
use crate::cli_args::Options;
use crate::compared_proxies::{BenchFixture, HOST, InstalledProxy, ProxyKind, RoutingTable};
use crate::external_programs::{capture_output, require, run_shell};

pub(crate) const USAGE: &str = "\
usage: cargo xtask bench storm [--ferrovia PATH] [--peers ferrovia,haproxy,nginx,traefik]
                               [--rsa-bits N] [--seconds N]

Each client makes a full TLS handshake and one request, and leaves after 2 s. The command measures a
proxy's capacity on one core, and then sends twice as many clients. Exits with an error if
Ferrovia's goodput is below 70% of its capacity. Needs root and openssl.

  --rsa-bits   size of the certificate's key; default 4096
  --seconds    duration of each measurement; default 10
";

#[derive(Clone)]
struct Client {
    proxy: SocketAddr,
    connector: TlsConnector,
}

pub(crate) fn run(mut options: Options) -> Result<()> {
    let rsa_bits = options.take_number("--rsa-bits", 4096, 8192)?;
    let duration = Duration::from_secs(options.take_number("--seconds", 10, 600)?);
    require("openssl", "openssl")?;
    let nginx = InstalledProxy::find_or_install(ProxyKind::Nginx).context("nginx")?;
    let kinds = [ProxyKind::Ferrovia, ProxyKind::Haproxy, ProxyKind::Nginx, ProxyKind::Traefik];
    isolation::run(options, &kinds, |proxies| {
        // Clients close first, and would run out of ports.
        run_shell("echo 0 > /proc/sys/net/ipv4/tcp_max_tw_buckets")?;
        let cores = Cores::select_and_pin()?;
        let directory = TempDir::create("storm")?;
        let arguments = format!(
            "req -x509 -newkey rsa:{rsa_bits} -nodes -keyout rsa.key -out rsa.crt -subj /CN={HOST} \
             -addext subjectAltName=DNS:{HOST}"
        );
        capture_output(Command::new("openssl").args(arguments.split(' ')).current_dir(&directory))?;
        let upstream = Nginx::start(&nginx.program, &directory, cores.load_generator)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        println!(
            "\n| Proxy | Capacity, per second | Goodput at twice that | Share |\n|---|--:|--:|--:|"
        );
        let mut is_goal_met = true;
        for proxy in proxies {
            let name = proxy.proxy_kind.name();
            let ports = (upstream.ports, upstream.ports);
            let mut site = BenchFixture::create(&directory, name, RoutingTable::Any, ports)?;
            site.certificate = directory.join("rsa.crt");
            site.key = directory.join("rsa.key");
            let invocation = proxy.proxy_kind.configure(&site)?;
            let running =
                site.start(&proxy.program, invocation, Some(cores.proxy), START_TIMEOUT)?;
            let client = Client {
                proxy: running.tls_address,
                connector: handshake::client_config()?.into(),
            };
            let capacity = runtime.block_on(client.measure_capacity(duration)).context(name)?;
            let goodput = runtime.block_on(client.measure_goodput(2.0 * capacity, duration))?;
            let percent = 100.0 * goodput / capacity;
            println!("| {name} | {capacity:.0} | {goodput:.0} | {percent:.0}% |");
            is_goal_met &= proxy.proxy_kind != ProxyKind::Ferrovia || percent >= GOAL_PERCENT;
        }
        ensure!(is_goal_met, "ferrovia's goodput is below {GOAL_PERCENT}% of its capacity");
        Ok(())
    })
}

impl Client {
    /// Returns the responses per second for patient clients that keep the proxy busy.
    async fn measure_capacity(&self, duration: Duration) -> Result<f64> {
        let started_at = Instant::now();
        let mut visits = JoinSet::new();
        let mut responses = 0;
        loop {
            while visits.len() < PATIENT_CLIENTS && started_at.elapsed() < duration {
                let deadline = Instant::now() + START_TIMEOUT;
                visits.spawn(timeout_at(deadline, self.clone().visit(Duration::ZERO)));
            }
            let Some(joined) = visits.join_next().await else { break };
            joined?.context("no response")??;
            responses += 1;
        }
        Ok(f64::from(responses) / started_at.elapsed().as_secs_f64())
    }

    /// Returns the timely responses per second, once the queues have filled.
    async fn measure_goodput(&self, rate: f64, duration: Duration) -> Result<f64> {
        let mut due_at = Instant::now();
        let window = due_at + WARM_UP..due_at + WARM_UP + duration;
        let mut visits = JoinSet::new();
        while due_at < window.end {
            sleep_until(due_at).await;
            ensure!(due_at.elapsed() < CLIENT_TIMEOUT / 2, "the load generator is too slow");
            let visit = Box::pin(self.clone().visit(ROUND_TRIP));
            visits.spawn(timeout_at(due_at + CLIENT_TIMEOUT, visit));
            due_at += Duration::from_secs_f64(1.0 / rate);
        }
        let response_times = visits.join_all().await.into_iter().flatten().flatten();
        let responses = response_times.filter(|time| window.contains(time)).count();
        Ok(responses as f64 / duration.as_secs_f64())
    }

    /// Returns when the response arrived.
    async fn visit(self, round_trip: Duration) -> Result<Instant> {
        let socket = TcpStream::connect(self.proxy).await?;
        socket.set_nodelay(true)?;
        let mut stream = self.connector.connect(HOST.try_into()?, socket).await?;
        sleep(round_trip).await;
        stream.write_all(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes()).await?;
        let mut status_line = [0; 12];
        stream.read_exact(&mut status_line).await?;
        ensure!(&status_line == b"HTTP/1.1 200", "{}", status_line.escape_ascii());
        Ok(Instant::now())
    }
}

const GOAL_PERCENT: f64 = 70.0;
const PATIENT_CLIENTS: usize = 32;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Without this delay before the request, a signature at the last moment would still count.
const ROUND_TRIP: Duration = Duration::from_millis(50);
/// At twice the capacity, the wait in a FIFO queue reaches the clients' timeout after twice that time.
const WARM_UP: Duration = Duration::from_secs(6);
const START_TIMEOUT: Duration = Duration::from_secs(60);
