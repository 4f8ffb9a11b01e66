//! SRV lookups (RFC 2782): the records of a service, then the addresses of their targets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use clients::dns::{DnsRecordData, DnsRecordType, SrvRecord};
use config::dynamic::DiscoveredServer;
use config::static_config::DnsResolverConfig;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::lookup::{LookupError, query_nameservers, query_records, read_system_settings};

/// The last known addresses of each target.
pub(super) type TargetAddresses = BTreeMap<String, Vec<IpAddr>>;

/// Returns one server per record and address, and updates `targets`. Without a `resolver`, the
/// nameservers and the search list are the system's.
pub(super) async fn discover(
    resolver: Option<&DnsResolverConfig>,
    name: &str,
    targets: &mut TargetAddresses,
) -> Result<Vec<DiscoveredServer>, LookupError> {
    let (mut resolver, names) = match resolver {
        Some(resolver) => (resolver.clone(), vec![name.to_owned()]),
        None => read_system_settings(name).await?,
    };
    let response = query_records(&mut resolver, &names, DnsRecordType::Srv).await?;
    let records = response.records.into_iter().filter_map(|(_, data)| match data {
        DnsRecordData::Srv(record) if !record.target.is_empty() && record.port != 0 => Some(record),
        _ => None,
    });
    // Sorted, so that the limit drops the least preferred, and the same ones each time.
    let records: Vec<SrvRecord> =
        BTreeSet::from_iter(records).into_iter().take(SERVERS_MAX).collect();
    let mut unresolved: BTreeSet<&str> = records.iter().map(|it| it.target.as_str()).collect();
    targets.retain(|target, _| unresolved.contains(target.as_str()));
    let mut additional = TargetAddresses::new();
    for (owner, ip) in BTreeSet::from_iter(response.additional_addresses) {
        // IPv4 is preferred, and a cache may add only the AAAA records that it happens to have.
        if ip.is_ipv4() && unresolved.contains(owner.as_str()) {
            additional.entry(owner).or_default().push(ip);
        }
    }
    unresolved.retain(|target| !additional.contains_key(*target));
    targets.extend(additional);
    resolve_targets(resolver, unresolved, targets).await;
    let servers = records.iter().flat_map(|record| {
        targets.get(&record.target).into_iter().flatten().map(|ip| DiscoveredServer {
            priority: record.priority,
            ip: *ip,
            port: Some(record.port),
            // Weight 0 means the smallest share, not none.
            weight: record.weight.max(1),
        })
    });
    Ok(servers.take(SERVERS_MAX).collect())
}

/// Looks up targets concurrently. One whose lookup fails keeps its addresses.
async fn resolve_targets(
    resolver: DnsResolverConfig,
    names: BTreeSet<&str>,
    targets: &mut TargetAddresses,
) {
    // Many silent targets delay the next refresh no longer than one.
    let timeout = resolver.timeout.as_std().saturating_mul(u32::from(resolver.retries) + 1);
    let shared = Arc::new((resolver, Semaphore::new(CONCURRENT_MAX)));
    let mut lookups = JoinSet::new();
    for name in names {
        let (shared, name) = (Arc::clone(&shared), name.to_owned());
        lookups.spawn(tasks::boxed(async move {
            let (resolver, permits) = &*shared;
            let _permit = permits.acquire().await;
            (query_nameservers(resolver, &name).await, name)
        }));
    }
    let collect = async {
        while let Some(Ok((outcome, name))) = lookups.join_next().await {
            match outcome {
                Ok(addresses) => drop(targets.insert(name, addresses)),
                Err(LookupError::Gone) => drop(targets.remove(&name)),
                Err(LookupError::Refused(error) | LookupError::Silent(error)) => {
                    tracing::debug!(name, error, "failed to resolve an SRV target");
                }
            }
        }
    };
    let _ = tokio::time::timeout(timeout, collect).await;
}

/// The limit of records, and of servers, per name.
pub(super) const SERVERS_MAX: usize = 1000;
/// Each lookup has its own socket.
const CONCURRENT_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use clients::dns::put_name;
    use tokio::net::UdpSocket;

    use super::*;

    /// Lists the targets `a` to `c`. `a` has an address, the A query for `b` fails, and `c` has none.
    async fn serve(socket: UdpSocket) {
        let mut packet = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut packet).await {
            // Without the OPT record.
            let length = length - 11 * usize::from(std::mem::take(&mut packet[11]));
            let mut message = packet[..length].to_vec();
            message[2] |= 0x80;
            match (message[13], message[length - 3]) {
                (_, 33) => {
                    message[7] = 3;
                    for target in ["a", "b", "c"] {
                        message
                            .extend([0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 80]);
                        put_name(&mut message, target).expect("a name");
                    }
                }
                (b'a', 1) => {
                    message[7] = 1;
                    message.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 10, 0, 0, 9]);
                }
                (b'b', 1) => message[3] = 2,
                _ => {}
            }
            socket.send_to(&message, client).await.expect("a client");
        }
    }

    #[tokio::test]
    async fn only_a_target_whose_lookup_fails_keeps_its_addresses() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
        let nameservers = vec![socket.local_addr().expect("a bound socket").to_string()];
        tasks::spawn(serve(socket));
        let resolver = DnsResolverConfig { nameservers, ..DnsResolverConfig::default() };
        let ip = |last: u8| IpAddr::from([10, 0, 0, last]);
        let known = [("a", 1), ("b", 2), ("c", 3), ("d", 4)];
        let mut targets = known.map(|(name, last)| (name.to_owned(), vec![ip(last)])).into();
        let servers =
            discover(Some(&resolver), "_a._tcp.test", &mut targets).await.expect("records");
        assert_eq!(servers.iter().map(|it| it.ip).collect::<Vec<_>>(), [ip(9), ip(2)]);
        assert_eq!(targets.len(), 2);
    }
}
