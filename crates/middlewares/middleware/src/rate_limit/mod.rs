//! `rateLimit`: a token bucket per source.
//!
//! A full bucket is equivalent to no bucket, so only recently active sources are tracked. Their
//! number is bounded: the buckets that refill soonest are evicted first.

mod redis;
mod token_bucket;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use exchange::{
    AsyncMiddleware, BuiltMiddleware, Exchange, HandoverState, LocalFuture, MiddlewareBuildContext,
    MiddlewareFlow, MiddlewarePhases, Preview, ReplicatedState, Response, Stage, StageState, ready,
};
use http::StatusCode;
use http::header::{HeaderName, HeaderValue, RETRY_AFTER};

use self::redis::RedisRateLimiter;
pub(crate) use self::token_bucket::{TokenBucket, TokenOutcome};
use crate::build_per_chain;
use crate::shared::client_address::IpStrategy;
use crate::shared::log_throttle::ReportOnlyLogger;
use crate::shared::source_criterion::{LimitSource, SourceKey};
use balance::counter_table::{CounterTable, EvictionPolicy};

/// Compiled settings. Every chain has its own buckets.
pub(crate) struct RateLimit {
    source: LimitSource,
    /// `None`: no limit.
    bucket: Option<TokenBucket>,
    /// Description of the limit for previews, such as `10 requests per 1s (burst 5) per client IP`.
    description: String,
    /// The middleware's name, in report-only mode.
    report_only_name: Option<Arc<str>>,
}

/// The rate limiter of one chain.
pub(crate) struct LocalRateLimiter {
    limit: Arc<RateLimit>,
    started_at: Instant,
    /// Time at which each source's bucket is full again.
    full_at_by_source: CounterTable<SourceKey, EvictFullestFirst>,
    /// Allowed requests not yet reported to other nodes.
    unreplicated_counts: CounterTable<SourceKey, EvictLowestFirst>,
    /// Whether there are other nodes.
    has_peers: AtomicBool,
    report_logger: Option<ReportOnlyLogger>,
}

/// Eviction policy: the bucket that refills soonest first.
pub(crate) struct EvictFullestFirst {
    /// Returns the current time, in the unit of the table's values.
    clock: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// Eviction policy: the lowest count first.
struct EvictLowestFirst;

/// Table capacity, about 12 MiB. It holds the 65,536 sources that Traefik tracks even if they hash
/// unevenly.
const SOURCES_MAX: usize = 131_072;
const X_RETRY_IN: HeaderName = HeaderName::from_static("x-retry-in");

/// Builds the middleware, with buckets either in Redis or in memory per chain.
pub(crate) fn build(
    name: &Arc<str>,
    settings: &config::dynamic::RateLimit,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<BuiltMiddleware, String> {
    let limit = RateLimit::new(name, settings)?;
    let Some(redis) = &settings.redis else {
        return Ok(build_per_chain(name, limit, |name, limit| {
            Stage::new_async(name, LocalRateLimiter::new(Arc::clone(limit)))
        }));
    };
    let redis = context
        .create_redis_handle(redis)
        .map_err(|error| format!("creating redis limiter: {error}"))?;
    let shared = RedisRateLimiter::new(name, limit, settings, redis);
    Ok(Stage::new_async(name, shared).into())
}

impl RateLimit {
    pub(crate) fn new(
        name: &Arc<str>,
        settings: &config::dynamic::RateLimit,
    ) -> Result<Self, String> {
        let peer = LimitSource::Ip(IpStrategy::new(None)?);
        let source = LimitSource::new(settings.source_criterion.as_ref(), peer)
            .map_err(|error| format!("getting source extractor: {error}"))?;
        if settings.period.is_negative() {
            return Err(format!("negative value not valid for period: {}", settings.period));
        }
        let bucket = match u64::try_from(settings.average) {
            Ok(0) | Err(_) => None,
            Ok(average) => {
                let burst = u64::try_from(settings.burst).unwrap_or(1).max(1);
                Some(TokenBucket::new(average, period(settings), burst))
            }
        };
        let (average, burst) = (settings.average, settings.burst.max(1));
        let period = config::Duration::from(period(settings));
        let requests = if average == 1 { "request" } else { "requests" };
        let description = format!("{average} {requests} per {period} (burst {burst}) per {source}");
        Ok(Self {
            source,
            bucket,
            description,
            report_only_name: settings.report_only.then(|| Arc::clone(name)),
        })
    }
}

impl LocalRateLimiter {
    pub(crate) fn new(limit: Arc<RateLimit>) -> Self {
        let report_logger = limit.report_only_name.as_ref().map(ReportOnlyLogger::new);
        let started_at = Instant::now();
        let eviction_policy = EvictFullestFirst::for_bucket(limit.bucket, started_at);
        Self {
            limit,
            started_at,
            full_at_by_source: CounterTable::new(SOURCES_MAX, eviction_policy),
            unreplicated_counts: CounterTable::new(SOURCES_MAX, EvictLowestFirst),
            has_peers: AtomicBool::new(false),
            report_logger,
        }
    }

    fn take_token(&self, bucket: &TokenBucket, source: SourceKey, now: u64) -> TokenOutcome {
        let mut outcome = TokenOutcome::Refused { wait: Duration::ZERO };
        self.full_at_by_source.update(&source, |full_at| {
            outcome = bucket.take(full_at, now);
            match outcome {
                TokenOutcome::Token { full_at, .. } => Some(full_at),
                TokenOutcome::Refused { .. } => None,
            }
        });
        if matches!(outcome, TokenOutcome::Token { .. }) && self.has_peers.load(Ordering::Relaxed) {
            self.unreplicated_counts.update(&source, |count| Some(count + 1));
        }
        outcome
    }
}

impl ReplicatedState for LocalRateLimiter {
    fn take_local_counts(&self) -> Vec<(String, u64)> {
        self.has_peers.store(true, Ordering::Relaxed);
        let mut outcome = self.unreplicated_counts.entries();
        outcome.retain(|(_, count)| *count > 0);
        for (source, count) in &outcome {
            self.unreplicated_counts.update(source, |now| Some(now.saturating_sub(*count)));
        }
        outcome.into_iter().map(|(source, count)| (source.to_hex(), count)).collect()
    }

    fn add_remote_count(&self, source: &str, count: u64, _: &str) {
        let (Some(bucket), Some(source)) = (&self.limit.bucket, SourceKey::from_hex(source)) else {
            return;
        };
        let now = bucket.duration_to_ticks(self.started_at.elapsed());
        self.full_at_by_source
            .update(&source, |full_at| Some(bucket.deduct_remote(full_at, now, count)));
    }
}

/// A key is a source, and its time is how long its bucket takes to refill.
impl HandoverState for LocalRateLimiter {
    fn export(&self) -> Vec<(String, Duration)> {
        let Some(bucket) = &self.limit.bucket else { return Vec::new() };
        let now = bucket.duration_to_ticks(self.started_at.elapsed());
        let used =
            self.full_at_by_source.entries().into_iter().filter(|(_, full_at)| *full_at > now);
        used.map(|(source, full_at)| (source.to_hex(), bucket.ticks_to_duration(full_at - now)))
            .collect()
    }

    fn import(&self, key: &str, remaining: Duration) {
        let (Some(bucket), Some(source)) = (&self.limit.bucket, SourceKey::from_hex(key)) else {
            return;
        };
        let imported =
            bucket.refill_deadline(remaining, bucket.duration_to_ticks(self.started_at.elapsed()));
        self.full_at_by_source.update(&source, |full_at| Some(full_at.max(imported)));
    }
}

impl EvictFullestFirst {
    pub(crate) fn new(clock: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self { clock: Box::new(clock) }
    }

    pub(crate) fn for_bucket(bucket: Option<TokenBucket>, started_at: Instant) -> Self {
        Self::new(move || bucket.map_or(0, |bucket| bucket.duration_to_ticks(started_at.elapsed())))
    }
}

impl<K> EvictionPolicy<K> for EvictFullestFirst {
    fn eviction_cost(&self, _source: &K, full_at: u64) -> Option<u64> {
        Some(full_at)
    }

    fn expired_cost(&self) -> u64 {
        (self.clock)()
    }
}

impl EvictionPolicy<SourceKey> for EvictLowestFirst {
    fn eviction_cost(&self, _source: &SourceKey, count: u64) -> Option<u64> {
        Some(count)
    }
}

impl AsyncMiddleware for LocalRateLimiter {
    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        _state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let Some(bucket) = &self.limit.bucket else { return ready(MiddlewareFlow::Continue) };
        if exchange.request.is_repeat() {
            return ready(MiddlewareFlow::Continue);
        }
        let source = self.limit.source.key_for(exchange);
        let outcome =
            self.take_token(bucket, source, bucket.duration_to_ticks(self.started_at.elapsed()));
        match (outcome, &self.report_logger) {
            (TokenOutcome::Token { wait, .. }, _) if wait.is_zero() => {
                ready(MiddlewareFlow::Continue)
            }
            (_, Some(report)) => {
                report.record_violation();
                ready(MiddlewareFlow::Continue)
            }
            (TokenOutcome::Token { wait, .. }, None) => Box::pin(async move {
                tokio::time::sleep(wait).await;
                MiddlewareFlow::Continue
            }),
            (TokenOutcome::Refused { wait }, None) => {
                ready(MiddlewareFlow::respond(too_many_requests(wait)))
            }
        }
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn replicated_state(&self) -> Option<&dyn ReplicatedState> {
        Some(self)
    }

    fn handover_state(&self) -> Option<&dyn HandoverState> {
        Some(self)
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        let Some(bucket) = &self.limit.bucket else { return Preview::pass("") };
        let full_at = self.full_at_by_source.get(&self.limit.source.key_for(scratch));
        let now = bucket.duration_to_ticks(self.started_at.elapsed());
        match (bucket.take(full_at, now), &self.report_logger) {
            (TokenOutcome::Refused { wait }, None) => {
                let words = format!("the limit of {} is exceeded", self.limit.description);
                Preview::respond(too_many_requests(wait), words)
            }
            (_, None) => Preview::pass(format!("allows at most {}", self.limit.description)),
            (_, Some(_)) => {
                Preview::pass(format!("only reports traffic above {}", self.limit.description))
            }
        }
    }
}

/// Returns the period in which a bucket gains `average` tokens; one second by default.
fn period(settings: &config::dynamic::RateLimit) -> Duration {
    if settings.period.is_zero() { Duration::from_secs(1) } else { settings.period.as_std() }
}

fn too_many_requests(wait: Duration) -> Response {
    let mut response = Response::with_status_text(StatusCode::TOO_MANY_REQUESTS);
    let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
    response.headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
    if let Ok(value) = HeaderValue::try_from(token_bucket::format_go_duration(wait)) {
        response.headers.insert(X_RETRY_IN, value);
    }
    response
}

#[cfg(test)]
mod tests;
