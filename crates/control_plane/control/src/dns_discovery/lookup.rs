//! Address lookups, with the system resolver or a named one.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use clients::dns::{
    self, DnsRecordData, DnsRecordType, DnsResponse, ResolvConf, with_default_port,
};
use config::static_config::DnsResolverConfig;

use crate::system_resolver::{resolve_family, resolve_hostname};

/// Why a lookup returned no records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LookupError {
    /// The name does not exist, or has no records of the type.
    Gone,
    /// The DNS server refused the query or failed.
    Refused(String),
    Silent(String),
}

impl LookupError {
    pub(super) fn no_nameservers() -> Self {
        Self::Refused("the resolver has no nameservers".to_owned())
    }
}

pub(super) async fn query_system_resolver(name: &str) -> Result<Vec<IpAddr>, LookupError> {
    match resolve_hostname(name).await {
        Ok(found) if found.is_empty() => Err(LookupError::Gone),
        Ok(found) => {
            let addresses = select_preferred_family(found);
            Ok(query_superset(name, &addresses).await.unwrap_or(addresses))
        }
        Err(error) => Err(LookupError::Silent(error.to_string())),
    }
}

/// Asks the system's nameservers for addresses that the C library, which rarely uses EDNS, has
/// missed. They must include the `known` ones, which may come from `/etc/hosts` instead.
async fn query_superset(name: &str, known: &[IpAddr]) -> Option<Vec<IpAddr>> {
    if known.len() < TRIMMED_RECORDS_MIN {
        return None;
    }
    let kind = if known[0].is_ipv4() { DnsRecordType::A } else { DnsRecordType::Aaaa };
    let (mut resolver, names) = read_system_settings(name).await.ok()?;
    let lookup = query_records(&mut resolver, &names, kind);
    let response = tokio::time::timeout(SUPERSET_TIMEOUT, lookup).await.ok()?.ok()?;
    let all = sorted_addresses(response);
    known.iter().all(|address| all.binary_search(address).is_ok()).then_some(all)
}

/// Returns the system's nameservers, and the names that its search list gives for `name`.
pub(super) async fn read_system_settings(
    name: &str,
) -> Result<(DnsResolverConfig, Vec<String>), LookupError> {
    let system = tasks::spawn_blocking(ResolvConf::read).await;
    let system = system.map_err(|error| LookupError::Silent(error.to_string()))?;
    let names = system.search_names(name);
    Ok((DnsResolverConfig { nameservers: system.nameservers, ..Default::default() }, names))
}

/// Returns the response for the first name that has records, and moves its nameserver to the front.
pub(super) async fn query_records(
    resolver: &mut DnsResolverConfig,
    names: &[String],
    kind: DnsRecordType,
) -> Result<DnsResponse, LookupError> {
    'names: for name in names {
        let mut last = LookupError::no_nameservers();
        for _ in 0..resolver.nameservers.len() {
            match query(resolver, &resolver.nameservers[0], name, kind).await {
                Ok(response) => return Ok(response),
                Err(LookupError::Gone) => continue 'names,
                Err(error) => last = error,
            }
            resolver.nameservers.rotate_left(1);
        }
        // A later name of the search list may belong to another service.
        return Err(last);
    }
    Err(LookupError::Gone)
}

/// Queries the resolver's nameservers in turn until one returns a definite result.
pub(super) async fn query_nameservers(
    resolver: &DnsResolverConfig,
    name: &str,
) -> Result<Vec<IpAddr>, LookupError> {
    let mut last = LookupError::no_nameservers();
    for server in &resolver.nameservers {
        // The name is gone only if both queries say so.
        last = LookupError::Gone;
        for kind in [DnsRecordType::A, DnsRecordType::Aaaa] {
            match query(resolver, server, name, kind).await {
                Ok(response) => return Ok(sorted_addresses(response)),
                Err(LookupError::Gone) => {}
                Err(error) => last = error,
            }
        }
        if last == LookupError::Gone {
            break;
        }
    }
    Err(last)
}

/// Returns the results of the A and the AAAA query. A name that does not exist has no addresses.
pub(crate) async fn query_both_families(
    mut resolver: Option<DnsResolverConfig>,
    name: &str,
) -> [Result<Vec<IpAddr>, String>; 2] {
    let ipv4 = query_family(resolver.as_mut(), name, true).await;
    [ipv4, query_family(resolver.as_mut(), name, false).await]
}

/// Returns the addresses of the family that `preferred` lacks.
pub(super) async fn query_other_family(
    resolver: Option<&DnsResolverConfig>,
    name: &str,
    preferred: &[IpAddr],
) -> Result<Vec<IpAddr>, LookupError> {
    let (mut resolver, is_ipv4) = (resolver.cloned(), !preferred.iter().any(IpAddr::is_ipv4));
    let lookup = query_family(resolver.as_mut(), name, is_ipv4);
    let found = tokio::time::timeout(OTHER_FAMILY_TIMEOUT, lookup).await;
    let found = found.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
    found.map(select_preferred_family).map_err(LookupError::Silent)
}

async fn query_family(
    resolver: Option<&mut DnsResolverConfig>,
    name: &str,
    is_ipv4: bool,
) -> Result<Vec<IpAddr>, String> {
    let Some(resolver) = resolver else {
        return resolve_family(name, is_ipv4).await.map_err(|error| error.to_string());
    };
    let kind = if is_ipv4 { DnsRecordType::A } else { DnsRecordType::Aaaa };
    match query_records(resolver, &[name.to_owned()], kind).await {
        Ok(response) => Ok(sorted_addresses(response)),
        Err(LookupError::Gone) => Ok(Vec::new()),
        Err(LookupError::Refused(error) | LookupError::Silent(error)) => Err(error),
    }
}

/// Returns one nameserver's response, which has at least one record.
async fn query(
    resolver: &DnsResolverConfig,
    server: &str,
    name: &str,
    kind: DnsRecordType,
) -> Result<DnsResponse, LookupError> {
    let (server, limits) =
        (with_default_port(server), (resolver.timeout.as_std(), resolver.retries));
    let response = dns::query_server(&server, name, kind, true, limits).await;
    let response = response.map_err(|error| LookupError::Silent(error.to_string()))?;
    match response.rcode {
        0 | 3 if response.records.is_empty() => Err(LookupError::Gone),
        0 | 3 => Ok(response),
        code => Err(LookupError::Refused(format!("{server} returned response code {code}"))),
    }
}

fn sorted_addresses(response: DnsResponse) -> Vec<IpAddr> {
    let addresses = response.records.into_iter().filter_map(|(_, data)| match data {
        DnsRecordData::Address(ip) => Some(ip),
        _ => None,
    });
    select_preferred_family(addresses.collect())
}

/// Returns the sorted, deduplicated addresses of the preferred family, so that a dual-stack host
/// counts as one server.
fn select_preferred_family(addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    let is_ipv4 = addresses.first().is_some_and(IpAddr::is_ipv4);
    let same: BTreeSet<IpAddr> =
        addresses.into_iter().filter(|address| address.is_ipv4() == is_ipv4).collect();
    same.into_iter().collect()
}

/// Consul's default `udp_answer_limit`.
const TRIMMED_RECORDS_MIN: usize = 3;
const SUPERSET_TIMEOUT: Duration = Duration::from_secs(1);
/// Some nameservers ignore AAAA queries, which must not delay the next lookup for long.
const OTHER_FAMILY_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn ips(texts: &[&str]) -> Vec<IpAddr> {
        texts.iter().map(|text| text.parse().expect("an address")).collect()
    }

    #[test]
    fn dual_stack_host_uses_one_address_family() {
        let found = select_preferred_family(ips(&["10.0.0.2", "10.0.0.1", "10.0.0.2", "::1"]));
        assert_eq!(found, ips(&["10.0.0.1", "10.0.0.2"]));
        assert_eq!(select_preferred_family(ips(&["::1", "127.0.0.1"])), ips(&["::1"]));
        assert!(select_preferred_family(Vec::new()).is_empty());
    }
}
