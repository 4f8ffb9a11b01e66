//! The built-in middlewares, one module each, and their constructor [`build`].
//!
//! Each supported Traefik v3.7 middleware lives in the module of the same name and compiles its
//! settings into a [`Stage`] once, so requests never parse or format settings. Common code, such as
//! Go-compatible path escaping, URL resolution and client IP selection, is in `shared`. This crate
//! opens no sockets: it reaches other services through [`exchange::SubrequestClient`], resolved at
//! build time through [`MiddlewareBuildContext`].
//!
//! Start in this file, which registers each kind.
//!
//! - OIDC login flow: `authentication/oidc/login.rs`; the client is in
//!   `crates/middlewares/auth/src/openid/`
//! - Bot challenge: `browser_check/decision.rs` has the rules; `browser_check/known_clients.rs` and
//!   `browser_check/resource_quota.rs` keep open tabs working;
//!   `crates/data_plane/exchange/src/interstitial.rs` keeps cross-site navigations cross-site
//! - WAF bodies and streams: `waf/inspection.rs` runs phases off the worker and frees the body,
//!   `waf/detection.rs` inspects beside the exchange, `waf/response_gate.rs` holds back responses,
//!   `waf/body_limits.rs` selects the limit
//! - Compression: `compress/one_pass.rs` has the reused contexts; `compress/encoded_body.rs`
//!   decides when to stream and flush
//! - Request coalescing: `http_cache/mod.rs`, `http_cache/coalescing.rs`
//! - FastCGI and uwsgi: `cgi_gateway.rs` buffers bodies with `crates/data_plane/spool/src/`;
//!   `crates/data_plane/proxy/src/upstream/cgi_variables.rs` writes the variables
//! - `X-Accel-Redirect`: `accel_redirect/`
//! - ingress-nginx snippets: `ingress_nginx/snippet/`
//! - Warnings about one middleware's settings: `lint.rs`

mod accel_redirect;
mod add_prefix;
mod authentication;
mod bandwidth_limit;
mod basic_auth;
mod browser_check;
mod buffering;
mod cgi_gateway;
mod circuit_breaker;
mod compress;
mod content_type;
mod digest_auth;
mod encoded_characters;
mod errors;
mod fastcgi;
mod filter_request;
#[cfg(test)]
mod fixture;
mod forward_auth;
mod grpc_web;
mod header_modifier;
mod headers;
mod http_cache;
mod in_flight_req;
mod ingress_nginx;
mod ip_allow_list;
mod lint;
mod pass_tls_client_cert;
mod prepare_uwsgi_request;
#[cfg(test)]
mod previews;
mod rate_limit;
mod redirect_regex;
mod redirect_scheme;
mod replace_path;
mod replace_path_regex;
mod replace_text;
mod request_redirect;
mod respond;
mod retry;
mod rewrite_location;
mod shared;
mod strip_prefix;
mod strip_prefix_regex;
mod tcp;
mod url_rewrite;
mod waf;

use std::sync::Arc;

use config::dynamic::Middleware;
use exchange::{BuiltMiddleware, MiddlewareBuildContext, MiddlewareDiagnostic, Stage};

pub use self::accel_redirect::build_accel_redirect;
pub use self::fastcgi::build_fastcgi;
pub use self::lint::lint_settings;
pub use self::prepare_uwsgi_request::build_uwsgi;
pub use self::tcp::build_tcp_middleware;
pub use self::waf::bundle_rules;

/// Builds the middleware `name` (as `name@provider`) from its settings.
///
/// Returns `None` if another crate builds this middleware type.
///
/// # Errors
/// Fails if the settings specify no type or more than one, or are invalid for the type.
pub fn build(
    name: &Arc<str>,
    settings: &Middleware,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<Option<BuiltMiddleware>, MiddlewareDiagnostic> {
    match settings.kinds().count() {
        0 => return Err(MiddlewareDiagnostic::missing_kind_error(name)),
        1 => {}
        _ => return Err(MiddlewareDiagnostic::multiple_kinds_error()),
    }
    match_kind! { settings,
        add_prefix(it) "AddPrefix" => Stage::new(name, add_prefix::AddPrefix::new(it)?),
        strip_prefix(it) "StripPrefix" => Stage::new(name, strip_prefix::StripPrefix::new(name, it)?),
        strip_prefix_regex(it) "StripPrefixRegex" =>
            Stage::new(name, strip_prefix_regex::StripPrefixRegex::new(it)?),
        replace_path(it) "ReplacePath" => Stage::new(name, replace_path::ReplacePath::new(it)),
        replace_path_regex(it) "ReplacePathRegex" =>
            Stage::new(name, replace_path_regex::ReplacePathRegex::new(it)?),
        chain(it) "" => BuiltMiddleware::Chain(it.middlewares.clone()),
        ip_white_list(it) "IPWhiteLister" => Stage::new(name, ip_allow_list::IpAllowList::from_white_list(name, it)?),
        ip_allow_list(it) "IPAllowLister" => Stage::new(name, ip_allow_list::IpAllowList::new(it)?),
        headers(it) "Headers" => Stage::new(name, headers::Headers::new(it)?),
        encoded_characters(it) "EncodedCharacters" =>
            Stage::new(name, encoded_characters::EncodedCharacters::new(it)),
        errors(it) "CustomError" => Stage::new_async(name, errors::Errors::new(it, context)?),
        rate_limit(it) "RateLimiter" => rate_limit::build(name, it, context)?,
        redirect_regex(it) "Redirect" => Stage::new(name, redirect_regex::RedirectRegex::new(it)?),
        redirect_scheme(it) "" => Stage::new(name, redirect_scheme::RedirectScheme::new(it)?),
        basic_auth(it) "BasicAuth" => Stage::new_async(name, basic_auth::BasicAuth::new(it, context)?),
        digest_auth(it) "digestAuth" => Stage::new(name, digest_auth::DigestAuth::new(it, context)?),
        forward_auth(it) "ForwardAuth" =>
            Stage::new_async(name, forward_auth::ForwardAuth::new(name, it, context)?),
        in_flight_req(it) "InFlightReq" => build_per_chain(
            name,
            in_flight_req::InFlightReq::new(name, it)?,
            |name, limit| Stage::new(name, in_flight_req::InFlightLimiter::new(Arc::clone(limit))),
        ),
        bandwidth_limit(it) "" => bandwidth_limit::build(name, it)?,
        buffering(it) "Buffer" => Stage::new_async(name, buffering::Buffering::new(it)?),
        circuit_breaker(it) "CircuitBreaker" => circuit_breaker::CircuitBreaker::new(it)?.build(name),
        compress(it) "Compress" => Stage::new(name, compress::Compress::new(it)?),
        pass_tls_client_cert(it) "PassClientTLSCert" =>
            Stage::new(name, pass_tls_client_cert::PassTlsClientCert::new(it)),
        retry(it) "Retry" => Stage::new_async(name, retry::Retry::new(it)?),
        content_type(it) "" => Stage::new_async(name, content_type::ContentType::new(name, it)),
        grpc_web(it) "" => Stage::new(name, grpc_web::GrpcWeb::new(it)),
        request_header_modifier(it) "RequestHeaderModifier" =>
            Stage::new(name, header_modifier::HeaderModifier::for_requests(it)?),
        response_header_modifier(it) "ResponseHeaderModifier" =>
            Stage::new(name, header_modifier::HeaderModifier::for_responses(it)?),
        request_redirect(it) "RequestRedirect" =>
            Stage::new(name, request_redirect::RequestRedirect::new(it)?),
        url_rewrite(it) "URLRewrite" => Stage::new(name, url_rewrite::UrlRewrite::new(it)?),
        ingress_nginx(it) "IngressNGINX" => ingress_nginx::build(name, it, context)?,
        respond(it) "" => Stage::new(name, respond::Respond::new(it)?),
        rewrite_location(it) "" => Stage::new(name, rewrite_location::RewriteLocation::new(it)?),
        filter_request(it) "" => Stage::new(name, filter_request::FilterRequest::new(it)?),
        replace_text(it) "" => Stage::new(name, replace_text::ReplaceText::new(it)?),
        oidc(it) "" => Stage::new_async(name, authentication::Oidc::new(name, it, context)?),
        jwt(it) "" => Stage::new_async(name, authentication::Jwt::new(name, it, context)?),
        o_auth_introspection(it) "" =>
            Stage::new_async(name, authentication::Introspection::new(name, it, context)?),
        ldap(it) "" => Stage::new_async(name, authentication::Ldap::new(name, it, context)?),
        api_key(it) "" => Stage::new_async(name, authentication::ApiKey::new(it, context)?),
        hmac(it) "" => Stage::new_async(name, authentication::Hmac::new(it, context)?),
        http_cache(it) "" => http_cache::build(name, it, context)?,
        waf(it) "" => Stage::new_async(name, waf::Waf::new(name, it, context)?),
        browser_check(it) "" => Stage::new(name, browser_check::BrowserCheck::new(it, context)?),
    }
}

/// Selects the arm for the configured middleware type. The literal is the span name in traces; it
/// is empty for types that have no span in Traefik.
macro_rules! match_kind {
    ($settings:expr, $($kind:ident($it:ident) $span:literal => $built:expr,)*) => {{
        $(if let Some($it) = &$settings.$kind {
            return Ok(Some(BuiltMiddleware::from($built).with_kind($span)));
        })*
        Ok(None)
    }};
}
use match_kind;

/// Creates a separate stage, from the same settings, for every chain that references the
/// middleware.
pub(crate) fn build_per_chain<T: Send + Sync + 'static>(
    name: &Arc<str>,
    settings: T,
    make: impl Fn(&Arc<str>, &Arc<T>) -> Stage + Send + Sync + 'static,
) -> BuiltMiddleware {
    let (name, settings) = (Arc::clone(name), Arc::new(settings));
    BuiltMiddleware::PerOwner(Arc::new(move |_| make(&name, &settings)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::FakeBuildContext;

    fn check(settings: &Middleware, expected: Result<&str, &str>) {
        let name: Arc<str> = "m@file".into();
        let built = build(&name, settings, &mut FakeBuildContext::default());
        let told = match &built {
            Ok(Some(BuiltMiddleware::Stage(stage))) => Ok(format!("stage {}", stage.name())),
            Ok(Some(BuiltMiddleware::PerOwner(maker))) => {
                Ok(format!("own stage {}", maker(exchange::ChainOwner::Router("r@file")).name()))
            }
            Ok(Some(BuiltMiddleware::Chain(names))) => Ok(format!("chain {}", names.join(","))),
            Ok(None) => Ok("nothing".to_owned()),
            Err(finding) => Err(finding.message.clone()),
        };
        assert_eq!(told.as_deref().map_err(String::as_str), expected);
    }

    #[test]
    fn middleware_with_one_type_builds_under_its_configured_name() {
        let settings = Middleware {
            add_prefix: Some(config::dynamic::AddPrefix { prefix: "/a".to_owned() }),
            ..Middleware::default()
        };
        check(&settings, Ok("stage m@file"));
    }

    #[test]
    fn building_chain_middleware_returns_names_of_its_members() {
        let chain = config::dynamic::Chain { middlewares: vec!["a".into(), "b@docker".into()] };
        check(&Middleware { chain: Some(chain), ..Middleware::default() }, Ok("chain a,b@docker"));
    }

    #[test]
    fn zero_or_multiple_types_get_traefik_error_messages() {
        check(
            &Middleware::default(),
            Err("invalid middleware \"m@file\" configuration: invalid middleware type or \
                 middleware does not exist"),
        );
        let two = Middleware {
            add_prefix: Some(config::dynamic::AddPrefix::default()),
            rate_limit: Some(config::dynamic::RateLimit::default()),
            ..Middleware::default()
        };
        check(
            &two,
            Err("cannot create middleware: multi-types middleware not supported, consider \
                 declaring two different pieces of middleware instead"),
        );
    }

    #[test]
    fn rate_limit_middleware_gets_a_separate_instance_per_middleware_chain() {
        let settings = Middleware {
            rate_limit: Some(config::dynamic::RateLimit::default()),
            ..Middleware::default()
        };
        check(&settings, Ok("own stage m@file"));
    }

    #[test]
    fn building_plugin_middleware_succeeds_without_creating_a_request_handler() {
        let settings = Middleware {
            plugin: [("demo".to_owned(), Default::default())].into_iter().collect(),
            ..Middleware::default()
        };
        check(&settings, Ok("nothing"));
    }
}
