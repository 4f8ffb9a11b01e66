//! What operators and orchestrators do to healthy sites.

use std::time::Duration;
use std::{fmt, fs, thread};

use anyhow::{Context, Result, ensure};
use testkit::client::RawClientConnection;

use super::deployment::{Deployment, PASSING_SITES};
use super::vanishing_clients;
use crate::chaos::configuration::WEB_PORT;
use crate::chaos::docker_hosts::HOST_COUNT;
use crate::chaos::node::Node;
use crate::chaos::site;

pub(super) struct Changes<'a> {
    deployment: &'a Deployment,
    round_count: u64,
    drain_count: u64,
}

impl<'a> Changes<'a> {
    pub(super) fn new(deployment: &'a Deployment) -> Self {
        Self { deployment, round_count: 0, drain_count: 0 }
    }

    /// Makes one change of each kind, and lasts at least [`ROUND_TIME`].
    pub(super) fn run_round(&mut self) -> Result<()> {
        self.round_count += 1;
        let (Deployment { nodes, docker, .. }, round) = (self.deployment, self.round_count);
        let generation = round + 1;
        self.deployment.write_routes(generation)?;
        docker.start_container(round as usize % HOST_COUNT);
        docker.withdraw_container(round as usize % HOST_COUNT);
        self.deployment.await_routes(generation)?;
        self.deployment.await_containers()?;
        for node in nodes.iter() {
            visit_new_sites(node, generation)?;
            visit_new_middleware(node)?;
            vanishing_clients::visit(node, round)?;
            rotate_access_log(node)?;
        }
        let turn = round as usize / 4 % 2;
        let machine = site::routed_address(&self.deployment.upstreams[turn]);
        let node = nodes[turn].name();
        let drain = match round % 4 {
            // Without a deadline, the drain would wait for the downloads of vanished clients.
            1 => Some([
                format!("machine drain {machine} --deadline 3s"),
                format!("machine resume {machine}"),
            ]),
            3 => Some([format!("cluster drain {node}"), format!("cluster undrain {node}")]),
            _ => None,
        };
        let order = |line: &str| nodes[0].run_command(&Vec::from_iter(line.split(' '))).map(drop);
        self.drain_count += u64::from(drain.is_some());
        drain.iter().try_for_each(|[start, _]| order(start))?;
        thread::sleep(ROUND_TIME);
        drain.iter().try_for_each(|[_, end]| order(end))?;
        nodes.iter().try_for_each(Node::check_running)
    }
}

impl fmt::Display for Changes<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { round_count, drain_count, .. } = self;
        let hostnames = round_count * PASSING_SITES;
        write!(
            formatter,
            "{round_count} reloads and containers, {hostnames} hostnames, {drain_count} drains"
        )
    }
}

/// Gives each new router its metrics, status and history.
fn visit_new_sites(node: &Node, generation: u64) -> Result<()> {
    let mut connection = RawClientConnection::connect((node.host.address, WEB_PORT).into())?;
    for number in generation * PASSING_SITES..(generation + 1) * PASSING_SITES {
        let response = connection.get(&format!("site{number}.test"), "/")?;
        ensure!(response.status == 200 && response.body == "pool", "site {number}: {response:?}");
        if response.closes_connection {
            return visit_new_sites(node, generation);
        }
    }
    Ok(())
}

/// Gives the middleware of this generation its metric series.
fn visit_new_middleware(node: &Node) -> Result<()> {
    let response = site::get(node, "/moved", "")?;
    ensure!(response.status == 302, "the redirect: {response:?}");
    Ok(())
}

/// Does what logrotate does.
fn rotate_access_log(node: &Node) -> Result<()> {
    fs::rename(node.path("access.log"), node.path("access.log.1")).context("the access log")?;
    node.process().as_ref().context("no process")?.signal("USR1")
}

const ROUND_TIME: Duration = Duration::from_secs(10);
