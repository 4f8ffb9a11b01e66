//! `httpCache`: an in-memory HTTP response cache.
//!
//! Applies the rules of the `cache` crate to requests. [`HttpCache`] either responds from the cache
//! or forwards the request. An [`UpstreamFetch`] describes the upstream fetch and handles its
//! response. Concurrent requests for the same resource are coalesced: one fetches and the others
//! wait.
//!
//! A client gets only a response that it could have got without the cache:
//!
//! - `request_cacheability.rs` builds the key from all that earlier steps give the upstream.
//! - `storage_terms.rs` adds what later steps have read or replaced.
//! - `urls.rs` lets writes and purges find a response by any of its URLs.

mod cached_response;
mod client_inputs;
mod coalescing;
mod fetch;
mod fill;
mod header_roles;
mod ignored_parameters;
mod preview;
mod purge;
mod request_cacheability;
mod settings;
mod storage_terms;
#[cfg(test)]
mod tests;
mod urls;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use cache::{CacheOutcome, CachePolicy, CacheStore, RequestDirectives, ReuseDecision};
use exchange::{
    AsyncMiddleware, Dependency, Exchange, InputEffect, LocalFuture, MiddlewareFlow, Preview,
    Recovery, Response, ResponseCache, ResponseWithBackgroundRequest, StageState, StatusRanges,
    ready, status_text,
};
use http::header::{HeaderName, HeaderValue};
use http::{Method, StatusCode};

use self::coalescing::{FetchRole, InFlightFetches};
use self::fetch::UpstreamFetch;
use self::ignored_parameters::IgnoredParameters;
use self::purge::PurgeHandler;
use self::request_cacheability::{CacheOwner, RequestInfo, SavedRequest};
pub(crate) use self::settings::build;

/// State shared by all routers that use the middleware.
pub(crate) struct SharedCache {
    store: Arc<CacheStore>,
    policy: CachePolicy,
    /// Default TTLs by status, for responses without explicit freshness.
    ttls_by_status: Vec<(StatusRanges, Duration)>,
    /// Maximum staleness of a response served to clients.
    stale_max: Duration,
    excluded_statuses: StatusRanges,
    status_header: Option<StatusHeader>,
    ignores_request_directives: bool,
    ignored_parameters: IgnoredParameters,
    purge_handler: Option<PurgeHandler>,
}

/// The response header that reports the cache outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StatusHeader {
    /// `X-Cache-Status: HIT`, as in Traefik Hub.
    Word,
    /// `Cache-Status: Ferrovia; hit`
    Standard,
}

/// The cache instance of one router or service.
pub(crate) struct HttpCache {
    shared: Arc<SharedCache>,
    owner: CacheOwner,
    in_flight_fetches: Arc<InFlightFetches>,
    has_sides: bool,
    /// The last layout, and its instance.
    partition: Mutex<Option<(u64, Arc<Self>)>>,
}

/// Per-request state for the response phase.
enum RequestState {
    Question(Box<UpstreamFetch>),
    /// The original head of an unsafe request, which may invalidate stored responses.
    Unsafe(Box<SavedRequest>),
    /// The original target of a request that had ignored parameters.
    Stripped {
        target: String,
        inner: StageState,
    },
}

/// After this wait, one more request goes upstream, in case the first one reached a hanging server.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
const X_CACHE_STATUS: HeaderName = HeaderName::from_static("x-cache-status");
const CACHE_STATUS: HeaderName = HeaderName::from_static("cache-status");

impl HttpCache {
    pub(crate) fn new(shared: Arc<SharedCache>, owner_id: u64) -> Self {
        Self {
            shared,
            owner: CacheOwner { id: owner_id, ..CacheOwner::default() },
            in_flight_fetches: Arc::default(),
            has_sides: false,
            partition: Mutex::default(),
        }
    }

    /// Counts the outcome and adds the cache status header.
    #[inline]
    fn record_outcome(&self, response: &mut Response, outcome: CacheOutcome) {
        self.shared.store.record_outcome(outcome);
        match self.shared.status_header {
            None => {}
            Some(StatusHeader::Word) => {
                let word = match outcome {
                    CacheOutcome::Hit | CacheOutcome::Stale | CacheOutcome::Confirmed => "HIT",
                    CacheOutcome::Miss => "MISS",
                    CacheOutcome::Bypass => "BYPASS",
                };
                response.headers.insert(X_CACHE_STATUS, HeaderValue::from_static(word));
            }
            Some(StatusHeader::Standard) => {
                let words = match outcome {
                    CacheOutcome::Hit => "Ferrovia; hit",
                    CacheOutcome::Stale => "Ferrovia; hit; detail=stale",
                    CacheOutcome::Confirmed => "Ferrovia; fwd=stale; fwd-status=304",
                    CacheOutcome::Miss => "Ferrovia; fwd=miss",
                    CacheOutcome::Bypass => "Ferrovia; fwd=bypass",
                };
                // Append, because each cache in the chain adds its own entry.
                response.headers.append(CACHE_STATUS, HeaderValue::from_static(words));
            }
        }
    }

    /// Builds a response from the cache.
    #[inline]
    fn serve_cached(
        &self,
        stored: &cache::CachedResponse,
        info: &RequestInfo<'_>,
        now: Instant,
    ) -> Response {
        let mut response = cached_response::build_response(stored, info, now);
        let outcome = if stored.is_stale(now) { CacheOutcome::Stale } else { CacheOutcome::Hit };
        self.record_outcome(&mut response, outcome);
        response
    }

    /// Returns the original target, if it had any.
    #[inline]
    fn remove_ignored_parameters(&self, exchange: &mut Exchange) -> Option<String> {
        let ignored = &self.shared.ignored_parameters;
        if !ignored.is_empty()
            && exchange.request.query().is_some()
            && RequestInfo::new(exchange, &self.owner).can_use_cache()
        {
            let request = &mut exchange.request;
            let original = request.target.as_str().to_owned();
            ignored.remove_from(request);
            return (original != request.target.as_str()).then_some(original);
        }
        None
    }

    fn request_directives(&self, info: &RequestInfo<'_>) -> RequestDirectives {
        if self.shared.ignores_request_directives {
            RequestDirectives::default()
        } else {
            info.request_directives()
        }
    }

    /// The request phase, without the ignored parameters.
    #[inline]
    fn look_up<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let info = RequestInfo::new(exchange, &self.owner);
        if !info.can_use_cache() {
            return self.bypass(exchange, state);
        }
        // Fast path for fresh hits.
        let now = exchange.started_at;
        if let Some(cached) = self.shared.store.find(&info.cache_key(), &info)
            && cached.reuse_decision(now, &self.request_directives(&info), self.shared.stale_max)
                == ReuseDecision::Fresh
        {
            let response = self.serve_cached(&cached, &info, now);
            report_inputs(&cached, exchange);
            return ready(MiddlewareFlow::respond(response));
        }
        Box::pin(self.serve_or_fetch(exchange, state))
    }

    /// The response phase.
    fn finish(&self, exchange: &mut Exchange, state: StageState) -> MiddlewareFlow {
        let kept = state.and_then(|state| state.downcast::<RequestState>().ok());
        match kept.map(|kept| *kept) {
            Some(RequestState::Question(fetch)) => self.handle_upstream_response(*fetch, exchange),
            Some(RequestState::Unsafe(request)) => {
                if exchange.failure.is_none() {
                    self.shared.invalidate(&request.info(&self.owner), &exchange.response);
                }
                self.record_outcome(&mut exchange.response, CacheOutcome::Bypass);
                MiddlewareFlow::Continue
            }
            Some(RequestState::Stripped { target, inner }) => {
                let mut flow = self.finish(exchange, inner);
                self.shared.ignored_parameters.restore_in_redirect(&target, exchange, &mut flow);
                flow
            }
            None => {
                self.record_outcome(&mut exchange.response, CacheOutcome::Bypass);
                MiddlewareFlow::Continue
            }
        }
    }

    /// Responds from the cache, waits for a coalesced fetch, or forwards the request.
    async fn serve_or_fetch(
        &self,
        exchange: &mut Exchange,
        state: &mut StageState,
    ) -> MiddlewareFlow {
        let store = &self.shared.store;
        let (mut lead, mut late, mut is_alone) = (None, None, false);
        let mut waits_since = None;
        loop {
            let (info, now) = (RequestInfo::new(exchange, &self.owner), now(exchange));
            let (key, mut request_directives) = (info.cache_key(), self.request_directives(&info));
            let number = store.coalescing_key(&key, &info);
            let cached = store.find(&key, &info);
            if let Some(cached) = &cached {
                if waits_since.is_some_and(|moment| cached.is_received_since(moment)) {
                    // The response arrived during the wait, so nothing fresher exists.
                    (request_directives.max_age, request_directives.min_fresh) = (None, None);
                }
                let usage =
                    match cached.reuse_decision(now, &request_directives, self.shared.stale_max) {
                        ReuseDecision::Confirm
                            if late.is_some() && cached.allows_stale_if_error(now) =>
                        {
                            ReuseDecision::Fresh
                        }
                        usage => usage,
                    };
                if usage != ReuseDecision::Confirm {
                    let response = self.serve_cached(cached, &info, now);
                    report_inputs(cached, exchange);
                    // An `nginx` service has put HEAD into the CGI variables, so a refresh by GET
                    // would store an empty body.
                    let request = &exchange.request;
                    let stays_head = request.method == Method::HEAD && request.has_cgi_params();
                    if usage == ReuseDecision::Fresh || stays_head {
                        return MiddlewareFlow::respond(response);
                    }
                    let entered = lead.map_or_else(
                        || self.in_flight_fetches.lead_or_wait(number, None),
                        FetchRole::Leads,
                    );
                    let FetchRole::Leads(lead) = entered else {
                        return MiddlewareFlow::respond(response);
                    };
                    let fetch =
                        UpstreamFetch::new(exchange, number, store.generation(), Some(lead));
                    let (request, fetch) = fetch.into_revalidation(cached);
                    let state: StageState = Some(Box::new(RequestState::Question(fetch)));
                    let background = ResponseWithBackgroundRequest { response, request, state };
                    return MiddlewareFlow::RespondAhead(Box::new(background));
                }
            }
            if request_directives.only_if_cached {
                let status = StatusCode::GATEWAY_TIMEOUT;
                return MiddlewareFlow::respond(Response::error(status, status_text(status)));
            }
            // Forward a range request as is, unless it covers the whole body or the response was
            // cached before.
            let is_whole = info.request.method == Method::GET
                && (cached.is_some() || info.range.is_none_or(|range| range == "bytes=0-"));
            let is_shared = is_whole
                && !is_alone
                && !request_directives.no_store
                && !request_directives.no_cache
                && !info.privacy_flags.is_user_specific
                && !store.is_hit_for_pass(number);
            if is_shared && lead.is_none() {
                match self.in_flight_fetches.lead_or_wait(number, late.as_ref()) {
                    // Check the cache again: the previous leader may have filled it in the
                    // meantime.
                    FetchRole::Leads(entered) => lead = Some(entered),
                    FetchRole::Waits(mut waiting) => {
                        waits_since.get_or_insert(now);
                        late = match tokio::time::timeout(LEADER_TIMEOUT, waiting.changed()).await {
                            Ok(changed) => {
                                is_alone = changed.is_ok();
                                None
                            }
                            Err(_) => Some(waiting),
                        };
                    }
                }
                continue;
            }
            let mut fetch = UpstreamFetch::new(exchange, number, store.generation(), lead);
            fetch.may_store = is_whole && !request_directives.no_store;
            fetch.is_shared = is_shared;
            fetch.earlier_guard_count = exchange.guard_count;
            fetch.log_start = exchange.cache_notes.begin_fetch();
            fetch.prepare_request(cached, &mut exchange.request);
            *state = Some(Box::new(RequestState::Question(Box::new(fetch))));
            return MiddlewareFlow::Continue;
        }
    }

    /// Handles a request that cannot be served from the cache.
    fn bypass<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        if purge::is_purge(&exchange.request.method)
            && let Some(purging) = &self.shared.purge_handler
        {
            self.shared.ignored_parameters.remove_from(&mut exchange.request);
            let answer = purging.handle(&self.shared, exchange, &self.owner);
            return Box::pin(async { MiddlewareFlow::respond(answer.await) });
        }
        if !exchange.request.method.is_safe() {
            *state = Some(Box::new(RequestState::Unsafe(Box::new(SavedRequest::new(exchange)))));
        }
        ready(MiddlewareFlow::Continue)
    }
}

/// Tells an earlier cache what the response depends on. The steps that reported it do not run.
#[inline]
fn report_inputs(cached: &cache::CachedResponse, exchange: &mut Exchange) {
    if let Some(log) = &mut exchange.cache_notes.fetch_log {
        cached.inputs().for_each(|input| log.record(input.clone(), InputEffect::Response));
    }
}

/// The worker's clock may lag, or run ahead in tests.
fn now(exchange: &Exchange) -> Instant {
    Instant::now().max(exchange.started_at)
}

impl ResponseCache for HttpCache {
    fn partition(
        &self,
        layout: u64,
        has_sides: bool,
        sticky_cookies: Vec<String>,
    ) -> Arc<dyn AsyncMiddleware> {
        let mut last = self.partition.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|(known, _)| *known != layout);
        let (_, cache) = last.get_or_insert_with(|| {
            let mut empty = Self::new(Arc::clone(&self.shared), settings::next_owner_id());
            empty.owner.sticky_cookies = sticky_cookies;
            (layout, Arc::new(Self { has_sides, ..empty }))
        });
        Arc::clone(cache) as _
    }

    fn has_sides(&self) -> bool {
        self.has_sides
    }

    fn describe_dependencies(&self, dependencies: &[Dependency]) -> Vec<String> {
        preview::describe_dependencies(dependencies)
    }
}

impl AsyncMiddleware for HttpCache {
    fn as_cache(&self) -> Option<&dyn ResponseCache> {
        Some(self)
    }

    fn recovery(&self, exchange: &Exchange, state: &StageState) -> Option<Recovery> {
        match state.as_ref()?.downcast_ref()? {
            RequestState::Question(fetch) => {
                fetch.stale_response(now(exchange)).map(|_| Recovery::Respond)
            }
            RequestState::Stripped { inner, .. } => self.recovery(exchange, inner),
            RequestState::Unsafe(_) => None,
        }
    }

    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let Some(target) = self.remove_ignored_parameters(exchange) else {
            return self.look_up(exchange, state);
        };
        Box::pin(async move {
            let mut flow = self.look_up(exchange, state).await;
            if matches!(flow, MiddlewareFlow::Continue) {
                let inner = state.take();
                *state = Some(Box::new(RequestState::Stripped { target, inner }));
            } else {
                self.shared.ignored_parameters.restore_in_redirect(&target, exchange, &mut flow);
            }
            flow
        })
    }

    fn on_response<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        ready(self.finish(exchange, state.take()))
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        self.preview_request(scratch)
    }
}
