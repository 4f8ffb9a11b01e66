//! The channel between a running provider and the control plane.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use config::Diagnostic;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::{LastGoodSource, UnmergedProviderConfig};

/// A provider's handle for publishing configuration and receiving signals.
#[derive(Clone, Debug)]
pub struct ProviderContext {
    mailbox: Arc<ReportMailbox>,
    control_requests: watch::Receiver<ControlRequests>,
}

/// A request from the control plane to a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProviderSignal {
    /// Stop. A provider that has not returned after one second is canceled at its next await point.
    Stop,
    /// Reread all sources.
    Reload,
}

impl ProviderContext {
    pub(crate) fn new(
        mailbox: Arc<ReportMailbox>,
        control_requests: watch::Receiver<ControlRequests>,
    ) -> Self {
        Self { mailbox, control_requests }
    }

    /// Returns a context for a new run. Pending reloads are cleared, because a new run reads
    /// everything anyway.
    pub(crate) fn for_next_run(&mut self) -> Self {
        self.control_requests.mark_unchanged();
        self.clone()
    }

    /// Takes the last known good versions that an earlier process stored.
    pub fn take_restored_sources(&self) -> Vec<LastGoodSource> {
        std::mem::take(&mut self.mailbox.lock().restored_sources)
    }

    /// Publishes a configuration that replaces the previous one, and clears any failure.
    pub fn publish(&self, config: UnmergedProviderConfig) {
        self.mailbox.update_and_notify(|reported| {
            reported.healthy_since.get_or_insert_with(Instant::now);
            reported.latest = Some(ProviderReport { config: Some(config), failure: None });
        });
    }

    /// Publishes a configuration, and marks the provider as failing in the same step.
    pub fn publish_with_failure(&self, config: UnmergedProviderConfig, error: Diagnostic) {
        self.mailbox.update_and_notify(|reported| {
            reported.healthy_since = None;
            reported.latest = Some(ProviderReport { config: Some(config), failure: Some(error) });
        });
    }

    /// Reports a failure, for a provider that keeps retrying on its own. Its last configuration
    /// stays active.
    pub fn report_failure(&self, error: Diagnostic) {
        self.mailbox.update_and_notify(|reported| {
            reported.healthy_since = None;
            reported.latest.get_or_insert_default().failure = Some(error);
        });
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next_signal(&mut self) -> ProviderSignal {
        if !self.is_stopped() {
            let _ = self.control_requests.changed().await;
        }
        if self.is_stopped() { ProviderSignal::Stop } else { ProviderSignal::Reload }
    }

    /// Returns the number of relists that the control plane has requested. See
    /// [`crate::Provider::can_relist`].
    pub fn relist_requests(&self) -> watch::Receiver<u64> {
        self.mailbox.relist_requests.subscribe()
    }

    /// Waits until the provider is asked to stop.
    pub async fn stopped(&mut self) {
        let _ = self.control_requests.wait_for(|orders| orders.is_stopped).await;
    }

    pub(crate) fn is_stopped(&self) -> bool {
        let is_sender_gone = self.control_requests.has_changed().is_err();
        is_sender_gone || self.control_requests.borrow().is_stopped
    }
}

/// The control plane's stop and reload requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ControlRequests {
    pub(crate) is_stopped: bool,
    pub(crate) reload_count: u64,
}

/// A provider's unconsumed output. Only the latest report is kept, so a busy provider cannot build
/// a backlog.
#[derive(Debug)]
pub(crate) struct ReportMailbox {
    state: Mutex<MailboxState>,
    /// Wakes the consumer.
    notify: Arc<Notify>,
    pub(crate) relist_requests: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct MailboxState {
    latest: Option<ProviderReport>,
    /// The time of the first delivery after the last failure.
    healthy_since: Option<Instant>,
    /// Stored sources, until the provider takes them.
    restored_sources: Vec<LastGoodSource>,
}

#[derive(Debug, Default)]
pub(crate) struct ProviderReport {
    pub(crate) config: Option<UnmergedProviderConfig>,
    /// A failure reported after the delivery.
    pub(crate) failure: Option<Diagnostic>,
}

impl ReportMailbox {
    pub(crate) fn new(notify: Arc<Notify>, restored_sources: Vec<LastGoodSource>) -> Self {
        Self {
            state: Mutex::new(MailboxState { restored_sources, ..MailboxState::default() }),
            notify,
            relist_requests: watch::Sender::new(0),
        }
    }

    /// Takes the pending report.
    pub(crate) fn take(&self) -> Option<ProviderReport> {
        self.lock().latest.take()
    }

    /// Returns when the provider became healthy, or `None` if it is not.
    pub(crate) fn healthy_since(&self) -> Option<Instant> {
        self.lock().healthy_since
    }

    fn update_and_notify(&self, change: impl FnOnce(&mut MailboxState)) {
        change(&mut self.lock());
        self.notify.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, MailboxState> {
        // No code that can panic runs while the lock is held.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
