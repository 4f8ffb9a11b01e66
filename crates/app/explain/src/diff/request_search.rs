//! Searches for requests that the routers of two configurations handle differently.
//!
//! Host, path and the other matcher inputs select the router. The router's settings and the
//! negotiated TLS options determine how it handles the request. For each changed router, the search
//! therefore enumerates hosts, paths and TLS sessions. Each candidate is then traced in full on
//! both sides to confirm the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use proxy::EntryPointSettings;
use routing::index::IndexedRouter;
use routing::rule::ExampleRequest;
use routing::{Route, RouterIndex};
use util::percent;

use super::RoutingChange;
use super::changed_routers::find_changed_routers;
use super::effective_settings::EffectiveSettings;
use super::entry_points::EntryPointPair;
use super::overlapping_routers::OverlapIndex;
use super::tls_handshakes::{HandshakeComparison, TlsSession};
use crate::request::ParsedRequest;
use crate::request_tracer::RequestTrace;
use crate::router_matching::RouterListing;
use crate::{ExplainRequest, ExplainableConfig};

/// A search over the old and new routers for one entry point and scheme.
pub(super) struct DiffSearch<'a> {
    pub(super) configs: (&'a ExplainableConfig, &'a ExplainableConfig),
    pub(super) router_indexes: (&'a RouterIndex, &'a RouterIndex),
    pub(super) effective_settings: &'a (EffectiveSettings<'a>, EffectiveSettings<'a>),
    pub(super) entry_points: EntryPointPair<'a>,
    /// `None` for requests without TLS.
    pub(super) handshakes: Option<&'a HandshakeComparison<'a>>,
    pub(super) deadline: Option<Instant>,
}

/// The result of a search.
#[derive(Default)]
pub(super) struct SearchResult {
    pub(super) changes: Vec<RoutingChange>,
    /// Changed routers for which an affected request was found. The rest are in
    /// `no_effect_routers`.
    pub(super) affected_routers: BTreeSet<String>,
    pub(super) no_effect_routers: BTreeSet<String>,
    pub(super) is_partial: bool,
}

/// The old and new router that match a request.
type RouterPair = (Option<Arc<str>>, Option<Arc<str>>);

/// The search progress for a pair of routers.
#[derive(Default)]
struct PairProgress {
    example: Option<DiffExample>,
    /// The number of requests traced in full.
    trace_count: usize,
}

/// A request that demonstrates a difference.
struct DiffExample {
    change: RoutingChange,
    host: String,
    /// Whether both sides give this request the same response, although the settings differ.
    has_same_response: bool,
}

impl DiffSearch<'_> {
    pub(super) fn run(&self) -> SearchResult {
        let mut found = SearchResult::default();
        let changed = find_changed_routers(self.router_indexes, self.effective_settings);
        if changed.is_empty() {
            return found;
        }
        let neighbours = OverlapIndex::new(self.router_indexes);
        let mut known = BTreeMap::new();
        let mut budget = EXAMPLES_MAX;
        'routers: for entry in changed {
            let mut left = EXAMPLES_PER_ROUTER_MAX.min(budget);
            let mut has_effect = false;
            for example in neighbours.examples(entry) {
                if self.deadline.is_some_and(|deadline| Instant::now() > deadline) {
                    found.is_partial = true;
                    break 'routers;
                }
                if left == 0 {
                    break;
                }
                left -= 1;
                budget -= 1;
                if self.check_example(entry, &example, &mut known) && !has_effect {
                    has_effect = true;
                    left = left.min(EXTRA_EXAMPLES_MAX);
                }
            }
            let routers =
                if has_effect { &mut found.affected_routers } else { &mut found.no_effect_routers };
            routers.insert(entry.route.name.to_string());
        }
        found.changes = known.into_values().filter_map(|it| Some(it.example?.change)).collect();
        found
    }

    /// Returns `true` if the router matches the request on either side and the sides handle it
    /// differently.
    fn check_example(
        &self,
        entry: &IndexedRouter,
        example: &ExampleRequest,
        progress: &mut BTreeMap<RouterPair, PairProgress>,
    ) -> bool {
        let Some(request) = example.to_request() else { return false };
        let connection = example.build_connection_info(&self.entry_points.0.name);
        let routes = (
            self.router_indexes.0.find(&request, &connection),
            self.router_indexes.1.find(&request, &connection),
        );
        let mut both = [routes.0, routes.1].into_iter().flatten();
        if !both.any(|route| Arc::ptr_eq(route, &entry.route)) {
            return false;
        }
        // A handshake that only one side accepts is reported as a TLS change.
        let Some(mut sessions) = self.sessions(&example.host) else { return true };
        sessions.retain(|session| {
            let options = session.as_ref().map(|session| &session.options_names);
            let was = RoutingDecision::new(
                &self.effective_settings.0,
                routes.0,
                options.map(|options| &*options.0),
            );
            was != RoutingDecision::new(
                &self.effective_settings.1,
                routes.1,
                options.map(|options| &*options.1),
            )
        });
        if sessions.is_empty() {
            return false;
        }
        let name = |route: Option<&Arc<Route>>| route.map(|route| Arc::clone(&route.name));
        let progress = progress.entry((name(routes.0), name(routes.1))).or_default();
        for session in &sessions {
            if progress.needs_more_examples(&example.host) {
                progress.record_trace(self.trace_with_encoded_variant(
                    example,
                    session.as_ref(),
                    routes,
                ));
            }
        }
        progress.example.is_some()
    }

    /// Returns the sessions that can carry requests for `host` (a single `None` without TLS).
    /// Returns `None` if only one side accepts a handshake for the host.
    fn sessions(&self, host: &str) -> Option<Vec<Option<TlsSession>>> {
        let Some(handshakes) = self.handshakes else { return Some(vec![None]) };
        Some(handshakes.sessions_for_host(host)?.into_iter().map(Some).collect())
    }

    /// Traces a request, and a variant with a percent-encoded character in its path, which some
    /// differences require.
    fn trace_with_encoded_variant(
        &self,
        example: &ExampleRequest,
        session: Option<&TlsSession>,
        routes: (Option<&Arc<Route>>, Option<&Arc<Route>>),
    ) -> Option<DiffExample> {
        let escape = routes.0.zip(routes.1).and_then(|(old, new)| distinguishing_escape(old, new));
        let path = format!("{}{}", example.path, escape.as_deref().unwrap_or("%2F"));
        let escaped = ExampleRequest { path, ..example.clone() };
        let mut all = [example, &escaped]
            .into_iter()
            .filter_map(|example| self.trace_example(example, session));
        let first = all.next()?;
        if first.has_same_response {
            all.find(|it| !it.has_same_response).or(Some(first))
        } else {
            Some(first)
        }
    }

    /// Traces a request in full on both sides.
    fn trace_example(
        &self,
        example: &ExampleRequest,
        session: Option<&TlsSession>,
    ) -> Option<DiffExample> {
        let question =
            build_request(self.entry_points.1, example, session.map(|it| &it.server_name));
        let follow = |site, name: &Arc<str>| {
            let question =
                ExplainRequest { entry_point: Some(name.to_string()), ..question.clone() };
            RequestTrace::new(site, &ParsedRequest::new(&question).ok()?, RouterListing::Taking)
                .ok()
        };
        let was = follow(self.configs.0, &self.entry_points.0.name)?;
        let is = follow(self.configs.1, &self.entry_points.1.name)?;
        let answers = (&was.explanation.answer, &is.explanation.answer);
        let has_same_response = answers.0.is_some() && answers.0 == answers.1;
        let change = RoutingChange::from_traces(question, (&was, &is), self.effective_settings)?;
        Some(DiffExample { change, host: example.host.clone(), has_same_response })
    }
}

/// Converts an example. `server_name` is set for HTTPS.
pub(super) fn build_request(
    entry_point: &EntryPointSettings,
    example: &ExampleRequest,
    server_name: Option<&String>,
) -> ExplainRequest {
    let scheme = if server_name.is_some() { "https" } else { "http" };
    let port = match entry_point.address.port() {
        0 => String::new(),
        80 if server_name.is_none() => String::new(),
        443 if server_name.is_some() => String::new(),
        port => format!(":{port}"),
    };
    let (host, mut headers) = (example.authority(), example.headers.clone());
    let server_name = server_name.filter(|name| **name != example.host);
    if server_name.is_some() {
        headers.push(("Host".to_owned(), host.clone()));
    }
    let host = server_name.unwrap_or(&host);
    let mark = if example.query.is_empty() { "" } else { "?" };
    ExplainRequest {
        method: (example.method != "GET").then(|| example.method.clone()),
        url: format!("{scheme}://{host}{port}{}{mark}{}", example.path, example.query),
        headers,
        from: (!example.has_default_client()).then(|| example.client_ip.to_string()),
        entry_point: Some(entry_point.name.to_string()),
    }
}

/// The outcome of a request as far as routers and the handshake determine it.
#[derive(PartialEq)]
enum RoutingDecision {
    NotFound,
    /// The handshake was for a host with different TLS options.
    Misdirected,
    Treated(Arc<str>),
}

impl RoutingDecision {
    fn new(
        effective_settings: &EffectiveSettings<'_>,
        route: Option<&Arc<Route>>,
        options: Option<&str>,
    ) -> Self {
        let Some(route) = route else { return Self::NotFound };
        match (&route.tls_options, options) {
            (Some(wanted), Some(options)) if **wanted != *options => Self::Misdirected,
            _ => Self::Treated(effective_settings.fingerprint(route)),
        }
    }
}

/// Returns a percent-encoded character that only one of two routes allows.
fn distinguishing_escape(old: &Route, new: &Route) -> Option<String> {
    let (one, other) = (&old.denied_characters.0, &new.denied_characters.0);
    let only = |of: &[u8], not: &[u8]| of.iter().copied().find(|byte| !not.contains(byte));
    only(one, other).or_else(|| only(other, one)).map(|byte| percent::encode_byte(byte).to_owned())
}

impl PairProgress {
    /// Returns `true` if another example for this host could improve the result.
    fn needs_more_examples(&self, host: &str) -> bool {
        let is_enough = |shown: &DiffExample| !shown.has_same_response || shown.host == host;
        self.trace_count < TRACES_MAX && !self.example.as_ref().is_some_and(is_enough)
    }

    fn record_trace(&mut self, example: Option<DiffExample>) {
        self.trace_count += 1;
        let Some(example) = example else { return };
        if self.example.is_none() {
            // Keep looking briefly for a clearer example, which may not exist.
            self.trace_count = self.trace_count.max(TRACES_MAX - EXTRA_TRACES_MAX);
        } else if example.has_same_response {
            return;
        }
        self.example = Some(example);
    }
}

/// Limits on the examples tried per entry point and per router. They bound the search to a few
/// seconds.
const EXAMPLES_MAX: usize = 2_000_000;
const EXAMPLES_PER_ROUTER_MAX: usize = 20_000;
/// Additional examples after the first difference, because the router may overlap with others too.
const EXTRA_EXAMPLES_MAX: usize = 300;
/// Limits on the examples traced per pair of routers, and after an inconclusive example.
const TRACES_MAX: usize = 300;
const EXTRA_TRACES_MAX: usize = 20;
