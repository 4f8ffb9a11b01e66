//! The query parameter that carries the solution, and the redirect target after a challenge.

use std::borrow::Cow;

use auth::find_parameter;
use exchange::header_names::X_FORWARDED_PREFIX;
use exchange::{Exchange, RequestTarget};

/// Name of the solution parameter and of the pass cookie.
pub(super) const PARAMETER: &str = "ferrovia_check";

/// Returns the last solution in a query, if any.
pub(super) fn find_solution(query: &str) -> Option<String> {
    let last = query.rsplit('&').find(|pair| is_solution_pair(pair))?;
    find_parameter(last, PARAMETER)
}

/// Returns `true` if an upstream would decode this pair as the solution parameter.
fn is_solution_pair(pair: &str) -> bool {
    let name = pair.split('=').next().unwrap_or_default();
    name == PARAMETER || name.contains('%') && find_parameter(name, PARAMETER).is_some()
}

/// Removes all solutions from a query.
pub(super) fn query_without_solution(query: &str) -> String {
    query.split('&').filter(|pair| !is_solution_pair(pair)).collect::<Vec<_>>().join("&")
}

/// Strips the solution parameter from the request before it is forwarded.
pub(super) fn strip_from_request(exchange: &mut Exchange) {
    let request = &mut exchange.request;
    let has_empty_path = request.has_empty_path;
    let resolved = request.routing_target().map(target_without_solution);
    let target = target_without_solution(&request.target);
    request.replace_target(target);
    request.has_empty_path = has_empty_path;
    if let (Some(resolved), Some(notes)) = (resolved, &mut request.extensions) {
        notes.routing_target = Some(resolved);
    }
}

fn target_without_solution(target: &RequestTarget) -> RequestTarget {
    let Some(query) = target.query() else { return target.clone() };
    let text = with_query(target.path(), &query_without_solution(query));
    // A valid target stays valid when a parameter is removed.
    text.try_into().unwrap_or_else(|_| target.clone())
}

pub(super) fn with_query(path: &str, query: &str) -> String {
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

/// Returns the original path and query, before any middleware rewrote them.
pub(super) fn original_target(exchange: &Exchange) -> (Cow<'_, str>, &str) {
    let (request, seen) = (&exchange.request, &exchange.record.request);
    if !seen.target.is_empty() {
        let (path, query) = seen.target.split_once('?').unwrap_or((&*seen.target, ""));
        return (Cow::Borrowed(path), query);
    }
    // Only observed requests have a record.
    if let Some(path) = request.extensions.as_ref().and_then(|it| it.original_path.as_deref()) {
        return (Cow::Borrowed(path), request.query().unwrap_or_default());
    }
    let prefix = request.headers.get(X_FORWARDED_PREFIX).and_then(|it| it.to_str().ok());
    let path = format!("{}{}", prefix.unwrap_or_default(), request.remaining_path());
    (Cow::Owned(path), request.query().unwrap_or_default())
}

/// Returns the redirect target after a solved challenge: the original URL, on the same host.
pub(super) fn redirect_target(exchange: &Exchange) -> String {
    let (path, query) = original_target(exchange);
    let target = with_query(&path, &query_without_solution(query));
    // Prevent an open redirect: browsers parse `//` and `/\` as the start of a host.
    match target.strip_prefix('/') {
        Some(rest) if rest.starts_with(['/', '\\']) => format!("/.{target}"),
        Some(_) => target,
        None => format!("/{target}"),
    }
}

/// Returns a redirect target that works with or without cookies. A browser that kept its pass is
/// redirected from there to the original URL, and any other is served there.
pub(super) fn cookie_test_target(exchange: &Exchange) -> String {
    let target = redirect_target(exchange);
    let solution = exchange.request.query().and_then(find_solution).unwrap_or_default();
    let separator = if target.contains('?') { '&' } else { '?' };
    format!("{target}{separator}{PARAMETER}={solution}.once")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    #[test]
    fn last_solution_parameter_wins_and_all_are_stripped() {
        let check = |query: &str, expected: Option<&str>, rest: &str| {
            assert_eq!(find_solution(query).as_deref(), expected, "{query}");
            assert_eq!(query_without_solution(query), rest, "{query}");
        };
        check("a=b&ferrovia_check=1-x.2", Some("1-x.2"), "a=b");
        check("ferrovia_check=1&a=%20&ferrovia_check=2&c", Some("2"), "a=%20&c");
        check("ferrovia%5Fcheck=1&%66errovia_chec%6b", Some(""), "");
        check("ferrovia_check", Some(""), "");
        check("ferrovia_checks=1&x=ferrovia_check", None, "ferrovia_checks=1&x=ferrovia_check");
        check("", None, "");
    }

    #[test]
    fn solution_parameter_is_not_forwarded_upstream() {
        let mut exchange = fixture::exchange("GET", "http://a/b?c=d&ferrovia_check=1&e");
        let resolved = "/x/../b?ferrovia_check=1".parse().expect("a target");
        exchange.request.extensions.get_or_insert_default().routing_target = Some(resolved);
        strip_from_request(&mut exchange);
        assert_eq!(exchange.request.target.as_str(), "/b?c=d&e");
        exchange.request.apply_routing_target();
        assert_eq!(exchange.request.target.as_str(), "/x/../b");
    }

    #[test]
    fn redirect_target_cannot_be_an_open_redirect() {
        let check = |target: &str, expected: &str| {
            let exchange = fixture::exchange("GET", &format!("http://a{target}"));
            assert_eq!(redirect_target(&exchange), expected);
        };
        check("/b?ferrovia_check=1", "/b");
        check("/b?c=//d&ferrovia_check=1", "/b?c=//d");
        check("//evil.example?ferrovia_check=1", "/.//evil.example");
        check("/\\evil.example/?ferrovia_check=1", "/./\\evil.example/");
        check("/b?ferrovia_check=1&next=https://evil.example", "/b?next=https://evil.example");
    }

    #[test]
    fn redirect_uses_original_url_before_rewrites() {
        let mut exchange = fixture::exchange("GET", "http://a/page?ferrovia_check=1");
        exchange.request.headers = fixture::headers(&[("X-Forwarded-Prefix", "/wiki")]);
        assert_eq!(redirect_target(&exchange), "/wiki/page");
        exchange.request.extensions.get_or_insert_default().original_path = Some("/old".into());
        assert_eq!(redirect_target(&exchange), "/old");
        exchange.record.request.target = "/wiki/page?x&ferrovia_check=1".into();
        assert_eq!(redirect_target(&exchange), "/wiki/page?x");
    }
}
