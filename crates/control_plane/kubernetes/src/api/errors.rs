//! Diagnostics and hints for failed list and watch requests.

use clients::HttpRequestError;
use config::Diagnostic;
use http::StatusCode;
use serde_json::Value;

use super::WatchQuery;
use super::version_discovery::UNSUPPORTED_VERSION;
use crate::object_store::Kind;

/// Returns the diagnostic for a kind that cannot be read, or `None` if its CRD is not installed.
pub(super) fn watch_diagnostic(query: &WatchQuery, error: &HttpRequestError) -> Option<Diagnostic> {
    let kind = query.kind;
    let place = match query.namespace.as_str() {
        "" => "the cluster".to_owned(),
        namespace => format!("namespace {namespace}"),
    };
    match error {
        HttpRequestError::Status { status: StatusCode::NOT_FOUND, .. } => {
            tracing::debug!(kind = kind.plural(), "resource kind is not installed in the cluster");
            None
        }
        // Traefik's RBAC roles do not include it, and few clusters use it.
        HttpRequestError::Status { status: StatusCode::FORBIDDEN, .. }
            if kind == Kind::ListenerSet =>
        {
            tracing::debug!(
                kind = kind.plural(),
                "RBAC role does not allow reading this resource kind"
            );
            None
        }
        HttpRequestError::Status { status: StatusCode::FORBIDDEN, .. } => {
            let message = format!(
                "no permission to read {} in {place}; other resources are not affected",
                kind.plural()
            );
            Some(Diagnostic::warning("unreachable-provider", message).with_hint(role_hint(kind)))
        }
        HttpRequestError::Status { status: UNSUPPORTED_VERSION, text, .. } => {
            let message = format!("{} are ignored: {place} serves them as {text}", kind.plural());
            let hint = "install the CRDs of a supported release";
            Some(Diagnostic::warning("unreachable-provider", message).with_hint(hint))
        }
        error => {
            let message = format!("cannot read {} in {place}: {error}", kind.plural());
            Some(Diagnostic::warning("unreachable-provider", message))
        }
    }
}

pub(crate) fn role_hint(kind: Kind) -> String {
    format!(
        "add to the role: {{apiGroups: [{:?}], resources: [{}], verbs: [get, list, watch]}}",
        kind.group(),
        kind.plural()
    )
}

/// Replaces a JSON `Status` body in the error with its `message`.
pub(super) fn extract_status_message(mut error: HttpRequestError) -> HttpRequestError {
    if let HttpRequestError::Status { text, .. } = &mut error
        && let Ok(status) = serde_json::from_str::<Value>(text)
        && let Some(message) = status["message"].as_str()
    {
        *text = message.to_owned();
    }
    error
}

/// Returns `true` if the API server is healthy but the kind is unavailable, because it is not
/// installed or RBAC denies it.
pub(super) fn is_kind_unavailable(error: &HttpRequestError) -> bool {
    let lasting = [StatusCode::NOT_FOUND, StatusCode::FORBIDDEN, UNSUPPORTED_VERSION];
    matches!(error, HttpRequestError::Status { status, .. } if lasting.contains(status))
}

pub(super) fn is_forbidden(error: &HttpRequestError) -> bool {
    matches!(error, HttpRequestError::Status { status: StatusCode::FORBIDDEN, .. })
}

pub(super) fn error_hint(error: &HttpRequestError) -> &'static str {
    match error {
        HttpRequestError::Status { status: StatusCode::UNAUTHORIZED, .. } => {
            "the token is invalid or has expired"
        }
        HttpRequestError::Status { status: StatusCode::FORBIDDEN, .. } => {
            "bind an RBAC role to the service account; see docs/kubernetes.md"
        }
        error if error.is_untrusted_ca() => "set certAuthFilePath to the cluster's CA certificate",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forbidden_watch_suggests_the_missing_rbac_rule() {
        let refusal = |status| HttpRequestError::Status {
            address: "https://kubernetes".to_owned(),
            status,
            text: String::new(),
            retry_after: None,
        };
        let query = WatchQuery::all_namespaces(Kind::Middleware);
        let found = watch_diagnostic(&query, &refusal(StatusCode::FORBIDDEN)).expect("a finding");
        assert_eq!(
            found.to_string(),
            "warning: no permission to read middlewares in the cluster; other resources are not affected (add to the role: {apiGroups: [\"traefik.io\"], resources: [middlewares], verbs: [get, list, watch]})"
        );
        assert_eq!(watch_diagnostic(&query, &refusal(StatusCode::NOT_FOUND)), None);
        assert!(watch_diagnostic(&query, &refusal(UNSUPPORTED_VERSION)).is_some());
    }

    #[test]
    fn message_is_extracted_from_status_response() {
        let check = |text: &str, expected: &str| {
            let (address, text) = ("https://kubernetes".to_owned(), text.to_owned());
            let status = StatusCode::FORBIDDEN;
            let told = extract_status_message(HttpRequestError::Status {
                address,
                status,
                text,
                retry_after: None,
            });
            let expected = format!("https://kubernetes returned 403 Forbidden: {expected}");
            assert_eq!(told.to_string(), expected);
        };
        check(r#"{"kind":"Status","message":"may not list"}"#, "may not list");
        check("no JSON", "no JSON");
    }
}
