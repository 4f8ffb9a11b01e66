//! Derives from settings and routes what a cache must know about the steps around it.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use config::dynamic::{AccessRestriction, Middleware};
use exchange::{CacheTraits, Stage};
use serde::Serialize;

use crate::{RouteTarget, Service};

/// `settings` are those of the built-in equivalent if `configured` is a plugin.
pub(super) fn of_middleware(configured: &Middleware, settings: &Middleware) -> CacheTraits {
    let Some(kind) = settings.kinds().next() else { return CacheTraits::default() };
    // Limits, filters and retries leave a message as it is, or end the exchange. Compression does
    // not change what a client sees.
    let edits_messages = !kind.is_stateful
        && settings.access_restriction() == AccessRestriction::AllClients
        && !matches!(kind.name, "retry" | "buffering" | "compress");
    let header_edits = match &settings.headers {
        Some(it) => {
            let edits =
                [&it.custom_request_headers, &it.set_request_headers, &it.add_request_headers];
            edits.iter().any(|headers| !headers.is_empty()).then(|| fingerprint(&edits))
        }
        None => matches!(kind.name, "requestHeaderModifier" | "htransformation")
            .then(|| fingerprint(configured)),
    };
    CacheTraits {
        message_edits: if edits_messages { fingerprint(configured) } else { 0 },
        header_edits: header_edits.unwrap_or(0),
        is_opaque: !kind.changes_path && !TRANSPARENT_KINDS.contains(&kind.name),
    }
}

/// Returns `true` if a request can pass a middleware or a service before it reaches a cache.
pub(super) fn has_later_cache(stages: &[Stage], target: &RouteTarget) -> bool {
    has_cache(stages.get(1..).unwrap_or_default())
        || match target {
            RouteTarget::Service(service) => reaches_cache(service, &mut HashSet::new()),
            RouteTarget::Children(index) => {
                index.entries().any(|it| it.route.has_later_cache || has_cache(&it.route.stages))
            }
        }
}

fn reaches_cache(service: &Service, visited: &mut HashSet<*const Service>) -> bool {
    let mut children = service.kind.responders();
    has_cache(&service.stages)
        || children.any(|child| visited.insert(Arc::as_ptr(child)) && reaches_cache(child, visited))
}

fn has_cache(stages: &[Stage]) -> bool {
    stages.iter().any(|stage| stage.as_cache().is_some())
}

fn fingerprint(settings: &impl Serialize) -> u64 {
    let mut hasher = DefaultHasher::new();
    serde_json::to_vec(settings).unwrap_or_default().hash(&mut hasher);
    hasher.finish()
}

/// The kinds whose request headers are the same for all clients, or that report their inputs.
const TRANSPARENT_KINDS: [&str; 7] = [
    "headers",
    "htransformation",
    "httpCache",
    "passTLSClientCert",
    "requestHeaderModifier",
    "rewriteBody",
    "themepark",
];
