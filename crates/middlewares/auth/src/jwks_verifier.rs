//! JWT verification against the JWK sets of trusted issuers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clients::BufferedHttpResponse;

use crate::claims::Claims;
use crate::jwt::{self, JwtError};
use crate::openid::microsoft;
use crate::verification_keys::KeySetError;
use crate::{
    AuthServerError, BackgroundRefreshable, CachedRemoteDocument, ControlPlaneSpawner,
    DocumentOrRedirect, DocumentRefreshOutcome, IssuerNames, KeySet, RetryingClient, TokenCache,
    TokenHash, hash_parts,
};

/// Verifies tokens with issuer keys and caches the valid ones.
#[derive(Default)]
pub struct TokenVerifier {
    sources: Vec<JwksSource>,
    verified_tokens: TokenCache<Claims>,
}

/// A remote JWK set.
pub struct JwksSource {
    keys: CachedRemoteDocument<KeySet>,
    /// The only issuer (`iss`) whose tokens these keys may sign. If `None`, the caller that
    /// supplied the URL is responsible for trusting them.
    issuer: Option<IssuerNames>,
}

/// Error from token verification.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    #[error("invalid token: {0}")]
    Refused(#[from] JwtError),
    /// The keys are unavailable, so the token may still be valid.
    #[error("failed to fetch the issuer's keys: {0}")]
    Away(#[from] AuthServerError),
}

impl TokenVerifier {
    #[must_use]
    pub fn new(sources: Vec<JwksSource>) -> Self {
        Self { sources, verified_tokens: TokenCache::default() }
    }

    /// Checks that each issuer's keys are available. Cached keys suffice, as they do for tokens.
    ///
    /// # Errors
    /// Fails if an issuer's keys cannot be fetched.
    pub async fn check_keys(&self) -> Result<(), AuthServerError> {
        for source in &self.sources {
            source.keys.get().await?;
        }
        Ok(())
    }

    /// Verifies a token with cached keys only. `static_keys` holds additional static keys.
    ///
    /// # Errors
    /// Fails if no known key validates the token.
    pub fn verify_offline(
        &self,
        static_keys: &KeySet,
        token: &str,
        now: u64,
    ) -> Result<Arc<Claims>, VerifyError> {
        let mut fault = match self.verify_with_keys(static_keys, token, now) {
            Ok(claims) => return Ok(claims),
            Err(refusal) => refusal.into(),
        };
        for source in &self.sources {
            let Some(keys) = source.keys.cached() else { continue };
            match self.verify_with_source(source, &keys, token, now) {
                Ok(claims) => return Ok(claims),
                Err(refusal) => fault = more_specific_error(fault, refusal),
            }
        }
        Err(fault)
    }

    /// Verifies a token, and fetches issuer keys if that could change the result.
    ///
    /// # Errors
    /// Fails if the token is invalid, or if an issuer with no cached keys is unavailable.
    pub async fn verify(
        &self,
        static_keys: &KeySet,
        token: &str,
        now: u64,
    ) -> Result<Arc<Claims>, VerifyError> {
        let mut fault = match self.verify_offline(static_keys, token, now) {
            Ok(claims) => return Ok(claims),
            Err(fault) => fault,
        };
        // Only key-related errors can be resolved by fetching keys.
        let VerifyError::Refused(refusal) = fault else { return Err(fault) };
        // Issuers may share keys, as the tenants of one identity provider do.
        let is_known_key = matches!(refusal, JwtError::Algorithm | JwtError::Issuer);
        if !is_known_key && !matches!(refusal, JwtError::UnknownKey | JwtError::Signature) {
            return Err(fault);
        }
        // The refusal may come from another key set than the one that has been rotated.
        let lacks_key = |keys: &KeySet| {
            matches!(self.verify_with_keys(keys, token, now), Err(JwtError::UnknownKey))
        };
        for source in &self.sources {
            let keys = match source.keys.cached() {
                None => match source.keys.get().await {
                    Ok(keys) => keys,
                    Err(away) => {
                        fault = away.into();
                        continue;
                    }
                },
                Some(known) if is_known_key && !lacks_key(&known) => continue,
                Some(known) => match source.keys.force_refresh(&known).await {
                    Some(keys) => keys,
                    None => continue,
                },
            };
            match self.verify_with_source(source, &keys, token, now) {
                Ok(claims) => return Ok(claims),
                Err(refusal) => fault = more_specific_error(fault, refusal),
            }
        }
        Err(fault)
    }

    fn verify_with_source(
        &self,
        source: &JwksSource,
        keys: &KeySet,
        token: &str,
        now: u64,
    ) -> Result<Arc<Claims>, JwtError> {
        let claims = self.verify_with_keys(keys, token, now)?;
        let is_own = source.issuer.as_ref().is_none_or(|own| own.matches(&claims));
        if is_own { Ok(claims) } else { Err(JwtError::Issuer) }
    }

    fn verify_with_keys(
        &self,
        keys: &KeySet,
        token: &str,
        now: u64,
    ) -> Result<Arc<Claims>, JwtError> {
        let tag: TokenHash = hash_parts(&[keys.fingerprint(), token.as_bytes()]);
        if let Some(claims) = self.verified_tokens.get(&tag, now) {
            return Ok(claims);
        }
        let claims = Arc::new(jwt::verify(token, keys, now)?);
        let end = jwt::expiration_time(&claims)
            .map_or(u64::MAX, |end| end.saturating_add(crate::CLOCK_SKEW_SECONDS));
        self.verified_tokens.insert(tag, end, Arc::clone(&claims), now);
        Ok(claims)
    }
}

impl BackgroundRefreshable for TokenVerifier {
    async fn prefetch(&self) -> DocumentRefreshOutcome {
        let mut all = DocumentRefreshOutcome::IDLE;
        for source in &self.sources {
            all = all.merge(source.keys.prefetch().await);
        }
        all
    }
}

/// Creates a key source for a JWKS URL.
#[must_use]
pub fn jwks_source_from_url(
    url: &str,
    client: RetryingClient,
    spawner: ControlPlaneSpawner,
) -> JwksSource {
    jwks_source(url, false, client, spawner)
}

/// With `is_optional`, a URL that publishes no keys yields an empty set instead of an error.
pub(crate) fn jwks_source(
    url: &str,
    is_optional: bool,
    client: RetryingClient,
    spawner: ControlPlaneSpawner,
) -> JwksSource {
    let parser = JwksParser::default();
    let keys = CachedRemoteDocument::new(
        client,
        url.to_owned(),
        spawner,
        move |response: &BufferedHttpResponse| {
            if is_optional && matches!(response.status.as_u16(), 200 | 204 | 404) {
                return Ok(DocumentOrRedirect::Value(
                    parser.parse(&response.body).unwrap_or_default(),
                ));
            }
            let response =
                response.clone().error_for_status().map_err(|error| error.to_string())?;
            parser.parse(&response.body).map(DocumentOrRedirect::Value)
        },
    );
    JwksSource { keys, issuer: None }
}

/// Creates a key source that finds the issuer's JWK set through OpenID Connect discovery.
#[must_use]
pub fn jwks_source_from_issuer(
    issuer: &str,
    client: RetryingClient,
    spawner: ControlPlaneSpawner,
) -> JwksSource {
    let base = issuer.trim_end_matches('/').replace(microsoft::TENANT_PLACEHOLDER, "common");
    let url = format!("{base}{DISCOVERY_PATH}");
    let parser = JwksParser::default();
    let keys =
        CachedRemoteDocument::new(client, url, spawner, move |response: &BufferedHttpResponse| {
            let response =
                response.clone().error_for_status().map_err(|error| error.to_string())?;
            let described = response.json::<serde_json::Value>().ok();
            let url = described.as_ref().and_then(|described| described.get("jwks_uri")?.as_str());
            match url {
                Some(url) => Ok(DocumentOrRedirect::At(url.to_owned())),
                None => parser.parse(&response.body).map(DocumentOrRedirect::Value),
            }
        });
    JwksSource { keys, issuer: Some(IssuerNames::new(issuer)) }
}

/// Parses the successive JWK sets of one URL.
#[derive(Default)]
struct JwksParser {
    has_seen_keys: AtomicBool,
}

impl JwksParser {
    fn parse(&self, body: &[u8]) -> Result<KeySet, String> {
        match KeySet::from_jwks(body, false) {
            Ok(keys) => {
                self.has_seen_keys.store(true, Ordering::Relaxed);
                Ok(keys)
            }
            // The issuer has withdrawn its last usable key. An error would keep that key cached.
            Err(KeySetError::Empty | KeySetError::RsaSize(_))
                if self.has_seen_keys.load(Ordering::Relaxed) =>
            {
                Ok(KeySet::default())
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Path of the discovery document (OpenID Connect Discovery 1.0, 4).
pub(crate) const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// Returns the more specific of two errors.
fn more_specific_error(current: VerifyError, candidate: JwtError) -> VerifyError {
    match current {
        VerifyError::Refused(other) => VerifyError::Refused(other.max(candidate)),
        // The unavailable issuer may have signed the token.
        VerifyError::Away(away) if candidate <= JwtError::Signature => VerifyError::Away(away),
        VerifyError::Away(_) => VerifyError::Refused(candidate),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::time::Duration;

    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use clients::{HttpClientOptions, OutboundHttpClient};
    use serde_json::{Value, json};

    use super::*;

    /// An issuer that shows its key in the place of a description. The key's ID is the number of
    /// earlier requests.
    struct Shown {
        url: String,
        key: EcdsaKeyPair,
    }

    impl Shown {
        fn start() -> Self {
            let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key");
            let point = key.public_key().as_ref();
            let (x, y) =
                (URL_SAFE_NO_PAD.encode(&point[1..33]), URL_SAFE_NO_PAD.encode(&point[33..]));
            let mut jwk = json!({"kty": "EC", "crv": "P-256", "x": x, "y": y});
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
            let url = format!("http://{}", listener.local_addr().expect("an address"));
            std::thread::spawn(move || {
                for (count, mut stream) in listener.incoming().flatten().enumerate() {
                    jwk["kid"] = count.to_string().into();
                    let keys = jwk.to_string();
                    let _ = stream.read(&mut [0; 4096]);
                    let head = format!("Connection: close\r\nContent-Length: {}", keys.len());
                    let _ = write!(stream, "HTTP/1.1 200 OK\r\n{head}\r\n\r\n{keys}");
                }
            });
            Self { url, key }
        }

        fn source(&self) -> JwksSource {
            let client = OutboundHttpClient::new(
                self.url.parse().expect("a URL"),
                HttpClientOptions::default(),
            );
            let timeout = Duration::from_secs(9);
            let client = RetryingClient { client: Arc::new(client), timeout, max_retries: 0 };
            jwks_source_from_issuer(&self.url, client, ControlPlaneSpawner::current())
        }

        /// A token that says it is of `issuer`.
        fn sign(&self, issuer: &str, key_id: Option<&str>) -> String {
            let encoded = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
            let (header, claims) = (json!({"alg": "ES256", "kid": key_id}), json!({"iss": issuer}));
            let signed = format!("{}.{}", encoded(header), encoded(claims));
            let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes());
            format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.expect("a signature")))
        }
    }

    #[test]
    fn emptied_set_replaces_the_cached_keys_but_an_invalid_one_does_not() {
        let key = json!({"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"});
        let (parser, empty) = (JwksParser::default(), br#"{"keys": []}"#);
        assert!(parser.parse(empty).is_err());
        assert!(parser.parse(key.to_string().as_bytes()).is_ok());
        assert!(parser.parse(empty).is_ok());
        assert!(parser.parse(b"<html>").is_err());
    }

    #[tokio::test]
    async fn rotated_key_is_fetched_although_a_secret_is_configured_too() {
        let issuer = Shown::start();
        let verifier = TokenVerifier::new(vec![issuer.source()]);
        let secret = KeySet::from_secret(b"a secret");
        for key_id in ["0", "1"] {
            let token = issuer.sign(&issuer.url, Some(key_id));
            assert_eq!(verifier.verify(&secret, &token, 1).await.map(|_| ()), Ok(()), "{key_id}");
        }
    }

    #[tokio::test]
    async fn key_of_one_issuer_is_rejected_for_another() {
        let both = [Shown::start(), Shown::start()];
        let issuer = TokenVerifier::new(both.iter().map(Shown::source).collect());
        for (one, other) in [(&both[0], &both[1]), (&both[1], &both[0])] {
            for (named, expected) in [
                (one.url.clone(), Ok(())),
                (format!("{}/", one.url), Ok(())),
                (other.url.clone(), Err(JwtError::Issuer.into())),
            ] {
                let verified = issuer.verify(&KeySet::default(), &one.sign(&named, None), 1).await;
                assert_eq!(verified.map(|_| ()), expected, "{named}");
            }
        }
    }
}
