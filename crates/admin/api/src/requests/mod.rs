//! `/api/requests`: searches the recent requests, and hides what the reader may not see.

mod in_flight;
mod merge;
mod query;
mod reader;
mod timings;
mod view;

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use api_http::response::ApiResponse;
use http::StatusCode;
use http::header::CACHE_CONTROL;
use request_log::{RequestLog, Search};
use routing::compile::RuntimeStatus;
use util::CompactSort;

use self::in_flight::InFlightView;
pub(crate) use self::query::parse_hostname;
use self::query::{RequestOrder, RequestQuery};
pub(crate) use self::reader::Reader;
use self::view::{RequestView, SearchSummary, SearchView};
use crate::cluster_view::{NodeReplies, Report};

/// A search that its reader may run.
pub(crate) struct RequestSearch {
    log: Arc<RequestLog>,
    /// Names the servers of requests in flight.
    runtime: Arc<RuntimeStatus>,
    query: RequestQuery,
    reader: Reader,
}

impl RequestSearch {
    pub(crate) fn new(
        log: Option<Arc<RequestLog>>,
        runtime: &Arc<RuntimeStatus>,
        query: &str,
        reader: &Reader,
    ) -> Result<Self, ApiResponse> {
        let Some(log) = log else {
            let message = "requests are not recorded: set api.requests.enabled to true";
            return Err(ApiResponse::error(StatusCode::NOT_FOUND, message));
        };
        let query = RequestQuery::parse(query)
            .map_err(|message| ApiResponse::error(StatusCode::BAD_REQUEST, &message))?;
        reader
            .authorize_filter(&query.filter)
            .map_err(|message| ApiResponse::error(StatusCode::FORBIDDEN, message))?;
        Ok(Self { log, runtime: Arc::clone(runtime), query, reader: reader.clone() })
    }

    pub(crate) fn respond(&self, replies: &NodeReplies) -> ApiResponse {
        let local = (!replies.excludes_local).then(|| self.run());
        let (summary, requests) = merge::merge(local, replies, &self.reader, &self.query);
        ApiResponse::json(&SearchView::new(summary, requests, replies.missing_nodes()))
            .with_header(CACHE_CONTROL, "no-store")
    }

    fn run(&self) -> (SearchSummary, Vec<RequestView>) {
        let Self { log, runtime, query, reader } = self;
        let (snapshot, sees_clients_of) =
            (log.snapshot(), |host: &str| reader.can_view_client_ips_for(host));
        let search = Search::new(&snapshot, &query.filter, &sees_clients_of);
        let mut requests = Vec::from_iter(search.requests());
        match query.order {
            RequestOrder::Time => {}
            RequestOrder::Duration => requests.compact_sort_by_key(|it| Reverse(it.entry.duration)),
            RequestOrder::Server => requests.compact_sort_by_key(|it| {
                let server = it.route().server.as_deref().map(view::redacted_server_url);
                (server.is_none(), server)
            }),
        }
        let requests = requests.into_iter().take(query.limit);
        let requests = requests.map(|it| RequestView::new(it, &search, reader)).collect();
        let mut summary = SearchSummary::new(&snapshot, &search, reader);
        summary.rank_timings();
        let urls = LazyCell::new(|| {
            let servers = runtime.services.values().flat_map(|info| info.servers());
            HashMap::<_, _>::from_iter(servers.map(|server| (server.endpoint.id, &server.url)))
        });
        let server_url = |id: u64| urls.get(&id).copied().cloned();
        let unfinished = log.search_in_flight(&query.filter, &sees_clients_of, &server_url);
        summary.is_in_flight_known = unfinished.is_conclusive;
        summary.in_flight.extend(unfinished.requests.into_iter().map(InFlightView::new));
        in_flight::prepare(&mut summary.in_flight, None, reader);
        (summary, requests)
    }
}

/// Searches for a reader of another node's API. The head is `null` if recording is off.
pub(crate) fn report(
    log: Option<Arc<RequestLog>>,
    runtime: &Arc<RuntimeStatus>,
    query: &str,
    reader: &Reader,
    bytes_max: usize,
) -> Option<String> {
    if log.is_none() {
        return Report::encode((), None::<()>, bytes_max);
    }
    let (summary, requests) = RequestSearch::new(log, runtime, query, reader).ok()?.run();
    Report::encode(summary, requests, bytes_max)
}
