//! Maps caching plugins to the `httpCache` middleware.

use std::sync::Arc;

use config::Duration;
use config::dynamic::{HttpCache, Middleware};
use serde::Deserialize;

use crate::config_section::PluginSection;
use exchange::MiddlewareDiagnostic;

/// Options of `plugin-simplecache`. The cache is in memory, so `path` and `cleanup` are ignored.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Simplecache {
    #[serde(rename = "path")]
    _path: String,
    #[serde(rename = "cleanup")]
    _cleanup: i64,
    max_expiry: i64,
    add_status_header: bool,
}

impl Default for Simplecache {
    fn default() -> Self {
        Self { _path: String::new(), _cleanup: 0, max_expiry: 300, add_status_header: true }
    }
}

/// Souin options that cannot be ignored, because clients would get private or stale responses.
const UNSUPPORTED_SOUIN_OPTIONS: [(&str, &str); 6] = [
    ("default_cache.regex", SEPARATE_ROUTER_HINT),
    ("urls", SEPARATE_ROUTER_HINT),
    ("cache_keys", VARY_HINT),
    ("default_cache.headers", VARY_HINT),
    ("default_cache.key.headers", VARY_HINT),
    ("default_cache.key.template", VARY_HINT),
];
const SEPARATE_ROUTER_HINT: &str =
    "use a separate router with different middlewares for these paths";
const VARY_HINT: &str =
    "have the upstream list the request headers that its responses depend on in Vary";

/// The supported Souin options. Others are reported.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Souin {
    default_cache: SouinDefaults,
    #[serde(rename = "log_level")]
    _log_level: String,
}

#[derive(Deserialize)]
#[serde(default)]
struct SouinDefaults {
    ttl: Duration,
    stale: Duration,
    default_cache_control: String,
}

impl Default for SouinDefaults {
    fn default() -> Self {
        let default_cache_control = String::new();
        Self { ttl: Duration::from_secs(120), stale: Duration::ZERO, default_cache_control }
    }
}

fn cache_middleware(settings: HttpCache) -> Middleware {
    Middleware { http_cache: Some(Arc::new(settings)), ..Middleware::default() }
}

pub(crate) fn parse_simplecache(
    section: &mut PluginSection,
) -> Result<Middleware, MiddlewareDiagnostic> {
    let options = section.decode::<Simplecache>()?.unwrap_or_default();
    Ok(cache_middleware(HttpCache {
        max_ttl: options.max_expiry,
        disable_cache_status_header: !options.add_status_header,
        standard_status_header: true,
        ..HttpCache::default()
    }))
}

pub(crate) fn parse_souin(section: &mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic> {
    if let Some((option, hint)) =
        UNSUPPORTED_SOUIN_OPTIONS.iter().find(|(option, _)| section.has_option(option))
    {
        return Err(section.unsupported_option_error(option, hint));
    }
    let options = section.decode::<Souin>()?.unwrap_or_default();
    let SouinDefaults { ttl, stale, default_cache_control } = &options.default_cache;
    let is_stored = !["no-store", "private", "no-cache"]
        .iter()
        .any(|directive| default_cache_control.contains(directive));
    Ok(cache_middleware(HttpCache {
        // In Souin, the TTL applies only to responses without explicit freshness; others are not
        // capped.
        max_ttl: 365 * 24 * 3600,
        default_ttl: if is_stored { *ttl } else { Duration::ZERO },
        max_stale: i64::try_from(stale.as_std().as_secs()).unwrap_or(0),
        stale_if_error: *stale,
        standard_status_header: true,
        ..HttpCache::default()
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn unsupported_souin_key_and_url_options_are_rejected() {
        let check = |section: Value, option: &str| {
            let refused = parse_souin(&mut PluginSection::new(&section, "plugin.it".to_owned()));
            let refused = refused.err().map(|error| error.field);
            assert_eq!(refused.unwrap_or_default(), option, "{section}");
        };
        let key = json!({"default_cache": {"key": {"headers": ["X-Tenant"]}}});
        check(key, "plugin.it.default_cache.key.headers");
        let exclude = json!({"default_cache": {"ttl": "5s", "regex": {"exclude": "/api"}}});
        check(exclude, "plugin.it.default_cache.regex");
        check(json!({"urls": {"a.test/x": {"ttl": "1s"}}}), "plugin.it.urls");
        check(json!({"default_cache": {"ttl": "5s", "key": {"disable_body": true}}}), "");
    }
}
