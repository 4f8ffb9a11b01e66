//! Pages that interrupt a navigation and later resume it: challenges and waiting pages.
//!
//! Such a page has the site's origin. The navigation that it starts would be same-origin and carry
//! `SameSite=Strict` cookies, even if another site sent the user. A sandbox gives the page an opaque
//! origin, so the browser itself treats that navigation, and all its redirects, as cross-site.

use header_list::HeaderList;
use http::header::{
    ACCEPT, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, REFERER, REFERRER_POLICY,
    UPGRADE_INSECURE_REQUESTS,
};

use crate::{Request, Response};

/// Keeps `page` from resuming `request` with more trust than its initiator had.
pub fn restrict_origin(page: &mut Response, request: &Request) {
    if !is_first_party(request) {
        sandbox(page);
    } else if !request.headers.contains_key(REFERER) {
        page.headers.insert(REFERRER_POLICY, NO_REFERRER);
    }
}

/// Gives `page` an opaque origin, whatever headers other middlewares set.
pub fn sandbox(page: &mut Response) {
    page.is_interstitial = true;
    page.is_sandboxed = true;
}

/// Returns `true` if the user or a page of the same origin is known to have started the request.
pub fn is_first_party(request: &Request) -> bool {
    if request.headers.contains_key(SEC_FETCH_SITE) {
        let mut sites = request.headers.get_all(SEC_FETCH_SITE);
        return sites.all(|site| site == "same-origin" || site == "none");
    }
    // Plain HTTP has no fetch metadata. Another site can omit `Referer`, but not forge it.
    let referer = request.headers.get(REFERER).and_then(|value| value.to_str().ok());
    let authority = referer.and_then(|url| url.split('/').nth(2));
    authority
        .is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(request.authority.raw().as_bytes()))
}

/// Returns `true` if a browser loads a page or a frame, and would follow a redirect to a login.
/// A client can forge all that this reads, so it must never admit a request.
pub fn is_navigation(request: &Request) -> bool {
    let value = |name| request.headers.get(name).map(HeaderValue::as_bytes);
    // Browsers send this header with navigations only.
    let asks_for_upgrade = value(UPGRADE_INSECURE_REQUESTS).is_some();
    // Android's WebView names its app in every request, as in `com.example.shop`.
    let requester = value(X_REQUESTED_WITH);
    let is_script = requester.is_some_and(|name| !name.contains(&b'.'));
    let is_marked = match (value(SEC_FETCH_MODE), value(SEC_FETCH_DEST)) {
        (Some(b"navigate" | b"nested-navigate"), _) => true,
        // In Firefox, a navigation that a service worker forwards.
        (Some(b"same-origin"), Some(b"empty")) => asks_for_upgrade,
        (Some(_), _) => false,
        (None, _) => requester.is_none() || asks_for_upgrade,
    };
    is_marked && !is_script && accepts_html(request)
}

/// Returns `true` for a navigation that is not known to be in a frame.
pub fn is_top_level_navigation(request: &Request) -> bool {
    let value = |name| request.headers.get(name).map(HeaderValue::as_bytes);
    let is_frame = match value(SEC_FETCH_DEST) {
        None | Some(b"document") => false,
        // Behind a service worker, Firefox's frames differ only in this. Chromium's do not differ.
        Some(b"empty") => value(PRIORITY) == Some(b"u=4"),
        Some(_) => true,
    };
    is_navigation(request) && !is_frame
}

/// Returns `true` for a navigation that a service worker forwards in Chromium. Its headers are the
/// same for a page and for a frame.
pub fn may_be_frame(request: &Request) -> bool {
    let has = |name, expected: &str| request.headers.get(name).is_some_and(|it| it == expected);
    has(SEC_FETCH_MODE, "navigate") && has(SEC_FETCH_DEST, "empty")
}

/// Returns `true` if a browser would save the response or pass it to a page, and not display it.
pub fn is_download_or_subresource(request: &Request) -> bool {
    let headers = &request.headers;
    match headers.get(SEC_FETCH_DEST).map(HeaderValue::as_bytes) {
        Some(b"document" | b"frame" | b"iframe") => false,
        // A navigation loses its destination when a service worker forwards it.
        Some(b"empty") => {
            !accepts_html(request) || !headers.contains_key(UPGRADE_INSECURE_REQUESTS)
        }
        Some(_) => true,
        None => headers.contains_key(REFERER) && !accepts_html(request),
    }
}

/// Returns `true` if `Accept` names HTML.
pub fn accepts_html(request: &Request) -> bool {
    let accept = request.headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    accept.is_some_and(|types| types.contains("text/html"))
}

pub(crate) fn insert_sandbox_headers(headers: &mut HeaderList) {
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX_POLICY));
    headers.insert(REFERRER_POLICY, NO_REFERRER);
    // Browsers refuse to load a sandboxed page with any other opener policy.
    headers.insert(OPENER_POLICY, HeaderValue::from_static("unsafe-none"));
}

/// The resumed navigation may end in a download or, which `allow-popups` permits, in an app.
const SANDBOX_POLICY: &str = "sandbox allow-scripts allow-forms allow-downloads allow-popups \
                       allow-popups-to-escape-sandbox";
const NO_REFERRER: HeaderValue = HeaderValue::from_static("no-referrer");
const OPENER_POLICY: HeaderName = HeaderName::from_static("cross-origin-opener-policy");
const PRIORITY: HeaderName = HeaderName::from_static("priority");
const SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
const SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
const X_REQUESTED_WITH: HeaderName = HeaderName::from_static("x-requested-with");
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;
    use crate::Authority;

    /// `expected` is whether it is a navigation, and whether it is at the top level.
    #[track_caller]
    fn check(headers: &'static str, expected: [bool; 2]) {
        let authority = Authority::new(HeaderValue::from_static("a.test"));
        let mut request = Request::new(Method::GET, "/".parse().expect("a target"), authority);
        request.headers.insert(ACCEPT, HeaderValue::from_static("text/html,*/*"));
        for header in headers.split_whitespace() {
            let (name, value) = match header.split_once('=').unwrap_or((header, "1")) {
                ("mode", value) => (SEC_FETCH_MODE, value),
                ("dest", value) => (SEC_FETCH_DEST, value),
                ("with", value) => (X_REQUESTED_WITH, value),
                ("accept", value) => (ACCEPT, value),
                ("priority", value) => (PRIORITY, value),
                (_, value) => (UPGRADE_INSECURE_REQUESTS, value),
            };
            request.headers.insert(name, HeaderValue::from_static(value));
        }
        assert_eq!([is_navigation(&request), is_top_level_navigation(&request)], expected);
    }

    #[test]
    fn pages_are_navigations_also_behind_a_service_worker_and_in_a_webview() {
        check("", [true, true]);
        check("mode=navigate dest=document upgrade", [true, true]);
        check("mode=navigate dest=empty upgrade", [true, true]);
        check("mode=same-origin dest=empty upgrade priority=u=2", [true, true]);
        check("mode=same-origin dest=empty upgrade priority=u=4", [true, false]);
        check("mode=navigate dest=document upgrade with=com.example.shop", [true, true]);
        check("upgrade with=com.example.shop", [true, true]);
        check("mode=navigate dest=iframe upgrade", [true, false]);
    }

    #[test]
    fn scripts_and_downloads_are_no_navigations() {
        for headers in [
            "mode=cors dest=empty upgrade",
            "mode=same-origin dest=empty",
            "mode=cors dest=empty with=com.example.shop",
            "with=com.example.shop",
            "with=XMLHttpRequest upgrade",
            "mode=navigate dest=empty accept=*/*",
        ] {
            check(headers, [false, false]);
        }
    }
}
