//! The facts about middlewares and the caller that the site form plans with.

use config::dynamic::MIDDLEWARE_KINDS;
use control::ControlPlaneState;
use serde_json::{Map, Value, json};

use crate::api_request::EditorRequest;

pub(crate) fn describe(state: &ControlPlaneState, request: &EditorRequest) -> Value {
    let kinds = MIDDLEWARE_KINDS.iter().filter(|kind| kind.is_per_path).map(|kind| kind.name);
    let mut per_path = Vec::new();
    let mut identity_headers = Map::new();
    for name in state.runtime.middlewares.keys() {
        // For a plugin in use, these are the settings of the kind that implements it.
        let Some(settings) = state.active_middleware(name) else { continue };
        if settings.kinds().any(|kind| kind.is_per_path) {
            per_path.push(name);
        }
        if let Some(headers) = settings.identity_headers() {
            identity_headers.insert(name.clone(), headers.into());
        }
    }
    json!({
        "clientAddress": request.client_ip.to_string(),
        "perPathKinds": Vec::from_iter(kinds),
        "perPathMiddlewares": per_path,
        "identityHeaders": identity_headers,
    })
}
