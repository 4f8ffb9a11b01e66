//! Two mock Docker daemons, their containers, and the routes that nodes must have for them.
//!
//! A daemon responds to every request with its container list. That ends each event stream, so the
//! nodes poll.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use testkit::upstream::MockUpstream;

use super::node::Node;
use super::site;

pub(crate) const HOST_COUNT: usize = 2;

pub(crate) struct DockerHosts {
    daemons: [MockUpstream; HOST_COUNT],
    /// The port that all containers publish.
    upstream_port: u16,
    /// By number. A withdrawn container never starts again.
    containers: Mutex<Vec<Container>>,
}

/// A node's response to a request for one container.
pub(crate) struct ContainerSample {
    number: usize,
    is_served: bool,
    /// `None` if it changed during the request.
    state: Option<State>,
}

#[derive(Clone, Copy)]
struct Container {
    number: usize,
    host: usize,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Started,
    /// All data nodes have had its route.
    Routed,
    Withdrawn,
    /// Its route has left all data nodes.
    Gone,
}

impl DockerHosts {
    /// Starts the daemons, with two containers each.
    pub(crate) fn start(upstream_port: u16) -> Result<Self> {
        let daemons = [site::start_mock()?, site::start_mock()?];
        let hosts = Self { daemons, upstream_port, containers: Mutex::default() };
        for number in 0..2 * HOST_COUNT {
            hosts.start_container(number % HOST_COUNT);
        }
        Ok(hosts)
    }

    /// Returns the value of `providers.docker`.
    pub(crate) fn provider_config(&self) -> Value {
        let mut hosts = json!({});
        for (host, daemon) in self.daemons.iter().enumerate() {
            let endpoint = format!("tcp://{}", site::routed_address(daemon));
            hosts[format!("host{host}")] = json!({"endpoint": endpoint});
        }
        json!({"hosts": hosts})
    }

    pub(crate) fn port(&self, host: usize) -> u16 {
        self.daemons[host].address().port()
    }

    /// Returns the new container's number.
    pub(crate) fn start_container(&self, host: usize) -> usize {
        let number = self.containers().len();
        self.containers().push(Container { number, host, state: State::Started });
        self.update_list(host);
        number
    }

    /// Withdraws the oldest container of a host, and returns its number.
    pub(crate) fn withdraw_container(&self, host: usize) -> usize {
        let number = self.running_on(host)[0];
        self.containers()[number].state = State::Withdrawn;
        self.update_list(host);
        number
    }

    /// Checks that a node serves exactly the running containers.
    pub(crate) fn check_routes(&self, node: &Node) -> Result<()> {
        let containers = self.containers().clone();
        for Container { number, state, .. } in containers {
            let is_served = is_served(node, number)?;
            let verb = if is_served { "serves" } else { "lacks" };
            ensure!(
                is_served == state.is_running(),
                "{} {verb} container {number}, which is {state:?}",
                node.name()
            );
        }
        Ok(())
    }

    /// Records that all changes have reached the data nodes, and must stay.
    pub(crate) fn settle(&self) {
        for container in self.containers().iter_mut() {
            container.state =
                if container.state.is_running() { State::Routed } else { State::Gone };
        }
    }

    /// Sends a request for a random container. Half of the samples are of running ones.
    pub(crate) fn sample(&self, node: &Node) -> Result<ContainerSample> {
        let mut candidates = self.containers().clone();
        if fastrand::bool() {
            candidates.retain(|container| container.state.is_running());
        }
        let Container { number, state, .. } = candidates[fastrand::usize(..candidates.len())];
        let is_served = is_served(node, number)?;
        let state = (self.containers()[number].state == state).then_some(state);
        Ok(ContainerSample { number, is_served, state })
    }

    fn update_list(&self, host: usize) {
        let describe = |number: usize| {
            let router = format!("traefik.http.routers.container{number}");
            json!({
                "Id": format!("{number:064x}"),
                "Names": [format!("/container{number}")],
                "State": "running",
                "Labels": {
                    format!("{router}.rule"): format!("Path(`/container/{number}`)"),
                    format!("{router}.entrypoints"): "web",
                },
                "Ports": [
                    {"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": self.upstream_port, "Type": "tcp"},
                ],
            })
        };
        let list = self.running_on(host).into_iter().map(describe).collect();
        self.daemons[host].set_reply_override(site::json_reply(&list));
    }

    fn running_on(&self, host: usize) -> Vec<usize> {
        let containers = self.containers();
        let running = containers.iter().filter(|it| it.host == host && it.state.is_running());
        running.map(|container| container.number).collect()
    }

    fn containers(&self) -> MutexGuard<'_, Vec<Container>> {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ContainerSample {
    /// Checks the sample of a data node. `served` has the containers that it has served before.
    pub(crate) fn check(&self, served: &mut BTreeSet<usize>) -> Result<()> {
        let Self { number, is_served, state } = *self;
        if is_served {
            ensure!(state != Some(State::Gone), "the withdrawn container {number} has returned");
            served.insert(number);
        } else {
            let is_lost = state == Some(State::Routed)
                || state == Some(State::Started) && served.contains(&number);
            ensure!(!is_lost, "the running container {number} has lost its route");
        }
        Ok(())
    }
}

impl State {
    fn is_running(self) -> bool {
        matches!(self, Self::Started | Self::Routed)
    }
}

/// Without the container's router, the one for `/` takes the request, and adds its header.
fn is_served(node: &Node, number: usize) -> Result<bool> {
    let response = site::get(node, &format!("/container/{number}"), "")?;
    Ok(response.status == 200 && response.head.header("X-Generation").is_none())
}
