//! The faults, and their repair.

use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::node::WAIT_TIMEOUT;
use super::{Run, network};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Kill,
    KillAll,
    EmptyDataDir,
    OldDataDir,
    /// `ferrovia restore`, with an earlier backup. A control node may get that of another.
    Restore,
    AddNode,
    RemoveNode,
    /// An empty data directory, and old routes or none, on a control node.
    Reinstall,
    Freeze,
    /// No connections to or from a node.
    Partition,
    /// The same, except that data nodes still connect.
    ControlPartition,
    /// A node cannot connect to others, or they cannot connect to it.
    OneWayPartition,
    LinkDown,
    /// Data nodes reach only one control node.
    Failover,
    FullDisk,
    ClockSkew,
    Upgrade,
    /// One control node, or all, cannot reach one Docker host.
    DockerHostCut,
    EtcdDown,
    EtcdWiped,
    EtcdFrozen,
    /// A member reaches no other member, but the nodes still reach it.
    EtcdIsolated,
    EtcdQuorumLost,
}

/// The faults of all topologies. Repeated ones are more likely.
const FAULTS: [Fault; 21] = {
    use Fault::*;
    [
        Kill,
        Kill,
        KillAll,
        EmptyDataDir,
        EmptyDataDir,
        OldDataDir,
        Reinstall,
        Restore,
        Restore,
        AddNode,
        AddNode,
        AddNode,
        Freeze,
        Partition,
        ControlPartition,
        OneWayPartition,
        LinkDown,
        FullDisk,
        FullDisk,
        ClockSkew,
        Upgrade,
    ]
};
const DOCKER_FAULTS: [Fault; 4] = [Fault::DockerHostCut; 4];
const ETCD_FAULTS: [Fault; 4] =
    [Fault::EtcdDown, Fault::EtcdDown, Fault::EtcdWiped, Fault::EtcdWiped];

const ETCD_MEMBER_FAULTS: [Fault; 8] = {
    use Fault::*;
    [
        EtcdDown,
        EtcdDown,
        EtcdFrozen,
        EtcdFrozen,
        EtcdIsolated,
        EtcdIsolated,
        EtcdQuorumLost,
        EtcdQuorumLost,
    ]
};

impl Run<'_> {
    fn choose_fault(&mut self) -> Fault {
        use Fault::*;
        let etcd_faults: &[Fault] = match self.cluster.topology.etcd_members {
            0 => &[],
            1 => &ETCD_FAULTS,
            _ => &ETCD_MEMBER_FAULTS,
        };
        let docker_faults: &[Fault] =
            if self.cluster.docker.is_some() { &DOCKER_FAULTS } else { &[] };
        let all = [&FAULTS, etcd_faults, docker_faults].concat();
        let fault = match all[self.random.usize(..all.len())] {
            AddNode if std::mem::replace(&mut self.round.has_membership_change, true) => Kill,
            AddNode if !self.cluster.nodes[self.cluster.spare_index()].status().is_absent => {
                RemoveNode
            }
            // A node refuses an upgrade that would lose a host's routes.
            Upgrade if self.round.has_docker_cut => Kill,
            fault => fault,
        };
        // A second wipe could destroy the last copy of everything.
        let is_wipe = matches!(fault, EmptyDataDir | OldDataDir | Restore | Reinstall | RemoveNode);
        if is_wipe && std::mem::replace(&mut self.round.has_wipe, true) { Kill } else { fault }
    }

    pub(super) fn inject_fault(&mut self) -> Result<()> {
        let (cluster, fault) = (self.cluster, self.choose_fault());
        let any = self.random.usize(..cluster.nodes.len());
        let is_focused = self.random.bool() || fault == Fault::Reinstall;
        let first = if is_focused { self.round.focus_node } else { any };
        let [variant, writes_first] = [(); 2].map(|()| self.random.bool());
        let offset = self.random.i64(30..=3600);
        let other = self.random.choice(cluster.server_addresses()).context("no server")?;
        // A kill right after an acknowledgement is the most likely to lose the write.
        if writes_first {
            self.write_on_node(first)?;
        }
        let needs_control = matches!(fault, Fault::Reinstall | Fault::DockerHostCut);
        let Some(index) = self.find_serving_node(first, |it| it.is_control || !needs_control)
        else {
            return Ok(());
        };
        let node = &cluster.nodes[index];
        let member = || &cluster.etcd[any % cluster.etcd.len()];
        let host = match fault {
            Fault::AddNode | Fault::RemoveNode => &cluster.nodes[cluster.spare_index()].host,
            Fault::EtcdDown
            | Fault::EtcdWiped
            | Fault::EtcdFrozen
            | Fault::EtcdIsolated
            | Fault::EtcdQuorumLost => &member().host,
            _ => &node.host,
        };
        self.round.has_stale_install |= fault == Fault::Reinstall && variant;
        self.record_fault(fault, &format!("at {}", host.name));
        match fault {
            Fault::Kill | Fault::EmptyDataDir | Fault::OldDataDir => {
                self.kill_node(index)?;
                if fault != Fault::Kill {
                    self.wipe_node(index, (fault == Fault::OldDataDir).then_some("backup"))?;
                }
                if variant { node.recover() } else { Ok(()) }
            }
            Fault::Restore => self.restore(index, any % cluster.spare_index(), variant),
            Fault::AddNode => self.add_node(),
            Fault::RemoveNode => self.remove_node(),
            Fault::KillAll => self.kill_all(variant.then_some(index)),
            Fault::Reinstall => self.reinstall(index, variant.then_some(0)),
            Fault::Freeze => node.freeze(),
            Fault::Partition | Fault::ControlPartition | Fault::OneWayPartition => {
                self.partition(fault, index, variant)
            }
            Fault::LinkDown => {
                network::cut_links([(node.host.address, other), (other, node.host.address)])
            }
            Fault::Failover => self.force_failover(),
            Fault::FullDisk => {
                self.round.has_full_disk = true;
                node.fill_disk()
            }
            Fault::ClockSkew => node.set_clock_offset(if variant { offset } else { -offset }),
            Fault::Upgrade => {
                if node.status().round.is_disk_full {
                    self.ledger.record_kill(index);
                }
                node.upgrade()
            }
            Fault::DockerHostCut => {
                let nodes =
                    if variant { cluster.control_nodes() } else { std::slice::from_ref(node) };
                self.cut_docker_host(nodes).map(drop)
            }
            Fault::EtcdDown => {
                member().kill();
                Ok(())
            }
            Fault::EtcdFrozen => host.signal("STOP").map(drop),
            Fault::EtcdIsolated => {
                let others = cluster.etcd.iter().map(|it| it.host.address);
                network::cut_links(others.flat_map(|it| [(it, host.address), (host.address, it)]))
            }
            Fault::EtcdQuorumLost => {
                cluster.etcd.iter().filter(|it| it.host.name != host.name).for_each(|it| it.kill());
                Ok(())
            }
            Fault::EtcdWiped => self.wipe_etcd(),
        }
    }

    fn record_fault(&mut self, fault: Fault, detail: &str) {
        self.log(&format!("  FAULT {fault:?} {detail}"));
        // A second fault may leave that node as the only running one, whose files then win.
        let may_isolate = !matches!(fault, Fault::Failover | Fault::DockerHostCut);
        if self.round.has_stale_install && self.round.has_fault && may_isolate {
            for node in self.cluster.data_nodes() {
                node.status().round.may_get_stale_files = true;
            }
        }
        self.round.has_fault = true;
        self.editors.record_fault();
        *self.fault_counts.entry(fault).or_default() += 1;
    }

    pub(super) fn kill_node(&mut self, index: usize) -> Result<()> {
        self.ledger.record_kill(index);
        self.cluster.nodes[index].kill()
    }

    /// Kills all control nodes, and starts one of them again.
    fn kill_all(&mut self, restarted: Option<usize>) -> Result<()> {
        (0..self.cluster.control_nodes().len()).try_for_each(|index| self.kill_node(index))?;
        restarted.map_or(Ok(()), |index| self.cluster.nodes[index].recover())
    }

    fn record_wipe(&mut self, index: usize) {
        self.ledger.record_wipe(index);
        if !self.cluster.topology.requires_store() {
            self.editors.record_wipe(index);
        }
    }

    pub(super) fn wipe_node(&mut self, index: usize, backup: Option<&str>) -> Result<()> {
        self.record_wipe(index);
        self.cluster.nodes[index].replace_data(backup)
    }

    pub(super) fn restore(
        &mut self,
        index: usize,
        control_node: usize,
        is_new_machine: bool,
    ) -> Result<()> {
        let node = &self.cluster.nodes[index];
        self.kill_node(index)?;
        self.record_wipe(index);
        if is_new_machine {
            node.replace_data(None)?;
            node.remove_dynamic_files()?;
        }
        node.restore_archive(if node.is_control {
            &self.cluster.nodes[control_node]
        } else {
            node
        })?;
        node.recover()
    }

    /// The node runs, but counts as faulted until the repair.
    fn reinstall(&mut self, index: usize, generation: Option<u64>) -> Result<()> {
        let node = &self.cluster.nodes[index];
        self.kill_node(index)?;
        self.wipe_node(index, None)?;
        node.remove_dynamic_files()?;
        generation.map_or(Ok(()), |generation| self.cluster.deploy_routes(node, generation))?;
        node.start()
    }

    pub(super) fn partition(&self, fault: Fault, index: usize, is_outbound: bool) -> Result<()> {
        let own = self.cluster.nodes[index].host.address;
        let clients = match fault {
            Fault::ControlPartition => self.cluster.control_nodes(),
            _ => &self.cluster.nodes,
        };
        let inbound = clients.iter().map(|client| (client.host.address, own));
        let outbound = self.cluster.server_addresses().into_iter().map(|server| (own, server));
        match (fault, is_outbound) {
            (Fault::OneWayPartition, true) => network::cut_links(outbound),
            (Fault::OneWayPartition, false) => network::cut_links(inbound),
            _ => network::cut_links(inbound.chain(outbound)),
        }
    }

    pub(super) fn force_failover(&mut self) -> Result<()> {
        let (cluster, target) = (self.cluster, &self.cluster.nodes[self.round.focus_node]);
        self.record_fault(Fault::Failover, &format!("to {}", target.name()));
        let mut others: Vec<Ipv4Addr> = cluster.server_addresses();
        others.retain(|server| *server != target.host.address);
        let data_nodes = cluster.nodes.iter().filter(|node| !node.is_control);
        network::cut_links(
            data_nodes.flat_map(|node| others.iter().map(|to| (node.host.address, *to))),
        )
    }

    fn wipe_etcd(&mut self) -> Result<()> {
        let etcd = self.cluster.etcd.first().context("no etcd")?;
        self.ledger.record_store_wipe();
        self.cluster.nodes.iter().for_each(|node| node.status().round.is_store_wiped = true);
        for (index, node) in self.cluster.nodes.iter().enumerate() {
            if node.status().round.is_disk_full {
                self.editors.record_wipe(index);
            }
        }
        etcd.wipe()?;
        self.cluster.start_etcd()
    }

    /// Renews some backups, so that an old data directory may have any age.
    pub(super) fn refresh_backups(&mut self) -> Result<()> {
        for node in self.cluster.members() {
            if self.random.usize(..5) == 0 || !node.path("backup").exists() {
                node.back_up()?;
                node.save_archive()?;
            }
        }
        Ok(())
    }

    /// Ends all faults. Half of the skewed clocks stay as they are.
    pub(super) fn repair(&mut self) -> Result<()> {
        self.log("  repair");
        network::restore_links()?;
        self.cluster.start_etcd()?;
        for node in self.cluster.members() {
            node.free_disk()?;
            if self.random.bool() {
                node.set_clock_offset(0)?;
            }
            if node.is_control {
                self.cluster.deploy_routes(node, self.routes_generation())?;
            }
            node.recover()?;
        }
        Ok(())
    }

    /// Kills all nodes at once and starts them again. With etcd, they also lose their disks.
    pub(super) fn restart_all(&mut self) -> Result<()> {
        if let Some(etcd) = self.cluster.etcd.first() {
            // A refill after a wipe ends when the writes stop.
            let (started, mut before) = (Instant::now(), None);
            while before.replace(etcd.revision()?) != before {
                ensure!(started.elapsed() < WAIT_TIMEOUT, "the nodes keep writing to etcd");
                thread::sleep(Duration::from_secs(5));
            }
        }
        self.log("restart of all nodes");
        for node in self.cluster.members() {
            node.kill()?;
            if self.cluster.topology.has_etcd() {
                node.replace_data(None)?;
            }
        }
        self.repair()
    }
}
