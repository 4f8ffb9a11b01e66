//! Authenticated client for the Kubernetes API server.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Request};
use tls::ClientSettings;

use crate::{
    BufferedHttpResponse, HttpClientOptions, HttpRequestError, OutboundHttpClient, ResponseStream,
    Url, bearer, env_variable, parse_endpoint,
};

pub struct KubernetesClient {
    client: OutboundHttpClient,
    /// Host and port.
    pub server: String,
    token: KubernetesToken,
}

/// The source of the `Authorization` header.
pub enum KubernetesToken {
    None,
    Written(HeaderValue),
    /// A token file. It is read for each request, because Kubernetes rotates the token every hour.
    File(PathBuf),
}

impl KubernetesClient {
    /// Creates an in-cluster client from the service account in the directory `account`. TLS
    /// settings in `options` replace its CA. The error is a clause to append to a subject.
    pub fn in_cluster(account: &Path, options: HttpClientOptions) -> Result<Self, String> {
        let (Some(host), Some(port)) =
            (env_variable("KUBERNETES_SERVICE_HOST"), env_variable("KUBERNETES_SERVICE_PORT"))
        else {
            return Err(
                "must run in a Kubernetes pod or have an address: kubernetes://host".to_owned()
            );
        };
        let root_cas = vec![account.join("ca.crt").display().to_string()];
        let (tls, _) =
            tls::build_client_config(&ClientSettings { root_cas, ..ClientSettings::default() })
                .map_err(|error| error.to_string())?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let options = HttpClientOptions { tls: options.tls.clone().or(Some(tls)), ..options };
        let url = parse_endpoint(&format!("{host}:{port}"), "https")
            .map_err(|error| error.to_string())?;
        Ok(Self::new(url, KubernetesToken::File(account.join("token")), options))
    }

    /// Creates a client for an address. Without a token, requests are anonymous, as `kubectl proxy`
    /// allows.
    pub fn for_address(
        server: String,
        scheme: &str,
        token: &str,
        options: HttpClientOptions,
    ) -> Result<Self, HttpRequestError> {
        let token = match token {
            "" => KubernetesToken::None,
            token => KubernetesToken::Written(bearer(token)?),
        };
        Ok(Self::new(parse_endpoint(&server, scheme)?, token, options))
    }

    /// Creates a client for any URL. Its path is prepended to request paths.
    pub fn new(url: Url, token: KubernetesToken, options: HttpClientOptions) -> Self {
        let server = url.authority();
        Self { client: OutboundHttpClient::new(url, options), server, token }
    }

    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<BufferedHttpResponse, HttpRequestError> {
        self.client.send(self.build_request(method, path, JSON_CONTENT_TYPE, body.into())?).await
    }

    /// Applies a JSON merge patch to an object. Lists are replaced as a whole.
    pub async fn merge_patch(
        &self,
        path: &str,
        patch: impl Into<Bytes>,
    ) -> Result<BufferedHttpResponse, HttpRequestError> {
        let request =
            self.build_request(Method::PATCH, path, MERGE_PATCH_CONTENT_TYPE, patch.into())?;
        self.client.send(request).await
    }

    /// Sends a GET request and streams the response, as for a watch.
    pub async fn stream(&self, path: &str) -> Result<ResponseStream, HttpRequestError> {
        self.client
            .stream(self.build_request(Method::GET, path, JSON_CONTENT_TYPE, Bytes::new())?)
            .await
    }

    fn build_request(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
    ) -> Result<Request<Bytes>, HttpRequestError> {
        let mut request = Request::builder().method(method).uri(path);
        let token = match &self.token {
            KubernetesToken::None => None,
            KubernetesToken::Written(token) => Some(token.clone()),
            // The file is a few hundred bytes and in memory, so this does not block.
            KubernetesToken::File(file) => {
                let token = std::fs::read_to_string(file).unwrap_or_default();
                Some(bearer(token.trim())?)
            }
        };
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, token);
        }
        Ok(request.header(CONTENT_TYPE, content_type).body(body)?)
    }
}

const JSON_CONTENT_TYPE: &str = "application/json";
const MERGE_PATCH_CONTENT_TYPE: &str = "application/merge-patch+json";
/// The directory where a pod's service account is mounted.
pub const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
