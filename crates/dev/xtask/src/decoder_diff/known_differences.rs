//! The deliberate differences. `docs/reference/traefik-differences.md` has a row for each.

use serde_json::{Value, json};

use super::mutation::Mutation;
use super::proxy::Outcome;

/// Returns the rule that explains why the outcomes differ.
pub(super) fn explain(
    mutation: &Mutation,
    traefik: &Outcome,
    ferrovia: &Outcome,
) -> Option<&'static str> {
    let Mutation { pointer, original, replacement, .. } = mutation;
    let is_at = |paths: &[&str]| paths.iter().any(|path| pointer.contains(path));
    let has_entries = replacement.as_object().is_some_and(|entries| !entries.is_empty());
    let rule = match (traefik.status, ferrovia.status) {
        (None | Some(404 | 500), None | Some(404)) => "Neither serves the request",
        (_, None | Some(404)) if original.is_array() && has_entries => "Mapping for a list",
        (_, None | Some(404)) => return explain_rejection(mutation),
        _ if replacement["0"].is_string() => "Mapping for a list",
        (Some(500), Some(503)) if is_at(&["/servers/"]) => "Server without a host",
        (Some(200), Some(200)) if is_at(&["/cookie/path"]) && *replacement == json!([]) => {
            "Empty list for a string"
        }
        (_, Some(200)) if is_at(&["/replacePath"]) && is_word(replacement) => {
            "Path without a leading slash"
        }
        (Some(200), Some(503)) if is_at(&["/healthCheck/scheme"]) && is_word(replacement) => {
            "A new server is checked at once"
        }
        (Some(404), Some(200)) if is_at(&["/forwardAuth/tls/ca"]) => "Unused CA",
        (Some(404), Some(200)) if is_at(&["/mirrors"]) && has_entries => "Mapping for a list",
        (None, Some(200)) if is_at(&["/alpnProtocols"]) => "No HTTP protocol in ALPN",
        _ => return None,
    };
    Some(rule)
}

/// Returns the rule by which Ferrovia rejects an object that Traefik serves.
fn explain_rejection(mutation: &Mutation) -> Option<&'static str> {
    let Mutation { pointer, original, replacement, .. } = mutation;
    let is_at = |paths: &[&str]| paths.iter().any(|path| pointer.contains(path));
    let is_item = pointer.ends_with("/0") || pointer.ends_with("/1");
    let is_object = pointer.ends_with("/NAME");
    let is_scalar = is_word(replacement) || replacement.is_string();
    let has_scalar_item = is_word(replacement) || replacement[1].is_string();
    if is_at(&["/clientAuth/", "NAME/tls/options", "/ipAllowList/ipStrategy"])
        && [json!({}), json!("")].contains(replacement)
    {
        Some("Mistyped access control")
    } else if original.is_object() && (is_item || is_object) && is_scalar
        || original[0].is_object() && has_scalar_item
    {
        Some("Scalar for a mapping")
    } else if is_item && original.is_string() && replacement.is_object() {
        Some("Mapping for a list item")
    } else if is_at(&["/url", "/traceVerbosity", "/responseCode", "/statusRewrites/"])
        && is_word(replacement)
        || is_at(&["/serversTransports/NAME/certificates/"])
    {
        Some("Unusable value")
    } else {
        None
    }
}

/// Returns `true` for the replacements that are not empty as text, such as `0` and `false`.
fn is_word(value: &Value) -> bool {
    value.is_number() || value.is_boolean()
}
