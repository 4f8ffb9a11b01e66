//! The response store, shared by all workers.
//!
//! The table consists of many small copy-on-write sets, so lookups are lock-free. Insertions and
//! removals briefly take the lock on the [`Directory`]; no response is freed while it is held.

use std::fmt;
use std::hash::{BuildHasher, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use foldhash::quality::RandomState;
use header_list::HeaderList;
use http::StatusCode;
use util::memory_pressure::{MemoryPressure, pool_bytes};

use crate::audience::{Audience, CacheClient};
use crate::body::CachedBody;
use crate::counters::{CacheOutcome, OutcomeCounters};
use crate::derived_values::DerivedValues;
use crate::eviction::EvictionQueues;
use crate::invalidation::{HitForPassTable, InvalidationLog};
use crate::key::{CacheKey, StoredKey};
use crate::memory_budget::{MemoryBudget, MemoryReservation};
use crate::purge::{PurgeRelay, PurgeSelector};
use crate::refusal::{RefusalLog, UncacheableReason};
use crate::response::{CachedResponse, EntryTerms, PendingCacheEntry};
use crate::sparse_table::SparseTable;
use crate::url_index::{EntryUrl, UrlIndex};

/// The responses of one cache.
pub struct CacheStore {
    /// Randomly seeded per store, so that attackers cannot target one set.
    hasher: RandomState,
    sets: SparseTable<ArcSwapOption<Set>>,
    budget: Arc<MemoryBudget>,
    directory: Mutex<Directory>,
    invalidations: InvalidationLog,
    hit_for_pass: HitForPassTable,
    refusals: RefusalLog,
    outcome_counters: OutcomeCounters,
    purge_relay: OnceLock<PurgeRelay>,
}

/// The stored responses, in the orders that removals need.
struct Directory {
    queues: EvictionQueues,
    urls: UrlIndex,
}

/// Ordered newest first.
type Set = Vec<Arc<CachedResponse>>;

/// Usage statistics of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheStats {
    pub response_count: usize,
    pub bytes: u64,
    pub bytes_max: u64,
}

/// Maximum number of variants per URL.
const VARIANTS_MAX: usize = 32;
/// Capacity in bytes per set, which determines the number of sets.
const BYTES_PER_SET: u64 = 8192;
const SETS_MAX: u64 = 1 << 20;
/// A single response may use at most `1 / PART` of the memory.
const BODY_LIMIT_DIVISOR: u64 = 8;
const SHRINK_STEP_BYTES: u64 = 2 << 20;

impl CacheStore {
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        let sets = (bytes_max / BYTES_PER_SET).clamp(64, SETS_MAX);
        Self {
            hasher: RandomState::default(),
            sets: SparseTable::new(sets as usize),
            budget: MemoryBudget::new(bytes_max),
            directory: Mutex::new(Directory {
                queues: EvictionQueues::new(),
                urls: UrlIndex::default(),
            }),
            invalidations: InvalidationLog::new(),
            hit_for_pass: HitForPassTable::new(),
            refusals: RefusalLog::new(),
            outcome_counters: OutcomeCounters::default(),
            purge_relay: OnceLock::new(),
        }
    }

    /// Returns the newest response that matches a request, regardless of its age.
    #[inline]
    #[must_use]
    pub fn find(
        &self,
        key: &CacheKey<'_>,
        client: &impl CacheClient,
    ) -> Option<Arc<CachedResponse>> {
        let hash = key.url_hash(&self.hasher);
        let set = self.sets.get(hash)?.load();
        let mut derived = DerivedValues::default();
        // A revalidation may have stored a body again while it was still arriving.
        let is_match = |it: &&Arc<CachedResponse>| {
            it.key.matches(key, hash) && it.is_for(client, &mut derived) && !it.body.is_broken()
        };
        let found = set.as_ref()?.iter().find(is_match)?;
        found.record_hit();
        Some(Arc::clone(found))
    }

    /// Returns the coalescing key of a request. Requests with the same key can share one response,
    /// as far as is known.
    #[must_use]
    pub fn coalescing_key(&self, key: &CacheKey<'_>, client: &impl CacheClient) -> u64 {
        let hash = key.url_hash(&self.hasher);
        let set = self.sets.get(hash).and_then(ArcSwapOption::load_full);
        let newest = set.as_ref().and_then(|set| set.iter().find(|it| it.key.matches(key, hash)));
        key.full_hash(&self.hasher, |hasher: &mut dyn Hasher| {
            // A page that is personal with cookies or a key may be shared among clients without.
            let privacy = client.privacy_flags();
            hasher.write(&[privacy.has_cookies.into(), privacy.key_hash.is_some().into()]);
            if let Some(newest) = newest {
                newest.audience.hash_client(client, hasher);
            }
        })
    }

    /// Returns `true` if the last response for this coalescing key could not be shared.
    #[must_use]
    pub fn is_hit_for_pass(&self, coalescing_key: u64) -> bool {
        self.hit_for_pass.contains(coalescing_key)
    }

    /// Records whether the response for this coalescing key could not be shared.
    pub fn set_hit_for_pass(&self, coalescing_key: u64, is_hit_for_pass: bool) {
        self.hit_for_pass.set(coalescing_key, is_hit_for_pass);
    }

    /// Records why the newest response for a key was not stored, or that it was.
    pub fn set_refusal(&self, key: &CacheKey<'_>, reason: Option<UncacheableReason>) {
        self.refusals.set(key.full_hash(&self.hasher, |_| {}), reason);
    }

    /// Returns why the newest response for a key was not stored, if that is still known.
    #[must_use]
    pub fn last_refusal(&self, key: &CacheKey<'_>) -> Option<UncacheableReason> {
        self.refusals.get(key.full_hash(&self.hasher, |_| {}))
    }

    /// Returns the size in bytes of the largest cacheable body.
    #[must_use]
    pub fn body_bytes_max(&self) -> u64 {
        self.budget.limit() / BODY_LIMIT_DIVISOR
    }

    /// Copies body data into memory that counts against the budget.
    #[must_use]
    pub fn allocate_chunk(&self, data: &[u8]) -> Option<Bytes> {
        Some(self.reserve(data.len() as u64)?.into_bytes(data))
    }

    /// Reserves memory, evicting responses as needed. Returns `None` if in-flight responses hold
    /// the memory.
    #[must_use]
    pub fn reserve(&self, bytes: u64) -> Option<MemoryReservation> {
        if bytes > self.budget.limit() {
            return None;
        }
        // Under pressure, a new response only replaces others.
        if MemoryPressure::ShrinkCaches.is_reached() {
            let bytes_max = self.budget.used_bytes().max(shrunk_bytes());
            if !self.evict_down_to(bytes_max.checked_sub(bytes)?) {
                return None;
            }
        }
        loop {
            if let Some(reservation) = self.budget.try_reserve(bytes) {
                return Some(reservation);
            }
            self.evict_one()?;
        }
    }

    /// Evicts some responses because memory is short. Returns `true` if more can follow.
    pub fn shrink(&self) -> bool {
        let target = self.budget.used_bytes().saturating_sub(SHRINK_STEP_BYTES);
        self.evict_down_to(target.max(shrunk_bytes())) && target > shrunk_bytes()
    }

    /// Returns `false` if in-flight responses hold more than `bytes`.
    fn evict_down_to(&self, bytes: u64) -> bool {
        while self.budget.used_bytes() > bytes {
            if self.evict_one().is_none() {
                return false;
            }
        }
        true
    }

    /// Returns `None` if the cache is empty.
    fn evict_one(&self) -> Option<()> {
        // Dropped after the lock is released.
        let _evicted = {
            let mut directory = self.lock_directory();
            let response = directory.queues.pop_victim()?;
            directory.urls.remove(&response);
            (self.unlink(&response), response)
        };
        Some(())
    }

    /// Returns the logical time at the start of a fetch, for [`Self::insert`].
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.invalidations.generation()
    }

    /// Copies the storable parts of a response. `now` is when the response arrived.
    #[must_use]
    pub fn prepare_entry(
        &self,
        key: &CacheKey<'_>,
        status: StatusCode,
        (headers, client): (&HeaderList, &impl CacheClient),
        EntryTerms { freshness, inputs, urls }: EntryTerms,
        now: Instant,
    ) -> PendingCacheEntry {
        let key = StoredKey::new(key, key.url_hash(&self.hasher));
        let urls = urls.into_iter().map(|url| (self.hasher.hash_one(&url), url)).collect();
        let audience = Audience::new(headers, inputs, client);
        PendingCacheEntry::new(key, status, headers, audience, urls, freshness, now)
    }

    /// Stores a response, replacing those that it supersedes. Returns `None` if a URL was
    /// invalidated since the fetch began, or if there is no room.
    pub fn insert(
        &self,
        entry: PendingCacheEntry,
        body: Arc<CachedBody>,
        generation: u64,
    ) -> Option<Arc<CachedResponse>> {
        let hash = entry.key.url_hash;
        let reservation = self.reserve(entry.size_bytes())?;
        let response = Arc::new(entry.into_response(body, reservation));
        // Dropped after the lock is released.
        let _before = {
            let mut directory = self.lock_directory();
            let mut url_hashes = response.urls.iter().map(|(hash, _)| *hash);
            if url_hashes.any(|hash| self.invalidations.is_invalidated_since(hash, generation)) {
                return None;
            }
            let place = self.sets.get_or_allocate(hash);
            let before = place.load_full();
            let others = before.as_deref().map_or(&[][..], |set| &set[..]);
            let mut set = Vec::with_capacity(others.len() + 1);
            set.push(Arc::clone(&response));
            let (mut variants, mut is_wanted) = (1, false);
            for other in others {
                let is_beside = other.key.has_same_url(&response.key);
                let is_same = other.key == response.key && other.audience == response.audience;
                if is_same || is_beside && variants >= VARIANTS_MAX {
                    directory.urls.remove(other);
                    is_wanted |= directory.queues.remove(other) && is_same;
                } else {
                    variants += usize::from(is_beside);
                    set.push(Arc::clone(other));
                }
            }
            place.store(Some(Arc::new(set)));
            directory.queues.insert(&response, is_wanted);
            directory.urls.insert(&response);
            before
        };
        Some(response)
    }

    /// Removes a response if it is still cached.
    pub fn remove(&self, response: &CachedResponse) {
        let _before = {
            let mut directory = self.lock_directory();
            if !directory.queues.contains(response) {
                return;
            }
            directory.queues.remove(response);
            directory.urls.remove(response);
            self.unlink(response)
        };
    }

    /// Invalidates all responses for a URL, including in-flight fetches (RFC 9111, 4.4). Returns
    /// the number removed.
    pub fn invalidate(&self, url: &EntryUrl) -> usize {
        let hash = self.hasher.hash_one(url);
        self.invalidations.invalidate(hash);
        let found: Vec<_> = self.lock_directory().urls.find(hash).collect();
        let found = found.iter().filter(|it| it.urls.iter().any(|(_, own)| own == url));
        found.map(|response| self.remove(response)).count()
    }

    /// Removes all matching responses and returns their number. This scans the whole store and is
    /// slow.
    pub fn purge(&self, selectors: &[PurgeSelector]) -> usize {
        self.invalidations.invalidate_all();
        let matchers: Vec<_> = selectors.iter().map(PurgeSelector::matcher).collect();
        let mut count = 0;
        for place in self.sets.iter() {
            let Some(set) = place.load_full() else { continue };
            for response in set.iter().filter(|it| matchers.iter().any(|matches| matches(it))) {
                self.remove(response);
                count += 1;
            }
        }
        count
    }

    /// Connects this cache to those of other nodes. Only the first call has an effect.
    pub fn set_purge_relay(&self, relay: impl FnOnce() -> PurgeRelay) {
        self.purge_relay.get_or_init(relay);
    }

    /// Repeats a purge on the other nodes, if there are any.
    ///
    /// # Errors
    /// Fails if the purge is not stored, so that a node may miss it.
    pub async fn relay_purge(&self, selectors: &[PurgeSelector]) -> Result<(), String> {
        match self.purge_relay.get() {
            Some(relay) => relay(selectors).await,
            None => Ok(()),
        }
    }

    /// Counts a request.
    #[inline]
    pub fn record_outcome(&self, outcome: CacheOutcome) {
        self.outcome_counters.increment(outcome);
    }

    /// Returns the number of requests with this outcome.
    #[must_use]
    pub fn request_count(&self, outcome: CacheOutcome) -> u64 {
        self.outcome_counters.sum(outcome)
    }

    #[must_use]
    pub fn stats(&self) -> CacheStats {
        let response_count = self.lock_directory().queues.count();
        CacheStats {
            response_count,
            bytes: self.budget.used_bytes(),
            bytes_max: self.budget.limit(),
        }
    }

    /// Removes a response from its set. Returns the previous set, to be dropped outside the lock.
    fn unlink(&self, response: &CachedResponse) -> Option<Arc<Set>> {
        let place = self.sets.get(response.key.url_hash)?;
        let before = place.load_full()?;
        let others = before.iter().filter(|other| !std::ptr::eq(&***other, response));
        let others: Set = others.cloned().collect();
        place.store((!others.is_empty()).then(|| Arc::new(others)));
        Some(before)
    }

    fn lock_directory(&self) -> MutexGuard<'_, Directory> {
        self.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the size that a cache keeps under pressure. Without its most popular responses, more
/// requests would wait for the upstream, and need more memory than they do.
fn shrunk_bytes() -> u64 {
    pool_bytes(128, 4 << 20) as u64
}

impl fmt::Debug for CacheStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stats().fmt(formatter)
    }
}

#[cfg(test)]
mod tests;
