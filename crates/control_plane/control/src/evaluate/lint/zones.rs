//! The lint for services whose servers are all outside the node's zone.

use std::collections::BTreeSet;

use config::decode_dynamic::ConfigObjectKind;

use super::Linter;
use crate::aggregate::ObjectId;

impl Linter<'_> {
    pub(super) fn check_zones(&mut self) {
        let core = self.static_configuration.core.as_ref();
        let Some(node_zone) = core.map(|core| core.zone.trim()).filter(|it| !it.is_empty()) else {
            return;
        };
        let configuration = &self.merged.configuration;
        let mut check = |kind, name: &str, mut zones: BTreeSet<&str>| {
            zones.remove("");
            if zones.is_empty() || zones.iter().any(|it| it.eq_ignore_ascii_case(node_zone)) {
                return;
            }
            let message = format!(
                "has no server in this node's zone {node_zone:?}, only in {:?}",
                Vec::from_iter(zones)
            );
            let hint = "correct core.zone, or add a server in that zone";
            let id = ObjectId::new(kind, name);
            self.report("no-server-in-zone", &id, "loadBalancer.servers", message, hint);
        };
        for (name, service) in &configuration.http.services {
            let servers = service.load_balancer.iter().flat_map(|it| &it.servers);
            check(ConfigObjectKind::Service, name, servers.map(|it| it.zone.trim()).collect());
        }
        for (name, service) in &configuration.tcp.services {
            let servers = service.load_balancer.iter().flat_map(|it| &it.servers);
            check(ConfigObjectKind::TcpService, name, servers.map(|it| it.zone.trim()).collect());
        }
        for (name, service) in &configuration.udp.services {
            let servers = service.load_balancer.iter().flat_map(|it| &it.servers);
            check(ConfigObjectKind::UdpService, name, servers.map(|it| it.zone.trim()).collect());
        }
    }
}
