//! Lints the active configuration in the background, so that reloads do not wait for it.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use config::Diagnostic;
use config::static_config::StaticConfiguration;
use provider_api::MergedProviderConfig;
use tasks::BlockingTask;

use crate::evaluate::EvaluatedConfig;

/// Runs at most one lint pass at a time.
#[derive(Default)]
pub(crate) struct LintTask {
    /// The results of the last pass.
    diagnostics: Vec<Diagnostic>,
    in_progress: Option<BlockingTask<Vec<Diagnostic>>>,
    /// Input that arrived during the current pass and makes its results stale.
    pending_input: Option<LintInput>,
    /// When to lint the same configuration again, because certificates approach expiry.
    next_run_at: Option<Instant>,
    /// Changes to a large configuration are batched until this time.
    throttled_until: Option<Instant>,
}

/// The input of a lint pass.
pub(crate) struct LintInput {
    pub(crate) evaluated: Arc<EvaluatedConfig>,
    pub(crate) updates: Vec<Arc<MergedProviderConfig>>,
    pub(crate) static_configuration: Arc<StaticConfiguration>,
}

impl LintTask {
    /// Returns the latest results. They describe the previous configuration until the current pass
    /// completes.
    pub(crate) fn diagnostics(&self) -> &[Diagnostic] {
        &self.diagnostics
    }

    /// Returns when to lint again even if nothing changes.
    pub(crate) fn next_run_at(&self) -> Option<Instant> {
        self.next_run_at
    }

    /// Schedules a lint pass.
    pub(crate) fn schedule(&mut self, input: LintInput, now: Instant) {
        if self.throttled_until.is_some_and(|end| now < end) {
            self.next_run_at = self.throttled_until;
            return;
        }
        self.throttled_until = input.is_large().then(|| now + THROTTLE_INTERVAL);
        self.next_run_at = Some(now + input.result_ttl());
        self.pending_input = Some(input);
        self.start_pending();
    }

    /// Waits until the results change. Cancellation safe.
    pub(crate) async fn changed(&mut self) {
        loop {
            let Some(in_progress) = &mut self.in_progress else {
                return std::future::pending().await;
            };
            let outcome = in_progress.await;
            self.in_progress = None;
            if self.pending_input.is_some() {
                self.start_pending();
                continue;
            }
            match outcome {
                Ok(said) if said != self.diagnostics => {
                    self.diagnostics = said;
                    return;
                }
                Ok(_) => {}
                Err(error) => tracing::error!(%error, "failed to lint the configuration"),
            }
        }
    }

    fn start_pending(&mut self) {
        if self.in_progress.is_none()
            && let Some(input) = self.pending_input.take()
        {
            self.in_progress = Some(tasks::spawn_blocking(move || input.lint()));
        }
    }
}

impl LintInput {
    fn lint(&self) -> Vec<Diagnostic> {
        let updates: Vec<&MergedProviderConfig> = self.updates.iter().map(Arc::as_ref).collect();
        self.evaluated.lint(&self.static_configuration, &updates, SystemTime::now())
    }

    fn is_large(&self) -> bool {
        let runtime = &self.evaluated.runtime;
        runtime.routers.len() + runtime.services.len() >= LARGE_CONFIG_MIN
    }

    /// Returns how long the results stay valid if nothing changes.
    fn result_ttl(&self) -> Duration {
        let now = util::unix_seconds(SystemTime::now());
        let served = self.evaluated.runtime.certificates.iter();
        let ends = served.flat_map(|served| served.iter()).map(|it| it.info().not_after);
        time_to_next_expiry(ends, i64::try_from(now).unwrap_or(i64::MAX))
    }
}

/// Returns the time until the next certificate expires, which must be reported immediately.
fn time_to_next_expiry(expiries: impl Iterator<Item = i64>, now: i64) -> Duration {
    let left = expiries.map(|end| end - now).filter(|left| *left >= 0).min();
    let left = left.and_then(|left| u64::try_from(left + 1).ok());
    left.map_or(RESULT_TTL_MAX, |left| RESULT_TTL_MAX.min(Duration::from_secs(left)))
}

/// Linting visits every object. From this many routers and services on, it is rate limited, because
/// pod churn causes constant reloads.
const LARGE_CONFIG_MIN: usize = 1000;
const THROTTLE_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum interval between passes, which is short enough for expiry warnings.
const RESULT_TTL_MAX: Duration = Duration::from_secs(6 * 3600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lint_reruns_at_next_certificate_expiry() {
        let check = |ends: &[i64], expected: Duration| {
            assert_eq!(time_to_next_expiry(ends.iter().copied(), 1000), expected);
        };
        check(&[], RESULT_TTL_MAX);
        check(&[900, 1_000_000], RESULT_TTL_MAX);
        check(&[900, 1015, 2000], Duration::from_secs(16));
    }
}
