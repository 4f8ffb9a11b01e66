//! The facts about sites, middlewares and the caller that the site form plans with.

use config::dynamic::MIDDLEWARE_KINDS;
use control::ControlPlaneState;
use control::sites::{SiteDefinition, SiteFeature, SiteReader, description_marks};
use serde_json::{Map, Value, json};
use util::url::{UrlParts, split_host_port};

use crate::api_request::EditorRequest;
use crate::drafts::decode_content;

pub(crate) fn describe(state: &ControlPlaneState, request: &EditorRequest) -> Value {
    let kinds = MIDDLEWARE_KINDS.iter().filter(|kind| kind.is_per_path).map(|kind| kind.name);
    let mut per_path = Vec::new();
    let mut identity_headers = Map::new();
    let mut features = Map::new();
    for (name, info) in &state.runtime.middlewares {
        features.extend(SiteFeature::of(&info.middleware).map(|it| (name.clone(), json!(it))));
        // For a plugin in use, these are the settings of the kind that implements it.
        let Some(settings) = state.active_middleware(name) else { continue };
        if settings.kinds().any(|kind| kind.is_per_path) {
            per_path.push(name);
        }
        if let Some(headers) = settings.identity_headers() {
            identity_headers.insert(name.clone(), headers.into());
        }
    }
    let resolvers = state.static_configuration.certificates_resolvers.iter();
    let public =
        resolvers.filter(|(_, it)| it.acme.as_ref().is_some_and(|it| is_public_ca(&it.ca_server)));
    json!({
        "publicResolvers": Vec::from_iter(public.map(|(name, _)| name)),
        "clientAddress": request.client_ip.to_string(),
        "time": crate::format_rfc3339(auth::unix_now()),
        "perPathKinds": Vec::from_iter(kinds),
        "perPathMiddlewares": per_path,
        "identityHeaders": identity_headers,
        "features": features,
        "marks": Value::from_iter(description_marks()),
    })
}

/// Reads the site of a router from a file's text, which may be newer than the active one.
pub(crate) fn read_site(
    state: &ControlPlaneState,
    file: &str,
    text: &str,
    router: &str,
) -> Option<SiteDefinition> {
    let decoded = decode_content(file, text, None)?;
    SiteReader::new(&decoded.configuration.http, &decoded.rejected, state).site_of(router)
}

/// Any other ACME server may be the operator's own, and certify private names.
fn is_public_ca(directory: &str) -> bool {
    let (host, _) = split_host_port(UrlParts::split(directory).host_port());
    host.is_empty() || PUBLIC_CA_DOMAINS.iter().any(|domain| host.ends_with(domain))
}

const PUBLIC_CA_DOMAINS: [&str; 6] =
    [".letsencrypt.org", ".zerossl.com", ".pki.goog", ".ssl.com", ".buypass.com", ".actalis.com"];
