//! Translation of `enable-cors` and its related annotations.

use config::dynamic::{Chain, Headers, Middleware};

use super::{MiddlewareBuilder, NamedMiddleware};
use crate::names::escape_regex;

impl MiddlewareBuilder<'_> {
    pub(super) fn build_cors(&self) -> Vec<NamedMiddleware> {
        if self.ingress.nginx_flag("enable-cors") != Some(true) {
            return Vec::new();
        }
        let list = |name, default: &str| {
            let words = default.split(',').filter(|word| !word.is_empty()).map(str::to_owned);
            self.ingress.nginx_list(name).unwrap_or_else(|| words.collect())
        };
        // A wildcard matches one label.
        let (patterns, origins): (Vec<String>, Vec<String>) = list("cors-allow-origin", "*")
            .into_iter()
            .partition(|origin| origin != "*" && origin.contains('*'));
        let pattern = |origin: &String| {
            let pattern = escape_regex(origin).replacen(r"\*", "[A-Za-z0-9-]+", 1);
            format!("(?i)^{pattern}$")
        };
        let mut policy = Headers {
            access_control_allow_credentials: self.ingress.nginx_flag("cors-allow-credentials")
                != Some(false),
            access_control_allow_headers: list("cors-allow-headers", CORS_HEADERS),
            access_control_allow_methods: list("cors-allow-methods", CORS_METHODS),
            access_control_allow_origin_list: origins,
            access_control_allow_origin_list_regex: patterns.iter().map(pattern).collect(),
            access_control_expose_headers: list("cors-expose-headers", ""),
            access_control_max_age: Some(
                self.ingress.nginx_number("cors-max-age").unwrap_or(1_728_000),
            ),
            ..Headers::default()
        };
        let headers = |settings| Middleware { headers: Some(settings), ..Middleware::default() };
        let Some(credentials) = separate_credentials(&mut policy) else {
            return vec![("cors", headers(policy))];
        };
        let members =
            [("cors-credentials", headers(credentials)), ("cors-policy", headers(policy))];
        let chain =
            Chain { middlewares: members.iter().map(|(name, _)| (*name).to_owned()).collect() };
        let chain = Middleware { chain: Some(chain), ..Middleware::default() };
        members.into_iter().chain([("cors", chain)]).collect()
    }
}

/// Moves `Access-Control-Allow-Credentials` out of a policy for all origins. With both, `headers`
/// would echo each origin, and any site could read a user's responses. ingress-nginx sends `*`, for
/// which browsers send no cookies.
fn separate_credentials(policy: &mut Headers) -> Option<Headers> {
    let has_wildcard = |list: &[String]| list.iter().any(|item| item == "*");
    if !policy.access_control_allow_credentials
        || !has_wildcard(&policy.access_control_allow_origin_list)
    {
        return None;
    }
    policy.access_control_allow_credentials = false;
    // Browsers never take `*` for this header, and a token is no ambient credential.
    if has_wildcard(&policy.access_control_allow_headers) {
        policy.access_control_allow_headers.push("Authorization".to_owned());
    }
    let header = ("Access-Control-Allow-Credentials".to_owned(), "true".to_owned());
    Some(Headers { custom_response_headers: [header].into_iter().collect(), ..Headers::default() })
}

const CORS_HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,\
                            Cache-Control,Content-Type,Range,Authorization";
const CORS_METHODS: &str = "GET,PUT,POST,DELETE,PATCH,OPTIONS";
