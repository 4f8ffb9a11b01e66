//! ingress-nginx annotation behavior that no other middleware provides.
//!
//! The provider converts annotations into settings, and each step has its own file. They share
//! nginx variable expansion in [`variables`].

mod buffering;
mod client_access_checks;
mod client_certificates;
mod error_pages;
mod proxy_annotations;
mod redirect;
mod rewrite_target;
mod snippet;
mod upstream_host;
mod variables;

use std::sync::Arc;

use config::dynamic::{IngressNginx, NginxAnnotationAction};
use exchange::{MiddlewareBuildContext, Response, Stage};
use http::StatusCode;
use http::header::{HeaderName, HeaderValue, LOCATION};

use crate::shared::go_path_escaping;

pub(crate) fn build(
    name: &Arc<str>,
    settings: &IngressNginx,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<Stage, String> {
    let IngressNginx { location, step } = settings;
    Ok(match step {
        NginxAnnotationAction::Redirect(it) => {
            Stage::new(name, redirect::Redirect::new(location, it)?)
        }
        NginxAnnotationAction::RewriteTarget(it) => {
            Stage::new(name, rewrite_target::RewriteTarget::new(location, it)?)
        }
        NginxAnnotationAction::UpstreamHost(it) => {
            Stage::new(name, upstream_host::UpstreamHost::new(location, it))
        }
        NginxAnnotationAction::ErrorPages(it) => {
            Stage::new_async(name, error_pages::ErrorPages::new(location, it, context)?)
        }
        NginxAnnotationAction::Buffering(it) => {
            Stage::new_async(name, buffering::Buffering::new(it)?)
        }
        NginxAnnotationAction::ClientCertificate(it) => {
            Stage::new(name, client_certificates::ClientCertificate::new(it)?)
        }
        NginxAnnotationAction::Snippet(it) => {
            Stage::new(name, snippet::Snippet::new(location, it)?)
        }
        NginxAnnotationAction::Auth(it) => {
            Stage::new_async(name, snippet::AuthRequest::new(name, location, it, context)?)
        }
        NginxAnnotationAction::Access(it) => {
            Stage::new(name, client_access_checks::AccessCheck::new(location, it)?)
        }
        NginxAnnotationAction::Guard(it) => {
            Stage::new(name, proxy_annotations::UpstreamRules::new(location, it)?)
        }
    })
}

/// Returns `true` if nginx forwards a header with this name by default. Other names are invalid or
/// contain an underscore, which many servers treat as a hyphen.
fn is_forwardable_header(name: &HeaderName) -> bool {
    name.as_str().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Builds a redirect as nginx would: relative locations stay relative.
fn redirect_response(status: StatusCode, location: &str) -> Response {
    let location = go_path_escaping::escape_non_ascii(location).replace(' ', "%20");
    let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) else {
        return Response::with_status_text(StatusCode::BAD_REQUEST);
    };
    let mut response = Response::with_status_text(status);
    response.headers.insert(LOCATION, location);
    response
}
