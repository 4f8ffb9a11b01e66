//! DNS service discovery: hostnames and SRV names that expand to one server per address.
//!
//! Each hostname is resolved every second, and a change of addresses triggers a new evaluation. A
//! failed lookup keeps the known addresses; NXDOMAIN removes them.

mod family_fallback;
mod lookup;
mod srv;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use config::dynamic::{DiscoveredServer, srv_domain};
use config::static_config::{DnsHoldTimes, DnsResolverConfig};
use routing::Endpoint;
use tokio::sync::{Notify, watch};

use self::family_fallback::{EndpointsByIp, Family};
pub(crate) use self::lookup::query_both_families;
use self::lookup::{LookupError, query_nameservers, query_other_family, query_system_resolver};
use crate::dns_refresh::refresh_periodically;

/// The sorted addresses of each hostname.
pub(crate) type ResolvedAddresses = BTreeMap<String, Vec<DiscoveredServer>>;

type LookupResult = Result<Vec<DiscoveredServer>, LookupError>;

/// Tracks the addresses of the watched hostnames.
#[derive(Default)]
pub(crate) struct DnsWatcher {
    hosts: Mutex<BTreeMap<String, Host>>,
    /// Named DNS resolvers to use instead of the system resolver.
    resolvers: ArcSwap<BTreeMap<String, DnsResolverConfig>>,
    endpoints: ArcSwap<EndpointsByIp>,
    /// Notified when the addresses of a hostname change.
    pub(crate) changed: Notify,
}

/// The resolution state of a hostname.
#[derive(Default)]
struct Host {
    /// `None` until the first response.
    addresses: Option<Vec<DiscoveredServer>>,
    /// When each address last appeared in a response.
    last_seen_at: BTreeMap<(IpAddr, Option<u16>), (DiscoveredServer, Instant)>,
    /// Empty unless it is an SRV name.
    targets: srv::TargetAddresses,
    /// The family of `addresses`.
    family: Family,
    /// When the current series of lookups without addresses began.
    failing_since: Option<Instant>,
}

/// The progress of the periodic lookups.
#[derive(Default)]
struct RoundState {
    running_count: usize,
    /// Whether some change is not announced yet.
    has_changes: bool,
}

impl DnsWatcher {
    /// Sets the named DNS resolvers.
    pub(crate) fn set_resolvers(&self, resolvers: &BTreeMap<String, DnsResolverConfig>) {
        self.resolvers.store(Arc::new(resolvers.clone()));
    }

    /// Sets the endpoints whose health decides on the address family of a hostname.
    pub(crate) fn set_endpoints(&self, endpoints: &[Arc<Endpoint>]) {
        let is_needed = !self.lock().is_empty();
        let index = if is_needed { EndpointsByIp::new(endpoints) } else { Default::default() };
        self.endpoints.store(Arc::new(index));
    }

    /// Returns the known addresses.
    pub(crate) fn addresses(&self) -> ResolvedAddresses {
        let hosts = self.lock();
        let known =
            hosts.iter().filter_map(|(host, known)| Some((host.clone(), known.addresses.clone()?)));
        known.collect()
    }

    /// Replaces the set of watched hostnames, and waits up to `timeout` for new ones to resolve.
    /// Returns `true` if any did. Later results are signaled as changes.
    pub(crate) async fn watch(
        self: &Arc<Self>,
        hostnames: &BTreeSet<String>,
        timeout: Duration,
    ) -> bool {
        let new: Vec<String> = {
            let mut hosts = self.lock();
            hosts.retain(|host, _| hostnames.contains(host));
            let new: Vec<_> =
                hostnames.iter().filter(|host| !hosts.contains_key(*host)).cloned().collect();
            hosts.extend(new.iter().map(|host| (host.clone(), Host::default())));
            new
        };
        let is_late = Arc::new(AtomicBool::new(false));
        let lookups = new.iter().cloned().map(|host| {
            let (names, is_late) = (Arc::clone(self), Arc::clone(&is_late));
            tasks::spawn(async move {
                if names.resolve(&host).await && is_late.load(Ordering::Relaxed) {
                    names.changed.notify_one();
                }
            })
        });
        let lookups: Vec<_> = lookups.collect();
        let all = async {
            for lookup in lookups {
                let _ = lookup.await;
            }
        };
        let _ = tokio::time::timeout(timeout, all).await;
        // Set before locking, so that a lookup whose result is missed below sees the flag.
        is_late.store(true, Ordering::Relaxed);
        let hosts = self.lock();
        new.iter().any(|host| hosts.get(host).is_some_and(|known| known.addresses.is_some()))
    }

    /// Resolves all hostnames periodically, forever.
    pub(crate) async fn run_refresh_loop(self: Arc<Self>) {
        let hostnames = || self.lock().keys().map(|hostname| hostname.as_str().into()).collect();
        let round = watch::Sender::new(RoundState::default());
        let look_up = |hostname: Arc<str>| {
            let (names, round) = (Arc::clone(&self), round.clone());
            round.send_modify(|round| round.running_count += 1);
            async move {
                let has_changed = names.resolve(&hostname).await;
                round.send_modify(|round| {
                    round.running_count -= 1;
                    round.has_changes |= has_changed;
                });
            }
        };
        tokio::join!(
            refresh_periodically(REFRESH_INTERVAL, CONCURRENT_MAX, hostnames, look_up),
            self.announce_changes(&round),
        );
    }

    /// Announces the changes of one round together, because each announcement costs an evaluation.
    async fn announce_changes(&self, round: &watch::Sender<RoundState>) {
        let mut state = round.subscribe();
        while state.wait_for(|round| round.has_changes).await.is_ok() {
            let end = async { state.wait_for(|round| round.running_count == 0).await.is_ok() };
            let _ = tokio::time::timeout(ROUND_WAIT_MAX, end).await;
            round.send_modify(|round| round.has_changes = false);
            self.changed.notify_one();
        }
    }

    /// Resolves a hostname. Returns `true` if its addresses changed.
    async fn resolve(&self, host: &str) -> bool {
        let (name, resolver) = host.split_once(' ').unwrap_or((host, ""));
        let resolvers = self.resolvers.load();
        let known = resolvers.get(resolver);
        let outcome = match known {
            None if !resolver.is_empty() => {
                Err(LookupError::Refused(format!("unknown resolver {resolver:?}")))
            }
            _ if srv_domain(name).is_some() => {
                let mut targets =
                    self.lock().get(host).map(|it| it.targets.clone()).unwrap_or_default();
                let outcome = srv::discover(known, name, &mut targets).await;
                if let Some(state) = self.lock().get_mut(host) {
                    state.targets = targets;
                }
                outcome
            }
            _ => self.query_addresses(host, name, known).await,
        };
        if let Err(LookupError::Refused(error) | LookupError::Silent(error)) = &outcome {
            tracing::debug!(name, error, "DNS lookup failed; keeping the known addresses");
        }
        let default = DnsHoldTimes::default();
        self.record_lookup(host, outcome, known.map_or(&default, |resolver| &resolver.hold))
    }

    /// Returns the addresses of one family, so that a dual-stack machine counts as one server.
    async fn query_addresses(
        &self,
        host: &str,
        name: &str,
        resolver: Option<&DnsResolverConfig>,
    ) -> LookupResult {
        let preferred = match resolver {
            Some(resolver) => query_nameservers(resolver, name).await?,
            None => query_system_resolver(name).await?,
        };
        let family = self.lock().get(host).map(|it| it.family).unwrap_or_default();
        let endpoints = self.endpoints.load_full();
        let other = if family == Family::Other {
            query_other_family(resolver, name, &preferred).await?
        } else if endpoints.are_all_failing(&preferred) {
            query_other_family(resolver, name, &preferred).await.unwrap_or_default()
        } else {
            Vec::new()
        };
        let family = endpoints.choose_family(&preferred, &other, family, Instant::now()).await;
        if let Some(state) = self.lock().get_mut(host) {
            state.family = family;
        }
        let addresses = if family == Family::Other { other } else { preferred };
        Ok(addresses.into_iter().map(DiscoveredServer::from).collect())
    }

    fn record_lookup(&self, host: &str, outcome: LookupResult, hold: &DnsHoldTimes) -> bool {
        let mut hosts = self.lock();
        let Some(known) = hosts.get_mut(host) else { return false };
        let Some(addresses) = known.apply_lookup(outcome, hold, Instant::now()) else {
            return false;
        };
        if known.addresses.as_ref() == Some(&addresses) {
            return false;
        }
        tracing::info!(host, ?addresses, "upstream addresses changed");
        known.addresses = Some(addresses);
        true
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Host>> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Host {
    /// Returns the addresses to use after a lookup, or `None` to keep the current ones.
    fn apply_lookup(
        &mut self,
        outcome: LookupResult,
        hold: &DnsHoldTimes,
        now: Instant,
    ) -> Option<Vec<DiscoveredServer>> {
        let limit = match outcome {
            Ok(servers) => {
                self.failing_since = None;
                // Of several records for one address and port, the first has the lowest priority.
                self.last_seen_at
                    .extend(servers.iter().rev().map(|it| ((it.ip, it.port), (*it, now))));
                // A DNS server that keeps changing its records must not grow the list forever.
                let may_hold = self.last_seen_at.len() <= 2 * srv::SERVERS_MAX;
                let obsolete = if may_hold { hold.obsolete.as_std() } else { Duration::ZERO };
                self.last_seen_at.retain(|_, (_, seen)| *seen == now || now - *seen < obsolete);
                let mut servers: Vec<_> = self.last_seen_at.values().map(|it| it.0).collect();
                servers.sort_unstable();
                return Some(servers);
            }
            Err(LookupError::Gone) => Some(hold.nx),
            Err(LookupError::Refused(_)) => hold.refused,
            Err(LookupError::Silent(_)) => hold.timeout,
        };
        let lost = *self.failing_since.get_or_insert(now);
        let is_over = limit.is_some_and(|limit| now - lost >= limit.as_std());
        if is_over {
            self.last_seen_at.clear();
        }
        is_over.then(Vec::new)
    }
}

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a change waits for the lookups of other hostnames.
const ROUND_WAIT_MAX: Duration = Duration::from_millis(250);
const CONCURRENT_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use tokio::net::UdpSocket;

    use super::*;

    fn ips(texts: &[&str]) -> Vec<DiscoveredServer> {
        texts.iter().map(|text| text.parse::<IpAddr>().expect("an address").into()).collect()
    }

    #[tokio::test]
    async fn watched_hostnames_are_resolved_until_unwatched() {
        let names = Arc::new(DnsWatcher::default());
        let wanted = BTreeSet::from(["localhost".to_owned()]);
        assert!(names.watch(&wanted, Duration::from_secs(60)).await);
        assert_eq!(names.addresses()["localhost"].len(), 1);
        assert!(!names.watch(&wanted, Duration::from_secs(60)).await, "nothing is new");
        let hold = DnsHoldTimes::default();
        let found = Ok(names.addresses()["localhost"].clone());
        assert!(!names.record_lookup("localhost", found, &hold));
        assert!(names.record_lookup("localhost", Ok(ips(&["10.0.0.1"])), &hold));
        assert!(!names.watch(&BTreeSet::new(), Duration::ZERO).await);
        assert!(names.addresses().is_empty());
    }

    /// Names that the resolver `own` knows, and its server.
    async fn names_of_server() -> (Arc<DnsWatcher>, UdpSocket) {
        let server = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
        let nameservers = vec![server.local_addr().expect("a bound socket").to_string()];
        let timeout = Duration::from_secs(3600).into();
        let resolver = DnsResolverConfig { nameservers, timeout, ..DnsResolverConfig::default() };
        let names = Arc::new(DnsWatcher::default());
        names.set_resolvers(&BTreeMap::from([("own".to_owned(), resolver)]));
        (names, server)
    }

    #[tokio::test]
    async fn late_dns_response_triggers_change_notification() {
        let (names, server) = names_of_server().await;
        let wanted = BTreeSet::from(["a.test own".to_owned()]);
        assert!(!names.watch(&wanted, Duration::ZERO).await);
        let mut packet = [0; 512];
        let (length, client) = server.recv_from(&mut packet).await.expect("a question");
        // Without the OPT record.
        let mut answer = packet[..length - 11].to_vec();
        answer[11] = 0;
        answer[2] |= 0x80;
        answer[7] = 1;
        // The same name, type A, class IN, no time to live, and four bytes.
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 10, 0, 0, 1]);
        server.send_to(&answer, client).await.expect("a client");
        names.changed.notified().await;
        assert_eq!(names.addresses()["a.test own"], ips(&["10.0.0.1"]));
    }

    #[tokio::test(start_paused = true)]
    async fn unanswered_lookup_does_not_block_other_hostnames() {
        let (names, _silent) = names_of_server().await;
        let wanted = BTreeSet::from(["a.test own".to_owned(), "localhost".to_owned()]);
        assert!(names.watch(&wanted, Duration::from_secs(2)).await);
        assert_eq!(names.addresses().keys().collect::<Vec<_>>(), ["localhost"]);
    }

    #[test]
    fn stale_dns_addresses_are_kept_for_configured_hold_times() {
        let seconds = |seconds| Duration::from_secs(seconds).into();
        let hold = DnsHoldTimes {
            nx: seconds(10),
            refused: Some(seconds(5)),
            timeout: None,
            obsolete: seconds(3),
        };
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut host = Host::default();
        let found = |texts: &[&str]| Ok(ips(texts));
        let both = Some(ips(&["10.0.0.1", "10.0.0.2"]));
        assert_eq!(host.apply_lookup(found(&["10.0.0.1", "10.0.0.2"]), &hold, at(0)), both);
        assert_eq!(host.apply_lookup(found(&["10.0.0.2"]), &hold, at(2)), both, "still held");
        assert_eq!(host.apply_lookup(found(&["10.0.0.2"]), &hold, at(3)), Some(ips(&["10.0.0.2"])));
        assert_eq!(host.apply_lookup(Err(LookupError::Gone), &hold, at(4)), None);
        assert_eq!(
            host.apply_lookup(Err(LookupError::Silent(String::new())), &hold, at(900)),
            None
        );
        assert_eq!(host.apply_lookup(Err(LookupError::Gone), &hold, at(14)), Some(Vec::new()));
        host.apply_lookup(found(&["10.0.0.2"]), &hold, at(20));
        assert_eq!(
            host.apply_lookup(Err(LookupError::Refused(String::new())), &hold, at(21)),
            None
        );
        assert_eq!(
            host.apply_lookup(Err(LookupError::Refused(String::new())), &hold, at(26)),
            Some(Vec::new())
        );
    }
}
