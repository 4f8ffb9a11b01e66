//! OpenID Connect discovery.

use std::sync::{Arc, Mutex, PoisonError};

use clients::BufferedHttpResponse;
use serde::Deserialize;

use super::{OidcClientSettings, microsoft};
use crate::claims::Claims;
use crate::jwks_verifier::{DISCOVERY_PATH, TokenVerifier, VerifyError, jwks_source};
use crate::{
    BackgroundRefreshable, CachedRemoteDocument, ControlPlaneSpawner, DocumentOrRedirect,
    DocumentRefreshOutcome, KeySet, encode_form, unix_now,
};

/// OpenID provider metadata (OpenID Connect Discovery 1.0, 3).
pub struct ProviderMetadata {
    pub issuer: String,
    pub authorization_endpoint: String,
    pub end_session_endpoint: String,
    pub(super) token_endpoint: String,
    pub(super) userinfo_endpoint: String,
    pub(super) introspection_endpoint: String,
    /// Whether authorization responses include the `iss` parameter (RFC 9207).
    pub supports_iss_parameter: bool,
    pub(super) requires_client_secret_post: bool,
    verifier: Arc<TokenVerifier>,
    /// The client secret as an HMAC key, for tokens received directly from the identity provider.
    direct_token_hmac_key: KeySet,
    /// The client secret as an HMAC key, for tokens that untrusted clients present.
    presented_token_hmac_key: KeySet,
}

#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    #[serde(default)]
    end_session_endpoint: Option<String>,
    #[serde(default)]
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    introspection_endpoint: Option<String>,
    #[serde(default)]
    jwks_uri: Option<String>,
    #[serde(default)]
    authorization_response_iss_parameter_supported: Option<bool>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    #[serde(default)]
    id_token_signing_alg_values_supported: Option<Vec<String>>,
}

/// Creates the cache for an identity provider's metadata.
pub(super) fn build_metadata_cache(
    settings: &OidcClientSettings,
    spawner: &ControlPlaneSpawner,
) -> CachedRemoteDocument<ProviderMetadata> {
    let issuer = settings.issuer.trim_end_matches('/');
    let mut url = match issuer.ends_with(DISCOVERY_PATH) {
        true => issuer.to_owned(),
        false => format!("{issuer}{DISCOVERY_PATH}"),
    };
    if !settings.discovery_params.is_empty() {
        url.push('?');
        url.push_str(&encode_form(as_str_pairs(&settings.discovery_params)));
    }
    // Cached keys survive a metadata refresh.
    let keys: Mutex<Option<(String, bool, Arc<TokenVerifier>)>> = Mutex::default();
    let (client, own) = (settings.http_client.clone(), spawner.clone());
    let (client_secret, checks_issuer) = (settings.client_secret.clone(), settings.checks_issuer);
    let (expected, trusted) = (settings.issuer.clone(), settings.trusted_issuer.clone());
    let read = move |response: &BufferedHttpResponse| {
        let response = response.clone().error_for_status().map_err(|error| error.to_string())?;
        let found: DiscoveryDocument = response.json().map_err(|error| error.to_string())?;
        let is_same = |one: &str| one.trim_end_matches('/') == found.issuer.trim_end_matches('/');
        if checks_issuer
            && !microsoft::is_multi_tenant_issuer(&found.issuer)
            && !is_same(expected.trim_end_matches(DISCOVERY_PATH))
            && !is_same(&trusted)
        {
            tracing::warn!(
                issuer = expected,
                "discovery document specifies a different issuer: {:?}",
                found.issuer
            );
        }
        let url = found.jwks_uri.clone().unwrap_or_default();
        // Authentik without a signing key has only HS256, and publishes `{}`.
        let algorithms = found.id_token_signing_alg_values_supported.as_deref().unwrap_or_default();
        let is_hmac_only =
            !algorithms.is_empty() && algorithms.iter().all(|it| it.starts_with("HS"));
        let mut known = keys.lock().unwrap_or_else(PoisonError::into_inner);
        let keys = match &*known {
            Some((known, was_hmac_only, keys))
                if *known == url && *was_hmac_only == is_hmac_only =>
            {
                Arc::clone(keys)
            }
            _ => {
                let fetched = (!url.is_empty())
                    .then(|| jwks_source(&url, is_hmac_only, client.clone(), own.clone()));
                Arc::new(TokenVerifier::new(fetched.into_iter().collect()))
            }
        };
        *known = Some((url, is_hmac_only, Arc::clone(&keys)));
        Ok(DocumentOrRedirect::Value(ProviderMetadata::new(found, keys, &client_secret)))
    };
    CachedRemoteDocument::new(settings.http_client.clone(), url, spawner.clone(), read)
}

impl ProviderMetadata {
    fn new(document: DiscoveryDocument, verifier: Arc<TokenVerifier>, client_secret: &str) -> Self {
        let has = |methods: &Option<Vec<String>>, wanted: &str| {
            methods.as_ref().is_none_or(|methods| methods.iter().any(|it| it == wanted))
        };
        let methods = &document.token_endpoint_auth_methods_supported;
        let algorithms = document.id_token_signing_alg_values_supported.unwrap_or_default();
        let is_with_secret = |algorithm: &String| algorithm.starts_with("HS");
        // Many identity providers let each client choose the algorithm (OpenID Connect Core 1.0,
        // 3.1.3.7).
        let takes_own = algorithms.iter().any(is_with_secret);
        // A short secret can be brute-forced and used to forge tokens (RFC 7518, 3.2). For tokens
        // from untrusted clients, accept one only if the identity provider supports HMAC algorithms
        // exclusively.
        let takes_any = takes_own
            && (client_secret.len() >= SECRET_BYTES_MIN || algorithms.iter().all(is_with_secret));
        let secret = |is_taken: bool| match is_taken && !client_secret.is_empty() {
            true => KeySet::from_secret(client_secret.as_bytes()),
            false => KeySet::default(),
        };
        Self {
            requires_client_secret_post: !has(methods, "client_secret_basic")
                && has(methods, "client_secret_post"),
            supports_iss_parameter: document.authorization_response_iss_parameter_supported
                == Some(true),
            issuer: document.issuer,
            authorization_endpoint: document.authorization_endpoint,
            end_session_endpoint: document.end_session_endpoint.unwrap_or_default(),
            token_endpoint: document.token_endpoint,
            userinfo_endpoint: document.userinfo_endpoint.unwrap_or_default(),
            introspection_endpoint: document.introspection_endpoint.unwrap_or_default(),
            verifier,
            direct_token_hmac_key: secret(takes_own),
            presented_token_hmac_key: secret(takes_any),
        }
    }

    pub(super) async fn prefetch(&self) -> DocumentRefreshOutcome {
        self.verifier.prefetch().await
    }

    /// Verifies a token received directly from the identity provider.
    pub(super) async fn verify_from_provider(
        &self,
        token: &str,
    ) -> Result<Arc<Claims>, VerifyError> {
        self.verifier.verify(&self.direct_token_hmac_key, token, unix_now()).await
    }

    /// Verifies a token from an untrusted source.
    pub(super) async fn verify(&self, token: &str) -> Result<Arc<Claims>, VerifyError> {
        self.verifier.verify(&self.presented_token_hmac_key, token, unix_now()).await
    }
}

/// Minimum length of a secure HMAC secret.
const SECRET_BYTES_MIN: usize = 32;

fn as_str_pairs(all: &[(String, String)]) -> impl Iterator<Item = (&str, &str)> {
    all.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}
