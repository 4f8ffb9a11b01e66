//! Calls the provider's token, introspection and UserInfo endpoints, and validates the responses.

use bytes::Bytes;
use clients::{BufferedHttpResponse, basic, bearer, form_encode};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Request, StatusCode};
use serde::Deserialize;
use serde_json::Value;

use super::discovery::ProviderMetadata;
use super::settings::{ClaimsSource, OidcClientSettings};
use super::{ACCESS_TOKEN_CLAIM, Inner, TokenRequestError, TokenSet, microsoft};
use crate::claims::{Claims, EMAIL_VERIFIED};
use crate::jwt::{self, JwtError};
use crate::{AuthServerError, EmailStatusNeed, encode_form, unix_now};

#[derive(Deserialize)]
struct TokenResponse {
    #[serde(default)]
    id_token: Option<String>,
    access_token: String,
    #[serde(default)]
    refresh_token: Option<String>,
    #[serde(default)]
    expires_in: Option<Value>,
}

/// Returns `true` if the status says nothing about the user or the tokens.
fn is_temporary_failure(status: StatusCode) -> bool {
    status.is_server_error()
        || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS)
}

impl Inner {
    pub(super) async fn request_tokens(
        &self,
        grant: &[(&str, &str)],
        nonce: Option<&str>,
    ) -> Result<TokenSet, TokenRequestError> {
        let metadata = self.metadata.get().await?;
        let url = &metadata.token_endpoint;
        let response = self.post_authenticated(&metadata, url, grant, false).await?;
        if !response.status.is_success() {
            let error = response.json::<Value>().ok();
            let word = error.as_ref().and_then(|error| error.get("error")?.as_str());
            let is_word =
                |word: &&str| word.bytes().all(|it| it.is_ascii_lowercase() || it == b'_');
            // A proxy in front of a stopped provider may have no route to it.
            let is_unrouted = response.status == StatusCode::NOT_FOUND && word.is_none();
            return Err(match word.filter(is_word) {
                _ if is_temporary_failure(response.status) || is_unrouted => {
                    AuthServerError(format!("token endpoint returned {}", response.status).into())
                        .into()
                }
                Some(word) => TokenRequestError::Refused(word.to_owned()),
                None => TokenRequestError::Refused(response.status.to_string()),
            });
        }
        let granted: TokenResponse = response
            .json()
            .map_err(|_| TokenRequestError::Refused("invalid token response".to_owned()))?;
        self.validate_token_response(&metadata, granted, nonce).await
    }

    pub(super) async fn introspect(&self, access_token: &str) -> Result<bool, AuthServerError> {
        let metadata = self.metadata.get().await?;
        let url = &metadata.introspection_endpoint;
        if url.is_empty() {
            return Err(AuthServerError("discovery document has no introspection_endpoint".into()));
        }
        let question = [("token", access_token), ("token_type_hint", "access_token")];
        let response = self.post_authenticated(&metadata, url, &question, true).await?;
        let response = response.error_for_status().and_then(|response| response.json::<Value>());
        let response = response.map_err(|error| AuthServerError(error.to_string().into()))?;
        Ok(response.get("active") == Some(&Value::Bool(true)))
    }

    /// Posts a form with client authentication.
    async fn post_authenticated(
        &self,
        metadata: &ProviderMetadata,
        url: &str,
        fields: &[(&str, &str)],
        is_idempotent: bool,
    ) -> Result<BufferedHttpResponse, AuthServerError> {
        let OidcClientSettings { client_id, client_secret, http_client, .. } = &self.settings;
        let is_in_form = client_secret.is_empty() || metadata.requires_client_secret_post;
        let mut body = encode_form(fields.iter().copied());
        if is_in_form {
            body = format!("{body}&{}", encode_form([("client_id", client_id.as_str())]));
            if !client_secret.is_empty() {
                body =
                    format!("{body}&{}", encode_form([("client_secret", client_secret.as_str())]));
            }
        }
        let body = Bytes::from(body);
        let request = || {
            let request = Request::post(url)
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .header(ACCEPT, "application/json");
            let request = match is_in_form {
                true => request,
                // RFC 6749, 2.3.1: the client ID and secret are form-encoded first.
                false => request.header(
                    AUTHORIZATION,
                    basic(form_encode(client_id), form_encode(client_secret)),
                ),
            };
            request.body(body.clone())
        };
        let response = http_client.send(request, is_idempotent).await;
        response.map_err(|error| AuthServerError(error.to_string().into()))
    }

    async fn validate_token_response(
        &self,
        metadata: &ProviderMetadata,
        response: TokenResponse,
        nonce: Option<&str>,
    ) -> Result<TokenSet, TokenRequestError> {
        let TokenResponse { id_token, access_token, refresh_token, expires_in } = response;
        let id_token = id_token.unwrap_or_default();
        let mut claims = Claims::default();
        if !id_token.is_empty() {
            let verified = metadata.verify_from_provider(&id_token).await?;
            self.settings.check_client_token(metadata, &verified, nonce)?;
            claims = Claims::clone(&verified);
        } else if nonce.is_some() {
            // Only a refresh response may omit the ID token.
            return Err(JwtError::Incomplete.into());
        }
        let subject = claims.get_str("sub").to_owned();
        let mut refreshable_claims: Option<Vec<String>> = None;
        let of_access_token = match self.settings.claims_source {
            ClaimsSource::IdToken => jwt::decode_unverified(&access_token),
            ClaimsSource::AccessToken => {
                let verified = metadata.verify_from_provider(&access_token).await?;
                self.settings.check_access_token(metadata, &verified)?;
                let own = Claims::clone(&verified);
                refreshable_claims = Some(own.0.keys().cloned().collect());
                claims.0.extend(own.0.clone());
                Some(own)
            }
        };
        let is_missing = |name: &String| !claims.0.contains_key(name) && name != ACCESS_TOKEN_CLAIM;
        let mut has_identity = !id_token.is_empty();
        let must_ask = self.settings.fetches_user_info;
        let needs = self.settings.session_requirements.merged_requirements();
        let has_gaps = needs.claims.iter().any(is_missing);
        let has_user_info = !metadata.userinfo_endpoint.is_empty();
        if (must_ask || has_gaps) && has_user_info {
            match self.fetch_user_info(metadata, &access_token).await {
                Ok(info) if info.get_str("sub") == subject || subject.is_empty() => {
                    refreshable_claims.get_or_insert_default().extend(info.0.keys().cloned());
                    if info.is_email_verified() == Some(false) {
                        claims.0.insert(EMAIL_VERIFIED.to_owned(), false.into());
                    }
                    for (name, value) in info.0 {
                        claims.0.entry(name).or_insert(value);
                    }
                }
                Ok(_) => return Err(JwtError::Audience.into()),
                Err(fault) => {
                    // If UserInfo is optional and the request is rejected, the token's claims are
                    // taken as complete.
                    let is_known = !must_ask && !matches!(fault, TokenRequestError::Away(_));
                    // Fail the login: conditions would mistake unknown claims for absent ones.
                    if nonce.is_some() && !is_known {
                        return Err(fault);
                    }
                    // On a refresh, keep the previous claims. Store the new tokens, because the old
                    // ones are no longer valid.
                    has_identity &= is_known;
                    refreshable_claims = refreshable_claims.filter(|_| is_known);
                    tracing::warn!(%fault, "failed to fetch UserInfo; continuing without its claims");
                }
            }
        } else if has_user_info
            && needs.email_status != EmailStatusNeed::None
            && claims.is_email_verified().is_none()
            // Entra's UserInfo never says, and is on another host, which a firewall may block.
            && !microsoft::is_issuer(claims.get_str("iss"))
        {
            let status = match self.fetch_user_info(metadata, &access_token).await {
                Ok(info) => info.is_email_verified(),
                // A refresh keeps what the session knows.
                Err(fault @ TokenRequestError::Away(_)) if nonce.is_some() => {
                    if needs.email_status == EmailStatusNeed::Required {
                        return Err(fault);
                    }
                    tracing::warn!(%fault, "failed to fetch UserInfo; the email address counts as unverified");
                    Some(false)
                }
                // The provider does not say.
                Err(_) => None,
            };
            claims.0.extend(status.map(|it| (EMAIL_VERIFIED.to_owned(), Value::Bool(it))));
        }
        if let Some(of_access_token) = of_access_token {
            claims.0.insert(ACCESS_TOKEN_CLAIM.to_owned(), Value::Object(of_access_token.0));
        }
        let expires_in = expires_in.and_then(|value| match value {
            Value::String(text) => text.parse().ok(),
            value => value.as_u64(),
        });
        let refresh_token = refresh_token.unwrap_or_default();
        let received_at = unix_now();
        Ok(TokenSet {
            claims,
            has_identity,
            refreshable_claims,
            id_token,
            access_token,
            refresh_token,
            received_at,
            expires_in,
        })
    }

    async fn fetch_user_info(
        &self,
        metadata: &ProviderMetadata,
        access_token: &str,
    ) -> Result<Claims, TokenRequestError> {
        let refused =
            || TokenRequestError::Refused("failed to read the UserInfo response".to_owned());
        let authorization = bearer(access_token).map_err(|_| refused())?;
        let request = || {
            Request::get(&metadata.userinfo_endpoint)
                .header(AUTHORIZATION, authorization.clone())
                .header(ACCEPT, "application/json")
                .body(Bytes::new())
        };
        let response = self.settings.http_client.send(request, true).await;
        let response = response.map_err(|error| AuthServerError(error.to_string().into()))?;
        let status = response.status;
        if is_temporary_failure(status) {
            return Err(
                AuthServerError(format!("UserInfo endpoint returned {status}").into()).into()
            );
        }
        match status.is_success().then(|| response.json()) {
            Some(Ok(Value::Object(claims))) => Ok(Claims(claims)),
            // A client can be registered to receive UserInfo as a signed JWT (5.3.2).
            Some(Err(_)) => {
                let token = std::str::from_utf8(&response.body).map_err(|_| refused())?;
                let claims = metadata.verify_from_provider(token.trim()).await?;
                let has = |name: &str| claims.0.contains_key(name);
                let is_own =
                    !has("iss") || self.settings.accepts_issuer(metadata, claims.get_str("iss"));
                match is_own
                    && (!has("aud") || jwt::has_audience(&claims, &self.settings.client_id))
                {
                    true => Ok(Claims::clone(&claims)),
                    false => Err(refused()),
                }
            }
            _ => Err(refused()),
        }
    }
}
