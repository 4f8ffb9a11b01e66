//! The servers of this process, and which of them are on a machine.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use config::dynamic::ObjectMap;
use control::ConnectProbe;
use routing::compile::{Layer4ObjectInfo, RuntimeStatus, ServiceInfo};
use routing::{Endpoint, ServerPool};

use super::record::DrainRecord;

#[derive(Default)]
pub(super) struct ServerInventory {
    pub(super) runtime: Arc<RuntimeStatus>,
    /// Servers that have left the configuration, by endpoint ID. Their requests go on, and a request
    /// with an old snapshot can still pick one.
    removed: BTreeMap<u64, RemovedServer>,
}

struct RemovedServer {
    protocol: &'static str,
    service: String,
    name: String,
    host: String,
    endpoint: Weak<Endpoint>,
}

pub(super) struct ListedServer<'a> {
    pub(super) protocol: &'static str,
    pub(super) service: &'a str,
    /// The URL or address.
    pub(super) name: &'a str,
    /// The host as it is configured.
    pub(super) host: &'a str,
    pub(super) endpoint: Arc<Endpoint>,
    /// `None` if the server has left the configuration.
    pub(super) pool: Option<&'a ServerPool>,
    /// With a forward proxy, the server's host and port. The endpoint has those of the proxy.
    proxied_authority: Option<&'a str>,
}

/// The servers of one machine.
pub(super) struct Selection<'a> {
    pub(super) servers: Vec<&'a ListedServer<'a>>,
    pub(super) addresses: BTreeSet<IpAddr>,
}

impl ServerInventory {
    /// Switches to a new configuration. Only changed services cost time.
    pub(super) fn replace(&mut self, new: &Arc<RuntimeStatus>) {
        let old = std::mem::replace(&mut self.runtime, Arc::clone(new));
        self.removed.retain(|_, server| server.endpoint.strong_count() > 0);
        self.track(&old.services, &new.services, |it| http_servers(it).collect());
        self.track(&old.tcp_services, &new.tcp_services, |it| layer4_servers("tcp", it).collect());
        self.track(&old.udp_services, &new.udp_services, |it| layer4_servers("udp", it).collect());
    }

    fn track<'a, T>(
        &mut self,
        old: &'a ObjectMap<T>,
        new: &'a ObjectMap<T>,
        list: impl Fn((&'a String, &'a T)) -> Vec<ListedServer<'a>>,
    ) {
        for change in old.diff(new, |_, _| false) {
            let Some(old) = change.old else { continue };
            let current = change.new.into_iter().flat_map(|new| list((change.name, new)));
            let current: HashSet<u64> = current.map(|it| it.endpoint.id).collect();
            let before = list((change.name, old));
            for server in before.iter().filter(|it| !current.contains(&it.endpoint.id)) {
                let removed = RemovedServer {
                    protocol: server.protocol,
                    service: server.service.to_owned(),
                    name: server.name.to_owned(),
                    host: server.host.to_owned(),
                    endpoint: Arc::downgrade(&server.endpoint),
                };
                self.removed.insert(server.endpoint.id, removed);
            }
        }
    }

    /// Returns all servers except those on Unix sockets.
    pub(super) fn list(&self) -> Vec<ListedServer<'_>> {
        let removed = self.removed.values().filter_map(|it| {
            Some(ListedServer {
                protocol: it.protocol,
                service: &it.service,
                name: &it.name,
                host: &it.host,
                endpoint: it.endpoint.upgrade()?,
                pool: None,
                proxied_authority: None,
            })
        });
        let http = self.runtime.services.iter().flat_map(http_servers);
        let tcp = self.runtime.tcp_services.iter().flat_map(|it| layer4_servers("tcp", it));
        let udp = self.runtime.udp_services.iter().flat_map(|it| layer4_servers("udp", it));
        let all = http.chain(tcp).chain(udp).chain(removed);
        all.filter(|it| it.endpoint.socket_path.is_none()).collect()
    }

    /// Returns `None` if a connection would prove nothing about the server.
    pub(super) fn connect_probe(&self, server: &ListedServer<'_>) -> Option<ConnectProbe> {
        let id = server.endpoint.id;
        if server.protocol == "http" {
            let service = self.runtime.services.get(server.service)?.compiled.as_ref()?;
            let balancer = service.0.load_balancer()?;
            let server = balancer.servers.iter().find(|it| it.endpoint.id == id)?;
            return ConnectProbe::for_http(balancer, server);
        }
        let servers = self.runtime.tcp_services.get(server.service)?.servers();
        ConnectProbe::for_tcp(servers.iter().find(|it| it.endpoint.id == id)?)
    }
}

impl<'a> Selection<'a> {
    /// Selects the servers that have the machine's hostname, or one of its addresses.
    pub(super) fn new(all: &'a [ListedServer<'a>], record: &DrainRecord) -> Self {
        let machine = &record.machine;
        let named = all.iter().filter(|it| it.pool.is_some() && machine.has_host(it.host));
        let mut addresses: BTreeSet<_> = named.flat_map(ListedServer::addresses).collect();
        // Current addresses take precedence, because another container may have got the old ones.
        if addresses.is_empty() {
            addresses.clone_from(&record.addresses);
        }
        let is_on_machine = |server: &&ListedServer<'_>| {
            let own = server.addresses();
            machine.has_host(server.host)
                || own.iter().any(|ip| addresses.contains(ip))
                || own.is_empty() && record.hostnames.contains(server.host)
        };
        let on_port = all.iter().filter(|it| machine.port.is_none_or(|port| it.has_port(port)));
        Self { servers: on_port.filter(is_on_machine).collect(), addresses }
    }
}

impl ListedServer<'_> {
    pub(super) fn has_health_check(&self) -> bool {
        self.pool.is_some_and(|pool| pool.health_checks().get(&self.endpoint).is_some())
    }

    /// Returns `true` if it fails its health check only as `allowStandby` allows.
    pub(super) fn is_standby(&self) -> bool {
        let check = self.pool.and_then(|pool| pool.health_checks().get(&self.endpoint));
        check.is_some_and(|it| it.settings.allow_standby)
            && self.endpoint.last_probe.is_check_rejected()
    }

    fn addresses(&self) -> Vec<IpAddr> {
        if self.proxied_authority.is_some() {
            return self.host.parse().into_iter().collect();
        }
        self.endpoint.addresses.load().iter().map(|it| it.ip().to_canonical()).collect()
    }

    fn has_port(&self, port: u16) -> bool {
        match self.proxied_authority {
            Some(authority) => authority.ends_with(&format!(":{port}")),
            None => self.endpoint.port_for(port) == port,
        }
    }
}

fn http_servers<'a>(
    (service, info): (&'a String, &'a ServiceInfo),
) -> impl Iterator<Item = ListedServer<'a>> {
    info.servers().iter().map(move |server| ListedServer {
        protocol: "http",
        service,
        name: &server.url,
        host: &server.host,
        endpoint: Arc::clone(&server.endpoint),
        pool: info.pool(),
        proxied_authority: server.forward_proxy.as_ref().map(|proxy| &*proxy.authority),
    })
}

fn layer4_servers<'a, T>(
    protocol: &'static str,
    (service, info): (&'a String, &'a Layer4ObjectInfo<T>),
) -> impl Iterator<Item = ListedServer<'a>> {
    info.servers().iter().map(move |server| ListedServer {
        protocol,
        service,
        name: &server.address,
        host: &server.endpoint.host,
        endpoint: Arc::clone(&server.endpoint),
        pool: info.pool(),
        proxied_authority: None,
    })
}
