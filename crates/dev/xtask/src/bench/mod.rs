//! Benchmarks Ferrovia against other proxies on this machine (`cargo xtask bench`).
//!
//! Each proxy runs alone on one core, and the load generator and upstreams on another, so that CPU
//! time per request can be compared as a ratio. See docs/development/benchmarks.md. All
//! traffic stays on loopback, every step has a timeout, and all child processes exit with this one.
//! Every proxy, including Ferrovia, must be treated as a black box with configuration files.

mod action_cost;
mod alternation;
mod config_churn;
mod cpu_pinning;
mod cpu_time;
pub(crate) mod data_nodes;
mod everyday;
mod goal_table;
mod goals;
pub(crate) mod growth;
mod h2load;
mod handshake;
pub(crate) mod http3;
pub(crate) mod inputs;
pub(crate) mod instructions;
mod isolation;
mod load_stats;
mod memory;
pub(crate) mod middlewares;
pub(crate) mod network;
mod options;
pub(crate) mod outage;
mod recorded_counts;
pub(crate) mod reload;
mod report;
mod results;
mod sanity_check;
pub(crate) mod storm;
pub(crate) mod tcp;
pub(crate) mod upstream;
pub(crate) mod waf;
pub(crate) mod workers;
mod workload;
mod wrk;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use rustls::ClientConfig;
use testkit::client::RawClientConnection;
use testkit::temp_dir::TempDir;
use testkit::upstream::MockUpstream;

use self::cpu_pinning::Cores;
use self::options::Options;
pub(crate) use self::options::USAGE;
use self::results::Results;
use self::workload::Workload;
use crate::compared_proxies::{
    self, BenchFixture, EverydayPorts, HOST, InstalledProxy, ProxyKind, RoutingTable,
};
use crate::external_programs::{raise_fd_limit, require};

/// Runs the selected benchmarks and prints the tables.
pub(crate) fn run(args: crate::cli_args::Options) -> Result<()> {
    measure(Options::parse(args, &Workload::all())?)
}

fn measure(options: Options) -> Result<()> {
    require("wrk", "wrk")?;
    if options.workloads.iter().any(|row| row.needs_h2load()) {
        require("h2load", "nghttp2-client")?;
    }
    let mut results = Results::default();
    // Find, build and install before pinning, so that builds can use every core.
    let mut peers = find_proxies(&options, &mut results.notes);
    if peers.is_empty() {
        bail!("failed to find or install any of the selected proxies");
    }
    if let Some(path) = options.baseline_binary.as_deref() {
        let baseline = InstalledProxy::find_or_build_ferrovia(Some(path), "dist")?;
        peers.insert(0, InstalledProxy { proxy_kind: ProxyKind::Baseline, ..baseline });
    }
    let bench = Bench { has_dashboard: options.has_dashboard, ..Bench::prepare()? };
    raise_fd_limit(OPEN_FILES_LIMIT)?;
    for peer in &peers {
        results.versions.push((peer.proxy_kind, format!("{} ({})", peer.version, peer.origin)));
    }
    for &row in &options.workloads {
        match row {
            Workload::Memory => memory::measure(&bench, &peers, &mut results)?,
            Workload::TlsMemory => everyday::tls_memory::measure(&bench, &peers, &mut results),
            _ => cpu_time::measure(&bench, &options, &peers, row, &mut results)?,
        }
    }
    print!("{}", report::render(&results, &options));
    Ok(())
}

/// Runs the HTTP/3 rows.
pub(crate) fn run_http3(args: crate::cli_args::Options) -> Result<()> {
    measure(Options::parse(args, &Workload::HTTP3)?)
}

/// Finds the selected proxies. An unavailable proxy produces a note, not an error.
fn find_proxies(options: &Options, notes: &mut Vec<String>) -> Vec<InstalledProxy> {
    let mut found = Vec::new();
    let is_needed = |peer: &&ProxyKind| options.workloads.iter().any(|row| row.applies_to(**peer));
    for &peer in options.proxies.iter().filter(is_needed) {
        let installed = match peer {
            ProxyKind::Ferrovia => {
                InstalledProxy::find_or_build_ferrovia(options.ferrovia_binary.as_deref(), "dist")
            }
            _ => InstalledProxy::find_or_install(peer),
        };
        let name = peer.name();
        match installed {
            Ok(installed) => {
                if let Some(wanted) = installed.version_mismatch() {
                    let InstalledProxy { version, origin, .. } = &installed;
                    notes.push(format!(
                        "{name} is {version} from {origin}, not {wanted} as the goals assume"
                    ));
                }
                found.push(installed);
            }
            Err(error) => notes.push(format!("{name} was not measured: {error:#}")),
        }
    }
    found
}

/// The cores, servers and settings that all measurements share.
struct Bench {
    // Fields drop in order: the upstream must exit before its directory is removed.
    upstream: upstream::Nginx,
    grpc_upstreams: [MockUpstream; 2],
    everyday_ports: EverydayPorts,
    tls: Arc<ClientConfig>,
    has_dashboard: bool,
    cores: Cores,
    dir: TempDir,
}

impl Bench {
    fn prepare() -> Result<Self> {
        let nginx = InstalledProxy::find_or_install(ProxyKind::Nginx)
            .context("nginx, for the upstream servers")?;
        let cores = Cores::select_and_pin()?;
        let dir = TempDir::create_in(&compared_proxies::install_dir(), "bench")?;
        let upstream = upstream::Nginx::start(&nginx.program, &dir.0, cores.load_generator)
            .context("the upstream servers")?;
        let grpc_upstreams = [upstream::start_grpc_server()?, upstream::start_grpc_server()?];
        let everyday_ports = EverydayPorts {
            tls: upstream.tls_port,
            h2c: upstream.h2c_port,
            upload: everyday::upload_sink::start()?,
            websocket: testkit::websocket::start_echo()?.port(),
        };
        Ok(Self {
            upstream,
            grpc_upstreams,
            everyday_ports,
            tls: handshake::client_config()?,
            has_dashboard: false,
            cores,
            dir,
        })
    }

    fn create_fixture(&self, name: &str, routers: RoutingTable) -> Result<BenchFixture> {
        let grpc_ports = [0, 1].map(|index: usize| self.grpc_upstreams[index].address().port());
        let mut site =
            BenchFixture::create(&self.dir.0, name, routers, (self.upstream.ports, grpc_ports))?;
        site.everyday_ports = self.everyday_ports;
        site.has_dashboard = self.has_dashboard;
        Ok(site)
    }

    /// Returns the directory for the load on an address. It is apart from the proxy's, because
    /// proxies watch their configuration directories, and writes there would wake them.
    fn create_load_dir(&self, address: SocketAddr) -> Result<PathBuf> {
        let dir = self.dir.0.join(format!("load-{}", address.port()));
        std::fs::create_dir_all(&dir).context("load generator directory")?;
        Ok(dir)
    }

    /// Connects to a proxy over TLS.
    fn connect_tls(&self, address: SocketAddr) -> Result<RawClientConnection> {
        let connection = RawClientConnection::connect_with_config(address, &self.tls, Some(HOST))?;
        connection.context("TLS handshake rejected")
    }
}

/// Each idle connection needs one file descriptor here and one in the proxy, which inherits the
/// limit.
const OPEN_FILES_LIMIT: u64 = 16_384;
