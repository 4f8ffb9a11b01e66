//! The `PURGE` method.

use std::sync::Arc;

use cache::{PurgeSelector, UrlRole};
use exchange::IpRanges;
use exchange::header_names::X_FORWARDED_FOR;
use exchange::{Exchange, Response, parse_ignoring_port};
use http::header::HeaderName;
use http::{Method, StatusCode};

use super::SharedCache;
use super::request_cacheability::{CacheOwner, RequestInfo};
use crate::shared::cpu_work_limit::CPU_POOL;
use crate::shared::fair_semaphore::Requester;

/// IP allowlist for `PURGE`.
pub(super) struct PurgeHandler(IpRanges);

/// Header that lists the tags to purge.
const SURROGATE_KEY: HeaderName = HeaderName::from_static("surrogate-key");
const TAGS_MAX: usize = 256;

impl PurgeHandler {
    pub(super) fn new(ranges: &[String]) -> Result<Option<Self>, String> {
        if ranges.is_empty() {
            return Ok(None);
        }
        let ranges = IpRanges::parse(ranges);
        ranges.map(|it| Some(Self(it))).map_err(|error| format!("httpCache: purgeFrom: {error}"))
    }

    /// Returns `true` if the client may purge. Only trusted proxies get `X-Forwarded-For` through
    /// request validation, and then the peer is not the client. It is unknown which entries are
    /// proxies, so all addresses must be allowed.
    fn allows(&self, exchange: &Exchange) -> bool {
        let peer = exchange.connection.peer.ip().to_canonical();
        let fields = exchange.request.headers.get_all(X_FORWARDED_FOR);
        let entries = fields.flat_map(|field| field.as_bytes().split(|byte| *byte == b','));
        let mut entries = entries.map(<[u8]>::trim_ascii).filter(|entry| !entry.is_empty());
        let is_good = |entry| {
            let address = std::str::from_utf8(entry).ok().and_then(parse_ignoring_port);
            address.is_some_and(|address| self.0.contains(address))
        };
        !exchange.connection.is_client_unknown && self.0.contains(peer) && entries.all(is_good)
    }

    /// Handles a `PURGE` request. Purges all variants of the requested URL, or all responses with a
    /// tag listed in `Surrogate-Key`.
    pub(super) async fn handle(
        &self,
        cache: &SharedCache,
        exchange: &Exchange,
        owner: &CacheOwner,
    ) -> Response {
        if !self.allows(exchange) {
            return Response::with_status_text(StatusCode::FORBIDDEN);
        }
        let store = &cache.store;
        let fields = exchange.request.headers.get_all(SURROGATE_KEY);
        let texts = fields.filter_map(|field| field.to_str().ok());
        let tags = texts.flat_map(|text| text.split([' ', ','])).filter(|tag| !tag.is_empty());
        let tags: Vec<PurgeSelector> =
            tags.take(TAGS_MAX).map(|tag| PurgeSelector::Tag(tag.to_owned())).collect();
        let (count, selectors) = if tags.is_empty() {
            let (count, selectors) = purge_url(cache, &RequestInfo::new(exchange, owner));
            (Some(count), selectors)
        } else {
            let (store, selectors) = (Arc::clone(store), tags.clone());
            (CPU_POOL.run(Requester::of(exchange), move || store.purge(&tags)).await, selectors)
        };
        let Some(count) = count else {
            return Response::with_status_text(StatusCode::SERVICE_UNAVAILABLE);
        };
        match store.relay_purge(&selectors).await {
            Ok(()) => Response::with_body(StatusCode::OK, format!("forgotten: {count}\n")),
            Err(error) => {
                tracing::error!("failed to purge the caches of other nodes: {error}");
                Response::with_status_text(StatusCode::SERVICE_UNAVAILABLE)
            }
        }
    }
}

/// Purges a request's URLs. Returns the number of responses, and the selectors for other nodes.
fn purge_url(cache: &SharedCache, info: &RequestInfo<'_>) -> (usize, Vec<PurgeSelector>) {
    let urls = cache.request_urls(info);
    let (mut count, mut selectors) = (0, Vec::new());
    for target in urls.pages() {
        for role in [UrlRole::Page, UrlRole::Upstream, UrlRole::Script] {
            count += urls
                .on_each_host(role, target)
                .map(|it| cache.store.invalidate(&it))
                .sum::<usize>();
        }
        for (host, port) in urls.hosts().iter().cloned() {
            selectors.push(PurgeSelector::Address { host, port, target: target.to_owned() });
        }
    }
    (count, selectors)
}

pub(super) fn is_purge(method: &Method) -> bool {
    method.as_str() == "PURGE"
}
