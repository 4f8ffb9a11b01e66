//! On-demand issuance for one resolver: checks the disk, queries the `ask` endpoint and queues
//! orders.

mod maintenance;

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use config::static_config::OnDemand;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, mpsc};

use super::ari::AriSchedule;
use super::cert_cache::{IssuerCommand, parse_issued};
use super::cluster_sync::OnDemandEventKind;
use super::negative_cache::{DenialReason, NegativeCacheEntry};
use super::order_queue::{OrderQueue, QueuedOrder};
use super::{
    DomainPreflight, OnDemandCache, OnDemandEvent, OnDemandReplicator, OrderRateLimiter,
    PermissionClient, PermissionDecision,
};
use crate::acme_client::AcmeError;
use crate::cluster_handles::CertReplicationHandles;
use crate::environment;
use crate::required_domains::RequestedDomains;
use crate::schedule::{OrderDelay, OrderState};
use crate::storage::{CertificateFiles, DomainHash, IssuedCertificate};
use crate::x509_and_csr::covers;

/// The on-demand issuer of one resolver.
pub(crate) struct OnDemandIssuer {
    resolver: String,
    pub(super) settings: OnDemand,
    pub(crate) on_demand_cache: Arc<OnDemandCache>,
    commands: RefCell<Option<mpsc::UnboundedReceiver<IssuerCommand>>>,
    pub(super) permission_client: Option<PermissionClient>,
    /// `None` without a cluster.
    replicator: Option<OnDemandReplicator>,
    /// `None` with DNS-01, which does not need the domain to point here.
    preflight: Option<DomainPreflight>,
    orders: OrderQueue,
    pub(crate) rate_limiter: OrderRateLimiter,
    ari_schedule: Arc<Mutex<AriSchedule>>,
    /// Certificates that await an ARI request.
    pending_ari: RefCell<Vec<(DomainHash, IssuedCertificate)>>,
    /// Notified when an order is queued.
    order_queued: Rc<Notify>,
    /// Notified when the renewal schedule changes.
    schedule_changed: Notify,
}

/// The kind of task that finished.
enum FinishedTask {
    Maintenance,
    PeerEvent,
    /// A lookup of this domain.
    Lookup(Arc<str>),
}

impl OnDemandIssuer {
    /// # Errors
    /// Fails if `ask` is not a valid URL.
    pub(crate) fn new(
        resolver: &str,
        settings: &OnDemand,
        disk: &Arc<CertificateFiles>,
        preflight: Option<DomainPreflight>,
        handles: Option<&CertReplicationHandles>,
        changed: &Rc<Notify>,
    ) -> Result<Self, String> {
        let questions = (!settings.ask.is_empty()).then(|| PermissionClient::new(&settings.ask));
        let questions = questions.transpose().map_err(|error| format!("onDemand.ask: {error}"))?;
        let (on_demand_cache, commands) =
            OnDemandCache::new(Arc::clone(disk), settings.wait.as_std());
        Ok(Self {
            resolver: resolver.to_owned(),
            settings: settings.clone(),
            on_demand_cache,
            commands: RefCell::new(Some(commands)),
            permission_client: questions,
            preflight,
            rate_limiter: OrderRateLimiter::new(resolver, settings.new_per_hour, handles.cloned()),
            replicator: handles.map(|handles| OnDemandReplicator::new(handles, resolver)),
            ari_schedule: Arc::default(),
            pending_ari: RefCell::default(),
            orders: OrderQueue::default(),
            order_queued: Rc::clone(changed),
            schedule_changed: Notify::new(),
        })
    }

    /// Processes commands from the cache. Runs forever.
    pub(crate) async fn run(self: Rc<Self>) {
        let Some(mut commands) = self.commands.take() else { return };
        let mut tasks: FuturesUnordered<LocalBoxFuture<'static, FinishedTask>> =
            FuturesUnordered::new();
        // Single-flight: one task per domain, however many handshakes wait.
        let mut busy: HashSet<Arc<str>> = HashSet::new();
        tasks.push(Box::pin(Rc::clone(&self).run_maintenance()));
        let begin = |name: Arc<str>| {
            let issuer = Rc::clone(&self);
            Box::pin(async move {
                issuer.serve_waiters(&name).await;
                FinishedTask::Lookup(name)
            })
        };
        loop {
            tokio::select! {
                Some(command) = commands.recv() => match command {
                    IssuerCommand::Client(name) => if busy.insert(Arc::clone(&name)) {
                        tasks.push(begin(name));
                    },
                    IssuerCommand::Order(names) => {
                        names.iter().for_each(|name| self.on_demand_cache.clear_denial(name));
                        if !self.has_stored_certificate(&names) {
                            self.announce_order(&names, None);
                            self.queue_order(names, None);
                        }
                    }
                    IssuerCommand::Forget(names) => {
                        self.orders.remove(&names);
                        self.announce(OnDemandEventKind::Forgotten, &names);
                    }
                    IssuerCommand::PeerEvent(event) => tasks.push(Box::pin(Rc::clone(&self).handle_peer_event(event))),
                },
                Some(done) = tasks.next() => match done {
                    FinishedTask::Maintenance => tasks.push(Box::pin(Rc::clone(&self).run_maintenance())),
                    FinishedTask::PeerEvent => {}
                    // A client arrived after the lookup was abandoned.
                    FinishedTask::Lookup(name) if self.on_demand_cache.has_waiters(&name) && !self.orders.contains(&name) => {
                        tasks.push(begin(name));
                    }
                    FinishedTask::Lookup(name) => {
                        busy.remove(&name);
                    }
                },
            }
        }
    }

    /// Resolves a domain for the waiting handshakes: serves a certificate, denies the domain or
    /// queues an order.
    async fn serve_waiters(&self, name: &Arc<str>) {
        // Check the disk first, so that known domains work while the `ask` endpoint is down.
        if self.on_demand_cache.load_stored(name).await || self.on_demand_cache.fail_if_denied(name)
        {
            return;
        }
        let deadline = Some(self.client_deadline());
        if let Some(names) = self.orders.extend_deadline(&[name.to_string()], deadline) {
            // The responsible node may have dropped the order.
            return self.announce_order(&names, deadline);
        }
        if let Some(replicator) = &self.replicator {
            replicator.fetch(&self.on_demand_cache.files, DomainHash::from_domain(name)).await;
            if self.on_demand_cache.load_stored(name).await {
                return;
            }
        }
        let names =
            match self.check_permission(name, || self.on_demand_cache.has_waiters(name)).await {
                None => return,
                Some(Ok(listed)) => listed.unwrap_or_else(|| vec![name.to_string()]),
                Some(Err(why)) => {
                    return self.on_demand_cache.deny(name, NegativeCacheEntry::new(why));
                }
            };
        let Some(names) = self.filter_reachable(name, names).await else { return };
        match self.orders.is_full() {
            false => {
                let deadline = Some(self.client_deadline());
                self.announce_order(&names, deadline);
                self.enqueue(QueuedOrder::new(names, None, deadline));
            }
            true => self.on_demand_cache.deny(name, NegativeCacheEntry::new(DenialReason::Silence)),
        }
    }

    /// Handles an event from another node.
    async fn handle_peer_event(self: Rc<Self>, event: OnDemandEvent) -> FinishedTask {
        let OnDemandEvent { what, names, is_for_client, .. } = event;
        match (what, &self.replicator) {
            (OnDemandEventKind::Wanted, _) => {
                let deadline = is_for_client.then(|| self.client_deadline());
                if self.orders.extend_deadline(&names, deadline).is_none()
                    && !self.has_stored_certificate(&names)
                {
                    self.enqueue(QueuedOrder::new(names, None, deadline));
                }
            }
            (OnDemandEventKind::Issued, Some(replicator)) => {
                for name in &names {
                    replicator
                        .fetch(&self.on_demand_cache.files, DomainHash::from_domain(name))
                        .await;
                }
                self.orders.remove_covered(&names);
                for name in &names {
                    self.on_demand_cache.load_stored(name).await;
                }
            }
            (OnDemandEventKind::Issued, None) => {}
            (OnDemandEventKind::Forgotten, _) => {
                for name in &names {
                    if let Err(error) = self.on_demand_cache.files.remove(name) {
                        tracing::error!(%error, "failed to delete a stored certificate");
                    }
                    self.on_demand_cache.evict(name);
                }
                self.orders.remove(&names);
            }
        }
        FinishedTask::PeerEvent
    }

    fn announce(&self, kind: OnDemandEventKind, names: &[String]) {
        self.replicator.iter().for_each(|replicator| replicator.announce(kind, names));
    }

    /// Filters out domains that would fail validation. Returns `None` if `name` itself does not
    /// point here.
    async fn filter_reachable(&self, name: &str, names: Vec<String>) -> Option<Vec<String>> {
        let Some(preflight) = &self.preflight else { return Some(names) };
        let mut leading = Vec::new();
        for listed in names {
            match preflight.check(&listed).await {
                Ok(()) => leading.push(listed),
                Err(addresses) if listed == name => {
                    self.on_demand_cache
                        .deny(name, NegativeCacheEntry::new(DenialReason::Elsewhere(addresses)));
                    return None;
                }
                Err(_) => {}
            }
        }
        Some(leading)
    }

    /// Checks whether `name` is allowed, and returns the domains of its certificate if the `ask`
    /// endpoint lists them. Returns `None` if the result is obsolete.
    async fn check_permission(
        &self,
        name: &str,
        is_needed: impl Fn() -> bool,
    ) -> Option<Result<Option<Vec<String>>, DenialReason>> {
        let questions = match &self.permission_client {
            _ if covers(&self.settings.names, name) => return Some(Ok(None)),
            None => return Some(Err(DenialReason::Unlisted)),
            Some(questions) => questions,
        };
        Some(match questions.check(name, is_needed).await? {
            PermissionDecision::Allowed(names) => Ok(names),
            PermissionDecision::Denied(status) => Err(DenialReason::Status(status)),
            PermissionDecision::Unavailable(why) => {
                questions.log_failure(&self.resolver, &why);
                Err(DenialReason::Silence)
            }
        })
    }

    /// Queues an order on the other nodes. The responsible node places it.
    fn announce_order(&self, names: &[String], deadline: Option<SystemTime>) {
        self.replicator.iter().for_each(|others| others.announce_order(names, deadline));
    }

    /// Queues an order that does not depend on a client.
    pub(crate) fn queue_order(&self, names: Vec<String>, replaces: Option<IssuedCertificate>) {
        self.enqueue(QueuedOrder::new(names, replaces, None));
    }

    fn enqueue(&self, order: QueuedOrder) {
        self.orders.push(order);
        self.order_queued.notify_one();
    }

    /// Returns when a handshake that starts now stops waiting.
    fn client_deadline(&self) -> SystemTime {
        environment::now() + self.settings.wait.as_std().max(WAIT_MIN)
    }

    /// Drops a client's order if it cannot start before `start` and no client waits that long.
    /// Otherwise invented hostnames would take every certificate that a rate limit frees. Returns
    /// `true` if it did.
    pub(crate) fn abandon_if_late(
        &self,
        names: &[String],
        start: SystemTime,
        why: Option<&OrderDelay>,
    ) -> bool {
        let Some(mut deadline) = self.orders.deadline(names) else { return false };
        if names.iter().any(|name| self.on_demand_cache.has_waiters(name)) {
            deadline = self.client_deadline();
        }
        if start <= deadline {
            return false;
        }
        self.orders.remove(names);
        self.record_validation(names, false);
        why.into_iter().for_each(|why| self.deny_until(names, why, start));
        true
    }

    fn deny_until(&self, names: &[String], why: &OrderDelay, until: SystemTime) {
        for name in names {
            let why = DenialReason::Failed(Box::new(why.clone()));
            self.on_demand_cache.deny(name, NegativeCacheEntry::until(why, until));
        }
    }

    /// Returns `true` if a stored, unexpired certificate covers all of `names`.
    fn has_stored_certificate(&self, names: &[String]) -> bool {
        let stored = names.first().and_then(|name| self.on_demand_cache.files.find(name));
        stored.is_some_and(|stored| {
            let has_name = |name: &String| covers(&stored.info.names, name);
            stored.info.not_after > environment::now() && names.iter().all(has_name)
        })
    }

    /// Returns the queued orders and the certificates they renew. `router_domains` has the domains
    /// of routers.
    pub(crate) fn pending_orders(
        &self,
        router_domains: BTreeSet<String>,
    ) -> (Vec<RequestedDomains>, Vec<IssuedCertificate>) {
        self.on_demand_cache.set_router_domains(router_domains);
        self.orders.pending_orders()
    }

    /// Returns `true` if an order is on demand rather than for a router.
    pub(crate) fn is_on_demand(&self, names: &[String]) -> bool {
        names
            .iter()
            .all(|name| !self.on_demand_cache.is_router_domain(name) && self.orders.contains(name))
    }

    /// Serves a newly issued certificate to clients. `ordered` has the domains as they were
    /// ordered.
    pub(crate) fn on_issued(&self, ordered: &[String], issued: &IssuedCertificate) {
        let names = &issued.info.names;
        self.orders.remove_covered(names);
        self.record_validation(names, true);
        if let Some(certificate) = parse_issued(issued) {
            names.iter().for_each(|name| self.on_demand_cache.insert_and_wake(name, &certificate));
        }
        self.wake_maintenance();
        self.announce(OnDemandEventKind::Issued, ordered);
    }

    fn record_validation(&self, names: &[String], is_here: bool) {
        let preflight = self.preflight.iter();
        preflight.for_each(|preflight| {
            names.iter().for_each(|name| preflight.record_validation(name, is_here))
        });
    }

    /// Records a failed order. If the CA rejected it, the next client starts a new one after the
    /// backoff.
    pub(crate) fn on_failed(&self, names: &[String], error: &AcmeError, order_state: &OrderState) {
        if self.orders.has_renewal(names) {
            return;
        }
        if matches!(error, AcmeError::Refused { .. }) {
            self.record_validation(names, false);
            self.orders.remove(names);
        }
        if let AcmeError::RateLimited { reason, .. } = error {
            self.rate_limiter.pause_domain(names, reason, order_state.due_at(), environment::now());
        }
        if order_state.due_at() > self.client_deadline() {
            self.deny_until(names, &order_state.delay(), order_state.due_at());
        }
    }
}

/// Time to start an order if handshakes do not wait.
const WAIT_MIN: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
