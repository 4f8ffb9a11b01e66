//! DNS resolution for upstream hostnames.
//!
//! The data plane never resolves names: it reads addresses from the endpoints. They are set before
//! an endpoint is first published, if the resolver responds in time, and are refreshed
//! periodically. After a failed lookup, the last known addresses stay in use.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use routing::{Endpoint, HostnameResolver};
use storage::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::dns_refresh::refresh_periodically;
use crate::system_resolver::resolve_hostname;

/// Tracks the addresses of hostnames and the endpoints that use them.
#[derive(Default)]
pub(crate) struct UpstreamResolver {
    hosts: Mutex<HashMap<Arc<str>, Host>>,
}

#[derive(Default)]
struct Host {
    endpoints: Vec<Arc<Endpoint>>,
    /// The last successful result, in the resolver's order.
    addresses: Vec<IpAddr>,
    /// The error of the last lookup, if it failed.
    last_error: Option<String>,
    /// Whether a wait for a lookup has timed out since the last success.
    has_timed_out: bool,
    /// When the hostname was last resolved.
    last_lookup_at: Option<Instant>,
    /// Closes when the lookup in flight completes.
    pending_lookup: Option<watch::Receiver<()>>,
}

/// Resolves hostnames for new connections, on the control plane's threads.
struct OnDemandLookup {
    resolver: Arc<UpstreamResolver>,
    runtime: Handle,
}

impl HostnameResolver for OnDemandLookup {
    fn resolve<'a>(&'a self, host: &'a str, again: bool) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some((mut answered, patience)) = self.start_lookup(host, again) else { return };
            if tokio::time::timeout(patience, answered.changed()).await.is_err()
                && let Some(host) = self.resolver.lock().get_mut(host)
            {
                host.has_timed_out = true;
            }
        })
    }
}

impl OnDemandLookup {
    /// Starts a lookup unless one is in flight. Returns the completion channel and a timeout, or
    /// `None` to use the cached addresses. A DNS outage does not delay connections to servers with
    /// known addresses.
    fn start_lookup(&self, name: &str, is_retry: bool) -> Option<(watch::Receiver<()>, Duration)> {
        let mut hosts = self.resolver.lock();
        let host = hosts.get_mut(name)?;
        let fresh = if is_retry { RETRY_CACHE_TTL } else { CACHE_TTL };
        let asking = match host.pending_lookup.clone().filter(|asking| asking.has_changed().is_ok())
        {
            Some(asking) => asking,
            None if host
                .last_lookup_at
                .is_some_and(|looked_up_at| looked_up_at.elapsed() < fresh) =>
            {
                return None;
            }
            None => {
                let (answered, asking) = watch::channel(());
                host.pending_lookup = Some(asking.clone());
                let (resolver, name) = (Arc::clone(&self.resolver), name.to_owned());
                self.runtime.spawn(tasks::boxed(async move {
                    resolver.resolve(&name).await;
                    drop(answered);
                }));
                asking
            }
        };
        match host.addresses.is_empty() {
            true => Some((asking, LOOKUP_TIMEOUT)),
            false if host.has_timed_out || host.last_error.is_some() => None,
            false => Some((asking, CACHED_LOOKUP_TIMEOUT)),
        }
    }
}

impl UpstreamResolver {
    /// Registers the endpoints of the next snapshot. Resolves new hostnames concurrently and waits
    /// up to `timeout`; later results are still applied.
    pub(crate) async fn register_endpoints(
        self: &Arc<Self>,
        endpoints: &[Arc<Endpoint>],
        timeout: Duration,
    ) {
        for endpoint in endpoints.iter().filter(|endpoint| endpoint.hostname().is_some()) {
            endpoint.set_resolver(|| {
                let (resolver, runtime) = (Arc::clone(self), Handle::current());
                Arc::new(OnDemandLookup { resolver, runtime })
            });
        }
        let unknown = self.replace_endpoints(endpoints);
        let lookups: Vec<_> = unknown
            .into_iter()
            .map(|host| {
                let resolver = Arc::clone(self);
                tasks::spawn(async move { resolver.resolve(&host).await })
            })
            .collect();
        let all = async {
            for lookup in lookups {
                let _ = lookup.await;
            }
        };
        let _ = tokio::time::timeout(timeout, all).await;
    }

    /// Resolves all hostnames periodically, forever.
    pub(crate) async fn run_refresh_loop(self: Arc<Self>) {
        let hostnames = || self.lock().keys().cloned().collect();
        let look_up = |hostname: Arc<str>| {
            let resolver = Arc::clone(&self);
            async move { resolver.resolve(&hostname).await }
        };
        refresh_periodically(REFRESH_INTERVAL, CONCURRENT_MAX, hostnames, look_up).await;
    }

    /// Replaces the set of endpoints, and returns the new hostnames.
    fn replace_endpoints(&self, endpoints: &[Arc<Endpoint>]) -> Vec<Arc<str>> {
        let mut hosts = self.lock();
        let mut before = std::mem::take(&mut *hosts);
        let mut unknown = Vec::new();
        for endpoint in endpoints.iter().filter(|endpoint| endpoint.hostname().is_some()) {
            let host = hosts.entry(Arc::clone(&endpoint.host)).or_insert_with(|| {
                let known = before.remove(&endpoint.host);
                if known.is_none() {
                    unknown.push(Arc::clone(&endpoint.host));
                }
                Host { endpoints: Vec::new(), ..known.unwrap_or_default() }
            });
            host.endpoints.push(Arc::clone(endpoint));
            if endpoint.addresses.load().is_empty() && !host.addresses.is_empty() {
                endpoint.set_addresses(&host.addresses);
            }
        }
        unknown
    }

    async fn resolve(&self, host: &str) {
        match resolve_hostname(host).await {
            Ok(addresses) if addresses.is_empty() => self.record_unknown_hostname(host),
            Ok(mut addresses) => {
                let mut seen = BTreeSet::new();
                addresses.retain(|address| seen.insert(*address));
                self.record_success(host, addresses);
            }
            Err(error) => self.record_failure(host, error.to_string()),
        }
    }

    fn record_success(&self, name: &str, addresses: Vec<IpAddr>) {
        let mut hosts = self.lock();
        let Some(host) = hosts.get_mut(name) else { return };
        host.last_lookup_at = Some(Instant::now());
        host.has_timed_out = false;
        let had_failed = host.last_error.take().is_some();
        // Resolvers rotate the order of records.
        let sorted = |addresses: &[IpAddr]| addresses.iter().copied().collect::<BTreeSet<_>>();
        if sorted(&host.addresses) == sorted(&addresses) {
            if had_failed {
                tracing::info!(host = name, "hostname resolves again");
            }
            return;
        }
        if !host.addresses.is_empty() || had_failed {
            tracing::info!(host = name, ?addresses, before = ?host.addresses, "addresses changed");
        } else {
            tracing::debug!(host = name, ?addresses, "hostname resolved");
        }
        for endpoint in &host.endpoints {
            endpoint.set_addresses(&addresses);
        }
        host.addresses = addresses;
    }

    fn record_unknown_hostname(&self, name: &str) {
        if let Some(host) = self.lock().get_mut(name).filter(|host| !host.addresses.is_empty()) {
            // The addresses may have been reassigned.
            host.addresses.clear();
            host.endpoints.iter().for_each(|endpoint| endpoint.set_addresses(&[]));
        }
        self.record_failure(name, "unknown hostname".to_owned());
    }

    fn record_failure(&self, name: &str, error: String) {
        let mut hosts = self.lock();
        let Some(host) = hosts.get_mut(name) else { return };
        host.last_lookup_at = Some(Instant::now());
        if host.last_error.is_none() {
            let kept = host.addresses.len();
            tracing::warn!(host = name, error, kept, "failed to resolve hostname");
        }
        host.last_error = Some(error);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, Host>> {
        // No code that can panic runs while the lock is held.
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How long a result is cached for new connections. Container addresses change within seconds.
const CACHE_TTL: Duration = Duration::from_secs(1);
/// The cache time after a failed connection, so that a dead server does not cause a lookup per
/// request.
const RETRY_CACHE_TTL: Duration = Duration::from_millis(100);
/// How long a new connection waits for a lookup if cached addresses exist.
const CACHED_LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout without cached addresses. If one of its two queries gets no response, the system
/// resolver waits twice for five seconds and then returns the other result.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(12);
const CONCURRENT_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use balance::HealthState;

    use super::*;

    fn endpoint(host: &str, port: u16) -> Arc<Endpoint> {
        Arc::new(Endpoint::new(host, port, false, HealthState::default()))
    }

    /// Expects these addresses.
    fn check(endpoint: &Endpoint, expected: &[&str]) {
        let addresses: Vec<_> = endpoint.addresses.load().iter().map(ToString::to_string).collect();
        assert_eq!(addresses, expected);
    }

    fn ips(texts: &[&str]) -> Vec<IpAddr> {
        texts.iter().map(|text| text.parse().expect("an address")).collect()
    }

    #[tokio::test]
    async fn registering_an_upstream_resolves_its_hostname_immediately() {
        let resolver = Arc::new(UpstreamResolver::default());
        let endpoint = endpoint("localhost", 81);
        resolver.register_endpoints(&[Arc::clone(&endpoint)], Duration::from_secs(60)).await;
        let addresses = endpoint.addresses.load();
        assert!(addresses.iter().all(|address| address.ip().is_loopback()));
        assert!(addresses.iter().all(|address| address.port() == 81));
        assert!(!addresses.is_empty());
    }

    #[test]
    fn lookup_failure_keeps_addresses_but_nxdomain_clears_them() {
        let resolver = UpstreamResolver::default();
        let first = endpoint("app", 80);
        assert_eq!(resolver.replace_endpoints(&[Arc::clone(&first)]), ["app".into()]);
        resolver.record_success("app", ips(&["10.0.0.2", "10.0.0.1"]));
        check(&first, &["10.0.0.2:80", "10.0.0.1:80"]);
        resolver.record_success("app", ips(&["10.0.0.1", "10.0.0.2"]));
        check(&first, &["10.0.0.2:80", "10.0.0.1:80"]);
        resolver.record_failure("app", "no answer".to_owned());
        check(&first, &["10.0.0.2:80", "10.0.0.1:80"]);
        resolver.record_unknown_hostname("app");
        check(&first, &[]);
        resolver.record_success("app", ips(&["10.0.0.3"]));
        check(&first, &["10.0.0.3:80"]);
    }

    #[tokio::test]
    async fn dns_outage_does_not_delay_hosts_with_cached_addresses() {
        let resolver = Arc::new(UpstreamResolver::default());
        resolver.replace_endpoints(&[endpoint("localhost", 80)]);
        let names = OnDemandLookup { resolver: Arc::clone(&resolver), runtime: Handle::current() };
        let patience = || {
            if let Some(host) = resolver.lock().get_mut("localhost") {
                (host.last_lookup_at, host.pending_lookup) = (None, None);
            }
            names.start_lookup("localhost", false).map(|(_, patience)| patience)
        };
        assert_eq!(patience(), Some(LOOKUP_TIMEOUT));
        resolver.record_success("localhost", ips(&["127.0.0.1"]));
        assert_eq!(patience(), Some(CACHED_LOOKUP_TIMEOUT));
        resolver.record_failure("localhost", "no answer".to_owned());
        assert_eq!(patience(), None);
    }

    #[test]
    fn new_endpoint_reuses_cached_addresses_of_its_host() {
        let resolver = UpstreamResolver::default();
        resolver.replace_endpoints(&[endpoint("app", 80)]);
        resolver.record_success("app", ips(&["10.0.0.1"]));
        let second = endpoint("app", 90);
        assert!(resolver.replace_endpoints(&[Arc::clone(&second)]).is_empty());
        check(&second, &["10.0.0.1:90"]);
    }

    #[test]
    fn ip_addresses_are_not_resolved() {
        let resolver = UpstreamResolver::default();
        assert!(
            resolver
                .replace_endpoints(&[endpoint("127.0.0.1", 80), endpoint("::1", 80)])
                .is_empty()
        );
    }
}
