//! Container changes, and drills in which control nodes cannot see a Docker host.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};

use super::docker_hosts::{DockerHosts, HOST_COUNT};
use super::node::Node;
use super::{Run, network};

impl Run<'_> {
    /// Replaces a container on a random host, if the topology has Docker hosts.
    pub(super) fn change_containers(&mut self) {
        if let Some(docker) = &self.cluster.docker {
            let host = self.random.usize(..HOST_COUNT);
            self.replace_container(docker, host);
        }
    }

    /// Cuts control nodes off from a random host, and returns that host.
    pub(super) fn cut_docker_host(&mut self, nodes: &[Node]) -> Result<usize> {
        let docker = self.cluster.docker.as_ref().context("no Docker hosts")?;
        let host = self.random.usize(..HOST_COUNT);
        self.round.has_docker_cut = true;
        for node in nodes {
            self.log(&format!("  {} is cut off from Docker host {host}", node.name()));
            network::cut_mock(node.host.address, docker.port(host))?;
        }
        Ok(host)
    }

    /// Restarts all control nodes while none reaches a host. The probes check that its routes stay.
    pub(super) fn check_silent_docker_host(&mut self, order: &[usize]) -> Result<()> {
        let cluster = self.cluster;
        self.cut_docker_host(cluster.control_nodes())?;
        self.editors.record_fault();
        for index in order {
            self.kill_node(*index)?;
            cluster.nodes[*index].recover()?;
        }
        self.await_control_nodes()?;
        self.sleep_and_check(12_000..14_000)?;
        network::restore_links()
    }

    /// Replaces a container that one control node cannot see. Its outdated list must not win.
    pub(super) fn check_stale_docker_view(&mut self, node: &Node) -> Result<()> {
        let cluster = self.cluster;
        let docker = cluster.docker.as_ref().context("no Docker hosts")?;
        let host = self.cut_docker_host(std::slice::from_ref(node))?;
        self.replace_container(docker, host);
        thread::sleep(SILENCE_DETECTION_MAX);
        cluster.data_nodes().iter().try_for_each(|node| docker.check_routes(node))?;
        docker.settle();
        self.sleep_and_check(4000..6000)?;
        network::restore_links()
    }

    fn replace_container(&self, docker: &DockerHosts, host: usize) {
        let new = docker.start_container(host);
        let old = docker.withdraw_container(host);
        self.log(&format!("  container {new} replaces {old} on Docker host {host}"));
    }
}

/// Until a node notices that a host is silent, it may restore a withdrawn route.
const SILENCE_DETECTION_MAX: Duration = Duration::from_secs(25);
