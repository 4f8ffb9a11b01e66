//! The embedded dashboard: static HTML, CSS and JavaScript that call the API.
//!
//! The sources are in `crates/admin/api/dashboard`. The dashboard makes no third-party requests,
//! and its Content-Security-Policy enforces this. Links are relative, so it works under any path
//! prefix.

mod assets;

use api_http::response::ApiResponse;
use config::static_config::Api;
use exchange::header_names::X_FORWARDED_PREFIX;
use exchange::{Exchange, InternalService, LocalFuture, Request, Response, ready};
use header_list::HeaderList;
use http::StatusCode;
use http::header::{
    CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderValue,
    IF_NONE_MATCH, LOCATION, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use tokio::runtime::Handle;

use self::assets::Asset;

/// `dashboard@internal`: serves the dashboard behind routers that strip the path prefix.
#[derive(Debug)]
pub struct DashboardService {
    has_editor: bool,
}

impl DashboardService {
    /// Creates the service and compresses its assets on a thread of `runtime`.
    pub fn new(runtime: &Handle) -> Self {
        tasks::spawn_blocking_on(runtime, assets::init);
        Self { has_editor: false }
    }

    /// Also serves the editor's pages if `api` enables the editor.
    #[must_use]
    pub fn with_api_config(self, api: &Api) -> Self {
        Self { has_editor: api.editor.is_some() }
    }

    /// Handles non-API paths under the base path of `api@internal`: the dashboard at `/dashboard/`
    /// and the redirects to it.
    pub(crate) fn serve_under_api(&self, api: &Api, request: &Request) -> Option<Response> {
        let base_path = api.base_path.trim_end_matches('/');
        match request.path().strip_prefix(base_path)? {
            // Traefik: returns 404 for `/dashboard` without the trailing slash.
            "" | "/" | "/dashboard" => Some(redirect_to_dashboard(&request.headers, base_path)),
            path => {
                let path = path.strip_prefix("/dashboard")?;
                let is_hidden = assets::is_editor_asset(path) && api.editor.is_none();
                (!is_hidden).then(|| self.serve_asset(path, &request.headers))
            }
        }
    }

    fn serve_asset(&self, path: &str, headers: &HeaderList) -> Response {
        let file = match path {
            // Traefik's own router also strips `/dashboard`, so relative links resolve one level
            // higher.
            "/" if lacks_trailing_slash(headers) => assets::find("/index.html?outside"),
            "/" => assets::find("/index.html"),
            _ => assets::find(path),
        };
        file.map_or_else(|| ApiResponse::not_found().into(), |file| asset_response(file, headers))
    }
}

impl InternalService for DashboardService {
    fn respond<'a>(&'a self, exchange: &'a mut Exchange) -> LocalFuture<'a, Response> {
        let Request { headers, .. } = &exchange.request;
        ready(match exchange.request.path() {
            path if assets::is_editor_asset(path) && !self.has_editor => {
                ApiResponse::not_found().into()
            }
            path => self.serve_asset(path, headers),
        })
    }
}

fn asset_response(asset: &Asset, headers: &HeaderList) -> Response {
    let mut response = Response::new(StatusCode::OK);
    let constant = [
        (CONTENT_TYPE, asset.content_type),
        // Browsers revalidate on every load, which is cheap.
        (CACHE_CONTROL, "no-cache"),
        (CONTENT_SECURITY_POLICY, CSP),
        (REFERRER_POLICY, "no-referrer"),
        (VARY, "accept-encoding"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    for (name, value) in constant {
        response.headers.insert(name, HeaderValue::from_static(value));
    }
    response.headers.insert(ETAG, asset.etag.clone());
    if headers
        .list_elements(IF_NONE_MATCH)
        .any(|tag| tag == "*" || tag.as_bytes() == asset.etag.as_bytes())
    {
        response.status = StatusCode::NOT_MODIFIED;
        return response;
    }
    response.body = if headers.accepts_encoding("gzip") {
        response.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        asset.gzip.clone().into()
    } else {
        asset.uncompressed.clone().into()
    };
    response
}

/// Redirects to the dashboard, restoring any prefix that a middleware stripped.
fn redirect_to_dashboard(headers: &HeaderList, base_path: &str) -> Response {
    let prefix = forwarded_prefix(headers).trim_end_matches('/');
    // A leading `//` would redirect to another host.
    let is_path = prefix.starts_with('/') && !prefix.starts_with("//") && !prefix.contains('\\');
    let prefix = if is_path { prefix } else { "" };
    let mut response = Response::new(StatusCode::FOUND);
    match util::header_value(format!("{prefix}{base_path}/dashboard/")) {
        Ok(location) => drop(response.headers.insert(LOCATION, location)),
        Err(_) => response.status = StatusCode::NOT_FOUND,
    }
    response
}

fn lacks_trailing_slash(headers: &HeaderList) -> bool {
    forwarded_prefix(headers).ends_with("/dashboard")
}

fn forwarded_prefix(headers: &HeaderList) -> &str {
    headers.get(X_FORWARDED_PREFIX).and_then(|prefix| prefix.to_str().ok()).unwrap_or_default()
}

/// Content-Security-Policy: allows only the dashboard's own assets, and prevents strings from
/// becoming script or markup.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'self'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

#[cfg(test)]
mod tests {
    use exchange::{Authority, Body};
    use http::Method;

    use super::*;

    fn service() -> DashboardService {
        DashboardService { has_editor: false }
    }

    fn headers(fields: &[(&'static str, &str)]) -> HeaderList {
        let value = |text| HeaderValue::from_str(text).expect("a header's value");
        fields
            .iter()
            .map(|(name, text)| (http::HeaderName::from_static(name), value(text)))
            .collect()
    }

    /// Expects a redirection (its location), a file (a piece of its text), or neither.
    fn check_below(base_path: &str, path: &str, prefix: &str, expected: Option<&str>) {
        let api = Api { base_path: base_path.to_owned(), ..Api::default() };
        let authority = Authority::new(HeaderValue::from_static("a"));
        let target = path.parse().expect("a path");
        let mut request = Request::new(Method::GET, target, authority);
        request.headers = headers(&[("x-forwarded-prefix", prefix)]);
        let response = service().serve_under_api(&api, &request);
        let found = response.filter(|response| response.status != StatusCode::NOT_FOUND);
        let found = found.map(|response| match response.headers.get(LOCATION) {
            Some(location) => String::from_utf8_lossy(location.as_bytes()).into_owned(),
            None => text(response),
        });
        assert_eq!(found.is_some(), expected.is_some(), "{base_path} {path}");
        assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{path}");
    }

    fn text(response: Response) -> String {
        let Body::Full(bytes) = response.body else { return String::new() };
        String::from_utf8_lossy(&bytes).into_owned()
    }

    #[test]
    fn dashboard_is_served_under_the_api_base_path() {
        check_below("/", "/", "", Some("/dashboard/"));
        check_below("/", "/dashboard", "", Some("/dashboard/"));
        check_below("/", "/dashboard/", "", Some("<!doctype html>"));
        check_below("/", "/dashboard/pages/router.js", "", Some("export function show"));
        check_below("/", "/dashboard/nope", "", None);
        // There is no editor.
        check_below("/", "/dashboard/pages/edit/editor.js", "", None);
        check_below("/", "/dashboards", "", None);
        check_below("/", "/other", "", None);
        check_below("/base", "/base", "", Some("/base/dashboard/"));
        check_below("/base", "/base/dashboard/main.js", "", Some("import"));
        check_below("/base", "/dashboard/", "", None);
        check_below("/", "/", "/x", Some("/x/dashboard/"));
    }

    #[test]
    fn forwarded_prefix_cannot_cause_an_open_redirect() {
        for prefix in ["//evil.org", "/\\evil.org", "http://evil.org"] {
            let response = redirect_to_dashboard(&headers(&[("x-forwarded-prefix", prefix)]), "");
            assert_eq!(response.headers[LOCATION], "/dashboard/", "{prefix}");
        }
    }

    /// Expects this status and coding of the style sheet.
    fn check(fields: &[(&'static str, &str)], status: u16, coding: &str) {
        let response = service().serve_asset("/style.css", &headers(fields));
        let found = response.headers.get(CONTENT_ENCODING).map_or("", |it| it.to_str().unwrap());
        assert_eq!((response.status.as_u16(), found), (status, coding), "{fields:?}");
    }

    #[test]
    fn assets_support_gzip_and_etag_revalidation() {
        check(&[], 200, "");
        check(&[("accept-encoding", "br, gzip;q=0.8")], 200, "gzip");
        check(&[("accept-encoding", "gzip;q=0")], 200, "");
        let first = service().serve_asset("/style.css", &HeaderList::new());
        let tag = first.headers[ETAG].to_str().expect("a tag");
        check(&[("if-none-match", &format!("\"x\", {tag}"))], 304, "");
        check(&[("if-none-match", "\"x\"")], 200, "");
    }

    #[test]
    fn asset_urls_work_without_a_trailing_slash() {
        let page =
            |prefix| text(service().serve_asset("/", &headers(&[("x-forwarded-prefix", prefix)])));
        assert!(page("/dashboard").contains("\"dashboard/main.js\""));
        assert!(page("/dashboard/").contains("\"./main.js\""));
        // Whoever takes the prefix off without its slash gets there, too.
        assert_eq!(service().serve_asset("/dashboard/main.js", &HeaderList::new()).status, 200);
    }
}
