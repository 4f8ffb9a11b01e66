//! hot path
//!
//! Selects about two requests per second and router, and follows them to their end.

use std::cell::Cell;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use super::feed::VisitFeed;
use super::request::VisitRequest;
use super::visit::{Visit, VisitResult, VisitSubject};

/// Each sample adds to a debt, and each second of debt halves the chance of the next. A token
/// bucket would always select the same step of a periodic client.
#[derive(Default)]
pub struct VisitSampler {
    debt_until_ms: AtomicU64,
    needs_counterexample: AtomicBool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SampleKind {
    Random,
    /// The first success after a failure. A flood of failures would otherwise hide it.
    Counterexample,
}

impl VisitSampler {
    /// `random` must have random high bits. Writes nothing, so workers do not contend.
    #[inline]
    pub fn select(&self, now_ms: u64, random: u64) -> Option<SampleKind> {
        let halvings = self.debt_until_ms.load(Relaxed).saturating_sub(now_ms) / 1024;
        if u64::from((random | 1).leading_zeros()) >= halvings {
            return Some(SampleKind::Random);
        }
        self.needs_counterexample.load(Relaxed).then_some(SampleKind::Counterexample)
    }

    /// Accounts for a random sample.
    pub fn charge(&self, now_ms: u64) {
        let debt = self.debt_until_ms.load(Relaxed).max(now_ms.saturating_sub(BURST_MS));
        self.debt_until_ms.store(debt + SAMPLE_COST_MS, Relaxed);
    }
}

/// A worker's side of a visit. Dropping it ends the visit.
pub struct ActiveVisit {
    pub visit: Arc<Visit>,
    /// Of the latest attempt.
    pub result: VisitResult,
    pub has_failed_dependency: Cell<bool>,
    /// The declared length of the response body.
    pub body_length: Option<u64>,
    /// The same request, as a sample of the parent router.
    pub parent: Option<Box<Self>>,
    sampler: Arc<VisitSampler>,
    feed: Arc<VisitFeed>,
}

impl ActiveVisit {
    /// Allocates: only for selected requests.
    pub fn begin(
        feed: &Arc<VisitFeed>,
        sampler: &Arc<VisitSampler>,
        kind: SampleKind,
        subject: VisitSubject,
        request: VisitRequest,
        now: Instant,
    ) -> Self {
        let visit = Arc::new(Visit {
            subject,
            request,
            started_at: now,
            is_counterexample: kind == SampleKind::Counterexample,
            head: OnceLock::new(),
            late_failure: OnceLock::new(),
            server: AtomicU64::new(Visit::NO_SERVER),
        });
        if !visit.is_counterexample {
            feed.push(&visit);
        }
        Self {
            visit,
            result: VisitResult::Inconclusive,
            has_failed_dependency: Cell::new(false),
            body_length: None,
            parent: None,
            sampler: Arc::clone(sampler),
            feed: Arc::clone(feed),
        }
    }

    #[cold]
    pub fn publish_server(&self, id: u64) {
        self.lineage().for_each(|active| active.visit.server.store(id, Relaxed));
    }

    /// Publishes [`Self::result`], also for the parent routers.
    pub fn publish_head(&self, now: Instant) {
        for Self { visit, sampler, feed, .. } in self.lineage() {
            let _ = visit.head.set((now, self.result.clone()));
            let is_failure = self.result.is_failure();
            if !visit.is_counterexample {
                sampler.needs_counterexample.store(is_failure, Relaxed);
            } else if !is_failure && sampler.needs_counterexample.swap(false, Relaxed) {
                feed.push(visit);
            }
        }
    }

    pub fn publish_late_failure(&self, result: &VisitResult) {
        for active in self.lineage() {
            let _ = active.visit.late_failure.set(result.clone());
        }
    }

    fn lineage(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |active| active.parent.as_deref())
    }
}

impl fmt::Debug for ActiveVisit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("ActiveVisit").field(&self.visit.subject).finish()
    }
}

const SAMPLE_COST_MS: u64 = 500;
/// A quiet router's next 16 requests are all selected.
const BURST_MS: u64 = 16 * SAMPLE_COST_MS;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampler_limits_rate_and_samples_periodic_requests_evenly() {
        let sampler = VisitSampler::default();
        let mut random = fastrand::Rng::with_seed(1);
        let mut counts = [0; 4];
        for now_ms in (100_000..1_100_000).step_by(100) {
            for count in &mut counts {
                if sampler.select(now_ms, random.u64(..)).is_some() {
                    sampler.charge(now_ms);
                    *count += 1;
                }
            }
        }
        assert!(counts.iter().all(|count| (430..580).contains(count)), "{counts:?}");
    }
}
