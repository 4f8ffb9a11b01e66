//! OpenID Connect relying party: discovery, token exchange, refresh and token validation (OpenID
//! Connect Core 1.0).

mod discovery;
mod endpoints;
pub(crate) mod microsoft;
mod settings;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use crate::claims::Claims;
use crate::jwks_verifier::VerifyError;
use crate::jwt::{self, JwtError};
use crate::refresh_dedup::{RESULT_TTL, RefreshDeduplicator};
use crate::{
    AuthServerError, BackgroundRefreshable, CachedRemoteDocument, ControlPlaneSpawner,
    DocumentRefreshOutcome, TokenCache, hash_parts, unix_now,
};

pub use self::discovery::ProviderMetadata;
pub use self::microsoft::is_multi_tenant_issuer;
pub use self::settings::{ClaimsSource, OidcClientSettings};

/// Client for one OpenID provider. Clones share their state.
#[derive(Clone)]
pub struct OidcClient(Arc<Inner>);

struct Inner {
    settings: OidcClientSettings,
    metadata: CachedRemoteDocument<ProviderMetadata>,
    refresh_deduplicator: Arc<RefreshDeduplicator<Result<Arc<TokenSet>, TokenRequestError>>>,
    /// Cached introspection results for access tokens.
    introspection_cache: TokenCache<bool>,
    spawner: ControlPlaneSpawner,
}

/// Tokens and claims from a login or a refresh.
#[derive(Clone, Default)]
pub struct TokenSet {
    pub claims: Claims,
    /// Whether `claims` is the user's complete identity. A refresh may return only new tokens.
    pub has_identity: bool,
    /// Names of the claims that every refresh returns, with or without an ID token. `None` if there
    /// is no such source.
    pub refreshable_claims: Option<Vec<String>>,
    pub id_token: String,
    pub access_token: String,
    pub refresh_token: String,
    /// Time of receipt, as Unix time in seconds.
    pub received_at: u64,
    /// Access token lifetime in seconds.
    pub expires_in: Option<u64>,
}

impl crate::HeapSize for TokenSet {
    fn heap_bytes(&self) -> usize {
        self.claims.heap_bytes()
            + self.refreshable_claims.heap_bytes()
            + self.id_token.heap_bytes()
            + self.access_token.heap_bytes()
            + self.refresh_token.heap_bytes()
    }
}

/// Error from a token request. Never contains secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenRequestError {
    #[error("identity provider is unavailable: {0}")]
    Away(#[from] AuthServerError),
    /// Holds the error code of RFC 6749, 5.2.
    #[error("identity provider rejected the request: {0}")]
    Refused(String),
    #[error("identity provider returned an invalid token: {0}")]
    Token(#[from] JwtError),
}

/// The `sid` and `sub` of a logout token. One of them may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogoutTokenClaims {
    pub session_id: String,
    pub subject: String,
    /// The token's `iat`, by the identity provider's clock.
    pub issued_at: u64,
}

impl From<VerifyError> for TokenRequestError {
    fn from(fault: VerifyError) -> Self {
        match fault {
            VerifyError::Refused(refusal) => Self::Token(refusal),
            VerifyError::Away(away) => Self::Away(away),
        }
    }
}

impl OidcClient {
    #[must_use]
    pub fn new(settings: OidcClientSettings, spawner: ControlPlaneSpawner) -> Self {
        let metadata = discovery::build_metadata_cache(&settings, &spawner);
        let (refresh_deduplicator, introspection_cache) = (Arc::default(), TokenCache::default());
        Self(Arc::new(Inner {
            settings,
            metadata,
            refresh_deduplicator,
            introspection_cache,
            spawner,
        }))
    }

    /// Returns the provider metadata.
    ///
    /// # Errors
    /// Fails if the identity provider is unavailable.
    pub async fn metadata(&self) -> Result<Arc<ProviderMetadata>, AuthServerError> {
        self.0.metadata.get().await
    }

    /// Returns the provider metadata only if the identity provider responds now or has just
    /// responded.
    ///
    /// # Errors
    /// Fails if the identity provider is unavailable.
    pub async fn revalidated_metadata(&self) -> Result<Arc<ProviderMetadata>, AuthServerError> {
        self.0.metadata.get_revalidated().await
    }

    /// Returns the cached provider metadata, if any.
    #[must_use]
    pub fn cached_metadata(&self) -> Option<Arc<ProviderMetadata>> {
        self.0.metadata.cached()
    }

    /// Exchanges an authorization code for tokens.
    ///
    /// # Errors
    /// Fails if the identity provider rejects the code, is unavailable, or returns invalid tokens.
    pub async fn exchange_code(
        &self,
        code: &str,
        redirect_uri: &str,
        verifier: &str,
        nonce: &str,
    ) -> Result<TokenSet, TokenRequestError> {
        let inner = Arc::clone(&self.0);
        let [code, redirect_uri, verifier, nonce] =
            [code, redirect_uri, verifier, nonce].map(str::to_owned);
        let work = async move {
            let grant = [
                ("grant_type", "authorization_code"),
                ("code", &code),
                ("redirect_uri", &redirect_uri),
                ("code_verifier", &verifier),
            ];
            inner.request_tokens(&grant, Some(&nonce)).await
        };
        self.0.spawner.run(work).await.unwrap_or_else(|| Err(no_runtime_error()))
    }

    /// Refreshes the tokens that were received at `received_at`. Calls with the same arguments
    /// share one result, which may have been cached long ago.
    ///
    /// # Errors
    /// Fails if the identity provider rejects the refresh token, is unavailable, or returns invalid
    /// tokens.
    pub async fn refresh(
        &self,
        token: &str,
        received_at: u64,
    ) -> Result<Arc<TokenSet>, TokenRequestError> {
        let (inner, token) = (Arc::clone(&self.0), token.to_owned());
        // Some identity providers do not rotate refresh tokens, so the key includes the time.
        let key = format!("{received_at} {token}");
        let work = async move {
            let grant = [("grant_type", "refresh_token"), ("refresh_token", &token)];
            let ask = async {
                let response = inner.request_tokens(&grant, None).await.map(Arc::new);
                // Cache errors briefly: a later attempt may succeed, but not an immediate one.
                let life = match &response {
                    Ok(_) => RESULT_TTL,
                    Err(TokenRequestError::Away(_)) => UNAVAILABLE_BACKOFF,
                    Err(_) => REJECTED_BACKOFF,
                };
                (response, life)
            };
            inner.refresh_deduplicator.get_or_refresh(&key, ask).await
        };
        self.0.spawner.run(work).await.flatten().unwrap_or_else(|| Err(no_runtime_error()))
    }

    /// Validates a bearer token that a client presents instead of a session.
    ///
    /// # Errors
    /// Fails if the token is not valid for this client.
    pub async fn verify_bearer_token(&self, token: &str) -> Result<Arc<Claims>, VerifyError> {
        let metadata = self.metadata().await?;
        let claims = metadata.verify(token).await?;
        let settings = &self.0.settings;
        match settings.audience.is_empty() {
            true => settings.check_bearer_token(&metadata, &claims)?,
            false => settings.check_access_token(&metadata, &claims)?,
        }
        if claims.0.contains_key("events") {
            return Err(JwtError::Incomplete.into());
        }
        Ok(claims)
    }

    /// Checks by token introspection whether an access token is still active (RFC 7662). The result
    /// is cached for a few seconds.
    ///
    /// # Errors
    /// Fails if the identity provider is unavailable or does not support introspection.
    pub async fn check_token_active(&self, access_token: &str) -> Result<bool, AuthServerError> {
        let tag = hash_parts(&[access_token.as_bytes()]);
        if let Some(is_active) = self.0.introspection_cache.get(&tag, unix_now()) {
            return Ok(*is_active);
        }
        let (inner, token) = (Arc::clone(&self.0), access_token.to_owned());
        let work = async move {
            let is_active = inner.introspect(&token).await?;
            let now = unix_now();
            inner.introspection_cache.insert(
                tag,
                now + INTROSPECTION_TTL_SECONDS,
                Arc::new(is_active),
                now,
            );
            Ok(is_active)
        };
        self.0.spawner.run(work).await.unwrap_or_else(|| {
            Err(AuthServerError("outbound requests are not available here".into()))
        })
    }

    /// Validates a logout token (OpenID Connect Back-Channel Logout 1.0, 2.6).
    ///
    /// # Errors
    /// Fails if the token is invalid.
    pub async fn verify_logout_token(&self, token: &str) -> Result<LogoutTokenClaims, VerifyError> {
        let metadata = self.metadata().await?;
        let claims = metadata.verify(token).await?;
        self.0.settings.check_client_token(&metadata, &claims, None)?;
        let is_event = claims.0.get("events").and_then(|events| events.get(LOGOUT_EVENT));
        let is_recent = claims.0.get("iat").and_then(Value::as_u64).is_some_and(|made| {
            jwt::expiration_time(&claims).is_some()
                || made.saturating_add(LOGOUT_AGE_MAX) >= unix_now()
        });
        let ended = LogoutTokenClaims {
            session_id: claims.get_str("sid").to_owned(),
            subject: claims.get_str("sub").to_owned(),
            issued_at: claims.0.get("iat").and_then(Value::as_u64).unwrap_or_default(),
        };
        let names_one = !ended.session_id.is_empty() || !ended.subject.is_empty();
        match is_event.is_some_and(Value::is_object)
            && is_recent
            && names_one
            && !claims.0.contains_key("nonce")
        {
            true => Ok(ended),
            false => Err(JwtError::Incomplete.into()),
        }
    }
}

impl BackgroundRefreshable for OidcClient {
    async fn prefetch(&self) -> DocumentRefreshOutcome {
        let described = self.0.metadata.prefetch().await;
        match self.cached_metadata() {
            Some(metadata) => described.merge(metadata.prefetch().await),
            None => described,
        }
    }
}

/// Returns the PKCE `S256` code challenge for a verifier (RFC 7636, 4.2).
#[must_use]
pub fn pkce_challenge(verifier: &str) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, verifier.as_bytes());
    URL_SAFE_NO_PAD.encode(digest)
}

fn no_runtime_error() -> TokenRequestError {
    AuthServerError("outbound requests are not available here".into()).into()
}

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// Maximum age in seconds of a logout token without `exp`.
const LOGOUT_AGE_MAX: u64 = 300;
/// The claim under which the access token's claims are nested.
pub const ACCESS_TOKEN_CLAIM: &str = "access_token";
/// TTL of an introspection result.
const INTROSPECTION_TTL_SECONDS: u64 = 5;
const UNAVAILABLE_BACKOFF: Duration = Duration::from_secs(3);
const REJECTED_BACKOFF: Duration = Duration::from_secs(60);
