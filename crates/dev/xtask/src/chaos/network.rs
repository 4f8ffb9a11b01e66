//! The network: a namespace for each host, and this process's namespace as their router.

use std::net::Ipv4Addr;
use std::process::Command;

use anyhow::Result;

use crate::external_programs::run_shell;
use crate::namespaces;

/// Hosts reach this process's loopback ports at this address.
pub(crate) const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 63, 255, 1);
pub(crate) const CLUSTER_PORT: u16 = 4242;
pub(crate) const ETCD_PORT: u16 = 2379;
pub(crate) const ETCD_PEER_PORT: u16 = 2380;

/// Makes this namespace a router. Fails unless it is new and empty.
pub(crate) fn create() -> Result<()> {
    namespaces::ensure_isolated()?;
    // libfaketime names its shared memory by PID, which repeats in other runs.
    run_shell(&format!(
        "mount -t tmpfs tmpfs /run
         mount -t tmpfs tmpfs /dev/shm
         ip link set lo up
         echo 1 > /proc/sys/net/ipv4/ip_forward
         echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet
         nft 'table ip chaos {{
             set cuts {{ type ipv4_addr . ipv4_addr; }}
             chain partitions {{
                 type filter hook forward priority 0
                 ip saddr . ip daddr @cuts tcp dport {{ {CLUSTER_PORT}, {ETCD_PORT}, {ETCD_PEER_PORT} }} drop
             }}
             set mock_cuts {{ type ipv4_addr . inet_service; }}
             chain silent_mocks {{
                 type filter hook input priority 0
                 ip saddr . tcp dport @mock_cuts drop
             }}
             chain mocks {{
                 type nat hook prerouting priority -100
                 ip daddr {ROUTER} dnat to 127.0.0.1
             }}
         }}'"
    ))
    .map(drop)
}

/// Cuts the connections that each first address makes to the second. Their packets are dropped.
pub(crate) fn cut_links(links: impl IntoIterator<Item = (Ipv4Addr, Ipv4Addr)>) -> Result<()> {
    let add = |(from, to)| format!("add element ip chaos cuts {{ {from} . {to} }};");
    run_shell(&format!("nft '{}'", links.into_iter().map(add).collect::<String>())).map(drop)
}

/// Drops the packets from a host to the mock on this port.
pub(crate) fn cut_mock(from: Ipv4Addr, port: u16) -> Result<()> {
    run_shell(&format!("nft 'add element ip chaos mock_cuts {{ {from} . {port} }}'")).map(drop)
}

pub(crate) fn restore_links() -> Result<()> {
    run_shell("nft 'flush set ip chaos cuts; flush set ip chaos mock_cuts'").map(drop)
}

/// A network namespace with one link to the router.
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
}

impl Host {
    pub(crate) fn create(name: &str, number: usize) -> Result<Self> {
        let [gateway, address] = [1, 2].map(|last| Ipv4Addr::new(10, 63, number as u8, last));
        run_shell(&format!(
            "ip netns add {name}
             ip link add {name} type veth peer name eth0 netns {name}
             ip address add {gateway}/24 dev {name}
             ip link set {name} up
             ip -netns {name} address add {address}/24 dev eth0
             ip -netns {name} link set lo up
             ip -netns {name} link set eth0 up
             ip -netns {name} route add default via {gateway}"
        ))?;
        Ok(Self { name: name.to_owned(), address })
    }

    /// Returns a command that runs its arguments on this host, with only the variables among them.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.name)).args(["env", "-i"]);
        command
    }

    /// Sends a signal to all processes on this host. Returns `false` if there are none.
    pub(crate) fn signal(&self, signal: &str) -> Result<bool> {
        let list = format!("$(ip netns pids {})", self.name);
        let script = format!("for pid in {list}; do kill -{signal} $pid || true; echo $pid; done");
        Ok(!run_shell(&script)?.is_empty())
    }
}
