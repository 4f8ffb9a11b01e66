//! The maintenance of stored on-demand certificates: renewals, ARI and removal.

use std::rc::Rc;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::timeout;
use util::unix_seconds;

use super::{FinishedTask, OnDemandIssuer};
use crate::environment;
use crate::on_demand::ari::AriSchedule;
use crate::on_demand::negative_cache::DenialReason;
use crate::schedule::default_renewal_time;
use crate::storage::{DomainHash, IssuedCertificate};

impl OnDemandIssuer {
    /// Fetches missing certificates from other nodes.
    pub(crate) async fn catch_up(&self) {
        if let Some(replicator) = &self.replicator {
            replicator.catch_up(&self.on_demand_cache.files).await;
        }
    }

    /// Runs one maintenance pass over the stored certificates, then sleeps.
    pub(super) async fn run_maintenance(self: Rc<Self>) -> FinishedTask {
        self.catch_up().await;
        let (disk, ahead) =
            (Arc::clone(&self.on_demand_cache.files), Arc::clone(&self.ari_schedule));
        let room = self.orders.renewal_room();
        let due = environment::run_blocking(move || {
            disk.index.refresh();
            disk.remove_expired();
            disk.write_unsaved();
            disk.index.persist();
            let now = environment::now();
            let batch =
                ahead.lock().unwrap_or_else(PoisonError::into_inner).next_batch(&disk.index, now);
            let read =
                |domain_hash: DomainHash| Some((domain_hash, disk.read_by_hash(&domain_hash)?));
            let looked_at: Vec<_> = batch.into_iter().filter_map(read).collect();
            let due = disk.take_due_renewals(room, RECHECK_INTERVAL);
            (due, disk.index.next_renewal_at(unix_seconds(now)), looked_at)
        });
        let (due, next, mut looked_at) = due.await.unwrap_or_default();
        let now = environment::now();
        // Near the renewal all nodes poll, so that they agree on when it is due.
        looked_at.retain(|(_, issued)| {
            self.is_responsible(&issued.info.names)
                || default_renewal_time(&issued.info) < now + ALL_NODES_POLL_WINDOW
        });
        if !looked_at.is_empty() {
            self.pending_ari.borrow_mut().append(&mut looked_at);
            self.order_queued.notify_one();
        }
        self.orders.remove_expired(now);
        let renew = |(domain_hash, issued)| self.renew(domain_hash, issued);
        stream::iter(due).for_each_concurrent(CONCURRENT_ASKS_MAX, renew).await;
        self.on_demand_cache.reload_replaced().await;
        let next = Duration::from_secs(next.saturating_sub(unix_seconds(now)));
        tokio::time::sleep(MAINTENANCE_INTERVAL_MIN).await;
        let _ = timeout(next.min(MAINTENANCE_INTERVAL), self.schedule_changed.notified()).await;
        FinishedTask::Maintenance
    }

    /// Returns `true` if this node is responsible for the certificate with these domains.
    fn is_responsible(&self, names: &[String]) -> bool {
        self.replicator.as_ref().is_none_or(|others| others.is_responsible(names))
    }

    /// Records that a renewal has to wait. Returns `false` if it leaves the queue for that time.
    pub(crate) fn delay_renewal(&self, names: &[String]) -> bool {
        let stays = self.orders.keep_delayed_renewal(names);
        for name in names.iter().filter(|_| !stays) {
            let domain_hash = DomainHash::from_domain(name);
            self.on_demand_cache.files.index.postpone(&domain_hash, DELAYED_RECHECK_INTERVAL);
        }
        stays
    }

    /// Examines all due certificates again.
    pub(crate) fn reload(&self) {
        self.on_demand_cache.files.index.end_postponements();
        self.wake_maintenance();
    }

    /// Wakes the maintenance task to check for due renewals.
    pub(crate) fn wake_maintenance(&self) {
        self.schedule_changed.notify_one();
    }

    pub(crate) fn lock_ari_schedule(&self) -> MutexGuard<'_, AriSchedule> {
        self.ari_schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the certificates that await an ARI request.
    pub(crate) fn take_pending_ari(&self) -> Vec<(DomainHash, IssuedCertificate)> {
        self.pending_ari.take()
    }

    /// Renews a certificate, unless its domain is no longer allowed.
    pub(super) async fn renew(&self, domain_hash: DomainHash, issued: IssuedCertificate) {
        let names = &issued.info.names;
        let is_listed = names.iter().any(|name| self.on_demand_cache.is_router_domain(name));
        let is_left = is_listed
            || !self.is_responsible(names)
            || names.iter().any(|name| self.orders.contains(name));
        let Some(main) = names.first().filter(|_| !is_left) else { return };
        let permission = match self.check_permission(main, || true).await {
            Some(Ok(Some(listed))) => Some(Ok(self.select_renewed_names(names, listed).await)),
            // A response without a list allows the certificate as it is.
            Some(Ok(None)) => Some(Ok(names.clone())),
            Some(Err(reason)) => Some(Err(reason)),
            None => None,
        };
        match permission {
            // The order was queued meanwhile, as for another file with the same certificate.
            _ if self.orders.contains(main) => {}
            Some(Ok(allowed)) => {
                let is_same =
                    allowed.len() == names.len() && allowed.iter().all(|name| names.contains(name));
                match is_same {
                    true => self.queue_order(names.clone(), Some(issued)),
                    // The `ask` endpoint now returns a different set of domains.
                    false => self.queue_order(allowed, None),
                }
            }
            // Without a response, renew with the same domains.
            Some(Err(DenialReason::Silence)) | None => {
                self.queue_order(names.clone(), Some(issued))
            }
            Some(Err(_)) => {
                tracing::info!(
                    resolver = self.resolver,
                    "not renewing the certificate for {}: the domain is no longer allowed",
                    names.join(", ")
                );
                self.on_demand_cache.files.index.let_lapse(&domain_hash, issued.info.lifetime());
            }
        }
    }

    /// Returns the domains for the certificate that follows the one with `current`. An added domain
    /// that does not point here would fail the order for all of them.
    async fn select_renewed_names(&self, current: &[String], allowed: Vec<String>) -> Vec<String> {
        let Some(preflight) = &self.preflight else { return allowed };
        let mut selected = Vec::new();
        for name in allowed {
            if current.contains(&name) || preflight.check(&name).await.is_ok() {
                selected.push(name);
            }
        }
        selected
    }
}

const ALL_NODES_POLL_WINDOW: Duration = Duration::from_secs(24 * 60 * 60);
/// Interval between renewal checks.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60);
const MAINTENANCE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// When a due certificate is examined again. The node that is responsible for it may go down.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The same for one whose delayed renewal has found no room in the queue.
const DELAYED_RECHECK_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// Keeps a silent `ask` endpoint from taking minutes, and leaves most requests to handshakes.
const CONCURRENT_ASKS_MAX: usize = 10;
