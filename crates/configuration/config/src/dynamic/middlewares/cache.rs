//! The HTTP cache.

use serde::{Deserialize, Serialize};

use crate::Duration;
use crate::dynamic::{Named, is_false, is_zero};

/// In-memory HTTP cache (RFC 9111). Extends the options of Traefik Hub's `httpCache`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpCache {
    /// Maximum TTL in seconds, even if the upstream allows more. Default: 300. Example: `3600`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_ttl: i64,
    /// Maximum staleness in seconds for clients that send `max-stale`. Default: 0. Example: `60`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_stale: i64,
    /// Status codes or ranges not to cache. Default: none. Example: `[404, 500-599]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded_response_codes: Vec<String>,
    /// Omits the `X-Cache-Status` header. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub disable_cache_status_header: bool,
    /// Sends the standard `Cache-Status` header (RFC 9211) instead of `X-Cache-Status`. Default:
    /// false. Example: `true`. Not in Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub standard_status_header: bool,
    /// Cache storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<HttpCacheStore>,
    /// TTL of responses without explicit freshness, except for requests with cookies or
    /// authentication. 0 (default): not cached. Not in Traefik. Example: `10s`.
    #[serde(skip_serializing_if = "is_zero")]
    pub default_ttl: Duration,
    /// TTLs by status code or range, instead of `defaultTtl`. Other codes are then cached only with
    /// explicit freshness, and `Last-Modified` is ignored. Default: none. Not in Traefik. Example:
    /// `{"200-299": 10m, "404": 1m}`.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub default_ttl_by_code: Named<Duration>,
    /// Time to serve a stale response during background revalidation, unless its `Cache-Control`
    /// overrides or forbids it. Default: 0. Not in Traefik. Example: `30s`.
    #[serde(skip_serializing_if = "is_zero")]
    pub stale_while_revalidate: Duration,
    /// Time to serve a stale response if the upstream is unreachable or returns 500, 502, 503 or
    /// 504, unless its `Cache-Control` overrides or forbids it. Default: 0. Not in Traefik.
    /// Example: `1h`.
    #[serde(skip_serializing_if = "is_zero")]
    pub stale_if_error: Duration,
    /// Ignores clients' cache directives, so a browser reload is served from the cache. Default:
    /// false. Not in Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub ignore_request_directives: bool,
    /// Query parameters to remove from the cache key, and from GET and HEAD requests to the
    /// upstream. A trailing `*` matches any suffix. Default: none. Not in Traefik. Example:
    /// `["utm_*", gclid]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignore_query_parameters: Vec<String>,
    /// IPs or CIDR ranges allowed to invalidate responses with `PURGE`. Behind a trusted proxy,
    /// every IP in `X-Forwarded-For` must match. Default: none, purging is disabled. Not in
    /// Traefik. Example: `[10.0.0.0/8]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub purge_from: Vec<String>,
}

impl Default for HttpCache {
    fn default() -> Self {
        Self {
            max_ttl: 300,
            max_stale: 0,
            excluded_response_codes: Vec::new(),
            disable_cache_status_header: false,
            standard_status_header: false,
            store: None,
            default_ttl: Duration::ZERO,
            default_ttl_by_code: Named::new(),
            stale_while_revalidate: Duration::ZERO,
            stale_if_error: Duration::ZERO,
            ignore_request_directives: false,
            ignore_query_parameters: Vec::new(),
            purge_from: Vec::new(),
        }
    }
}

/// Cache storage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpCacheStore {
    /// In-memory storage. Without it, the size is `100Mi`, and at most a sixteenth of the memory
    /// limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<HttpCacheMemory>,
}

/// In-memory cache storage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpCacheMemory {
    /// Maximum cache size in bytes, including headers; accepts `Ki`, `Mi` and `Gi`. Responses
    /// larger than an eighth of it are not cached. Default: `100Mi`. Example: `1Gi`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub limit: String,
}

impl Default for HttpCacheMemory {
    fn default() -> Self {
        Self { limit: "100Mi".to_owned() }
    }
}
