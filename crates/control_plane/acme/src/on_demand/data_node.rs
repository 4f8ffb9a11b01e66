//! On-demand TLS on a data node. Control nodes check permission, order and renew. The data node
//! stores what it receives, so known domains work while no control node responds.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use storage::BoxFuture;
use tls::OnDemandLookupOutcome;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use util::{hex, unix_seconds};

use super::cert_cache::IssuerCommand;
use super::negative_cache::{DenialReason, NegativeCacheEntry};
use super::{OnDemandCache, OnDemandCaches, normalize_server_name};
use crate::environment;
use crate::storage::{CertificateFiles, DomainHash};

/// The on-demand caches of a data node, by resolver.
pub struct DataNodeOnDemandCaches {
    directory: PathBuf,
    fetch_fn: FetchCertificateFn,
    cert_caches: RwLock<HashMap<String, Arc<OnDemandCache>>>,
    runtime: Handle,
}

/// Requests a certificate from a control node. Yields `None` if there is none or no control node
/// responds.
pub type FetchCertificateFn =
    Arc<dyn Fn(String) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// Fetches certificates from control nodes for one cache.
struct CertificateFetcher {
    fetch_fn: FetchCertificateFn,
    /// The resolver name, hex-encoded.
    resolver_hex: String,
    permits: Semaphore,
}

impl DataNodeOnDemandCaches {
    /// Creates the caches, which store certificates in `directory`. Must be called within a Tokio
    /// runtime.
    #[must_use]
    pub fn new(directory: PathBuf, fetch_fn: FetchCertificateFn) -> Self {
        Self { directory, fetch_fn, cert_caches: RwLock::default(), runtime: Handle::current() }
    }

    /// Sets the resolvers that have on-demand TLS.
    pub fn set_resolvers(&self, resolvers: &[String]) {
        let mut cert_caches = self.cert_caches.write().unwrap_or_else(PoisonError::into_inner);
        cert_caches.retain(|name, _| resolvers.contains(name));
        for name in resolvers {
            cert_caches.entry(name.clone()).or_insert_with(|| self.open_cache(name));
        }
    }

    fn open_cache(&self, resolver: &str) -> Arc<OnDemandCache> {
        let resolver = hex::encode(resolver.as_bytes());
        let disk = Arc::new(CertificateFiles::open(&self.directory.join(&resolver)));
        let (on_demand_cache, commands) = OnDemandCache::new(disk, WAIT_TIMEOUT);
        let (fetch_fn, permits) = (Arc::clone(&self.fetch_fn), Semaphore::new(CONCURRENT_MAX));
        let errands = Arc::new(CertificateFetcher { fetch_fn, resolver_hex: resolver, permits });
        self.runtime.spawn(tasks::boxed(errands.run(Arc::downgrade(&on_demand_cache), commands)));
        on_demand_cache
    }

    fn on_demand_cache(
        &self,
        resolver: &str,
        server_name: &str,
    ) -> Option<(Arc<OnDemandCache>, String)> {
        let cert_caches = self.cert_caches.read().unwrap_or_else(PoisonError::into_inner);
        Some((Arc::clone(cert_caches.get(resolver)?), normalize_server_name(server_name)?))
    }
}

impl tls::OnDemandCertificates for DataNodeOnDemandCaches {
    fn is_enabled(&self) -> bool {
        !self.cert_caches.read().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    fn find(&self, resolver: &str, server_name: &str, client: IpAddr) -> OnDemandLookupOutcome {
        let found = self.on_demand_cache(resolver, server_name);
        found.map_or(OnDemandLookupOutcome::Usual, |(on_demand_cache, name)| {
            on_demand_cache.find(&name, client)
        })
    }

    fn find_without_waiting(&self, resolver: &str, server_name: &str) -> OnDemandLookupOutcome {
        let found = self.on_demand_cache(resolver, server_name);
        found.map_or(OnDemandLookupOutcome::Usual, |(on_demand_cache, name)| {
            on_demand_cache.find_without_waiting(&name)
        })
    }
}

impl CertificateFetcher {
    /// Serves a cache until it is dropped.
    async fn run(
        self: Arc<Self>,
        on_demand_cache: Weak<OnDemandCache>,
        mut commands: mpsc::UnboundedReceiver<IssuerCommand>,
    ) {
        let serve = async {
            while let Some((command, cache)) = commands.recv().await.zip(on_demand_cache.upgrade())
            {
                if let IssuerCommand::Client(name) = command {
                    let fetcher = Arc::clone(&self);
                    tasks::spawn(async move { fetcher.serve_waiters(&cache, &name).await });
                }
            }
        };
        let maintain = async {
            // The first pass is soon, because a node may never run for an hour.
            sleep(FIRST_MAINTENANCE_DELAY).await;
            while let Some(cache) = on_demand_cache.upgrade() {
                self.fetch_renewals(cache).await;
                sleep(MAINTENANCE_INTERVAL).await;
            }
        };
        tokio::select! {
            () = serve => {}
            () = maintain => {}
        }
    }

    /// Obtains the certificate for the handshakes that wait for `name`.
    async fn serve_waiters(&self, on_demand_cache: &Arc<OnDemandCache>, name: &str) {
        if on_demand_cache.load_stored(name).await || on_demand_cache.fail_if_denied(name) {
            return;
        }
        let Ok(_place) = self.permits.acquire().await else { return };
        if !on_demand_cache.has_waiters(name) {
            return;
        }
        self.fetch(on_demand_cache, name).await;
        if !on_demand_cache.load_stored(name).await {
            // The control node caches the actual reason and its TTL.
            on_demand_cache.deny(name, NegativeCacheEntry::new(DenialReason::Silence));
        }
    }

    async fn fetch(&self, on_demand_cache: &OnDemandCache, name: &str) {
        let request = (self.fetch_fn)(format!("{}/{name}", self.resolver_hex));
        let found = timeout(WAIT_TIMEOUT * 2, request).await.ok().flatten();
        let (disk, spot) = (Arc::clone(&on_demand_cache.files), DomainHash::from_domain(name));
        let take = move || found.and_then(|bytes| disk.import(&spot, &bytes));
        let _ = environment::run_blocking(take).await;
    }

    /// Fetches the renewed versions of certificates that are due.
    /// Control nodes count each request as a visit.
    async fn fetch_renewals(&self, on_demand_cache: Arc<OnDemandCache>) {
        let disk = Arc::clone(&on_demand_cache.files);
        let due = environment::run_blocking(move || {
            disk.index.refresh();
            disk.remove_expired();
            disk.write_unsaved();
            disk.index.persist();
            let mut names = BTreeSet::new();
            let now = unix_seconds(environment::now());
            for _ in 0..BATCHES_MAX {
                let due = disk.take_due_renewals(BATCH_SIZE, MAINTENANCE_INTERVAL / 2);
                names.extend(due.into_iter().flat_map(|(_, issued)| issued.info.names));
                if disk.index.next_renewal_at(now) > now {
                    break;
                }
            }
            names
        });
        for name in due.await.unwrap_or_default() {
            self.fetch(&on_demand_cache, &name).await;
            on_demand_cache.load_stored(&name).await;
        }
    }
}

impl OnDemandCaches {
    /// Returns the certificate that a data node requests, waiting for issuance if necessary.
    pub async fn serve_data_node(&self, request: &str) -> Option<Vec<u8>> {
        let (resolver, name) = request.split_once('/')?;
        let (_, on_demand_cache) =
            self.snapshot().into_iter().find(|(own, _)| hex::encode(own.as_bytes()) == resolver)?;
        let name = normalize_server_name(name)?;
        // The data node has already applied the per-client limit, so each domain counts as its own
        // client here.
        let [client, ..] = DomainHash::from_domain(&name).u128_pair();
        match on_demand_cache.find(&name, Ipv6Addr::from(client).into()) {
            OnDemandLookupOutcome::Certificate(_) => {}
            OnDemandLookupOutcome::Later(later) => _ = later.await?,
            OnDemandLookupOutcome::Usual | OnDemandLookupOutcome::Refused => return None,
        }
        environment::run_blocking(move || on_demand_cache.files.export(&name)).await.ok().flatten()
    }
}

/// The longest that control nodes let a handshake wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum concurrent requests. Each uses its own connection to a control node.
const CONCURRENT_MAX: usize = 16;
/// A pass reads the due certificates in batches, and keeps only their names.
const BATCH_SIZE: usize = 1000;
const BATCHES_MAX: usize = 100;
const FIRST_MAINTENANCE_DELAY: Duration = Duration::from_secs(60);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60 * 60);
