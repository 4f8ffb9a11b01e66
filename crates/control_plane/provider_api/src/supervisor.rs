//! Supervises one provider, and restarts it after errors and panics.

use std::convert::Infallible;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use config::Diagnostic;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;
use util::{Backoff, with_jitter};

use crate::context::{ControlRequests, ReportMailbox};
use crate::sources::SourceSet;
use crate::{
    LastGoodSource, LocalSources, MergedProviderConfig, Provider, ProviderContext, ProviderSignal,
    ProviderStatusReport, catch_panic,
};

/// A running provider and its state. Dropping it stops the provider.
pub struct ProviderSupervisor {
    provider: Arc<dyn Provider>,
    mailbox: Arc<ReportMailbox>,
    notify: Arc<Notify>,
    control_requests: watch::Sender<ControlRequests>,
    task: JoinHandle<()>,
    sources: SourceSet,
    status: ProviderStatusReport,
    /// The numbers of the requested relists, each with the sender whose drop ends a wait.
    pending_relists: Vec<(u64, oneshot::Sender<Infallible>)>,
    /// The number of relists that the last configuration reflects.
    relist_count: u64,
}

impl ProviderSupervisor {
    /// Starts a provider. `notify` is notified whenever it reports something. Must be called on a
    /// runtime.
    pub fn start(provider: Arc<dyn Provider>, notify: Arc<Notify>) -> Self {
        Self::start_restored(provider, notify, Vec::new())
    }

    /// Like [`Self::start`], with the last known good versions of an earlier process.
    pub fn start_restored(
        provider: Arc<dyn Provider>,
        notify: Arc<Notify>,
        restored: Vec<LastGoodSource>,
    ) -> Self {
        let sources = SourceSet::from_last_good(&restored);
        let mailbox = Arc::new(ReportMailbox::new(Arc::clone(&notify), restored));
        let control_requests = watch::Sender::new(ControlRequests::default());
        let context = ProviderContext::new(Arc::clone(&mailbox), control_requests.subscribe());
        let task = tasks::spawn(supervise(Arc::clone(&provider), context, Arc::clone(&mailbox)));
        let status = ProviderStatusReport::starting(provider.name());
        let (pending_relists, relist_count) = Default::default();
        Self {
            provider,
            mailbox,
            notify,
            control_requests,
            task,
            sources,
            status,
            pending_relists,
            relist_count,
        }
    }

    /// Replaces the provider with one that has other settings. The old configuration stays active
    /// until the new provider delivers.
    pub fn replace_provider(self, provider: Arc<dyn Provider>) -> Self {
        provider.inherit_state(&*self.provider);
        let mut next = Self::start(provider, Arc::clone(&self.notify));
        next.status.updated_at = self.status.updated_at;
        next.sources = self.sources;
        next
    }

    pub fn provider(&self) -> &dyn Provider {
        &*self.provider
    }

    pub fn status(&self) -> &ProviderStatusReport {
        &self.status
    }

    /// Makes the provider reread all sources, skipping any pending retry delay.
    pub fn reload(&self) {
        self.control_requests.send_modify(|orders| orders.reload_count += 1);
    }

    /// Makes the provider list its containers afresh. Drops `done` at once if it cannot.
    pub fn request_relist(&mut self, done: oneshot::Sender<Infallible>) {
        if self.provider.can_relist() {
            self.mailbox.relist_requests.send_modify(|count| *count += 1);
            self.pending_relists.retain(|(_, done)| !done.is_closed());
            self.pending_relists.push((*self.mailbox.relist_requests.borrow(), done));
        }
    }

    /// Returns `true` if a request for a relist only waits for the last update to become active.
    pub fn has_relisted(&self) -> bool {
        self.pending_relists.first().is_some_and(|(number, _)| *number <= self.relist_count)
    }

    /// Ends the requests for relists that the last update has met.
    pub fn finish_relists(&mut self) {
        self.pending_relists.retain(|(number, _)| *number > self.relist_count);
    }

    /// Waits until the provider has loaded all sources or fails. Returns its new configuration, if
    /// any, with the failure as the first diagnostic.
    pub async fn next_update(&mut self) -> MergedProviderConfig {
        loop {
            self.notify.notified().await;
            let update = self.take_update();
            if update.as_ref().is_some_and(MergedProviderConfig::is_loading) {
                continue;
            }
            let trouble = self.status.error();
            if update.is_some() || trouble.is_some() {
                let mut update =
                    update.unwrap_or_else(|| MergedProviderConfig::new(self.provider.name()));
                update.diagnostics.splice(0..0, trouble.cloned());
                return update;
            }
        }
    }

    /// Consumes the provider's latest report, and returns its configuration if there is a new one.
    pub fn take_update(&mut self) -> Option<MergedProviderConfig> {
        let report = self.mailbox.take()?;
        let name = self.provider.name();
        let config = report.config.filter(|it| !it.is_partial || self.status.updated_at.is_none());
        let delivered = config.map(|delivery| {
            self.relist_count = delivery.relist_count;
            catch_panic(|| self.sources.merge(name, delivery))
                .map_err(|panic| panic_diagnostic(&panic))
        });
        let (update, trouble) = match delivered {
            Some(Ok(mut update)) => {
                update.local_sources = self.provider.local_root().map(|root| {
                    Arc::new(LocalSources { root: root.into(), sources: self.sources.last_good() })
                });
                (Some(update), report.failure)
            }
            Some(Err(fault)) => (None, Some(fault)),
            None => (None, report.failure),
        };
        self.status.record_health(trouble);
        update
    }

    /// Records that a configuration of the provider has become active.
    pub fn record_update(&mut self) {
        self.status.updated_at = Some(SystemTime::now());
    }

    /// Stops providers and waits briefly for them to finish.
    pub async fn stop_all(supervisors: Vec<Self>) {
        for supervisor in &supervisors {
            supervisor.control_requests.send_modify(|orders| orders.is_stopped = true);
        }
        for supervisor in supervisors {
            let _ = supervisor.task.await;
        }
    }
}

/// Runs and restarts a provider until it is asked to stop.
async fn supervise(
    provider: Arc<dyn Provider>,
    mut context: ProviderContext,
    mailbox: Arc<ReportMailbox>,
) {
    let mut backoff = Backoff::new(RESTART_DELAY_MIN, RESTART_DELAY_MAX);
    loop {
        let ended = run_on_thread(Arc::clone(&provider), context.for_next_run()).await;
        if context.is_stopped() {
            return;
        }
        let worked = mailbox.healthy_since().map(|since| since.elapsed());
        context.report_failure(match ended {
            Ok(Ok(())) => panic_diagnostic("exited unexpectedly"),
            Ok(Err(why)) => why,
            Err(panic) => panic_diagnostic(&panic),
        });
        if worked.is_some_and(|time| time >= RESTART_DELAY_MAX) {
            backoff.reset();
        }
        let mut signals = context.for_next_run();
        tokio::select! {
            () = tokio::time::sleep(with_jitter(backoff.next_delay())) => {}
            signal = signals.next_signal() => if signal == ProviderSignal::Stop { return },
        }
    }
}

/// Runs a provider once on a dedicated thread, because its work may be slow or hang and the control
/// plane has few threads. The outer error is a panic message.
async fn run_on_thread(
    provider: Arc<dyn Provider>,
    context: ProviderContext,
) -> Result<Result<(), Diagnostic>, String> {
    let (sender, ended) = oneshot::channel();
    let (_wanted, unwanted) = oneshot::channel::<Infallible>();
    let mut orders = context.clone();
    let runtime = Handle::current();
    let thread = thread::Builder::new().name(provider.name().to_string());
    let run = move || {
        let run = async {
            tokio::select! {
                biased;
                _ = unwanted => Ok(()),
                ended = provider.run(context) => ended,
            }
        };
        // The receiver is gone during shutdown.
        let _ = sender.send(catch_panic(|| runtime.block_on(run)));
    };
    thread.spawn(run).map_err(|error| error.to_string())?;
    let overdue = async {
        orders.stopped().await;
        tokio::time::sleep(STOP_TIMEOUT).await;
    };
    tokio::select! {
        ended = ended => ended.map_err(|error| error.to_string())?,
        () = overdue => Ok(Ok(())),
    }
}

fn panic_diagnostic(what: &str) -> Diagnostic {
    let message = format!("the provider failed because of a bug in Ferrovia: {what}");
    Diagnostic::error("internal", message)
}

/// The initial restart delay. It doubles each time, and resets after the provider has been healthy
/// for the maximum delay.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(250);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);
/// How long a provider may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
