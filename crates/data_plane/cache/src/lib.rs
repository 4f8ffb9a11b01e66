//! An in-memory HTTP cache and its caching rules (RFC 9111, RFC 5861).
//!
//! [`Cacheability`] decides what may be stored and for how long, [`CachedResponse`] decides how a
//! stored response may be used, and [`CacheStore`] holds responses for all workers. The crate has
//! no sockets, runtime or clock; callers pass the current time. Entries are not tied to a user, so
//! private responses must never be stored: see [`Cacheability`].
//!
//! Start at `store.rs`.
//!
//! - All caches that release memory under pressure, also of static files: `shrinkable_caches.rs`
//! - Cacheability and freshness: `cacheability.rs`, `response.rs`
//! - Keys and variants: `key.rs`, `vary.rs`, `audience.rs`, `derived_values.rs`
//! - Eviction and removal: `eviction.rs`, `invalidation.rs`, `purge.rs`, `url_index.rs`
//! - Tables that take memory only as they are used: `sparse_table.rs`
//! - Why a response was not stored: `refusal.rs`
//! - The middleware: `crates/middlewares/middleware/src/http_cache/`

mod accept_encoding_check;
mod audience;
mod body;
mod cache_control;
mod cacheability;
mod counters;
mod dates;
mod derived_values;
mod eviction;
mod invalidation;
mod key;
mod memory_budget;
mod purge;
mod refusal;
mod response;
pub mod shrinkable_caches;
mod sparse_table;
mod store;
mod stored_headers;
mod structured_fields;
#[cfg(test)]
mod testing;
mod url_index;
mod vary;

pub use self::audience::CacheClient;
pub use self::body::{CachedBody, CachedBodyReader, CachedChunk};
pub use self::cache_control::{RequestDirectives, ResponseDirectives};
pub use self::cacheability::{CachePolicy, Cacheability, FreshnessRules, RequestPrivacyFlags};
pub use self::counters::CacheOutcome;
pub use self::key::{CacheKey, ForwardedKeyParts};
pub use self::memory_budget::MemoryReservation;
pub use self::purge::{PurgeRelay, PurgeSelector};
pub use self::refusal::UncacheableReason;
pub use self::response::{CachedResponse, EntryTerms, PendingCacheEntry, ReuseDecision};
pub use self::store::{CacheStats, CacheStore};
pub use self::url_index::{EntryUrl, UrlRole};
pub use self::vary::{has_alias, hyphenated, vary_names};
