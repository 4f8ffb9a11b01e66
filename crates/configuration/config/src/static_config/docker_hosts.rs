//! The named hosts of the Docker provider.

use std::collections::BTreeSet;

use util::url::{UrlParts, split_host_port};

use super::{ClientTls, Docker, Named};

section! {
    /// A Docker daemon.
    pub struct DockerHost {
        /// Docker daemon URL: `unix://`, `tcp://` or `ssh://`. Required. Example:
        /// `ssh://proxy@nas.internal`.
        pub endpoint: String,
        /// Hostname or IP address that has the containers' published ports. Default: the endpoint's
        /// host. Example: `192.0.2.7`.
        pub address: String,
        /// Reaches containers by their own addresses instead of published ports. A Unix socket
        /// without `address` implies it. Default: false.
        pub local: bool,
        /// Limits the containers to HTTP routers for these hostnames, and to their own services and
        /// middlewares. An empty list allows none. Default: no limit. Example:
        /// `[shop.example.org, "*.lab.example.org"]`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub hostnames: Option<Vec<String>>,
        /// TLS to the daemon.
        pub tls: Option<ClientTls>,
        /// Username. Example: `proxy`.
        pub username: String,
        /// Password. Example: `secret`.
        pub password: String,
    }
}

impl DockerHost {
    /// Returns the host of the published ports, without brackets. Returns `None` if containers are
    /// reached by their own addresses.
    pub fn published_host(&self) -> Option<&str> {
        if self.local {
            return None;
        }
        if !self.address.is_empty() {
            return Some(self.address.trim_matches(['[', ']']));
        }
        let url = UrlParts::split(&self.endpoint);
        (url.scheme? != "unix").then(|| split_host_port(url.host_port()).0)
    }

    /// Returns `hostnames` in lowercase and without trailing dots.
    pub fn hostname_limit(&self) -> BTreeSet<String> {
        let names = self.hostnames.iter().flatten();
        names.map(|name| name.trim_end_matches('.').to_ascii_lowercase()).collect()
    }
}

/// The hosts with one limit. They form one provider, so they share names and load balancers.
#[derive(Clone, Debug, PartialEq)]
pub struct DockerHostGroup {
    /// `docker` without a limit, and otherwise `docker-` with the name of the first host.
    pub provider: String,
    /// Empty if there is no limit.
    pub hostnames: BTreeSet<String>,
    pub hosts: Named<DockerHost>,
}

impl Docker {
    /// Groups `hosts` by their limits, and omits those that may serve no hostname.
    pub fn host_groups(&self) -> Vec<DockerHostGroup> {
        let mut groups: Vec<DockerHostGroup> = Vec::new();
        for (name, host) in &self.hosts {
            if host.hostnames.as_ref().is_some_and(Vec::is_empty) {
                continue;
            }
            let hostnames = host.hostname_limit();
            if let Some(group) = groups.iter_mut().find(|group| group.hostnames == hostnames) {
                group.hosts.insert(name.clone(), host.clone());
                continue;
            }
            let provider =
                if hostnames.is_empty() { "docker".to_owned() } else { format!("docker-{name}") };
            let hosts = [(name.clone(), host.clone())].into();
            groups.push(DockerHostGroup { provider, hostnames, hosts });
        }
        groups
    }
}

/// Returns `true` for the name of the Docker provider, or of a group of its hosts.
pub fn is_docker_provider(provider: &str) -> bool {
    provider == "docker" || provider.starts_with("docker-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_host_defaults_to_the_host_of_the_endpoint() {
        for (endpoint, expected) in [
            ("tcp://nas:2376", Some("nas")),
            ("ssh://me@192.0.2.7:22/run/docker.sock", Some("192.0.2.7")),
            ("tcp://[2001:db8::7]:2375", Some("2001:db8::7")),
            ("unix:///run/docker.sock", None),
        ] {
            let host = DockerHost { endpoint: endpoint.to_owned(), ..DockerHost::default() };
            assert_eq!(host.published_host(), expected);
        }
    }
}
