//! Load balancer settings that several formats share.

use std::net::{IpAddr, SocketAddr};

use config::Duration;
use config::dynamic::HashKey;
use config::keyword_enums::HashSource;
use config::static_config::DnsResolverConfig;

use crate::model::{ConfigModel, unique_name};

/// The `queueTimeout` for a proxy that fails a request if all servers are full.
pub(crate) const NO_QUEUE: Duration = Duration::from_millis(1);

pub(crate) const REHASH_HINT: &str = "each key stays on one server, but not on the same as before";

pub(crate) fn hash_key(source: HashSource, name: &str) -> HashKey {
    HashKey { by: source.into(), name: name.to_owned() }
}

/// Returns the addresses of `host:8001-8003`, or `None` if there is no range or it is too long.
pub(crate) fn expand_port_range(address: &str) -> Option<Vec<String>> {
    let (host, range) = address.split_at(address.rfind(':').map_or(0, |colon| colon + 1));
    let (first, last) = range.split_once('-')?;
    let ports = first.parse::<u16>().ok()?..=last.parse().ok()?;
    (1..=RANGE_PORTS_MAX)
        .contains(&ports.len())
        .then(|| ports.map(|it| format!("{host}{it}")).collect())
}

const RANGE_PORTS_MAX: usize = 1024;

impl ConfigModel {
    /// Returns the name of a resolver with these DNS servers, or `None` if one is not an IP address.
    pub(crate) fn add_dns_resolver(&mut self, addresses: &[&str]) -> Option<String> {
        let parse = |text: &&str| {
            let ip = text.trim_matches(['[', ']']).parse::<IpAddr>();
            Some(ip.map(|ip| SocketAddr::new(ip, 53)).or_else(|_| text.parse()).ok()?.to_string())
        };
        let nameservers = addresses.iter().map(parse).collect::<Option<_>>()?;
        let resolver = DnsResolverConfig { nameservers, ..DnsResolverConfig::default() };
        let is_taken = |name: &str| self.dns_resolvers.get(name).is_some_and(|it| *it != resolver);
        let name = unique_name(&["dns".to_owned()], is_taken);
        self.dns_resolvers.insert(name.clone(), resolver);
        Some(name)
    }
}
