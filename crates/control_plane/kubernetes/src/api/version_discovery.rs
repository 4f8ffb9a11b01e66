//! API version discovery. Gateway API releases serve the same kinds under different versions.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use clients::HttpRequestError;
use clients::kubernetes::KubernetesClient;
use http::{Method, StatusCode};
use serde::Deserialize;

use crate::object_store::Kind;

/// The API version currently used for each kind.
#[derive(Default)]
pub(crate) struct ApiVersions(Mutex<HashMap<Kind, &'static str>>);

impl ApiVersions {
    pub(crate) fn current(&self, kind: Kind) -> &'static str {
        self.lock().get(&kind).copied().unwrap_or(kind.versions()[0])
    }

    /// Advances to the version after `missing`. Returns `true` if it wrapped around to the first.
    pub(super) fn advance(&self, kind: Kind, missing: &str) -> bool {
        let versions = kind.versions();
        let next = versions.iter().position(|version| *version == missing).map_or(0, |at| at + 1);
        let next = next % versions.len();
        self.lock().insert(kind, versions[next]);
        next == 0
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Kind, &'static str>> {
        // No code that can panic runs while the lock is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns an error if the API server serves a kind only in unsupported versions.
pub(super) async fn detect_unsupported_version(
    api: &KubernetesClient,
    kind: Kind,
) -> Option<HttpRequestError> {
    let group = format!("/apis/{}", kind.group());
    let Group { versions } = get_json(api, &group).await?;
    for Version { version } in versions {
        if kind.versions().contains(&version.as_str()) {
            continue;
        }
        let Some(Resources { resources }) = get_json(api, &format!("{group}/{version}")).await
        else {
            continue;
        };
        if resources.iter().any(|resource| resource.name == kind.plural()) {
            let text = format!("{version}, not as {}", kind.versions().join(" or "));
            let (address, status) = ("the cluster".to_owned(), UNSUPPORTED_VERSION);
            return Some(HttpRequestError::Status { address, status, text, retry_after: None });
        }
    }
    None
}

/// A synthetic status for a kind that is only served in incompatible versions.
pub(super) const UNSUPPORTED_VERSION: StatusCode = StatusCode::NOT_ACCEPTABLE;

#[derive(Deserialize)]
struct Group {
    versions: Vec<Version>,
}

#[derive(Deserialize)]
struct Version {
    version: String,
}

#[derive(Deserialize)]
struct Resources {
    resources: Vec<Resource>,
}

#[derive(Deserialize)]
struct Resource {
    name: String,
}

async fn get_json<T: for<'de> Deserialize<'de>>(api: &KubernetesClient, path: &str) -> Option<T> {
    api.send(Method::GET, path, "").await.ok()?.error_for_status().ok()?.json().ok()
}

#[cfg(test)]
mod tests {
    use clients::HttpClientOptions;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn all_versions_are_tried_before_a_kind_counts_as_missing() {
        let versions = ApiVersions::default();
        assert_eq!(versions.current(Kind::TlsRoute), "v1");
        // Two that look at once find the same.
        assert!(!versions.advance(Kind::TlsRoute, "v1") && !versions.advance(Kind::TlsRoute, "v1"));
        assert_eq!(versions.current(Kind::TlsRoute), "v1alpha3");
        assert!(versions.advance(Kind::TlsRoute, "v1alpha2"));
        assert_eq!(versions.current(Kind::TlsRoute), "v1");
        assert!(versions.advance(Kind::Ingress, "v1"));
    }
    #[tokio::test]
    async fn kind_served_only_in_unsupported_api_version_is_reported() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("a bound socket").to_string();
        let api = KubernetesClient::for_address(address, "http", "", HttpClientOptions::default())
            .expect("an address");
        let answers = [
            ("", r#"{"versions":[{"version":"v1"},{"version":"v1alpha2"}]}"#),
            ("/v1alpha2", r#"{"resources":[{"name":"grpcroutes"},{"name":"backendtlspolicies"}]}"#),
        ];
        let answering = async {
            for (path, body) in answers {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(stream.read_u8().await.expect("a request"));
                }
                let asked = format!("GET /apis/gateway.networking.k8s.io{path} ");
                assert!(request.starts_with(asked.as_bytes()), "{path}");
                let length = body.len();
                let answer = format!(
                    "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
                );
                stream.write_all(answer.as_bytes()).await.expect("a client");
            }
        };
        let (found, ()) =
            tokio::join!(detect_unsupported_version(&api, Kind::BackendTlsPolicy), answering);
        let found = found.expect("an error").to_string();
        assert!(found.ends_with("v1alpha2, not as v1 or v1alpha3"), "{found}");
    }
}
