//! Measures Ferrovia beside other proxies on this machine (`cargo xtask bench`).
//!
//! Every proxy runs alone on one core, the load and the upstream servers on another, so that the
//! proxy's processor time per request can be compared as a ratio; see docs/benchmarks.md for the
//! method. Nothing here leaves loopback, every step is bounded in time, and all processes end with
//! this one. It must not know how any of the proxies works inside: they are programs with
//! configuration files, Ferrovia among them.

mod changes;
mod cores;
mod counts;
mod goals;
mod h2load;
mod handshake;
mod http3;
pub(crate) mod instructions;
mod memory;
pub(crate) mod middlewares;
mod options;
mod report;
mod results;
mod row;
mod serving;
mod speed;
pub(crate) mod tcp;
mod upstream;
mod wrk;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use rustls::ClientConfig;
use testkit::client::Connection;
use testkit::directory::Directory;
use testkit::upstream::Upstream;

use self::cores::Cores;
use self::options::Options;
pub(crate) use self::options::USAGE;
use self::results::Results;
use self::row::Row;
use crate::peers::{self, HOST, Installed, Peer, Routers, Site};
use crate::program::{raise_open_files, require};

/// Runs the benchmark that the options ask for and prints its tables.
pub(crate) fn run(words: crate::options::Options) -> Result<()> {
    measure(Options::read(words, &Row::ALL)?)
}

fn measure(options: Options) -> Result<()> {
    require("wrk", "wrk")?;
    if options.rows.iter().any(|row| row.needs_h2load()) {
        require("h2load", "nghttp2-client")?;
    }
    let mut results = Results::default();
    // Found, built and installed before the pinning below: a build may use every core.
    let peers = find(&options, &mut results.notes);
    if peers.is_empty() {
        bail!("none of the proxies that were asked for could be found or installed");
    }
    let bench = Bench::prepare()?;
    raise_open_files(OPEN_FILES)?;
    for peer in &peers {
        results.versions.push((peer.peer, format!("{} ({})", peer.version, peer.origin)));
    }
    for &row in &options.rows {
        if row.is_speed() {
            speed::measure(&bench, &options, &peers, row, &mut results)?;
        } else {
            memory::measure(&bench, &peers, &mut results)?;
        }
    }
    print!("{}", report::render(&results, &options));
    Ok(())
}

/// The rows over HTTP/3.
pub(crate) fn run_http3(words: crate::options::Options) -> Result<()> {
    measure(Options::read(words, &Row::HTTP3)?)
}

/// Finds the proxies that take part. One that cannot be had becomes a note, not an error.
fn find(options: &Options, notes: &mut Vec<String>) -> Vec<Installed> {
    let mut found = Vec::new();
    for &peer in &options.peers {
        let installed = match peer {
            Peer::Ferrovia => Installed::ferrovia(options.ferrovia.as_deref(), "dist"),
            _ => Installed::find(peer),
        };
        let name = peer.name();
        match installed {
            Ok(installed) => {
                if let Some(wanted) = installed.unwanted() {
                    let Installed { version, origin, .. } = &installed;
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
    // Fields drop in order: the upstream ends before its folder goes.
    upstream: upstream::Nginx,
    grpc: [Upstream; 2],
    tls: Arc<ClientConfig>,
    cores: Cores,
    dir: Directory,
}

impl Bench {
    fn prepare() -> Result<Self> {
        let nginx = Installed::find(Peer::Nginx).context("nginx, for the upstream servers")?;
        let cores = Cores::claim()?;
        let dir = Directory::create_in(&peers::directory(), "bench")?;
        let upstream = upstream::Nginx::start(&nginx.program, &dir.0, cores.load)
            .context("the upstream servers")?;
        let grpc = [upstream::grpc()?, upstream::grpc()?];
        Ok(Self { upstream, grpc, tls: handshake::client_config()?, cores, dir })
    }

    fn site(&self, name: &str, routers: Routers) -> Result<Site> {
        let grpc_ports = [0, 1].map(|index: usize| self.grpc[index].address().port());
        Site::create(&self.dir.0, name, routers, (self.upstream.ports, grpc_ports))
    }

    /// Connects to a proxy over TLS.
    fn secure(&self, address: SocketAddr) -> Result<Connection> {
        let connection = Connection::secure(address, &self.tls, Some(HOST))?;
        connection.context("the handshake was refused")
    }
}

/// Idle connections need one descriptor here and one in the proxy, which inherits the limit.
const OPEN_FILES: u64 = 16_384;
