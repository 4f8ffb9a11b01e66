//! The connections of the processes that binary upgrades have replaced.
//!
//! Such a process finishes its requests outside the cluster, and may be of any release. So this
//! module reads `/proc`. Only Linux has binary upgrades, and there every old process is an ancestor.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

pub(super) struct OldProcess {
    pub(super) id: u32,
    /// `None` if they cannot be read.
    peers: Option<Vec<SocketAddr>>,
}

impl OldProcess {
    /// Blocks on file reads.
    pub(super) fn list() -> Vec<Self> {
        if std::env::var_os(SUCCESSOR_ENV).is_none() {
            return Vec::new();
        }
        let own_id = std::process::id();
        let ancestors = std::iter::successors(parent_of(own_id), |id| parent_of(*id));
        let old = ancestors.take_while(|id| has_workers(*id));
        old.map(|id| Self { id, peers: read_peers(id) }).collect()
    }

    pub(super) fn may_use(&self, addresses: &BTreeSet<IpAddr>, port: Option<u16>) -> bool {
        let is_machine = |peer: &SocketAddr| {
            addresses.contains(&peer.ip()) && port.is_none_or(|port| port == peer.port())
        };
        self.peers.as_ref().is_none_or(|peers| peers.iter().any(is_machine))
    }
}

fn parent_of(id: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}

/// The first process stays as the supervisor, which has no workers.
fn has_workers(id: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let mut names = threads.filter_map(|it| fs::read_to_string(it.path().join("comm")).ok());
    names.any(|name| name.starts_with("worker-"))
}

fn read_peers(id: u32) -> Option<Vec<SocketAddr>> {
    let descriptors = fs::read_dir(format!("/proc/{id}/fd")).ok()?.flatten();
    let files: HashSet<_> = descriptors.filter_map(|it| fs::read_link(it.path()).ok()).collect();
    let mut table = fs::read_to_string(format!("/proc/{id}/net/tcp")).ok()?;
    table += &fs::read_to_string(format!("/proc/{id}/net/tcp6")).unwrap_or_default();
    let peers = table.lines().filter_map(|line| {
        let columns = Vec::from_iter(line.split_whitespace());
        let socket = PathBuf::from(format!("socket:[{}]", columns.get(INODE_COLUMN)?));
        parse_address(columns.get(PEER_COLUMN)?).filter(|_| files.contains(&socket))
    });
    // Every process has open files, so none means that the links are not readable.
    (!files.is_empty()).then(|| peers.collect())
}

/// The kernel prints an IP address as hexadecimal 32-bit words in its own byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => IpAddr::from(bytes),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

/// Every release sets this for the process that takes over.
const SUCCESSOR_ENV: &str = "FERROVIA_TAKES_OVER";
const PEER_COLUMN: usize = 2;
const INODE_COLUMN: usize = 9;
