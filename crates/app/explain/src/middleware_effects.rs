//! Describes how a middleware changed a request.

use bytes::BytesMut;
use exchange::Request;
use header_list::HeaderList;
use http::HeaderValue;
use http::header::{COOKIE, HeaderName};

/// Returns the differences as clauses: `changes the path from /a to /b`, `sets X-A: b`.
pub(crate) fn describe_changes(before: &Request, after: &Request) -> Vec<String> {
    let mut clauses = Vec::new();
    let mut changed = |what: &str, from: &str, to: &str| {
        if from != to {
            clauses.push(format!("changes the {what} from {from} to {to}"));
        }
    };
    changed("method", before.method.as_str(), after.method.as_str());
    let host = |request: &Request| {
        String::from_utf8_lossy(request.authority.raw().as_bytes()).into_owned()
    };
    changed("host", &host(before), &host(after));
    let is_path_alone = before.query() == after.query();
    match is_path_alone {
        true => changed("path", before.path(), after.path()),
        false => changed("URL", before.target.as_str(), after.target.as_str()),
    }
    clauses.extend(describe_header_changes(&before.headers, &after.headers));
    clauses
}

fn describe_header_changes(before: &HeaderList, after: &HeaderList) -> Vec<String> {
    let values = |headers: &HeaderList, name: &HeaderName| -> Vec<HeaderValue> {
        headers.get_all(name).cloned().collect()
    };
    let mut set: Vec<String> = after
        .keys()
        .filter(|name| values(before, name) != values(after, name))
        .map(|name| {
            let values = values(after, name);
            if is_secret(name) || values.iter().any(HeaderValue::is_sensitive) {
                return format!("sets {}", format_header_name(name));
            }
            let texts = values.iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
            format!("sets {}: {}", format_header_name(name), texts.collect::<Vec<_>>().join(", "))
        })
        .collect();
    set.sort();
    set.dedup();
    let removed = before.keys().filter(|name| !after.contains_key(*name));
    let mut removed: Vec<String> =
        removed.map(|name| format!("removes {}", format_header_name(name))).collect();
    removed.sort();
    removed.dedup();
    set.extend(removed);
    set
}

/// Permission to trace requests must not reveal the credentials that middlewares add to them.
fn is_secret(name: &HeaderName) -> bool {
    *name == COOKIE || config::is_secret_name(name.as_str())
}

/// Formats a header name as upstreams receive it.
fn format_header_name(name: &HeaderName) -> String {
    let mut text = BytesMut::new();
    codec::put_canonical_name(&mut text, name);
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use exchange::Authority;
    use http::Method;

    use super::*;

    fn request(target: &str, headers: &[(&'static str, &'static str)]) -> Request {
        let authority = Authority::new(HeaderValue::from_static("a.org"));
        let mut request = Request::new(Method::GET, target.parse().expect("a target"), authority);
        for (name, value) in headers {
            request.headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        request
    }

    fn check(before: &Request, after: &Request, expected: &[&str]) {
        assert_eq!(describe_changes(before, after), expected);
    }

    #[test]
    fn effects_list_only_request_changes_and_hide_secrets() {
        let before = request("/a?x", &[("x-a", "1"), ("x-b", "2"), ("cookie", "secret")]);
        check(&before, &before, &[]);
        check(
            &before,
            &request("/b?x", &[("x-a", "1"), ("x-c", "3"), ("x-c", "4"), ("cookie", "other")]),
            &["changes the path from /a to /b", "sets Cookie", "sets X-C: 3, 4", "removes X-B"],
        );
        check(&request("/a", &[]), &request("/b?y", &[]), &["changes the URL from /a to /b?y"]);
        let mut after = request("/a", &[]);
        let mut token = HeaderValue::from_static("eyJ");
        token.set_sensitive(true);
        after.headers.append(HeaderName::from_static("x-token"), token);
        check(&request("/a", &[]), &after, &["sets X-Token"]);
        let after = request("/a", &[("x-api-key", "k"), ("proxy-authorization", "Basic eA==")]);
        let expected = ["sets Proxy-Authorization", "sets X-Api-Key"];
        check(&request("/a", &[]), &after, &expected);
    }
}
