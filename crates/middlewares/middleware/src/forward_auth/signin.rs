//! The redirect to a login page after a denial.

use exchange::Response;
use go_compat::go_url::Url;
use http::StatusCode;
use http::header::{HeaderValue, LOCATION};

use crate::shared::go_path_escaping;

/// Redirects the client to the sign-in URL. A relative URL is resolved against the request path.
pub(super) fn signin_redirect(url: &str, path: &str) -> Response {
    let is_relative = Url::parse(url).is_ok_and(|url| url.scheme.is_empty() && url.host.is_empty());
    let location = if is_relative {
        let folder = path.rfind('/').map_or("", |slash| &path[..=slash]);
        let (relative, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        let whole = if relative.starts_with('/') {
            relative.to_owned()
        } else {
            format!("{folder}{relative}")
        };
        format!("{}{query}", go_path_escaping::clean(&whole))
    } else {
        url.to_owned()
    };
    let mut response = Response::new(StatusCode::FOUND);
    if let Ok(location) = HeaderValue::from_str(&go_path_escaping::escape_non_ascii(&location)) {
        response.headers.insert(LOCATION, location);
    }
    response
}
