//! Upstream fetches and revalidation, and storage of their responses.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use cache::{CacheOutcome, CachedBody, EntryTerms, UncacheableReason};
use exchange::preconditions::{CacheValidators, PreconditionResult};
use exchange::{Body, Exchange, FailureSide, FetchLogPosition, MiddlewareFlow, Request, Response};
use header_list::HeaderList;
use http::header::{
    AGE, ALT_SVC, DATE, HeaderValue, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, LAST_MODIFIED,
    RANGE, SET_COOKIE,
};
use http::{Method, StatusCode};

use super::coalescing::LeaderGuard;
use super::fill::CacheFill;
use super::request_cacheability::{RequestInfo, SavedRequest};
use super::storage_terms::LaterSteps;
use super::{HttpCache, cached_response, now};
use crate::shared::implicit_vary;

/// An upstream fetch whose response may be stored.
pub(super) struct UpstreamFetch {
    saved: SavedRequest,
    /// Coalescing key: requests with the same value can share a response.
    coalescing_key: u64,
    /// The store's invalidation counter when the fetch started.
    invalidation_epoch: u64,
    /// Coalesced requests wait until this is dropped.
    leader_guard: Option<LeaderGuard>,
    /// The cached response, which may be revalidated or served on error.
    cached_response: Option<Arc<cache::CachedResponse>>,
    /// Whether the upstream request is a revalidation.
    is_conditional: bool,
    pub(super) may_store: bool,
    /// Whether the response is shared with other requests.
    pub(super) is_shared: bool,
    /// The guards before the cache. A background revalidation starts at the cache, and has none.
    pub(super) earlier_guard_count: u32,
    /// Where the reports of the steps behind the cache start.
    pub(super) log_start: FetchLogPosition,
}

impl UpstreamFetch {
    pub(super) fn new(
        exchange: &Exchange,
        coalescing_key: u64,
        invalidation_epoch: u64,
        leader_guard: Option<LeaderGuard>,
    ) -> Self {
        Self {
            saved: SavedRequest::new(exchange),
            coalescing_key,
            invalidation_epoch,
            leader_guard,
            cached_response: None,
            is_conditional: false,
            may_store: true,
            is_shared: true,
            earlier_guard_count: 0,
            log_start: FetchLogPosition::default(),
        }
    }

    /// Returns the response that may replace an error.
    pub(super) fn stale_response(&self, now: Instant) -> Option<&cache::CachedResponse> {
        let cached = self.cached_response.as_deref();
        cached.filter(|cached| cached.allows_stale_if_error(now) && !cached.body.is_broken())
    }

    /// Prepares a background revalidation after the client got a stale response.
    pub(super) fn into_revalidation(
        mut self,
        cached: &Arc<cache::CachedResponse>,
    ) -> (Request, Box<Self>) {
        self.saved.request.method = Method::GET;
        let mut request = self.saved.request.clone_head();
        self.prepare_request(Some(Arc::clone(cached)), &mut request);
        (request, Box::new(self))
    }

    /// Turns the request into an upstream request for the full response, conditional if possible.
    pub(super) fn prepare_request(
        &mut self,
        cached: Option<Arc<cache::CachedResponse>>,
        request: &mut Request,
    ) {
        self.cached_response = cached;
        if !self.may_store {
            return;
        }
        // The client's range is applied after the response arrives.
        let headers = &mut request.headers;
        headers.remove(RANGE);
        headers.remove(IF_RANGE);
        let cached = self.cached_response.as_ref().filter(|cached| cached.can_revalidate());
        let fields = [
            (IF_NONE_MATCH, cached.and_then(|cached| cached.etag.clone())),
            (IF_MODIFIED_SINCE, cached.and_then(|cached| cached.header(&LAST_MODIFIED))),
        ];
        self.is_conditional = fields.iter().any(|(_, value)| value.is_some());
        for (name, value) in fields {
            // The client's own conditions must not decide whether the cached response is
            // revalidated.
            if self.is_shared || self.is_conditional {
                headers.remove(&name);
            }
            headers.extend(value.map(|value| (name, value)));
        }
    }
}

impl HttpCache {
    /// Handles the upstream response.
    pub(super) fn handle_upstream_response(
        &self,
        mut fetch: UpstreamFetch,
        exchange: &mut Exchange,
    ) -> MiddlewareFlow {
        let (now, store) = (now(exchange), &self.shared.store);
        let is_guarded = exchange.guard_count != fetch.earlier_guard_count;
        let Exchange { response, failure, cache_notes, .. } = exchange;
        let (dependencies, responses) = cache_notes.reports_since(fetch.log_start);
        let later = LaterSteps { is_guarded, dependencies, responses };
        let side = failure.as_ref().map(|failure| failure.side());
        if side == Some(FailureSide::Client) {
            return MiddlewareFlow::Continue;
        }
        let is_error = matches!(response.status.as_u16(), 500 | 502 | 503 | 504);
        if (is_error || side.is_some())
            && let Some(cached) = fetch.stale_response(now)
        {
            cached.record_revalidation_failure(now);
            let stale = self.serve_cached(cached, &fetch.saved.info(&self.owner), now);
            return MiddlewareFlow::respond(stale);
        }
        if is_error || side.is_some() {
            // Release the waiters so that they do not queue one after another for a failing
            // upstream.
            fetch.leader_guard.take().into_iter().for_each(LeaderGuard::signal_failure);
        }
        if side.is_some() || response.upgrade.is_some() || response.is_interstitial {
            return MiddlewareFlow::Continue;
        }
        implicit_vary::add_to_header(response);
        if response.status == StatusCode::NOT_MODIFIED
            && fetch.is_conditional
            && let Some(cached) = fetch.cached_response.take()
        {
            self.handle_not_modified(&cached, &fetch, later, response, now);
            return MiddlewareFlow::Continue;
        }
        if !fetch.may_store {
            self.record_outcome(response, CacheOutcome::Miss);
            return MiddlewareFlow::Continue;
        }
        let info = fetch.saved.info(&self.owner);
        let cacheability = self.shared.storage_terms(&info, later, response);
        if !is_error {
            self.record_cacheability(&fetch, &info, &cacheability);
        }
        let outcome = match cacheability {
            Err(UncacheableReason::NoLifetime) | Ok(_) => CacheOutcome::Miss,
            Err(_) => CacheOutcome::Bypass,
        };
        let content = match cacheability {
            Ok(terms) => self.store_response(&mut fetch, response, terms, now),
            Err(_) => {
                // The cached response is outdated.
                let outdated = fetch.cached_response.filter(|_| !is_error);
                outdated.iter().for_each(|cached| store.remove(cached));
                None
            }
        };
        apply_conditions_and_range(&fetch.saved.request, response, content.as_ref());
        self.record_outcome(response, outcome);
        MiddlewareFlow::Continue
    }

    /// Records why a response is not stored, and whether later requests for its key are coalesced.
    fn record_cacheability(
        &self,
        fetch: &UpstreamFetch,
        info: &RequestInfo<'_>,
        cacheability: &Result<EntryTerms, UncacheableReason>,
    ) {
        self.shared.store.set_refusal(&info.cache_key(), cacheability.as_ref().err().copied());
        if !info.privacy_flags.is_user_specific {
            let is_unshared = !cacheability.as_ref().is_ok_and(|terms| terms.freshness.is_fresh());
            self.shared.store.set_hit_for_pass(fetch.coalescing_key, is_unshared);
        }
    }

    /// Handles a successful revalidation (RFC 9111, 4.3.3) and serves the cached response.
    fn handle_not_modified(
        &self,
        cached: &Arc<cache::CachedResponse>,
        fetch: &UpstreamFetch,
        later: LaterSteps<'_>,
        response: &mut Response,
        now: Instant,
    ) {
        let store = &self.shared.store;
        let mut news = std::mem::take(&mut response.headers);
        let (alt_svc, age) = (news.remove(ALT_SVC), news.get(AGE).cloned());
        // Cookies go to this client only.
        let cookies: Vec<HeaderValue> = news.get_all(SET_COOKIE).cloned().collect();
        news.remove(SET_COOKIE);
        if let Some(origin) = later.origin_of(response) {
            remove_repeated_additions(&mut news, &origin.headers, cached);
        }
        ensure_date_header(&mut news);
        response.status = cached.status;
        response.headers = cached.revalidated_headers(&news);
        response.headers.extend(age.map(|age| (AGE, age)));
        let info = fetch.saved.info(&self.owner);
        let cacheability = self.shared.storage_terms(&info, later, response);
        self.record_cacheability(fetch, &info, &cacheability);
        let stored = cacheability.ok().and_then(|mut terms| {
            // The body still depends on its inputs, also if no step has read them for the 304.
            terms.inputs.retain(|input| cached.inputs().all(|known| known != input));
            terms.inputs.splice(..0, cached.inputs().cloned());
            let fields = (&response.headers, &info);
            let draft = store.prepare_entry(&info.cache_key(), response.status, fields, terms, now);
            store.insert(draft, Arc::clone(&cached.body), fetch.invalidation_epoch)
        });
        match stored {
            Some(stored) => {
                let made = cached_response::build_response(&stored, &info, now);
                response.status = made.status;
                response.headers = made.headers;
                response.body = made.body;
            }
            None => {
                store.remove(cached);
                store.set_hit_for_pass(fetch.coalescing_key, true);
                response.body = cached_response::build_body(&cached.body, None);
                apply_conditions_and_range(&fetch.saved.request, response, Some(&cached.body));
            }
        }
        response.headers.extend(alt_svc.map(|value| (ALT_SVC, value)));
        response.headers.extend(cookies.into_iter().map(|cookie| (SET_COOKIE, cookie)));
        self.record_outcome(response, CacheOutcome::Confirmed);
    }

    /// Stores a response and returns its cached content. A streaming body reaches the client
    /// through the cache. If it does not fit, coalescing is disabled for the key.
    fn store_response(
        &self,
        fetch: &mut UpstreamFetch,
        response: &mut Response,
        terms: EntryTerms,
        now: Instant,
    ) -> Option<Arc<CachedBody>> {
        let (store, since) = (Arc::clone(&self.shared.store), fetch.invalidation_epoch);
        let number = fetch.coalescing_key;
        ensure_date_header(&mut response.headers);
        let info = fetch.saved.info(&self.owner);
        let fields = (&response.headers, &info);
        let draft = store.prepare_entry(&info.cache_key(), response.status, fields, terms, now);
        let length = response.body.length();
        let is_too_large = length.is_some_and(|length| length > store.body_bytes_max());
        let whole = match &response.body {
            _ if is_too_large => None,
            Body::Empty => Some(Bytes::new()),
            Body::Full(bytes) => store.allocate_chunk(bytes),
            Body::Stream(_) | Body::Spent => None,
        };
        if let Some(whole) = whole {
            let content = Arc::new(CachedBody::from_bytes(whole));
            if store.insert(draft, Arc::clone(&content), since).is_none() {
                store.set_hit_for_pass(number, true);
            }
            return Some(content);
        }
        let reservation = length.filter(|_| !is_too_large).and_then(|length| store.reserve(length));
        if !matches!(response.body, Body::Stream(_)) || length.is_some() && reservation.is_none() {
            store.set_hit_for_pass(number, true);
            return None;
        }
        let filling = CacheFill::new(&store, response.body.take(), reservation);
        response.body = filling.first_reader();
        let content = Arc::clone(&filling.content);
        if length.is_some() {
            // Other clients can read it from now on.
            let stored = store.insert(draft, Arc::clone(&content), since);
            if stored.is_none() {
                store.set_hit_for_pass(number, true);
            }
            fetch.leader_guard = None;
            tokio::task::spawn_local(async move {
                if !filling.run().await {
                    stored.iter().for_each(|stored| store.remove(stored));
                }
            });
            return Some(content);
        }
        let lead = fetch.leader_guard.take();
        tokio::task::spawn_local(async move {
            let content = Arc::clone(&filling.content);
            // A body that was too large will be too large for the next client as well.
            let is_stored = filling.run().await && store.insert(draft, content, since).is_some();
            if !is_stored {
                store.set_hit_for_pass(number, true);
            }
            drop(lead);
        });
        None
    }
}

/// Applies the client's conditions and range to a full upstream response. `content` is the body, if
/// it is cached.
fn apply_conditions_and_range(
    request: &Request,
    response: &mut Response,
    content: Option<&Arc<CachedBody>>,
) {
    if response.status != StatusCode::OK {
        return;
    }
    let validators = CacheValidators::from_headers(&response.headers);
    if validators.evaluate_preconditions(&request.headers) == PreconditionResult::Known {
        return cached_response::make_not_modified(response);
    }
    if let Some(range) = request.headers.get(RANGE)
        && let Some(content) = content
        && validators.satisfies_if_range(&request.headers)
    {
        cached_response::apply_range(response, range, content);
    }
}

/// Adds the time of receipt as `Date` if the header is missing (RFC 9110, 6.6.1).
fn ensure_date_header(headers: &mut HeaderList) {
    if !headers.contains_key(DATE)
        && let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now()))
    {
        headers.insert(DATE, date);
    }
}

/// Removes from a 304 the headers that only later middlewares have added, as they did to the cached
/// response. They would replace the upstream's own values, which a 304 need not repeat.
fn remove_repeated_additions(
    news: &mut HeaderList,
    origin: &HeaderList,
    cached: &cache::CachedResponse,
) {
    let mut stored = HeaderList::new();
    cached.append_headers_to(&mut stored);
    let is_stored = |name| news.get_all(name).all(|it| stored.get_all(name).any(|own| own == it));
    let repeated = news.keys().filter(|name| !origin.contains_key(*name) && is_stored(*name));
    let repeated: Vec<_> = repeated.cloned().collect();
    news.retain(|name, _| !repeated.contains(name));
}
