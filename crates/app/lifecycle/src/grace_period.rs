//! The time that in-flight requests get at shutdown, also in a process that has been replaced.

use std::time::Duration;

use config::static_config::{LifeCycle, StaticConfiguration};
use tokio::sync::watch;

/// The shutdown timeouts. The first two are the longest of all entry points.
pub struct GracePeriod {
    /// How long new requests are still accepted.
    pub accept_timeout: Duration,
    /// How long in-flight requests have after that.
    pub drain_timeout: Duration,
    /// The drain timeouts of the entry points that set their own.
    pub entry_point_timeouts: Vec<(String, Duration)>,
}

/// The state of the service, as seen by a process that a binary upgrade has replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetirementPhase {
    /// The successor serves.
    Draining,
    /// A termination signal has arrived.
    ShuttingDown,
    /// All later processes have exited.
    SuccessorExited,
}

impl GracePeriod {
    pub fn new(configuration: &StaticConfiguration) -> Self {
        let cycles = || configuration.entry_points.values().map(|it| &it.transport.life_cycle);
        let accept = cycles().map(|cycle| cycle.request_accept_grace_timeout.as_std()).max();
        let drain = cycles()
            .map(|cycle| cycle.grace_time_out.unwrap_or(LifeCycle::DEFAULT_GRACE_TIME_OUT).as_std())
            .max();
        let own = configuration.entry_points.iter().filter_map(|(name, entry_point)| {
            Some((name.clone(), entry_point.transport.life_cycle.grace_time_out?.as_std()))
        });
        Self {
            accept_timeout: accept.unwrap_or_default(),
            drain_timeout: drain.unwrap_or_default(),
            entry_point_timeouts: own.collect(),
        }
    }

    /// Waits for a shutdown, and then for as long as any request would get without the upgrade.
    pub async fn wait_for_expiry(
        self,
        mut phase: watch::Receiver<RetirementPhase>,
        on_successor_exit: impl FnOnce(),
    ) {
        let _ = phase.wait_for(|phase| *phase != RetirementPhase::Draining).await;
        let follow = async {
            if phase.wait_for(|phase| *phase == RetirementPhase::SuccessorExited).await.is_ok() {
                on_successor_exit();
            }
            std::future::pending::<()>().await;
        };
        let _ =
            tokio::time::timeout(self.accept_timeout.saturating_add(self.drain_timeout), follow)
                .await;
    }
}
