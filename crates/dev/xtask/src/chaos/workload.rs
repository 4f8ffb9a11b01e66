//! The writes: logouts, bans, server overrides, drains, edits and deployments.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use testkit::client::CompleteResponse;

use super::Run;
use super::configuration::{self, INITIAL_WEIGHT, SERVERS};
use super::ledger::{Change, Durability, Register, Write};
use super::node::{Node, Phase};
use super::site::{self, Counter, Denial, POOL_API_PATH};

/// By increasing restriction.
pub(super) const SERVER_STATES: [&str; 3] = ["ready", "drain", "maint"];

impl Run<'_> {
    /// Makes three writes, and sometimes changes the routes or the containers.
    pub(super) fn make_random_writes(&mut self) -> Result<()> {
        if self.cluster.docker.is_some() && self.random.bool() {
            self.change_containers();
        }
        for _ in 0..2 {
            let first = self.random.usize(..self.cluster.nodes.len());
            self.write_on_node(first)?;
        }
        let first = self.random.usize(..self.cluster.topology.control_nodes);
        if let Some(node) = self.find_serving_node(first, |node| node.is_control) {
            self.lower_weight(node)?;
        }
        let (is_due, skips_focus) = (self.random.usize(..4) == 0, self.random.bool());
        let is_edit = self.random.bool();
        // One change in a round: a data node cannot order two that reach different control nodes.
        if !is_due || std::mem::replace(&mut self.round.has_new_routes, true) {
            return Ok(());
        }
        match self.find_serving_node(first, |node| node.is_control && !node.status().round.is_wiped)
        {
            Some(node) if is_edit => self.apply_edit(node),
            _ => self.deploy_routes(skips_focus.then_some(self.round.focus_node)),
        }
    }

    /// Makes one write at this node, or at the next one that serves.
    pub(super) fn write_on_node(&mut self, first: usize) -> Result<()> {
        // The choices do not depend on which nodes serve, so that the rest of the round does not.
        let (kind, choice) = (self.random.usize(..8), self.random.usize(..1000));
        let Some(node) = self.find_serving_node(first, |_| true) else { return Ok(()) };
        match (kind, self.cluster.nodes[node].is_control) {
            (0, _) => self.ban(node),
            (1..=3, true) => self.set_server_state(node, choice % 2, choice % 3),
            (4, true) => self.set_drain(node, self.drain_targets()[choice % 2], choice / 2 % 2),
            _ => self.log_out(node, choice % self.cluster.nodes.len()),
        }
    }

    /// Returns the nodes that get drained: the first control node and the last permanent node.
    pub(super) fn drain_targets(&self) -> [usize; 2] {
        let last = self.cluster.nodes.len() - 1;
        [0, last - usize::from(last == self.cluster.spare_index())]
    }

    pub(super) fn find_serving_node(
        &self,
        first: usize,
        filter: impl Fn(&Node) -> bool,
    ) -> Option<usize> {
        let nodes = &self.cluster.nodes;
        let is_eligible = |node: &Node| filter(node) && node.status().phase == Phase::Serving;
        (first..nodes.len()).chain(0..first).find(|index| is_eligible(&nodes[*index]))
    }

    fn log_out(&mut self, node: usize, login_node: usize) -> Result<()> {
        let nodes = &self.cluster.nodes;
        let login_node = self.find_serving_node(login_node, |_| true).unwrap_or(node);
        let cookie = self.cluster.site.log_in(&nodes[login_node])?;
        let headers = format!("Accept: text/html\r\nCookie: {cookie}\r\n");
        let denial = Denial::Logout(cookie);
        ensure!(
            !denial.is_enforced_on(&nodes[node])?,
            "{} denies a new session",
            nodes[node].name()
        );
        let started = Instant::now();
        let response = site::get(&nodes[node], "/account/logout", &headers)?;
        let durability = self.response_durability(node, started, &response, 302)?;
        self.record_write(node, Change::Deny(denial), durability);
        Ok(())
    }

    fn ban(&mut self, node: usize) -> Result<()> {
        let client = Ipv4Addr::from_bits(FIRST_CLIENT.to_bits() + self.ledger.writes.len() as u32);
        let headers = format!("X-Client: {client}\r\n");
        let response = site::get(&self.cluster.nodes[node], "/guarded/forbidden", &headers)?;
        ensure!(response.status == 429, "no ban: {response:?}");
        self.record_write(node, Change::Deny(Denial::Ban(client)), Durability::InMemory);
        Ok(())
    }

    fn set_server_state(&mut self, node: usize, server: usize, state: usize) -> Result<()> {
        let body = json!({"url": SERVERS[server], "state": SERVER_STATES[state]});
        self.post_change(node, POOL_API_PATH, &body, Change::Set(Register::Server(server), state))
    }

    fn lower_weight(&mut self, node: usize) -> Result<()> {
        let count = self.ledger.max_counter(Counter::Weight, |_| true) + 1;
        let body = json!({"url": SERVERS[2], "weight": INITIAL_WEIGHT - count});
        self.post_change(node, POOL_API_PATH, &body, Change::Count(Counter::Weight, count))
    }

    fn apply_edit(&mut self, node: usize) -> Result<()> {
        let number = self.ledger.max_counter(Counter::Edit, |_| true) + 1;
        let change = Change::Count(Counter::Edit, number);
        self.post_change(node, "/api/edit/apply", &configuration::edit_request(number), change)
    }

    fn post_change(&mut self, node: usize, path: &str, body: &Value, change: Change) -> Result<()> {
        let started = Instant::now();
        let response = site::api_request(&self.cluster.nodes[node], path, Some(body))?;
        let durability = match (&change, response.status) {
            (Change::Count(Counter::Edit, _), 409 | 412 | 503) => Durability::Unacknowledged,
            _ => self.response_durability(node, started, &response, 200)?,
        };
        self.record_write(node, change, durability);
        Ok(())
    }

    /// The command also fails if the other node does not confirm in time, or is not known yet.
    fn set_drain(&mut self, node: usize, target: usize, value: usize) -> Result<()> {
        let (nodes, started) = (&self.cluster.nodes, Instant::now());
        let words = ["cluster", ["undrain", "drain"][value], nodes[target].name()];
        let durability = match nodes[node].run_command(&words) {
            Ok(_) => self.acknowledged_durability(node, started),
            Err(error) => {
                self.log(&format!("  {error}"));
                Durability::Unacknowledged
            }
        };
        self.record_write(node, Change::Set(Register::Drain(target), value), durability);
        Ok(())
    }

    /// Writes the next generation of routes. The repair gives it to the nodes that miss it now.
    pub(super) fn deploy_routes(&mut self, skipped: Option<usize>) -> Result<()> {
        let generation = self.routes_generation() + 1;
        self.choose_release();
        for (index, node) in self.cluster.control_nodes().iter().enumerate() {
            if Some(index) != skipped && node.status().phase != Phase::Faulted {
                self.cluster.deploy_routes(node, generation)?;
            }
        }
        self.record_write(
            0,
            Change::Count(Counter::Routes, generation),
            Durability::OnAllControlNodes,
        );
        Ok(())
    }

    pub(super) fn routes_generation(&self) -> u64 {
        self.ledger.max_counter(Counter::Routes, |_| true).max(1)
    }

    /// Only a full disk excuses an error.
    fn response_durability(
        &self,
        node: usize,
        started: Instant,
        response: &CompleteResponse,
        success: u16,
    ) -> Result<Durability> {
        if response.status == success {
            return Ok(self.acknowledged_durability(node, started));
        }
        let is_excused = response.status == 503 && self.round.has_full_disk;
        ensure!(is_excused, "{}: a write failed: {response:?}", self.cluster.nodes[node].name());
        Ok(Durability::Unacknowledged)
    }

    fn acknowledged_durability(&self, node: usize, started: Instant) -> Durability {
        let is_disk_full = self.cluster.nodes[node].status().round.is_disk_full;
        if !self.round.has_fault && started.elapsed() < PEER_WAIT_MIN {
            Durability::OnAllControlNodes
        } else if is_disk_full && self.cluster.topology.has_etcd() {
            Durability::OnDiskOrInStore
        } else {
            Durability::OnDisk
        }
    }

    fn record_write(&mut self, node: usize, change: Change, durability: Durability) {
        let (at, number) = (&self.cluster.nodes[node], self.ledger.writes.len());
        let text = match &change {
            Change::Deny(Denial::Logout(_)) => "Logout".to_owned(),
            change => format!("{change:?}"),
        };
        self.log(&format!("  write {number} at {}: {text}, {durability:?}", at.name()));
        let (round, may_lack_prior_state) = (self.ledger.round, at.status().round.is_wiped);
        self.ledger.writes.push(Write { change, node, round, durability, may_lack_prior_state });
    }
}

/// A node waits at least this long for a peer, so a quicker acknowledgement includes all of them.
const PEER_WAIT_MIN: Duration = Duration::from_millis(250);
/// The range for benchmarks (RFC 2544). The addresses appear only in a header.
const FIRST_CLIENT: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
