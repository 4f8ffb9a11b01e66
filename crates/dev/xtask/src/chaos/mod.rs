//! `cargo xtask chaos`: a cluster of real processes under random faults.
//!
//! A round makes writes, injects faults, repairs everything, and waits until all nodes agree. The
//! [`ledger`] knows which results are correct, and a [`probe`] watches each node throughout, while
//! [`editors`] keep changing the configuration. The seed determines the faults and the writes, but not
//! their timing. Rounds of [`deployments`] come first, because they may replace all nodes at once.

mod cluster;
pub(crate) mod configuration;
mod convergence;
mod deployments;
mod docker_drills;
pub(crate) mod docker_hosts;
mod edit_effects;
mod edit_ledger;
mod editors;
mod etcd;
mod faults;
mod ledger;
pub(crate) mod local_ca;
mod membership;
pub(crate) mod network;
pub(crate) mod node;
mod probe;
mod release;
pub(crate) mod site;
mod workload;

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use self::cluster::{Cluster, Topology};
use self::editors::Editors;
use self::ledger::Ledger;
use self::probe::Probes;
use self::release::Release;
use crate::cli_args::Options;
use crate::external_programs::{find_or_build_ferrovia, require};
use crate::namespaces;

pub(crate) const USAGE: &str = "\
usage: cargo xtask chaos [--topology NAME] [--data-nodes N] [--seconds N] [--edits N] [--seed S]
                         [--only PART] [--binary PATH]

Runs a cluster under deployments and random faults, in isolated network namespaces.
Needs root, iproute2, nftables and libfaketime.

  --topology NAME   pair (default); data-nodes: 3 control and 6 data nodes; etcd: 3 nodes and etcd;
                    etcd-required: 3 nodes with cluster.requireStore, and 3 etcd members
  --data-nodes N    replaces the topology's number of data nodes. With data nodes, a run also has
                    a header per node, a local CA and two Docker hosts
  --seconds N       how long to start new rounds; default 300. Each deployment drill runs at least once
  --only PART       deployments or faults; default: a third of the time for deployments
  --edits N         go on until this many concurrent edits are in effect; default 500 per 300 s
  --seed S          selects the faults and writes; default: random
  --binary PATH     default: a release build of this workspace
";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let name = options.take_value("--topology")?.unwrap_or_else(|| "pair".to_owned());
    let mut topology = match name.as_str() {
        "pair" => Topology { control_nodes: 2, data_nodes: 0, etcd_members: 0 },
        "data-nodes" => Topology { control_nodes: 3, data_nodes: 6, etcd_members: 0 },
        "etcd" => Topology { control_nodes: 3, data_nodes: 0, etcd_members: 1 },
        "etcd-required" => Topology { control_nodes: 3, data_nodes: 0, etcd_members: 3 },
        _ => bail!("unknown topology {name:?}\n{USAGE}"),
    };
    topology.data_nodes =
        options.take_number("--data-nodes", topology.data_nodes as u64, 30)? as usize;
    let duration = Duration::from_secs(options.take_number("--seconds", 300, 3600)?);
    let edits = options.take_number("--edits", duration.as_secs() * 5 / 3, 100_000)? as usize;
    let seed = options.take_seed()?.unwrap_or_else(|| fastrand::u64(..1_000_000));
    let schedule = match options.take_value("--only")?.as_deref() {
        None => Schedule { deployments: Some(duration / 3), faults: Some(duration), edits },
        Some("deployments") => Schedule { deployments: Some(duration), faults: None, edits },
        Some("faults") => Schedule { deployments: None, faults: Some(duration), edits },
        Some(part) => bail!("unknown part {part:?}\n{USAGE}"),
    };
    let binary = options.take_path("--binary")?;
    options.finish()?;
    require("ip", "iproute2")?;
    require("nft", "nftables")?;
    if topology.has_etcd() {
        require("etcd", "etcd-server")?;
    }
    node::find_libfaketime()?;
    let binary = find_or_build_ferrovia(binary.as_deref(), "release")?;
    let Some(directory) = namespaces::directory() else {
        return namespaces::rerun_in_directory("chaos", &["--binary".as_ref(), binary.as_ref()]);
    };
    println!("topology {name}, seed {seed}");
    let cluster = Cluster::create(topology, &binary, &directory)?;
    run_cluster(&cluster, seed, &schedule)
}

/// Until when, since the start of the run, each part starts new rounds.
struct Schedule {
    deployments: Option<Duration>,
    faults: Option<Duration>,
    /// The faults go on until this many edits are in effect.
    edits: usize,
}

fn run_cluster(cluster: &Cluster, seed: u64, schedule: &Schedule) -> Result<()> {
    let probes = Probes::default();
    let editors = &Editors::default();
    let docker = cluster.docker.as_ref();
    let mut run = Run {
        cluster,
        probes: &probes,
        editors,
        spare_name: String::new(),
        ledger: Ledger::default(),
        random: fastrand::Rng::with_seed(seed),
        round: Round::default(),
        started_at: Instant::now(),
        valid_session: String::new(),
        fault_counts: BTreeMap::new(),
        slowest_convergence: Duration::ZERO,
        releases: vec![cluster.release.get()],
        slowest_deployment: Duration::ZERO,
    };
    let result = thread::scope(|scope| {
        for node in &cluster.nodes {
            scope.spawn(|| probes.probe_until_stopped(node, docker));
        }
        for (index, node) in cluster.control_nodes().iter().enumerate() {
            let random = run.random.fork();
            scope.spawn(move || editors.edit_until_stopped(index, node, random));
        }
        let result = run.run_rounds(schedule);
        editors.stop();
        probes.stop();
        cluster.stop();
        result
    });
    println!("faults: {:?}", run.fault_counts);
    println!("writes: {}", run.ledger.summary());
    println!("concurrent edits: {}", editors.summary());
    println!("requests: {}", probes.summary());
    println!("slowest convergence: {:.1?}", run.slowest_convergence);
    println!(
        "releases: {}; slowest to reach the data nodes: {:.1?}",
        run.releases.len(),
        run.slowest_deployment
    );
    result?;
    println!("ok: {} rounds", run.ledger.round - 1);
    Ok(())
}

struct Run<'a> {
    cluster: &'a Cluster,
    probes: &'a Probes,
    editors: &'a Editors,
    /// The name of the latest node on the spare host.
    spare_name: String,
    ledger: Ledger,
    random: fastrand::Rng,
    round: Round,
    started_at: Instant,
    /// The cookie of a session that is never logged out.
    valid_session: String,
    /// How often each fault was injected.
    fault_counts: BTreeMap<faults::Fault, usize>,
    slowest_convergence: Duration,
    releases: Vec<Release>,
    slowest_deployment: Duration,
}

/// What has happened since the last convergence.
#[derive(Default)]
struct Round {
    /// The control node that gets half of the faults and misses deployments, so that they combine.
    focus_node: usize,
    has_fault: bool,
    has_wipe: bool,
    /// A node has started with an empty `dataDir` and the routes of generation 0.
    has_stale_install: bool,
    has_full_disk: bool,
    has_docker_cut: bool,
    has_new_routes: bool,
    has_membership_change: bool,
    is_removal_pending: bool,
}

impl Run<'_> {
    fn run_rounds(&mut self, schedule: &Schedule) -> Result<()> {
        self.repair()?;
        self.await_convergence()?;
        if self.cluster.topology.has_data_nodes() {
            self.export_root()?;
        }
        schedule.deployments.map_or(Ok(()), |duration| self.run_deployments(duration))?;
        let Some(duration) = schedule.faults else { return Ok(()) };
        self.valid_session = self.cluster.site.log_in(&self.cluster.nodes[0])?;
        let mut seeds = self.random.fork();
        while self.fault_counts.is_empty()
            || self.started_at.elapsed() < duration
            || self.editors.kept_count() < schedule.edits
        {
            ensure!(self.ledger.round < 10 + self.editors.kept_count(), "too few edits succeed");
            self.random = seeds.fork();
            self.run_round()?;
        }
        self.restart_all()?;
        self.await_convergence()
    }

    fn run_round(&mut self) -> Result<()> {
        let focus_node = self.random.usize(..self.cluster.topology.control_nodes);
        self.round = Round { focus_node, ..Round::default() };
        self.log(&format!("round {}", self.ledger.round));
        self.editors.set_active(true);
        self.sleep_and_check(1000..3000)?;
        self.refresh_backups()?;
        self.make_random_writes()?;
        for _ in 0..self.random.usize(1..=3) {
            self.inject_fault()?;
            self.sleep_and_check(0..1000)?;
            self.make_random_writes()?;
        }
        if self.cluster.topology.has_data_nodes() && self.random.bool() {
            self.sleep_and_check(1000..2000)?;
            self.force_failover()?;
            self.sleep_and_check(3000..4000)?;
        }
        self.sleep_and_check(500..4000)?;
        self.make_random_writes()?;
        self.repair()?;
        self.sleep_and_check(0..2000)?;
        self.editors.set_active(false);
        self.await_convergence()
    }

    /// Waits for some milliseconds, and fails if a probe has failed or a node has crashed.
    fn sleep_and_check(&mut self, milliseconds: std::ops::Range<u64>) -> Result<()> {
        thread::sleep(Duration::from_millis(self.random.u64(milliseconds)));
        self.check_nodes()
    }

    fn check_nodes(&self) -> Result<()> {
        self.cluster.nodes.iter().try_for_each(node::Node::check_running)?;
        let failures = [self.probes.failures(), self.editors.failures()].concat();
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }

    fn log(&self, event: &str) {
        println!("{:6.1} {event}", self.started_at.elapsed().as_secs_f64());
    }
}
