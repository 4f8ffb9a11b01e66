//! Serves only the calls that `endpoints.yml` lists. That file generates the OpenAPI document, so a
//! route cannot be missing from it.

use std::sync::LazyLock;

use api_http::response::ApiResponse;
use config::static_config::StaticConfiguration;
use http::{Method, StatusCode};

/// The OpenAPI document. `cargo xtask reference` generates it.
pub static OPENAPI: &str = include_str!("../../../../schemas/openapi.json");

/// Methods and path templates.
static ENDPOINTS: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let lines = include_str!("endpoints.yml").lines();
    let keys = lines.filter_map(|line| line.strip_prefix("  ")?.strip_suffix(':')?.split_once(' '));
    keys.filter(|(_, template)| template.starts_with('/')).collect()
});

/// Returns 404 for an unlisted path, and 405 for an unlisted method. As in Traefik, that includes
/// `HEAD`.
pub(crate) fn reject_unlisted(
    configuration: &StaticConfiguration,
    method: &Method,
    path: &str,
) -> Option<ApiResponse> {
    let base_path = configuration.api.as_ref().map_or("", |it| it.base_path.trim_end_matches('/'));
    let path = path.strip_prefix(base_path).unwrap_or_default();
    let matching = ENDPOINTS.iter().filter(|(_, template)| matches(template, path));
    // As in OpenAPI, a literal segment takes precedence over a parameter.
    let Some((_, template)) = matching.min_by_key(|(_, it)| it.matches('{').count()) else {
        return Some(ApiResponse::not_found());
    };
    let is_listed = ENDPOINTS.iter().any(|it| it.0 == method.as_str() && it.1 == *template);
    (!is_listed).then(|| ApiResponse::empty(StatusCode::METHOD_NOT_ALLOWED))
}

fn matches(template: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    let is_next =
        |part: &str| segments.next().is_some_and(|it| it == part || part.starts_with('{'));
    template.split('/').all(is_next) && segments.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_paths_get_404_and_unlisted_methods_405() {
        let check = |method, path, expected| {
            let rejection = reject_unlisted(&StaticConfiguration::default(), &method, path);
            assert_eq!(rejection.map(|it| it.status.as_u16()), expected, "{path}");
        };
        check(Method::GET, "/api/http/routers/a%2Fb@file/source", None);
        check(Method::POST, "/api/edit/history/7/undo", None);
        check(Method::HEAD, "/api/version", Some(405));
        check(Method::GET, "/api/certificates/renew", Some(405));
        check(Method::GET, "/api/edit/unlisted", Some(404));
        check(Method::GET, "/api/version/", Some(404));
    }
}
