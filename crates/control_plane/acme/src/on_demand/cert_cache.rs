//! The on-demand certificate cache: loaded certificates, denied domains and waiting handshakes.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tls::{Certificate, OnDemandLookupOutcome};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use util::table_budget::list_capacity;
use util::unix_seconds;

use super::cluster_sync::OnDemandEvent;
use super::lru::LruMap;
use super::negative_cache::NegativeCacheEntry;
use crate::environment;
use crate::storage::{CertificateFiles, DomainHash, IssuedCertificate};

/// The on-demand cache of one resolver. Handshakes on all threads lock it briefly.
pub(crate) struct OnDemandCache {
    pub(super) files: Arc<CertificateFiles>,
    /// How long a handshake waits for a certificate.
    wait_timeout: Duration,
    commands: mpsc::UnboundedSender<IssuerCommand>,
    /// The domains that routers list. Their certificates are ordered in advance.
    router_domains: Mutex<BTreeSet<String>>,
    state: Mutex<State>,
}

struct State {
    certificates: LruMap<Arc<Certificate>>,
    negative_cache: LruMap<NegativeCacheEntry>,
    waiters: HashMap<Arc<str>, Vec<Waiter>>,
    /// Waiting handshakes per domain, by client network.
    waiters_by_network: HashMap<IpAddr, Vec<(Arc<str>, usize)>>,
    waiter_count: usize,
}

/// A command for the on-demand issuer.
#[derive(Debug, PartialEq)]
pub(crate) enum IssuerCommand {
    /// A handshake is waiting for this domain.
    Client(Arc<str>),
    /// An operator requests one certificate for these domains.
    Order(Vec<String>),
    /// An operator deletes these domains.
    Forget(Vec<String>),
    /// An event from another node.
    PeerEvent(OnDemandEvent),
}

type Waiter = oneshot::Sender<Arc<Certificate>>;

/// The slot of a waiting handshake, released on drop.
struct WaiterGuard {
    on_demand_cache: Arc<OnDemandCache>,
    name: Arc<str>,
    network: IpAddr,
}

impl OnDemandCache {
    /// Creates a cache, and returns it with the receiver of its commands.
    pub(super) fn new(
        files: Arc<CertificateFiles>,
        wait_timeout: Duration,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<IssuerCommand>) {
        let (commands, wished) = mpsc::unbounded_channel();
        let state = State {
            certificates: LruMap::new(CERTIFICATES_MAX),
            negative_cache: LruMap::new(list_capacity(DENIALS_MAX, DENIAL_BYTES)),
            waiters: HashMap::new(),
            waiters_by_network: HashMap::new(),
            waiter_count: 0,
        };
        let (router_domains, state) = (Mutex::default(), Mutex::new(state));
        (Arc::new(Self { files, wait_timeout, commands, router_domains, state }), wished)
    }

    fn lock_state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks up the certificate for a handshake. `name` is already validated.
    pub(super) fn find(self: &Arc<Self>, name: &str, client: IpAddr) -> OnDemandLookupOutcome {
        if let Some(certificate) = self.get_cached(name) {
            return OnDemandLookupOutcome::Certificate(certificate);
        }
        let may_be_stored = self.files.may_contain(name);
        let mut state = self.lock_state();
        if !may_be_stored && state.active_denial(name).is_some() {
            return OnDemandLookupOutcome::Refused;
        }
        let network = client_network(client);
        let name: Arc<str> = name.into();
        if !state.reserve_waiter(&name, network) {
            return OnDemandLookupOutcome::Refused;
        }
        let (waiter, response) = oneshot::channel();
        let waiting = state.waiters.entry(Arc::clone(&name)).or_default();
        waiting.push(waiter);
        if waiting.len() == 1 {
            self.send_command(IssuerCommand::Client(Arc::clone(&name)));
        }
        drop(state);
        let ticket = WaiterGuard { on_demand_cache: Arc::clone(self), name, network };
        OnDemandLookupOutcome::Later(Box::pin(async move {
            // The receiver must drop before the ticket, even if the future is never polled, so that
            // the ticket removes this waiter.
            let mut response = response;
            let certificate = timeout(ticket.on_demand_cache.wait_timeout, &mut response).await;
            drop(response);
            drop(ticket);
            certificate.ok()?.ok()
        }))
    }

    pub(crate) fn send_command(&self, command: IssuerCommand) {
        if self.commands.send(command).is_err() {
            tracing::debug!("the on-demand issuer has stopped");
        }
    }

    pub(super) fn set_router_domains(&self, names: BTreeSet<String>) {
        *self.router_domains.lock().unwrap_or_else(PoisonError::into_inner) = names;
    }

    /// Returns `true` if a router lists `name`, directly or by wildcard.
    pub(super) fn is_router_domain(&self, name: &str) -> bool {
        let listed = self.router_domains.lock().unwrap_or_else(PoisonError::into_inner);
        let parent = name.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        listed.contains(name) || parent.is_some_and(|parent| listed.contains(&parent))
    }

    /// Like `find`, for a handshake that cannot wait.
    pub(super) fn find_without_waiting(&self, name: &str) -> OnDemandLookupOutcome {
        self.get_cached(name)
            .map_or(OnDemandLookupOutcome::Refused, OnDemandLookupOutcome::Certificate)
    }

    /// Records a visit, and returns the cached certificate unless it has expired.
    fn get_cached(&self, name: &str) -> Option<Arc<Certificate>> {
        self.files.record_access(name);
        let mut state = self.lock_state();
        let certificate = Arc::clone(state.certificates.get(name)?);
        if is_expired(&certificate) {
            state.certificates.remove(name);
            return None;
        }
        Some(certificate)
    }

    /// Returns `true` if a handshake is waiting for `name`.
    pub(super) fn has_waiters(&self, name: &str) -> bool {
        self.lock_state().waiters.contains_key(name)
    }

    /// Returns `true` if `name` is in the negative cache, and then fails its waiting handshakes.
    pub(super) fn fail_if_denied(&self, name: &str) -> bool {
        let mut state = self.lock_state();
        let is_refused = state.active_denial(name).is_some();
        if is_refused {
            state.waiters.remove(name);
        }
        is_refused
    }

    /// Caches the certificate for `name` and wakes its waiting handshakes.
    pub(super) fn insert_and_wake(&self, name: &str, certificate: &Arc<Certificate>) {
        let mut state = self.lock_state();
        state.negative_cache.remove(name);
        state.certificates.insert(name.into(), Arc::clone(certificate));
        for waiter in state.waiters.remove(name).into_iter().flatten() {
            let _ = waiter.send(Arc::clone(certificate));
        }
    }

    /// Loads and serves the stored certificate for `name`. Returns `false` if there is no valid
    /// one.
    pub(super) async fn load_stored(&self, name: &str) -> bool {
        if !self.files.may_contain(name) {
            return false;
        }
        let (disk, own) = (Arc::clone(&self.files), name.to_owned());
        let stored =
            environment::run_blocking(move || parse_issued(&disk.find(&own)?)).await.ok().flatten();
        let stored = stored.filter(|certificate| !is_expired(certificate));
        stored.inspect(|certificate| self.insert_and_wake(name, certificate)).is_some()
    }

    /// Loads the cached certificates again whose files another node or program has replaced.
    pub(super) async fn reload_replaced(&self) {
        if !self.files.index.take_has_replaced_file() {
            return;
        }
        let entry = |(name, it): (&Arc<str>, &Arc<Certificate>)| (Arc::clone(name), Arc::clone(it));
        let cached = Vec::from_iter(self.lock_state().certificates.iter().map(entry));
        for (name, certificate) in cached {
            let info = certificate.info();
            let stored =
                |name: &String| self.files.index.expires_at(&DomainHash::from_domain(name));
            if info.sans.iter().filter_map(stored).any(|end| i64::from(end) != info.not_after) {
                self.load_stored(&name).await;
            }
        }
    }

    /// Fails the waiting handshakes for `name`, and caches the denial so that later ones fail
    /// immediately.
    pub(super) fn deny(&self, name: &str, denial: NegativeCacheEntry) {
        let mut state = self.lock_state();
        state.negative_cache.insert(name.into(), denial);
        state.waiters.remove(name);
    }

    /// Removes `name` from the negative cache.
    pub(crate) fn clear_denial(&self, name: &str) {
        self.lock_state().negative_cache.remove(name);
    }

    /// Evicts `name` from both caches and fails its waiting handshakes.
    pub(super) fn evict(&self, name: &str) {
        let mut state = self.lock_state();
        state.negative_cache.remove(name);
        state.certificates.remove(name);
        state.waiters.remove(name);
    }

    /// Returns the cached denial for `name`, if any.
    pub(super) fn denial(&self, name: &str) -> Option<NegativeCacheEntry> {
        self.lock_state().active_denial(name).cloned()
    }

    /// Returns the number of denied domains and the number that await a retry.
    pub(super) fn denial_counts(&self) -> (usize, usize) {
        let (state, now) = (self.lock_state(), unix_seconds(environment::now()));
        let refusals = || state.negative_cache.iter().filter(|(_, refusal)| refusal.is_active(now));
        let refused = refusals().filter(|(_, refusal)| refusal.is_denial()).count();
        (refused, refusals().count() - refused)
    }

    /// Returns the unexpired entries of the negative cache.
    pub(super) fn denials(&self) -> Vec<(Arc<str>, NegativeCacheEntry)> {
        let (state, now) = (self.lock_state(), unix_seconds(environment::now()));
        let refused = state.negative_cache.iter().filter(|(_, refusal)| refusal.is_active(now));
        refused.map(|(name, refusal)| (Arc::clone(name), refusal.clone())).collect()
    }

    fn release_waiter(&self, name: &Arc<str>, network: IpAddr) {
        let mut state = self.lock_state();
        state.waiter_count -= 1;
        if let Some(names) = state.waiters_by_network.get_mut(&network) {
            if let Some(own) = names.iter_mut().find(|(known, _)| known == name) {
                own.1 -= 1;
            }
            names.retain(|(_, count)| *count > 0);
            if names.is_empty() {
                state.waiters_by_network.remove(&network);
            }
        }
        if let Some(waiting) = state.waiters.get_mut(name) {
            waiting.retain(|waiter| !waiter.is_closed());
            if waiting.is_empty() {
                state.waiters.remove(name);
            }
        }
    }
}

impl State {
    fn active_denial(&mut self, name: &str) -> Option<&NegativeCacheEntry> {
        let is_expired =
            !self.negative_cache.get(name)?.is_active(unix_seconds(environment::now()));
        if is_expired {
            self.negative_cache.remove(name);
        }
        self.negative_cache.get(name).map(|refusal| &*refusal)
    }

    /// Reserves a waiting slot, if one is free. The per-network limit stops a client that requests
    /// many domains from starving others.
    fn reserve_waiter(&mut self, name: &Arc<str>, network: IpAddr) -> bool {
        if self.waiter_count >= WAITERS_MAX {
            return false;
        }
        let names = self.waiters_by_network.entry(network).or_default();
        match names.iter().position(|(known, _)| known == name) {
            Some(place) => names[place].1 += 1,
            None if names.len() >= DOMAINS_PER_NETWORK_MAX => return false,
            None => names.push((Arc::clone(name), 1)),
        }
        self.waiter_count += 1;
        true
    }
}

impl Drop for WaiterGuard {
    fn drop(&mut self) {
        self.on_demand_cache.release_waiter(&self.name, self.network);
    }
}

/// Returns the network that counts as one client: the address for IPv4, the /64 for IPv6.
fn client_network(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

/// Parses an issued certificate for use in handshakes.
pub(super) fn parse_issued(issued: &IssuedCertificate) -> Option<Arc<Certificate>> {
    match Certificate::load(&issued.chain, &issued.key) {
        Ok(certificate) => Some(Arc::new(certificate)),
        Err(error) => {
            tracing::error!(%error, "failed to load the certificate for {}", issued.info.names.join(", "));
            None
        }
    }
}

/// Returns `true` if the certificate has expired.
pub(super) fn is_expired(certificate: &Certificate) -> bool {
    u64::try_from(certificate.info().not_after)
        .is_ok_and(|end| end <= unix_seconds(environment::now()))
}

const CERTIFICATES_MAX: usize = 10_000;
const DENIALS_MAX: usize = 100_000;
/// The memory of a denial with a long hostname.
const DENIAL_BYTES: usize = 320;
/// Maximum number of waiting handshakes.
const WAITERS_MAX: usize = 1000;
/// Maximum number of domains that one client network may wait for.
const DOMAINS_PER_NETWORK_MAX: usize = 20;

#[cfg(test)]
mod tests;
