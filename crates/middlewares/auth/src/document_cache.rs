//! Cache for remote documents, such as JWK sets and OpenID provider metadata.
//!
//! Workers read the cached value without blocking. On a miss, callers share a single in-flight
//! fetch. An unavailable server is retried with exponential backoff, or once per second while
//! requests are waiting, but never once per request.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use clients::{BufferedHttpResponse, OutboundHttpClient};
use http::header::{AGE, CACHE_CONTROL, DATE, EXPIRES, PRAGMA};
use http::{HeaderMap, HeaderValue, Request};
use tokio::sync::Mutex;
use util::Backoff;

use crate::ControlPlaneSpawner;

/// A cached remote document. Clones share the cache.
pub struct CachedRemoteDocument<T>(Arc<Inner<T>>);

/// HTTP client with timeout and retry policy.
#[derive(Clone)]
pub struct RetryingClient {
    pub client: Arc<OutboundHttpClient>,
    /// Total timeout across all attempts.
    pub timeout: Duration,
    /// Number of retries after the first attempt.
    pub max_retries: u32,
}

/// A remote server is unavailable or returned an invalid response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AuthServerError(pub Arc<str>);

/// A resource that can be prefetched in the background.
pub trait BackgroundRefreshable: Send + Sync + 'static {
    /// Fetches whatever is missing or stale.
    fn prefetch(&self) -> impl Future<Output = DocumentRefreshOutcome> + Send;
}

/// The outcome of a refresh.
#[derive(Clone, Debug)]
pub struct DocumentRefreshOutcome {
    /// Delay until the next expiry or retry.
    pub next_refresh_delay: Duration,
    pub error: Option<AuthServerError>,
}

impl DocumentRefreshOutcome {
    /// The outcome when there is nothing to fetch.
    pub(crate) const IDLE: Self = Self { next_refresh_delay: TTL_MAX, error: None };

    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            next_refresh_delay: self.next_refresh_delay.min(other.next_refresh_delay),
            error: self.error.or(other.error),
        }
    }
}

type Parse<T> =
    dyn Fn(&BufferedHttpResponse) -> Result<DocumentOrRedirect<T>, String> + Send + Sync;

/// Result of parsing a response.
pub enum DocumentOrRedirect<T> {
    Value(T),
    /// The value must be fetched from another URL.
    At(String),
}

struct Inner<T> {
    client: RetryingClient,
    url: String,
    parse: Box<Parse<T>>,
    spawner: ControlPlaneSpawner,
    state: ArcSwap<State<T>>,
    /// Held during a fetch (single-flight).
    fetch_lock: Mutex<()>,
    is_refreshing: AtomicBool,
}

struct State<T> {
    value: Option<Arc<T>>,
    /// Time of the last successful fetch.
    fetched_at: Instant,
    /// Time at which the value becomes stale.
    stale_at: Instant,
    /// Consecutive failed fetches.
    failure_count: u32,
    error: AuthServerError,
    /// Earliest time at which a waiting request may trigger a retry.
    retry_at: Instant,
    /// Time of the last forced refresh of a fresh value.
    force_refreshed_at: Option<Instant>,
}

/// Default TTL for responses without a lifetime.
const TTL_DEFAULT: Duration = Duration::from_secs(900);
const TTL_MIN: Duration = Duration::from_secs(30);
const TTL_MAX: Duration = Duration::from_secs(86_400);
const BACKOFF_INITIAL: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Minimum interval between retries triggered by waiting requests.
const ON_DEMAND_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between forced refreshes of a fresh value.
const FORCED_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How long a successful fetch counts as proof that the server is available.
const AVAILABILITY_TTL: Duration = Duration::from_millis(200);
/// Maximum number of URLs to follow for one value.
const HOPS_MAX: usize = 3;
/// Delay between attempts of one request.
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl<T> Clone for CachedRemoteDocument<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Send + Sync + 'static> CachedRemoteDocument<T> {
    /// Creates an empty cache for `url`. Nothing is fetched yet.
    pub fn new(
        client: RetryingClient,
        url: String,
        spawner: ControlPlaneSpawner,
        parse: impl Fn(&BufferedHttpResponse) -> Result<DocumentOrRedirect<T>, String>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let now = Instant::now();
        let state = State {
            value: None,
            fetched_at: now,
            stale_at: now,
            failure_count: 0,
            error: AuthServerError("not fetched yet".into()),
            retry_at: now,
            force_refreshed_at: None,
        };
        Self(Arc::new(Inner {
            client,
            url,
            parse: Box::new(parse),
            spawner,
            state: ArcSwap::from_pointee(state),
            fetch_lock: Mutex::default(),
            is_refreshing: AtomicBool::default(),
        }))
    }

    /// Returns the cached value, if any, without fetching.
    #[must_use]
    pub fn cached(&self) -> Option<Arc<T>> {
        self.0.state.load().value.clone()
    }

    /// Returns the value. A stale value is returned while it is refreshed in the background.
    ///
    /// # Errors
    /// Fails if no value is cached and the fetch fails.
    pub async fn get(&self) -> Result<Arc<T>, AuthServerError> {
        let state = self.0.state.load_full();
        let now = Instant::now();
        let Some(value) = &state.value else { return self.fetch_on_demand(&state).await };
        if state.stale_at <= now
            && state.retry_at <= now
            && !self.0.is_refreshing.swap(true, Ordering::Relaxed)
        {
            let inner = Arc::clone(&self.0);
            let seen = Arc::clone(&state);
            self.0.spawner.spawn(async move {
                inner.refresh(&seen, false).await;
                inner.is_refreshing.store(false, Ordering::Relaxed);
            });
        }
        Ok(Arc::clone(value))
    }

    /// Returns the value only if its server is available. Fetches again unless the last fetch has
    /// just succeeded.
    ///
    /// # Errors
    /// Fails if there is no value or the server is unavailable.
    pub async fn get_revalidated(&self) -> Result<Arc<T>, AuthServerError> {
        let state = self.0.state.load_full();
        let Some(value) = &state.value else { return self.get().await };
        if state.failure_count == 0 && state.fetched_at.elapsed() < AVAILABILITY_TTL {
            return Ok(Arc::clone(value));
        }
        self.fetch_on_demand(&state).await?;
        let state = self.0.state.load();
        match &state.value {
            Some(value) if state.failure_count == 0 => Ok(Arc::clone(value)),
            _ => Err(state.error.clone()),
        }
    }

    /// Forces a refresh because `outdated` lacks something, such as a key. Returns `None` if a
    /// forced refresh ran recently or no newer value is available.
    pub async fn force_refresh(&self, outdated: &Arc<T>) -> Option<Arc<T>> {
        let state = self.0.state.load_full();
        if let Some(value) = state.value.as_ref().filter(|value| !Arc::ptr_eq(value, outdated)) {
            return Some(Arc::clone(value));
        }
        if state.force_refreshed_at.is_some_and(|last| last.elapsed() < FORCED_REFRESH_INTERVAL) {
            return None;
        }
        let inner = Arc::clone(&self.0);
        self.0.spawner.run(async move { inner.refresh(&state, true).await }).await?;
        self.cached().filter(|value| !Arc::ptr_eq(value, outdated))
    }

    /// See [`BackgroundRefreshable`].
    pub async fn prefetch(&self) -> DocumentRefreshOutcome {
        let seen = self.0.state.load_full();
        if seen.stale_at <= Instant::now() || seen.failure_count > 0 {
            self.0.refresh(&seen, false).await;
        }
        let state = self.0.state.load();
        if state.failure_count == 0 {
            let pause = state.stale_at.saturating_duration_since(Instant::now());
            return DocumentRefreshOutcome {
                next_refresh_delay: pause.max(BACKOFF_INITIAL),
                error: None,
            };
        }
        let pause =
            Backoff::new(BACKOFF_INITIAL, BACKOFF_MAX).delay_for_attempt(state.failure_count);
        DocumentRefreshOutcome { next_refresh_delay: pause, error: Some(state.error.clone()) }
    }

    /// Fetches on behalf of a waiting request. Shortly after a failure, all callers wait for the
    /// next retry.
    async fn fetch_on_demand(&self, seen: &Arc<State<T>>) -> Result<Arc<T>, AuthServerError> {
        let (inner, seen) = (Arc::clone(&self.0), Arc::clone(seen));
        let work = async move {
            tokio::time::sleep_until(seen.retry_at.into()).await;
            inner.refresh(&seen, false).await;
        };
        let completion = self.0.spawner.run(work).await;
        if completion.is_none() {
            return Err(AuthServerError("outbound requests are not available here".into()));
        }
        let state = self.0.state.load();
        state.value.clone().ok_or_else(|| state.error.clone())
    }
}

impl<T> Inner<T> {
    async fn fetch(&self) -> Result<(T, Duration), String> {
        let mut url = self.url.clone();
        for _ in 0..HOPS_MAX {
            let request = || Request::get(&url).body(bytes::Bytes::new());
            let response = self.client.send(request, true).await;
            let response = response.map_err(|error| error.to_string())?;
            match (self.parse)(&response).map_err(|error| format!("{url}: {error}"))? {
                DocumentOrRedirect::Value(value) => {
                    return Ok((value, response_ttl(&response.headers)));
                }
                DocumentOrRedirect::At(other) => url = other,
            }
        }
        Err(format!("too many indirections from {}", self.url))
    }

    /// Fetches the value, unless another task has done so since `seen`.
    async fn refresh(&self, seen: &Arc<State<T>>, is_forced: bool) {
        let _turn = self.fetch_lock.lock().await;
        let last = self.state.load_full();
        if !Arc::ptr_eq(&last, seen) {
            return;
        }
        let read = self.fetch().await;
        let now = Instant::now();
        let force_refreshed_at = if is_forced { Some(now) } else { last.force_refreshed_at };
        self.state.store(Arc::new(match read {
            Ok((value, life)) => State {
                value: Some(Arc::new(value)),
                fetched_at: now,
                stale_at: now + life,
                failure_count: 0,
                error: last.error.clone(),
                retry_at: now,
                force_refreshed_at,
            },
            Err(error) => {
                if last.failure_count == 0 {
                    tracing::warn!(
                        error,
                        "failed to fetch OIDC discovery document or signing keys"
                    );
                }
                State {
                    value: last.value.clone(),
                    fetched_at: last.fetched_at,
                    stale_at: last.stale_at,
                    failure_count: last.failure_count.saturating_add(1),
                    error: AuthServerError(error.into()),
                    retry_at: now + ON_DEMAND_RETRY_INTERVAL,
                    force_refreshed_at,
                }
            }
        }));
    }
}

impl RetryingClient {
    /// Sends a request and retries within the timeout. A 5xx status counts as a failure. A request
    /// that is not `is_idempotent` is retried only if it cannot have reached the server.
    ///
    /// # Errors
    /// Returns the error of the last attempt.
    pub async fn send(
        &self,
        request: impl Fn() -> Result<Request<bytes::Bytes>, http::Error>,
        is_idempotent: bool,
    ) -> Result<BufferedHttpResponse, clients::HttpRequestError> {
        let end = tokio::time::Instant::now() + self.timeout;
        let mut tries = self.max_retries;
        loop {
            let sent = self.client.send(request()?);
            let response = match tokio::time::timeout_at(end, sent).await {
                Ok(response) => response,
                Err(_) => {
                    let address = "the authentication server".to_owned();
                    return Err(clients::HttpRequestError::Timeout {
                        address,
                        phase: "answer",
                        limit: self.timeout,
                    });
                }
            };
            let is_good =
                response.as_ref().is_ok_and(|response| !response.status.is_server_error());
            let is_unseen = matches!(
                response,
                Err(clients::HttpRequestError::Connect { .. }
                    | clients::HttpRequestError::Resolve { .. })
            );
            let is_last = tries == 0 || !(is_idempotent || is_unseen);
            let retry_after =
                response.as_ref().ok().and_then(|it| clients::parse_retry_after(&it.headers));
            let delay = retry_after.unwrap_or_default().max(RETRY_DELAY);
            if is_good || is_last || tokio::time::Instant::now() + delay >= end {
                return response;
            }
            tries -= 1;
            tokio::time::sleep(delay).await;
        }
    }
}

/// Returns the remaining freshness of a response (RFC 9111, 4.2), within the limits.
fn response_ttl(headers: &HeaderMap) -> Duration {
    let values = headers.get_all(CACHE_CONTROL).into_iter().filter_map(|value| value.to_str().ok());
    let directives = values.flat_map(|value| value.split(','));
    let lifetime =
        directives.filter_map(directive_lifetime).min().or_else(|| legacy_lifetime(headers));
    let Some(lifetime) = lifetime else { return TTL_DEFAULT };
    let age = headers.get(AGE).and_then(|age| age.to_str().ok()?.parse().ok());
    lifetime.saturating_sub(Duration::from_secs(age.unwrap_or(0))).clamp(TTL_MIN, TTL_MAX)
}

/// Returns the lifetime that a `Cache-Control` directive allows. An invalid one allows none.
fn directive_lifetime(directive: &str) -> Option<Duration> {
    let directive = directive.trim().to_ascii_lowercase();
    if matches!(&*directive, "no-cache" | "no-store") {
        return Some(Duration::ZERO);
    }
    let seconds = directive.strip_prefix("max-age=")?.trim_matches('"');
    Some(Duration::from_secs(seconds.parse().unwrap_or(0)))
}

/// Returns the lifetime from `Pragma` or `Expires`, which can only shorten the default.
fn legacy_lifetime(headers: &HeaderMap) -> Option<Duration> {
    if headers.get(PRAGMA).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"no-cache")) {
        return Some(Duration::ZERO);
    }
    let parse = |value: &HeaderValue| httpdate::parse_http_date(value.to_str().ok()?).ok();
    let expires = parse(headers.get(EXPIRES)?);
    let date = headers.get(DATE).and_then(parse).unwrap_or_else(SystemTime::now);
    let lifetime = expires.and_then(|expires| expires.duration_since(date).ok());
    Some(lifetime.unwrap_or_default().min(TTL_DEFAULT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_comes_from_clamped_max_age() {
        let check = |value: &'static str, expected: u64| {
            let headers = [(CACHE_CONTROL, value.parse().expect("a value"))].into_iter().collect();
            assert_eq!(response_ttl(&headers), Duration::from_secs(expected), "{value}");
        };
        check("public, max-age=3600", 3600);
        check("Max-Age=\"60\"", 60);
        check("no-store, max-age=0", 30);
        check("max-age=99999999", 86_400);
        check("public", 900);
        check("No-Cache", 30);
        check("max-age=3600, no-store", 30);
        check("max-age=-1", 30);
        check("no-cache=\"Set-Cookie\", max-age=60", 60);
    }

    #[test]
    fn ttl_follows_age_expires_and_pragma() {
        let check = |headers: &[(http::HeaderName, &'static str)], expected: u64| {
            let headers =
                headers.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value)));
            assert_eq!(response_ttl(&headers.collect()), Duration::from_secs(expected));
        };
        check(&[(CACHE_CONTROL, "max-age=3600"), (AGE, "3500")], 100);
        check(&[(CACHE_CONTROL, "max-age=3600"), (EXPIRES, "0")], 3600);
        check(&[(PRAGMA, "no-cache")], 30);
        check(&[(EXPIRES, "0")], 30);
        check(
            &[(DATE, "Thu, 01 Jan 2026 00:00:00 GMT"), (EXPIRES, "Thu, 01 Jan 2026 00:02:00 GMT")],
            120,
        );
    }
}
