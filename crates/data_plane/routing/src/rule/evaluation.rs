//! hot path
//!
//! Evaluates a rule against a request, by passing each matcher the attribute that it tests.

use go_compat::go_expression::go_string::decode_lossy;
use http::HeaderName;
use rule_language::{HttpMatcher, MatcherNode, ObservedValue, Rule, RuleMismatch};

use crate::rule::{ExampleRequest, RequestView};

/// The methods of a [`Rule`] that need a request.
pub trait RequestMatching {
    /// Returns `true` if the rule matches the request.
    fn matches(&self, view: &RequestView<'_>) -> bool;

    /// Like [`Self::matches`], but negated matchers see another view of the request.
    fn matches_split(&self, view: &RequestView<'_>, negated: &RequestView<'_>) -> bool;

    /// Returns `true` if the rule matches the example.
    fn matches_example(&self, example: &ExampleRequest) -> bool;

    /// Returns `true` if the client's address decides whether the rule matches.
    fn depends_on_address(&self, view: &RequestView<'_>) -> bool;

    /// Explains why the rule does not match a request, or returns `None` if it does. Evaluates the
    /// same matchers as [`Self::matches`].
    fn explain_mismatch(&self, view: &RequestView<'_>) -> Option<RuleMismatch>;

    /// Returns `true` if the rule could match the request's host. This cheap test finds the
    /// intended routers among thousands.
    fn may_match_request_host(&self, view: &RequestView<'_>) -> bool;
}

impl RequestMatching for Rule {
    #[inline]
    fn matches(&self, view: &RequestView<'_>) -> bool {
        node_matches(self.root(), view)
    }

    fn matches_split(&self, view: &RequestView<'_>, negated: &RequestView<'_>) -> bool {
        node_matches_split(self.root(), view, negated)
    }

    fn matches_example(&self, example: &ExampleRequest) -> bool {
        let connection = example.build_connection_info(&"".into());
        example
            .to_request()
            .is_some_and(|request| self.matches(&RequestView::new(&request, &connection)))
    }

    fn depends_on_address(&self, view: &RequestView<'_>) -> bool {
        self.is_decided_by_address(&|node| node_matches(node, view))
    }

    fn explain_mismatch(&self, view: &RequestView<'_>) -> Option<RuleMismatch> {
        self.find_mismatch(&|node| node_matches(node, view), &|matcher, arguments| {
            observe(matcher, arguments, view)
        })
    }

    fn may_match_request_host(&self, view: &RequestView<'_>) -> bool {
        let host = view.host().trim_end_matches('.');
        self.index_keys().iter().any(|key| key.host.matches(host))
    }
}

fn node_matches(node: &MatcherNode, view: &RequestView<'_>) -> bool {
    match node {
        MatcherNode::Leaf { matcher, is_negated, .. } => leaf_matches(matcher, view) != *is_negated,
        MatcherNode::All(nodes) => nodes.iter().all(|node| node_matches(node, view)),
        MatcherNode::Any(nodes) => nodes.iter().any(|node| node_matches(node, view)),
    }
}

fn node_matches_split(
    node: &MatcherNode,
    view: &RequestView<'_>,
    negated: &RequestView<'_>,
) -> bool {
    let matches = |node| node_matches_split(node, view, negated);
    match node {
        MatcherNode::Leaf { is_negated: false, .. } => node_matches(node, view),
        MatcherNode::Leaf { is_negated: true, .. } => node_matches(node, negated),
        MatcherNode::All(nodes) => nodes.iter().all(matches),
        MatcherNode::Any(nodes) => nodes.iter().any(matches),
    }
}

#[inline]
fn leaf_matches(matcher: &HttpMatcher, view: &RequestView<'_>) -> bool {
    match matcher {
        HttpMatcher::AnyHost => true,
        HttpMatcher::AuthorityRegexp(matcher) => matcher.matches(view.authority()),
        HttpMatcher::ClientIp(matcher) => matcher.matches(view.client_ip()),
        HttpMatcher::Header(header) => {
            has_header(view, header.name.as_ref(), |value| header.matches_value(value))
        }
        HttpMatcher::HeaderRegexp(header) => {
            has_header(view, header.name.as_ref(), |value| header.matches_value(value))
        }
        HttpMatcher::Host(matcher) => matcher.matches(view.host()),
        HttpMatcher::HostRegexp(matcher) => matcher.matches(view.host()),
        HttpMatcher::Methods(matcher) => matcher.matches(view.method()),
        HttpMatcher::Path(matcher) => matcher.matches(view.routing_path()),
        HttpMatcher::PathPrefix(matcher) => matcher.matches(view.routing_path()),
        HttpMatcher::PathRegexp(matcher) => matcher.matches(view.routing_path_text()),
        HttpMatcher::PeerIp(matcher) => matcher.matches(view.direct_peer_ip()),
        HttpMatcher::Query(query) => {
            view.query_values(&query.name).any(|value| query.matches_value(value))
        }
        HttpMatcher::QueryRegexp(query) => {
            view.query_values(&query.name).any(|value| query.matches_value(value))
        }
        HttpMatcher::UriRegexp(matcher) => matcher.matches(view.uri()),
        HttpMatcher::V2Headers(headers) => headers.iter().all(|header| {
            has_header(view, header.name.as_ref(), |value| header.matches_value(value))
        }),
        HttpMatcher::V2HeadersRegexp(headers) => headers.iter().all(|header| {
            has_header(view, header.name.as_ref(), |value| header.matches_value(value))
        }),
        HttpMatcher::V2HostRegexp(matcher) => matcher.matches(view.raw_host()),
        HttpMatcher::V2Hosts(matcher) => matcher.matches(view.host()),
        HttpMatcher::V2Paths(paths) => paths.matches(view.routing_path(), view.routing_path_text()),
        HttpMatcher::V2Query(parameters) => {
            parameters.iter().all(|it| it.matches_first_value(view.query_values(&it.name).next()))
        }
    }
}

#[inline]
fn has_header(
    view: &RequestView<'_>,
    name: Option<&HeaderName>,
    accepts: impl Fn(&[u8]) -> bool,
) -> bool {
    name.is_some_and(|name| view.header_values(name).any(accepts))
}

/// Returns the value that a matcher inspects, to explain a mismatch.
fn observe(matcher: &HttpMatcher, arguments: &[Vec<u8>], view: &RequestView<'_>) -> ObservedValue {
    match matcher {
        HttpMatcher::AnyHost
        | HttpMatcher::Host(_)
        | HttpMatcher::HostRegexp(_)
        | HttpMatcher::V2HostRegexp(_)
        | HttpMatcher::V2Hosts(_) => ObservedValue::new("host", view.host()),
        HttpMatcher::Path(_)
        | HttpMatcher::PathPrefix(_)
        | HttpMatcher::PathRegexp(_)
        | HttpMatcher::V2Paths(_) => ObservedValue::new("path", view.routing_path_text()),
        HttpMatcher::AuthorityRegexp(_) => ObservedValue::new("authority", view.authority()),
        HttpMatcher::ClientIp(_) => {
            ObservedValue::new("client address", &view.client_ip().to_string())
        }
        HttpMatcher::Header(_) | HttpMatcher::HeaderRegexp(_) => {
            observe_header(&arguments[0], view)
        }
        HttpMatcher::Methods(_) => ObservedValue::new("method", view.method()),
        HttpMatcher::PeerIp(_) => {
            ObservedValue::new("peer address", &view.direct_peer_ip().to_string())
        }
        HttpMatcher::Query(_) | HttpMatcher::QueryRegexp(_) => {
            let name = &arguments[0];
            let values = Vec::from_iter(view.query_values(name));
            ObservedValue::from_values("query parameter", name, &values)
        }
        HttpMatcher::UriRegexp(_) => ObservedValue::new("URI", view.uri()),
        HttpMatcher::V2Headers(_) | HttpMatcher::V2HeadersRegexp(_) => {
            let headers = arguments.iter().step_by(2).filter_map(|name| {
                let value = observe_header(name, view).value?;
                Some(format!("{}: {value}", decode_lossy(name)))
            });
            ObservedValue::new("listed headers", &Vec::from_iter(headers).join(", "))
        }
        HttpMatcher::V2Query(_) => ObservedValue::new("query", view.query()),
    }
}

fn observe_header(name: &[u8], view: &RequestView<'_>) -> ObservedValue {
    let valid_name = HeaderName::from_bytes(name).ok();
    let values = Vec::from_iter(valid_name.iter().flat_map(|name| view.header_values(name)));
    ObservedValue::from_values("header", name, &values)
}
