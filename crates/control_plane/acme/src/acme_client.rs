//! ACME client: directory and signed requests.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{SHA256, digest};
use clients::{BufferedHttpResponse, HttpClientOptions, OutboundHttpClient};
use config::static_config::Acme;
use control::{IssuanceFailure, IssuanceFailureKind};
use http::header::{ACCEPT_LANGUAGE, CONTENT_TYPE, HeaderMap, LINK, LOCATION};
use http::{HeaderValue, Request};
use serde::Deserialize;
use serde_json::{Value, json};
use tls::ClientSettings;
use tokio::time::sleep;
use util::Backoff;

use crate::account_key::{AccountKey, build_external_account_binding};
use crate::acme_problem::parse_problem;
use crate::storage::ConfirmedClock;

/// An error from an ACME server or a DNS provider.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum AcmeError {
    /// The server is unreachable or busy. A retry may succeed.
    #[error("{reason}")]
    Unavailable { reason: String, failure: IssuanceFailure, retry_after: Option<Duration> },
    /// The client has reached one of the CA's rate limits.
    #[error("rate limited by the CA: {reason}")]
    RateLimited { reason: String, retry_after: Option<Duration> },
    /// The server rejected the request.
    #[error("{reason}")]
    Refused { kind: RejectionKind, reason: String, failure: IssuanceFailure },
}

/// The cause of a rejection, as far as it decides about a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectionKind {
    BadNonce,
    /// Let's Encrypt also responds with `badCSR` to a key that was reported as compromised.
    BadKey,
    UnknownAccount,
    /// For a new order, the CA may have rejected only the `replaces` field.
    BadRequest,
    OtherCaProblem,
    /// A DNS provider responded with 404.
    NotFound,
    /// Any other error without a problem document from the CA.
    Other,
}

impl RejectionKind {
    /// Classifies the last segment of a problem type (RFC 8555, 6.7).
    pub(crate) fn from_problem_type(name: &str) -> Self {
        match name {
            "badNonce" => Self::BadNonce,
            "badCSR" | "badPublicKey" => Self::BadKey,
            "accountDoesNotExist" => Self::UnknownAccount,
            "alreadyReplaced" | "conflict" | "malformed" | "unauthorized" => Self::BadRequest,
            _ if name.starts_with(|it: char| it.is_ascii_alphabetic()) => Self::OtherCaProblem,
            _ => Self::Other,
        }
    }
}

impl AcmeError {
    pub(crate) fn unavailable(why: impl ToString) -> Self {
        Self::unavailable_with_delay(why, None)
    }

    /// Creates the error of a server that may have requested a delay.
    pub(crate) fn unavailable_with_delay(
        why: impl ToString,
        retry_after: Option<Duration>,
    ) -> Self {
        Self::Unavailable {
            reason: why.to_string(),
            failure: IssuanceFailure::default(),
            retry_after,
        }
    }

    pub(crate) fn reason_mut(&mut self) -> &mut String {
        let (Self::Unavailable { reason, .. }
        | Self::RateLimited { reason, .. }
        | Self::Refused { reason, .. }) = self;
        reason
    }

    /// Returns the cause that selects the advice for operators.
    pub(crate) fn failure(&self) -> IssuanceFailure {
        match self {
            Self::Unavailable { failure, .. } | Self::Refused { failure, .. } => failure.clone(),
            Self::RateLimited { .. } => IssuanceFailureKind::RateLimited.into(),
        }
    }

    /// Returns the delay that the server requested.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Unavailable { retry_after, .. } | Self::RateLimited { retry_after, .. } => {
                *retry_after
            }
            Self::Refused { .. } => None,
        }
    }

    /// Returns `true` if a service responded with 404.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { kind: RejectionKind::NotFound, .. })
    }

    /// Returns `true` if the CA itself rejected the request, which may count against its rate
    /// limits.
    pub(crate) fn counts_against_limits(&self) -> bool {
        matches!(self, Self::Refused { kind, .. } if !matches!(kind, RejectionKind::NotFound | RejectionKind::Other))
    }

    /// Returns `true` if the CA may have rejected the certificate's key.
    pub(crate) fn is_key_rejection(&self) -> bool {
        matches!(self, Self::Refused { kind: RejectionKind::BadKey, .. })
    }

    pub(crate) fn rejected(why: impl ToString) -> Self {
        Self::rejected_with_kind(RejectionKind::Other, why)
    }

    pub(crate) fn rejected_with_kind(kind: RejectionKind, why: impl ToString) -> Self {
        Self::Refused { kind, reason: why.to_string(), failure: IssuanceFailure::default() }
    }
}

impl From<clients::HttpRequestError> for AcmeError {
    fn from(error: clients::HttpRequestError) -> Self {
        let kind = match error {
            clients::HttpRequestError::Tls { .. } => IssuanceFailureKind::TlsFailure,
            clients::HttpRequestError::Resolve { .. }
            | clients::HttpRequestError::Connect { .. } => IssuanceFailureKind::CaUnreachable,
            _ => IssuanceFailureKind::Unknown,
        };
        Self::Unavailable {
            reason: error.to_string(),
            failure: kind.into(),
            retry_after: error.retry_after(),
        }
    }
}

/// A client for one account at an ACME server.
pub(crate) struct AcmeClient {
    client: OutboundHttpClient,
    directory: Directory,
    nonces: RefCell<Vec<HeaderValue>>,
    pub(crate) key: Rc<AccountKey>,
    /// The account URL. Empty until the account is registered.
    pub(crate) account_url: String,
    /// Follows the `Date` of the responses.
    clock: Arc<ConfirmedClock>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Directory {
    new_nonce: String,
    new_account: String,
    new_order: String,
    renewal_info: String,
}

/// The renewal time that the CA suggests (ARI, RFC 9773).
#[derive(Clone, Debug)]
pub(crate) struct RenewalSuggestion {
    pub(crate) renew_at: SystemTime,
    /// The interval until the next ARI request.
    pub(crate) poll_interval: Duration,
    /// The URL of a page that explains the suggested window. Usually empty.
    pub(crate) explanation_url: String,
}

/// A successful response from the ACME server.
#[derive(Debug)]
pub(crate) struct AcmeResponse {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl AcmeResponse {
    pub(crate) fn json(&self) -> Result<Value, AcmeError> {
        let failed =
            |error| AcmeError::unavailable(format!("invalid response from the CA: {error}"));
        serde_json::from_slice(&self.body).map_err(failed)
    }

    pub(crate) fn location(&self) -> Option<String> {
        self.headers.get(LOCATION)?.to_str().ok().map(str::to_owned)
    }

    /// Returns the delay in the `Retry-After` header.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        clients::parse_retry_after(&self.headers)
    }

    /// Returns the URLs of alternate certificate chains (RFC 8555, 7.4.2).
    pub(crate) fn alternate_chain_urls(&self) -> Vec<String> {
        let handles = self.headers.get_all(LINK).iter().filter_map(|link| link.to_str().ok());
        let handles = handles.flat_map(|line| line.split(','));
        let is_alternate = |link: &&str| {
            link.split(';').skip(1).any(|part| part.trim().replace('"', "") == "rel=alternate")
        };
        let url = |link: &str| Some(link.split_once('<')?.1.split_once('>')?.0.to_owned());
        handles.filter(is_alternate).filter_map(url).collect()
    }
}

impl AcmeClient {
    /// Fetches the directory of the ACME server.
    pub(crate) async fn connect(
        settings: &Acme,
        key: Rc<AccountKey>,
        clock: &Arc<ConfirmedClock>,
    ) -> Result<Self, AcmeError> {
        let url = settings
            .ca_server
            .parse()
            .map_err(|error| AcmeError::rejected(format!("caServer: {error}")))?;
        let server_name = [settings.ca_server_name.clone(), env_var("LEGO_CA_SERVER_NAME")];
        let options = HttpClientOptions {
            tls: build_tls_config(settings)?,
            server_name: server_name.into_iter().find(|name| !name.is_empty()),
            proxies: Some(clients::proxies_from_env()),
            follows_redirects: true,
            connect_timeout: settings.client_response_header_timeout.as_std(),
            timeout: settings.client_timeout.as_std(),
            ..HttpClientOptions::default()
        };
        let client = OutboundHttpClient::new(url, options);
        #[cfg(test)]
        if let Some(world) = crate::simulation::World::current() {
            let directory = serde_json::from_value(world.ca_directory()?).unwrap_or_default();
            return Ok(Self::new(client, directory, key, clock));
        }
        let directory = client.get("/").await.map_err(|error| match error.is_untrusted_ca() {
            true => AcmeError::unavailable(format!(
                "{error}: add the CA's root certificate to caCertificates"
            )),
            false => error.into(),
        })?;
        clock.record_date(&directory.headers);
        let directory = match directory.status.is_success() {
            true => directory.json()?,
            false => return Err(parse_problem(&directory)),
        };
        Ok(Self::new(client, directory, key, clock))
    }

    fn new(
        client: OutboundHttpClient,
        directory: Directory,
        key: Rc<AccountKey>,
        clock: &Arc<ConfirmedClock>,
    ) -> Self {
        let (nonces, account_url) = Default::default();
        Self { client, directory, nonces, key, account_url, clock: Arc::clone(clock) }
    }

    /// Returns the `newAccount` URL. Its host is that of account URLs, and may differ from the
    /// directory's.
    pub(crate) fn new_account_url(&self) -> &str {
        &self.directory.new_account
    }

    /// Finds or creates the account for the key.
    pub(crate) async fn register(&mut self, settings: &Acme) -> Result<Value, AcmeError> {
        let addresses = match settings.email.is_empty() {
            true => &settings.email_addresses[..],
            false => std::slice::from_ref(&settings.email),
        };
        let contact = addresses.iter().filter(|address| !address.is_empty());
        let contact: Vec<String> = contact.map(|address| format!("mailto:{address}")).collect();
        let mut account = json!({"termsOfServiceAgreed": true, "contact": contact});
        if let Some(eab) = &settings.eab {
            let url = &self.directory.new_account;
            let bound =
                build_external_account_binding(&eab.kid, &eab.hmac_encoded, url, &self.key.jwk());
            account["externalAccountBinding"] = bound.map_err(AcmeError::rejected)?;
        }
        let url = self.directory.new_account.clone();
        let reply = self.post(&url, Some(&account)).await?;
        self.account_url = reply
            .location()
            .ok_or_else(|| AcmeError::unavailable("the CA returned no account URL"))?;
        reply.json()
    }

    pub(crate) async fn new_order(&self, order: &Value) -> Result<AcmeResponse, AcmeError> {
        self.post(&self.directory.new_order, Some(order)).await
    }

    /// Sends a POST-as-GET request.
    pub(crate) async fn post_as_get(&self, url: &str) -> Result<AcmeResponse, AcmeError> {
        self.post(url, None).await
    }

    /// Sends a signed request. Retries after `badNonce` and after server errors.
    pub(crate) async fn post(
        &self,
        url: &str,
        payload: Option<&Value>,
    ) -> Result<AcmeResponse, AcmeError> {
        #[cfg(test)]
        if let Some(world) = crate::simulation::World::current() {
            return world.ca_post(url, payload).inspect(|it| self.clock.record_date(&it.headers));
        }
        let payload = payload.map(Value::to_string).unwrap_or_default();
        let (mut nonces, mut server_errors) = (0, 0);
        loop {
            let nonce = self.take_nonce().await?;
            let nonce = nonce.to_str().unwrap_or_default();
            let protected = match self.account_url.is_empty() {
                true => json!({"nonce": nonce, "url": url, "jwk": self.key.jwk()}),
                false => json!({"nonce": nonce, "url": url, "kid": self.account_url}),
            };
            let body = self.key.sign_jws(protected, &payload).to_string();
            let request = Request::post(url).header(CONTENT_TYPE, "application/jose+json");
            // Error details go to the log, so request English (RFC 8555, 6.1).
            let request = request.header(ACCEPT_LANGUAGE, "en");
            let response =
                self.client.send(request.body(body).map_err(AcmeError::rejected)?).await?;
            self.store_nonce(&response);
            self.clock.record_date(&response.headers);
            if response.status.is_success() {
                return Ok(AcmeResponse {
                    headers: response.headers,
                    body: response.body.to_vec(),
                });
            }
            let error = parse_problem(&response);
            match &error {
                AcmeError::Refused { kind: RejectionKind::BadNonce, reason, .. } => {
                    match nonces < BAD_NONCES_MAX {
                        true => nonces += 1,
                        // The CA has not processed the request, so the order is still valid.
                        false => return Err(AcmeError::unavailable(reason)),
                    }
                }
                AcmeError::Unavailable { retry_after: None, .. }
                    if server_errors < SERVER_ERROR_RETRIES_MAX =>
                {
                    server_errors += 1;
                    sleep(
                        Backoff::new(Duration::from_secs(1), Duration::MAX)
                            .delay_for_attempt(server_errors),
                    )
                    .await;
                }
                _ => return Err(error),
            }
        }
    }

    async fn take_nonce(&self) -> Result<HeaderValue, AcmeError> {
        if let Some(nonce) = self.nonces.borrow_mut().pop() {
            return Ok(nonce);
        }
        let request =
            Request::head(&self.directory.new_nonce).body("").map_err(AcmeError::rejected)?;
        let response = self.client.send(request).await?;
        self.store_nonce(&response);
        let nonce = self.nonces.borrow_mut().pop();
        nonce.ok_or_else(|| match parse_problem(&response) {
            AcmeError::Refused { .. } => AcmeError::unavailable("the CA returned no nonce"),
            busy => busy,
        })
    }

    fn store_nonce(&self, response: &BufferedHttpResponse) {
        if let Some(nonce) = response.headers.get("replay-nonce") {
            let mut nonces = self.nonces.borrow_mut();
            // The CA no longer accepts old nonces.
            if nonces.len() >= NONCES_MAX {
                nonces.remove(0);
            }
            nonces.push(nonce.clone());
        }
    }

    /// Fetches the renewal information of a certificate (ARI, RFC 9773).
    ///
    /// # Errors
    /// Fails if the CA provides none. [`AcmeError::Refused`] must not be retried soon (4.3.3).
    pub(crate) async fn fetch_renewal_info(
        &self,
        id: &str,
    ) -> Result<RenewalSuggestion, AcmeError> {
        if self.directory.renewal_info.is_empty() {
            return Err(AcmeError::rejected("the CA does not support ARI"));
        }
        #[cfg(test)]
        if let Some(world) = crate::simulation::World::current() {
            return world.ca_renewal_info(id);
        }
        let url = format!("{}/{id}", self.directory.renewal_info.trim_end_matches('/'));
        let response = self.client.get(&url).await?;
        self.clock.record_date(&response.headers);
        if !response.status.is_success() {
            return Err(parse_problem(&response));
        }
        let info: Value = response.json().map_err(AcmeError::rejected)?;
        let time = |key: &str| util::rfc3339::parse(info["suggestedWindow"][key].as_str()?);
        let window = time("start").zip(time("end")).and_then(|(start, end)| {
            Some((start, end.duration_since(start).ok().filter(|window| !window.is_zero())?))
        });
        // A window that ends before it starts is treated as missing (4.2).
        let (start, window) =
            window.ok_or_else(|| AcmeError::rejected("invalid ARI renewal window"))?;
        let again = clients::parse_retry_after(&response.headers).unwrap_or(ARI_POLL_INTERVAL);
        Ok(RenewalSuggestion {
            renew_at: start + window.mul_f64(position_in_window(id)),
            poll_interval: again.clamp(ARI_POLL_INTERVAL / 6, ARI_POLL_INTERVAL * 4),
            explanation_url: info["explanationURL"].as_str().unwrap_or_default().to_owned(),
        })
    }

    pub(crate) fn has_renewal_info(&self) -> bool {
        !self.directory.renewal_info.is_empty()
    }
}

/// Returns a fraction that is uniform across certificates (RFC 9773, 4.2), but the same for every
/// poll, restart and node.
fn position_in_window(id: &str) -> f64 {
    let hash = digest(&SHA256, id.as_bytes());
    f64::from(u16::from_be_bytes([hash.as_ref()[0], hash.as_ref()[1]])) / 65536.0
}

/// Builds the TLS configuration that verifies the ACME server. `None` selects the default roots.
fn build_tls_config(settings: &Acme) -> Result<Option<clients::ClientTlsConfig>, AcmeError> {
    let mut root_cas = settings.ca_certificates.clone();
    if root_cas.is_empty() {
        let files = env_var("LEGO_CA_CERTIFICATES");
        root_cas.extend(files.split(':').filter(|file| !file.is_empty()).map(str::to_owned));
    }
    if root_cas.is_empty() {
        return Ok(None);
    }
    if settings.ca_system_cert_pool || is_true(&env_var("LEGO_CA_SYSTEM_CERT_POOL")) {
        let system = rustls_native_certs::load_native_certs().certs;
        root_cas.extend(system.iter().map(|der| tls::encode_pem("CERTIFICATE", der)));
    }
    let settings = ClientSettings { root_cas, ..ClientSettings::default() };
    let config = clients::ClientTlsConfig::load(&settings);
    Ok(Some(config.map_err(|error| AcmeError::rejected(format!("caCertificates: {error}")))?))
}

/// Returns `true` if `value` is one of Go's spellings of true.
pub(crate) fn is_true(value: &str) -> bool {
    matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True")
}

fn env_var(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// Maximum number of immediate retries after `badNonce`.
const BAD_NONCES_MAX: u32 = 20;
/// Maximum number of cached nonces.
const NONCES_MAX: usize = 10;
/// Maximum number of retries after a server error such as 500.
const SERVER_ERROR_RETRIES_MAX: u32 = 3;
/// ARI polling interval if the CA sends no `Retry-After`.
pub(crate) const ARI_POLL_INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);
