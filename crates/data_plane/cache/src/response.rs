//! hot path
//!
//! Cached responses and the rules for reusing them (RFC 9111, 4).

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use exchange::ClientInput;
use header_list::HeaderList;
use http::header::{DATE, ETAG, LAST_MODIFIED};
use http::{HeaderName, HeaderValue, StatusCode};

use crate::audience::{Audience, CacheClient};
use crate::body::CachedBody;
use crate::cache_control::RequestDirectives;
use crate::cacheability::FreshnessRules;
use crate::dates::parse_date_header;
use crate::derived_values::DerivedValues;
use crate::eviction::QueueTag;
use crate::key::StoredKey;
use crate::memory_budget::MemoryReservation;
use crate::stored_headers::StoredHeaders;
use crate::url_index::EntryUrl;

/// A cached response. It may outlive its eviction.
pub struct CachedResponse {
    pub(crate) key: StoredKey,
    pub(crate) audience: Audience,
    /// With their hashes.
    pub(crate) urls: Box<[(u64, EntryUrl)]>,
    pub status: StatusCode,
    headers: StoredHeaders,
    pub body: Arc<CachedBody>,
    /// The validators for conditional requests: this ETag and the modification time.
    pub etag: Option<HeaderValue>,
    pub last_modified: Option<SystemTime>,
    freshness: FreshnessRules,
    received_at: Instant,
    /// When it was last served in place of an error, in milliseconds since it was received, plus
    /// one. Zero means never.
    failed_at_ms: AtomicU64,
    /// Hit count for eviction, capped at [`HIT_COUNT_MAX`].
    hit_count: AtomicU8,
    pub(crate) queue_tag: QueueTag,
    /// Size in bytes, including the body.
    pub(crate) size: u64,
    /// Covers everything but the body, which has its own reservation.
    _reservation: MemoryReservation,
}

/// How a cached response may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReuseDecision {
    /// Serve it.
    Fresh,
    /// Serve it and revalidate in the background.
    WhileRevalidating,
    /// Revalidate it first.
    Confirm,
}

/// Delay before a failed upstream is tried again.
const ERROR_BACKOFF: Duration = Duration::from_secs(2);
/// Cap of the hit count.
const HIT_COUNT_MAX: u8 = 3;

/// The terms on which a response is stored.
#[derive(Default)]
pub struct EntryTerms {
    pub freshness: FreshnessRules,
    /// The inputs in which a client must equal the first one, besides the headers in `Vary`.
    pub inputs: Vec<ClientInput>,
    /// The URLs by which writes and purges remove it.
    pub urls: Vec<EntryUrl>,
}

/// A response for which no memory is reserved yet.
pub struct PendingCacheEntry {
    pub(crate) key: StoredKey,
    status: StatusCode,
    headers: StoredHeaders,
    audience: Audience,
    pub(crate) urls: Box<[(u64, EntryUrl)]>,
    etag: Option<HeaderValue>,
    last_modified: Option<SystemTime>,
    freshness: FreshnessRules,
    received_at: Instant,
}

impl PendingCacheEntry {
    pub(crate) fn new(
        key: StoredKey,
        status: StatusCode,
        headers: &HeaderList,
        audience: Audience,
        urls: Box<[(u64, EntryUrl)]>,
        freshness: FreshnessRules,
        now: Instant,
    ) -> Self {
        let fields = StoredHeaders::new(headers, &freshness.excluded_headers);
        let list = fields.to_list();
        Self {
            key,
            status,
            audience,
            urls,
            etag: list.get(ETAG).cloned(),
            // RFC 9111, 4.3.2: fall back to `Date` if there is no `Last-Modified`.
            last_modified: parse_date_header(&list, &LAST_MODIFIED)
                .or_else(|| parse_date_header(&list, &DATE)),
            headers: fields,
            freshness,
            received_at: now,
        }
    }

    /// Returns the approximate size in bytes, excluding the body.
    pub(crate) fn size_bytes(&self) -> u64 {
        let texts = self.key.size_bytes() + self.headers.size_bytes() + self.audience.size_bytes();
        let urls: usize = self.urls.iter().map(|(_, url)| url.size_bytes()).sum();
        (size_of::<CachedResponse>() + OVERHEAD_BYTES + texts + urls) as u64
    }

    pub(crate) fn into_response(
        self,
        body: Arc<CachedBody>,
        reservation: MemoryReservation,
    ) -> CachedResponse {
        let size = self.size_bytes() + body.length().unwrap_or(0);
        CachedResponse {
            key: self.key,
            audience: self.audience,
            urls: self.urls,
            status: self.status,
            headers: self.headers,
            body,
            etag: self.etag,
            last_modified: self.last_modified,
            freshness: self.freshness,
            received_at: self.received_at,
            failed_at_ms: AtomicU64::new(0),
            hit_count: AtomicU8::new(0),
            queue_tag: QueueTag::default(),
            size,
            _reservation: reservation,
        }
    }
}

/// Estimated overhead of allocations and table slots.
const OVERHEAD_BYTES: usize = 256;

impl CachedResponse {
    /// Returns `true` if a client with the response's key may get it.
    #[inline]
    pub(crate) fn is_for(&self, client: &impl CacheClient, derived: &mut DerivedValues) -> bool {
        self.freshness.allows(client.privacy_flags()) && self.audience.includes(client, derived)
    }

    /// Returns the [`EntryTerms::inputs`].
    pub fn inputs(&self) -> impl Iterator<Item = &ClientInput> {
        self.audience.inputs()
    }

    /// Returns `true` if the upstream can confirm the response by its validators.
    #[must_use]
    pub fn can_revalidate(&self) -> bool {
        !self.freshness.has_foreign_validators
    }

    /// Returns the current age.
    #[inline]
    #[must_use]
    pub fn age(&self, now: Instant) -> Duration {
        self.freshness.initial_age.saturating_add(now.saturating_duration_since(self.received_at))
    }

    #[inline]
    #[must_use]
    pub fn is_stale(&self, now: Instant) -> bool {
        self.age(now) >= self.freshness.lifetime
    }

    /// Returns `true` if the response was received at or after `instant`.
    #[must_use]
    pub fn is_received_since(&self, instant: Instant) -> bool {
        self.received_at >= instant
    }

    /// Returns how the response may be used now. `stale_max` caps the staleness that a client may
    /// accept.
    #[inline]
    #[must_use]
    pub fn reuse_decision(
        &self,
        now: Instant,
        request_directives: &RequestDirectives,
        stale_max: Duration,
    ) -> ReuseDecision {
        let FreshnessRules {
            lifetime,
            always_revalidates,
            allows_stale,
            stale_while_revalidate,
            ..
        } = self.freshness;
        let age = self.age(now);
        let is_too_old = request_directives.max_age.is_some_and(|max| age.as_secs() >= max);
        if always_revalidates || request_directives.no_cache || is_too_old {
            return ReuseDecision::Confirm;
        }
        let fresh_for = request_directives.min_fresh.map_or(Duration::ZERO, Duration::from_secs);
        if age.saturating_add(fresh_for) < lifetime {
            return ReuseDecision::Fresh;
        }
        // Fresh, but not for as long as the client's `min-fresh` requires.
        if age < lifetime || request_directives.min_fresh.is_some() {
            return ReuseDecision::Confirm;
        }
        let staleness = age.saturating_sub(lifetime);
        let accepted =
            request_directives.max_stale.map_or(Duration::ZERO, Duration::from_secs).min(stale_max);
        if allows_stale && staleness < accepted {
            return ReuseDecision::Fresh;
        }
        if staleness < stale_while_revalidate {
            return ReuseDecision::WhileRevalidating;
        }
        if self.has_recently_failed(now) && self.allows_stale_if_error(now) {
            ReuseDecision::Fresh
        } else {
            ReuseDecision::Confirm
        }
    }

    /// Records a failed revalidation. The response is briefly served without revalidation, so that
    /// clients do not all wait for an unavailable upstream.
    pub fn record_revalidation_failure(&self, now: Instant) {
        let since = now.saturating_duration_since(self.received_at).as_millis();
        self.failed_at_ms
            .store(u64::try_from(since).unwrap_or(u64::MAX - 1) + 1, Ordering::Relaxed);
    }

    fn has_recently_failed(&self, now: Instant) -> bool {
        let Some(failed) = self.failed_at_ms.load(Ordering::Relaxed).checked_sub(1) else {
            return false;
        };
        let elapsed =
            now.saturating_duration_since(self.received_at + Duration::from_millis(failed));
        elapsed < ERROR_BACKOFF
    }

    /// Returns `true` if the response may be served in place of an error (RFC 5861, 4).
    #[must_use]
    pub fn allows_stale_if_error(&self, now: Instant) -> bool {
        let FreshnessRules { lifetime, stale_if_error, .. } = self.freshness;
        !stale_if_error.is_zero() && self.age(now) < lifetime.saturating_add(stale_if_error)
    }

    /// Appends the response's headers to `headers`.
    #[inline]
    pub fn append_headers_to(&self, headers: &mut HeaderList) {
        self.headers.append_to(headers);
    }

    /// Returns the first value of a header.
    #[must_use]
    pub fn header(&self, name: &HeaderName) -> Option<HeaderValue> {
        self.headers.to_list().get(name).cloned()
    }

    /// Returns the headers updated with those of a revalidation response.
    #[must_use]
    pub fn revalidated_headers(&self, updates: &HeaderList) -> HeaderList {
        let mut headers = self.headers.with_updates(updates);
        if !updates.contains_key(DATE) {
            // Age counts from the revalidation, not from the original `Date`.
            headers.remove(DATE);
        }
        headers
    }

    /// Records a hit.
    #[inline]
    pub(crate) fn record_hit(&self) {
        // Workers share the counter, so stop writing at the cap.
        let hits = self.hit_count.load(Ordering::Relaxed);
        if hits < HIT_COUNT_MAX {
            self.hit_count.store(hits + 1, Ordering::Relaxed);
        }
    }

    /// Returns the hit count and decrements it.
    pub(crate) fn decrement_hit_count(&self) -> u8 {
        let uses = self.hit_count.load(Ordering::Relaxed);
        self.hit_count.store(uses.saturating_sub(1), Ordering::Relaxed);
        uses
    }

    pub(crate) fn headers(&self) -> &StoredHeaders {
        &self.headers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::CacheKey;
    use crate::memory_budget::MemoryBudget;

    /// Made with a lifetime of 10 seconds.
    fn response(terms: FreshnessRules) -> CachedResponse {
        let (headers, request) = (HeaderList::new(), HeaderList::new());
        let lifetime = Duration::from_secs(10);
        let terms = FreshnessRules { lifetime, ..terms };
        let now = Instant::now();
        let key = StoredKey::new(&CacheKey::default(), 0);
        let audience = Audience::new(&headers, Vec::new(), &request);
        let draft =
            PendingCacheEntry::new(key, StatusCode::OK, &headers, audience, [].into(), terms, now);
        let reservation = MemoryBudget::new(9999).try_reserve(draft.size_bytes()).expect("room");
        draft.into_response(Arc::new(CachedBody::from_bytes("".into())), reservation)
    }

    fn check(
        terms: FreshnessRules,
        after: u64,
        request_directives: RequestDirectives,
        expected: ReuseDecision,
    ) {
        let response = response(terms);
        let now = response.received_at + Duration::from_secs(after);
        let found = response.reuse_decision(now, &request_directives, Duration::from_secs(60));
        assert_eq!(found, expected, "after {after} s, {request_directives:?}");
    }

    const NONE: RequestDirectives = RequestDirectives {
        no_store: false,
        no_cache: false,
        only_if_cached: false,
        max_age: None,
        min_fresh: None,
        max_stale: None,
    };

    #[test]
    fn response_needs_revalidation_after_its_lifetime() {
        check(FreshnessRules::default(), 9, NONE, ReuseDecision::Fresh);
        check(FreshnessRules::default(), 10, NONE, ReuseDecision::Confirm);
        let initial_age = Duration::from_secs(5);
        check(
            FreshnessRules { initial_age, ..FreshnessRules::default() },
            5,
            NONE,
            ReuseDecision::Confirm,
        );
        check(
            FreshnessRules { always_revalidates: true, ..FreshnessRules::default() },
            0,
            NONE,
            ReuseDecision::Confirm,
        );
        let stale_while_revalidate = Duration::from_secs(5);
        let terms = FreshnessRules { stale_while_revalidate, ..FreshnessRules::default() };
        check(terms.clone(), 14, NONE, ReuseDecision::WhileRevalidating);
        check(terms, 15, NONE, ReuseDecision::Confirm);
    }

    #[test]
    fn request_directives_tighten_or_relax_freshness() {
        check(
            FreshnessRules::default(),
            1,
            RequestDirectives { no_cache: true, ..NONE },
            ReuseDecision::Confirm,
        );
        check(
            FreshnessRules::default(),
            0,
            RequestDirectives { max_age: Some(0), ..NONE },
            ReuseDecision::Confirm,
        );
        check(
            FreshnessRules::default(),
            4,
            RequestDirectives { max_age: Some(5), ..NONE },
            ReuseDecision::Fresh,
        );
        check(
            FreshnessRules::default(),
            4,
            RequestDirectives { min_fresh: Some(5), ..NONE },
            ReuseDecision::Fresh,
        );
        check(
            FreshnessRules::default(),
            5,
            RequestDirectives { min_fresh: Some(5), ..NONE },
            ReuseDecision::Confirm,
        );
        let stale = RequestDirectives { max_stale: Some(100), ..NONE };
        let terms = FreshnessRules { allows_stale: true, ..FreshnessRules::default() };
        check(terms.clone(), 69, stale, ReuseDecision::Fresh);
        check(terms, 70, stale, ReuseDecision::Confirm);
        check(FreshnessRules::default(), 11, stale, ReuseDecision::Confirm);
    }

    #[test]
    fn stale_if_error_applies_within_its_window() {
        let response = response(FreshnessRules {
            stale_if_error: Duration::from_secs(5),
            ..FreshnessRules::default()
        });
        let covers = |after| {
            response.allows_stale_if_error(response.received_at + Duration::from_secs(after))
        };
        assert_eq!([14, 15].map(covers), [true, false]);
        let usage = |after: f32| {
            let now = response.received_at + Duration::from_secs_f32(after);
            response.reuse_decision(now, &NONE, Duration::ZERO)
        };
        assert_eq!(usage(11.0), ReuseDecision::Confirm);
        response.record_revalidation_failure(response.received_at + Duration::from_secs(11));
        assert_eq!(
            [11.0, 12.5, 13.5].map(usage),
            [ReuseDecision::Fresh, ReuseDecision::Fresh, ReuseDecision::Confirm]
        );
    }
}
