//! Rounds of rollouts, rollbacks and replaced nodes, while the editors go on. Every node must serve
//! what was deployed, and an edit that a deployment has replaced must not return.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::node::{Node, Phase, WAIT_TIMEOUT};
use super::release::{self, Release, Responses, WIKI_FILE};
use super::{Round, Run, site};

#[derive(Clone, Copy, Debug)]
enum Drill {
    /// A release overwrites an edit, and is rolled back.
    Rollback(Method),
    /// A new node replays an edit. A release then overwrites it, and another replaces the nodes.
    Rollout,
    /// A release reaches one node, which stops. Later, a node is restored from an earlier backup.
    StaleNodes,
    UnbuildableEdit,
    BrokenMerge,
    SilentDockerHost,
    StaleDockerView,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Method {
    InPlace,
    /// New machines, each with an empty `dataDir`.
    OneByOne,
    AllAtOnce,
}

const DRILLS: [Drill; 7] = [
    Drill::Rollback(Method::InPlace),
    Drill::Rollback(Method::OneByOne),
    Drill::Rollback(Method::AllAtOnce),
    Drill::Rollout,
    Drill::StaleNodes,
    Drill::UnbuildableEdit,
    Drill::BrokenMerge,
];
const DOCKER_DRILLS: [Drill; 2] = [Drill::SilentDockerHost, Drill::StaleDockerView];

impl Run<'_> {
    /// Runs each drill once in random order, and then further ones until the time is over.
    pub(super) fn run_deployments(&mut self, duration: Duration) -> Result<()> {
        let started = Instant::now();
        let mut seeds = self.random.fork();
        let mut drills = DRILLS.to_vec();
        if self.cluster.docker.is_some() {
            drills.extend(DOCKER_DRILLS);
        }
        let drill_count = drills.len();
        for count in (0..).take_while(|count| *count < drill_count || started.elapsed() < duration)
        {
            self.random = seeds.fork();
            if count % drill_count == 0 {
                self.random.shuffle(&mut drills);
            }
            let drill = drills[count % drill_count];
            self.round = Round::default();
            self.log(&format!("round {}: {drill:?}", self.ledger.round));
            self.editors.set_active(true);
            self.change_containers();
            self.run_drill(drill).with_context(|| format!("{drill:?}"))?;
            self.editors.set_active(false);
            self.await_convergence()?;
        }
        Ok(())
    }

    fn run_drill(&mut self, drill: Drill) -> Result<()> {
        let mut order = Vec::from_iter(0..self.cluster.spare_index());
        self.random.shuffle(&mut order);
        let [first, second] = [0, 1].map(|place| &self.cluster.nodes[order[place]]);
        let old = self.cluster.release.get();
        match drill {
            Drill::Rollback(method) => {
                let new = self.new_release();
                if self.random.bool() {
                    self.log(&format!("  {} gets the release before the edit", first.name()));
                    new.install(first)?;
                    self.await_responses(first, &new.responses(), Instant::now() + WAIT_TIMEOUT)?;
                }
                self.edit(second, old.hotfix())?;
                self.roll_out(new, Method::InPlace, &order)?;
                self.roll_out(old, method, &order)
            }
            Drill::Rollout => {
                self.edit(first, old.hotfix())?;
                self.replace_nodes(&order[..1])?;
                self.await_served(&old.responses_with_hotfix())?;
                self.roll_out(old, Method::InPlace, &order)?;
                let method = if self.random.bool() { Method::OneByOne } else { Method::AllAtOnce };
                let new = self.new_release();
                self.roll_out(new, method, &order)
            }
            Drill::StaleNodes => {
                second.save_archive()?;
                let new = self.new_release();
                self.stop_leading_node(order[0], new)?;
                self.roll_out(new, Method::InPlace, &order)?;
                self.log(&format!("  {} is restored", second.name()));
                self.restore(order[1], order[1], false)?;
                self.await_served(&new.responses())
            }
            Drill::UnbuildableEdit => self.check_unbuildable_edit(first),
            Drill::BrokenMerge => self.check_broken_merge(order[0], order[1]),
            Drill::SilentDockerHost => self.check_silent_docker_host(&order),
            Drill::StaleDockerView => self.check_stale_docker_view(first),
        }
    }

    fn new_release(&mut self) -> Release {
        let number = self.releases.len() as u64 + 1;
        let release = self.cluster.release.get().successor(number, &mut self.random);
        self.releases.push(release);
        release
    }

    /// Makes a new release, or any earlier one, the next that nodes get.
    pub(super) fn choose_release(&mut self) {
        let earlier = self.releases[self.random.usize(..self.releases.len())];
        let release = if self.random.bool() { earlier } else { self.new_release() };
        self.log(&format!("  {release:?}"));
        self.cluster.release.set(release);
    }

    fn roll_out(&mut self, release: Release, method: Method, order: &[usize]) -> Result<()> {
        self.log(&format!("  {method:?}: {release:?}"));
        // Without a store, the edits end with the last node that has them.
        if method == Method::AllAtOnce {
            self.editors.set_active(false);
            self.await_convergence()?;
            if !self.cluster.topology.has_etcd() {
                self.editors.forget_objects();
            }
        }
        self.cluster.release.set(release);
        let batch_size = if method == Method::AllAtOnce { order.len() } else { 1 };
        for batch in order.chunks(batch_size) {
            match method {
                Method::InPlace => release.install(&self.cluster.nodes[batch[0]])?,
                _ => self.replace_nodes(batch)?,
            }
            self.sleep_and_check(0..400)?;
        }
        self.editors.set_active(true);
        self.await_served(&release.responses())?;
        // The nodes get time to commit the files. If they fail to, later responses show it.
        let _ = self.retry(Instant::now() + FOLLOW_TIMEOUT, || {
            let differences = site::api_get(&self.cluster.nodes[order[0]], "/api/edit/sync")?;
            ensure!(!differences["files"].to_string().contains(WIKI_FILE), "no commit");
            Ok(())
        });
        self.await_served(&release.responses())
    }

    /// Replaces control nodes by new machines with the current release.
    fn replace_nodes(&mut self, indexes: &[usize]) -> Result<()> {
        let cluster = self.cluster;
        self.editors.record_fault();
        indexes.iter().try_for_each(|index| self.kill_node(*index))?;
        for index in indexes {
            let node = &cluster.nodes[*index];
            self.log(&format!("  {} is replaced", node.name()));
            self.wipe_node(*index, None)?;
            node.remove_dynamic_files()?;
            cluster.deploy_routes(node, self.routes_generation())?;
            node.recover()?;
        }
        self.await_control_nodes()
    }

    /// The stop of the only node with a release must not take data nodes back.
    fn stop_leading_node(&mut self, index: usize, release: Release) -> Result<()> {
        let node = &self.cluster.nodes[index];
        self.log(&format!("  only {} gets {release:?}, and stops", node.name()));
        release.install(node)?;
        self.sleep_and_check(1000..2000)?;
        let expected = release.responses();
        let is_updated =
            |node: &&Node| release::fetch_responses(node).is_ok_and(|all| all == expected);
        let updated = Vec::from_iter(self.cluster.data_nodes().iter().filter(is_updated));
        self.editors.record_fault();
        self.kill_node(index)?;
        if !updated.is_empty() {
            self.sleep_and_check(5000..7000)?;
        }
        updated
            .iter()
            .try_for_each(|node| self.await_responses(node, &expected, Instant::now()))?;
        node.recover()?;
        self.await_control_nodes()
    }

    /// Waits until the control nodes serve, and see each other.
    pub(super) fn await_control_nodes(&self) -> Result<()> {
        let nodes = &self.cluster.nodes[..self.cluster.spare_index()];
        let check = |node: &Node| {
            ensure!(node.status().phase == Phase::Serving, "{} does not serve", node.name());
            let listed = site::api_get(node, "/api/nodes")?;
            let all = listed.as_array().into_iter().flatten();
            let ready = all.filter(|peer| peer["role"] == "control" && peer["status"] == "ready");
            ensure!(ready.count() == nodes.len(), "{} misses a node: {listed}", node.name());
            Ok(())
        };
        self.retry(Instant::now() + WAIT_TIMEOUT, || nodes.iter().try_for_each(check))
    }

    /// Waits for the control nodes, and then for the data nodes.
    fn await_served(&mut self, expected: &Responses) -> Result<()> {
        self.await_control_nodes()?;
        for node in &self.cluster.nodes[..self.cluster.spare_index()] {
            self.await_responses(node, expected, Instant::now() + FOLLOW_TIMEOUT)?;
        }
        let agreed_at = Instant::now();
        for node in self.cluster.data_nodes() {
            self.await_responses(node, expected, agreed_at + FOLLOW_TIMEOUT)?;
        }
        self.slowest_deployment = self.slowest_deployment.max(agreed_at.elapsed());
        Ok(())
    }

    pub(super) fn await_responses(
        &self,
        node: &Node,
        expected: &Responses,
        deadline: Instant,
    ) -> Result<()> {
        self.retry(deadline, || {
            let actual = release::fetch_responses(node)?;
            ensure!(actual == *expected, "{} serves {actual:?}, not {expected:?}", node.name());
            Ok(())
        })
    }

    /// Repeats a check until it passes. The last attempt starts after the deadline.
    pub(super) fn retry<T>(&self, deadline: Instant, check: impl Fn() -> Result<T>) -> Result<T> {
        loop {
            let is_last = Instant::now() >= deadline;
            match check() {
                Err(_) if !is_last => self.check_nodes()?,
                result => return result,
            }
            thread::sleep(Duration::from_millis(200));
        }
    }
}

/// How long data nodes may take to follow the control nodes.
pub(super) const FOLLOW_TIMEOUT: Duration = Duration::from_secs(10);
