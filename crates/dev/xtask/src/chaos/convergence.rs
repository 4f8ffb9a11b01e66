//! The checks after a repair: all nodes agree, and their state is one that the writes allow.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::ledger::{Change, Register, Write};
use super::node::{Node, Phase, RoundStatus, WAIT_TIMEOUT};
use super::site::{self, Counter, Denial, POOL_API_PATH};
use super::workload::SERVER_STATES;
use super::{Run, editors};

impl Run<'_> {
    /// Waits until all checks pass, and ends the round.
    pub(super) fn await_convergence(&mut self) -> Result<()> {
        let started = Instant::now();
        let denials = loop {
            let is_last = started.elapsed() > WAIT_TIMEOUT;
            self.check_nodes()?;
            match self.complete_removal().and_then(|()| self.check_state()) {
                Ok(denials) => break denials,
                Err(error) if is_last => return Err(error.context("no convergence")),
                Err(_) => thread::sleep(Duration::from_millis(300)),
            }
        };
        self.log(&format!("  converged after {:.1?}", started.elapsed()));
        self.slowest_convergence = self.slowest_convergence.max(started.elapsed());
        self.probes.add_denials(denials);
        if let Some(docker) = &self.cluster.docker {
            docker.settle();
        }
        self.cluster.nodes.iter().for_each(|node| node.status().round = RoundStatus::default());
        self.ledger.round += 1;
        thread::sleep(PEER_RECOVERY_DELAY.saturating_sub(started.elapsed()));
        Ok(())
    }

    /// Returns the logouts and bans of this round that are in effect, with their numbers.
    fn check_state(&self) -> Result<Vec<(usize, Denial)>> {
        self.editors.check_idle()?;
        self.cluster.members().try_for_each(|node| self.check_health(node))?;
        self.check_counters()?;
        let expected = self.cluster.release.get().responses();
        for node in self.cluster.members() {
            self.await_responses(node, &expected, Instant::now())?;
        }
        if let Some(docker) = &self.cluster.docker {
            self.cluster.members().try_for_each(|node| docker.check_routes(node))?;
        }
        if let Some(client) = self.probes.intranet_client.get() {
            client.check(self.cluster.data_nodes())?;
        }
        self.check_registers()?;
        let mut denials = Vec::new();
        for (number, write) in self.ledger.writes.iter().enumerate() {
            if let (Change::Deny(denial), true) = (&write.change, write.round == self.ledger.round)
            {
                let holds = self.read_agreed_value(&format!("write {number}"), |node| {
                    denial.is_enforced_on(node)
                })?;
                ensure!(holds || !write.must_survive(), "acknowledged write {number} is lost");
                denials.extend(holds.then(|| (number, denial.clone())));
            }
        }
        // On the other nodes, the probes take samples.
        for node in self.cluster.members().filter(|node| node.status().round.is_restarted) {
            for (number, denial) in self.probes.denials() {
                ensure!(denial.is_enforced_on(node)?, "{} has lost write {number}", node.name());
            }
        }
        self.check_edits()?;
        Ok(denials)
    }

    fn check_edits(&self) -> Result<()> {
        let first = &self.cluster.nodes[0];
        let (revision, lost) = self.read_agreed_value("the revision", |node| {
            let node = if node.is_control { node } else { first };
            let mut sync = site::api_get(node, "/api/edit/sync")?;
            Ok((sync["revision"].take(), sync["lost"].take()))
        })?;
        let lost = lost.as_array().with_context(|| format!("no list of losers at {revision}"))?;
        let is_allowed = lost.is_empty() || !self.cluster.topology.requires_store();
        ensure!(is_allowed, "conflicts despite cluster.requireStore: {lost:?}");
        let objects = self.read_agreed_value("the edited objects", editors::fetch_objects)?;
        self.editors
            .settle(objects, &Vec::from_iter(lost.iter().filter_map(|it| it["id"].as_str())))
    }

    fn check_health(&self, node: &Node) -> Result<()> {
        let name = node.name();
        ensure!(node.status().phase == Phase::Serving, "{name} does not serve");
        let listed = site::api_get(node, "/api/nodes")?;
        let alive = listed.as_array().into_iter().flatten().filter(|it| it["status"] != "down");
        let count = self.cluster.members().count();
        ensure!(alive.count() == count, "{name} misses a node: {listed}");
        ensure!(listed[count].is_null(), "{name} lists a removed node: {listed}");
        let findings = site::api_get(node, "/api/diagnostics")?.to_string();
        ensure!(!findings.contains("state-not-stored"), "{name} cannot store: {findings}");
        let session = Denial::Logout(self.valid_session.clone());
        let is_valid = self.valid_session.is_empty() || !session.is_enforced_on(node)?;
        ensure!(is_valid, "{name} denies a session that has not logged out");
        Ok(())
    }

    fn check_counters(&self) -> Result<()> {
        for (counter, value) in self.read_agreed_value("the counters", site::fetch_counters)? {
            let minimum = match counter {
                Counter::Routes => self.routes_generation(),
                _ => self.ledger.max_counter(counter, Write::must_survive),
            };
            ensure!(
                value >= minimum,
                "an acknowledged write is lost: {counter:?} is {value}, not {minimum}"
            );
        }
        Ok(())
    }

    fn check_registers(&self) -> Result<()> {
        let mut values = Vec::new();
        for server in 0..2 {
            let read =
                |node: &Node| Ok(site::api_get(node, POOL_API_PATH)?[server]["state"].take());
            let state = self.read_agreed_value(&format!("server {server}"), read)?;
            let value =
                SERVER_STATES.iter().position(|it| state == *it).context("unknown state")?;
            values.push((Register::Server(server), value));
        }
        for node in self.drain_targets() {
            let is_drained =
                site::api_request(&self.cluster.nodes[node], "/ping", None)?.status != 200;
            values.push((Register::Drain(node), usize::from(is_drained)));
        }
        for (register, value) in values {
            let is_allowed = self.ledger.allows_value(register, value);
            ensure!(is_allowed, "an acknowledged write is lost: {register:?} is {value}");
        }
        Ok(())
    }

    /// Returns a value that all nodes agree on.
    fn read_agreed_value<T: Debug + PartialEq>(
        &self,
        description: &str,
        read: impl Fn(&Node) -> Result<T>,
    ) -> Result<T> {
        let mut values = self.cluster.members().map(read).collect::<Result<Vec<T>>>()?;
        ensure!(
            values.iter().all(|it| *it == values[0]),
            "nodes differ on {description}: {values:?}"
        );
        values.pop().context("no node")
    }
}

/// A request to a peer that was lost before the repair has timed out after this time.
const PEER_RECOVERY_DELAY: Duration = Duration::from_millis(2500);
