//! The hosts of a run: nodes, and optionally etcd.

use std::cell::Cell;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::Result;
use serde_json::json;

use super::configuration::{self, ROUTES_FILE, SECRET};
use super::docker_hosts::DockerHosts;
use super::etcd::EtcdMember;
use super::network::{self, CLUSTER_PORT, Host};
use super::node::Node;
use super::release::Release;
use super::site::Site;

#[derive(Clone, Copy)]
pub(super) struct Topology {
    pub(super) control_nodes: usize,
    pub(super) data_nodes: usize,
    pub(super) etcd_members: usize,
}

impl Topology {
    pub(super) fn has_data_nodes(self) -> bool {
        self.data_nodes > 0
    }

    pub(super) fn has_etcd(self) -> bool {
        self.etcd_members > 0
    }

    /// Returns `true` if the nodes have `cluster.requireStore`.
    pub(super) fn requires_store(self) -> bool {
        self.etcd_members > 1
    }
}

pub(super) struct Cluster {
    pub(super) topology: Topology,
    /// The control nodes come first. The last of them is the spare host.
    pub(super) nodes: Vec<Node>,
    pub(super) etcd: Vec<EtcdMember>,
    pub(super) site: Site,
    /// Only topologies with data nodes have them.
    pub(super) docker: Option<DockerHosts>,
    /// The release that control nodes get with their routes.
    pub(super) release: Cell<Release>,
}

impl Cluster {
    /// Creates the hosts and their files, and starts no node.
    pub(super) fn create(topology: Topology, binary: &Path, root: &Path) -> Result<Self> {
        network::create()?;
        let control_nodes = (1..=topology.control_nodes).map(|it| (format!("edge{it}"), true));
        let data_nodes = (1..=topology.data_nodes).map(|it| (format!("data{it}"), false));
        let mut nodes = Vec::new();
        for (name, is_control) in
            control_nodes.chain([("spare".to_owned(), true)]).chain(data_nodes)
        {
            let host = Host::create(&name, nodes.len())?;
            // A small disk is quick to fill.
            nodes.push(Node::create(host, is_control, binary, root, "32m")?);
        }
        nodes[topology.control_nodes].status().is_absent = true;
        let member =
            |it| EtcdMember::create(Host::create(&format!("etcd{it}"), nodes.len() + it)?, root);
        let etcd = (1..=topology.etcd_members).map(member).collect::<Result<_>>()?;
        let site = Site::start()?;
        let docker = topology.has_data_nodes().then(|| DockerHosts::start(site.upstream().port()));
        let cluster = Self {
            topology,
            nodes,
            etcd,
            site,
            docker: docker.transpose()?,
            release: Cell::new(Release::first(topology.has_data_nodes())),
        };
        for node in &cluster.nodes {
            node.set_clock_offset(0)?;
            cluster.configure(node, node.name())?;
            let token = || cluster.nodes[0].run_command(&["cluster", "token", "--role=data"]);
            node.write_file("secret", &if node.is_control { SECRET.to_owned() } else { token()? })?;
        }
        Ok(cluster)
    }

    /// Writes the static configuration of a node.
    pub(super) fn configure(&self, node: &Node, name: &str) -> Result<()> {
        let peer = |node: &Node| SocketAddr::from((node.host.address, CLUSTER_PORT));
        let members = Vec::from_iter(self.etcd.iter().map(|it| it.address().to_string())).join(",");
        let mut options = match self.topology.has_etcd() && node.is_control {
            true => json!({"store": format!("etcd://{members}")}),
            false => {
                json!({"peers": Vec::from_iter(self.nodes[..self.spare_index()].iter().map(peer))})
            }
        };
        options["nodeName"] = name.into();
        if self.topology.requires_store() && node.is_control {
            options["requireStore"] = true.into();
        }
        let mut config = configuration::static_config(node, options);
        if self.topology.has_data_nodes() {
            configuration::add_local_ca(&mut config, node);
        }
        if let Some(docker) = self.docker.as_ref().filter(|_| node.is_control) {
            config["providers"]["docker"] = docker.provider_config();
        }
        node.write_file("static.yml", &format!("{config:#}"))
    }

    pub(super) fn spare_index(&self) -> usize {
        self.topology.control_nodes
    }

    pub(super) fn control_nodes(&self) -> &[Node] {
        &self.nodes[..=self.spare_index()]
    }

    pub(super) fn data_nodes(&self) -> &[Node] {
        &self.nodes[self.spare_index() + 1..]
    }

    /// Returns the nodes that belong to the cluster now.
    pub(super) fn members(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !node.status().is_absent)
    }

    /// Returns the addresses of all hosts that accept connections from nodes.
    pub(super) fn server_addresses(&self) -> Vec<Ipv4Addr> {
        let control_nodes = self.control_nodes().iter().map(|node| &node.host);
        control_nodes.chain(self.etcd.iter().map(|it| &it.host)).map(|it| it.address).collect()
    }

    /// Gives a control node the routes of a generation, and the current release.
    pub(super) fn deploy_routes(&self, node: &Node, generation: u64) -> Result<()> {
        let mut routes =
            configuration::routes_config(generation, self.site.upstream(), &self.site.issuer());
        if self.topology.has_data_nodes() {
            routes["http"]["routers"]["intranet"] = configuration::intranet_router();
        }
        let routes = format!("{routes:#}");
        if !fs::read_to_string(node.path(ROUTES_FILE)).is_ok_and(|deployed| deployed == routes) {
            node.write_file(ROUTES_FILE, &routes)?;
        }
        self.release.get().install(node)
    }

    pub(super) fn start_etcd(&self) -> Result<()> {
        self.etcd.iter().try_for_each(|member| member.start(&self.etcd))
    }

    /// Kills the nodes, and copies their data directories off the disks, which end with the run.
    pub(super) fn stop(&self) {
        for node in &self.nodes {
            let _ = (node.kill(), node.back_up());
        }
    }
}
