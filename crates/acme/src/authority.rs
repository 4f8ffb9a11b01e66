//! An ACME server: its directory, signed requests, and its errors.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use client::{Client, Options, Response};
use config::static_config::Acme;
use http::header::{ACCEPT_LANGUAGE, CONTENT_TYPE, HeaderMap, LINK, LOCATION};
use http::{HeaderValue, Request, StatusCode};
use rustls::ClientConfig;
use serde::Deserialize;
use serde_json::{Value, json};
use tls::ClientSettings;
use tokio::time::sleep;

use crate::key::{AccountKey, external_binding, to_base64};

/// Why a step at the authority failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum Error {
    /// It cannot be reached, or has no time. The same step may succeed later.
    #[error("{why}")]
    Unavailable { why: String, retry_after: Option<Duration> },
    /// It does not want to do this.
    #[error("{why}")]
    Refused { kind: String, why: String },
}

impl Error {
    pub(crate) fn unavailable(why: impl ToString) -> Self {
        Self::Unavailable { why: why.to_string(), retry_after: None }
    }

    /// Tells whether a service said that something does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { kind, .. } if kind == "404")
    }

    /// Tells whether the authority itself has refused, which it may count: errors of other services have numbers
    /// or no kind.
    pub(crate) fn is_counted(&self) -> bool {
        let begins_with_letter = |kind: &str| kind.starts_with(|it: char| it.is_ascii_alphabetic());
        matches!(self, Self::Refused { kind, .. } if begins_with_letter(kind))
    }

    pub(crate) fn refused(why: impl ToString) -> Self {
        Self::Refused { kind: String::new(), why: why.to_string() }
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        Self::unavailable(error)
    }
}

/// An account at an ACME server.
pub(crate) struct Authority {
    client: Client,
    directory: Directory,
    nonces: RefCell<Vec<HeaderValue>>,
    pub(crate) key: Rc<AccountKey>,
    /// The account's URL; empty before there is one.
    pub(crate) account: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Directory {
    new_nonce: String,
    new_account: String,
    new_order: String,
    renewal_info: String,
}

/// When an authority wants a certificate renewed.
#[derive(Clone, Debug)]
pub(crate) struct Wish {
    pub(crate) at: SystemTime,
    /// The time until it wants to be asked again.
    pub(crate) again: Duration,
    /// A page for people that says why; mostly empty.
    pub(crate) explanation: String,
}

/// What the authority answered.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl Reply {
    pub(crate) fn json(&self) -> Result<Value, Error> {
        let failed = |error| Error::unavailable(format!("the authority's answer: {error}"));
        serde_json::from_slice(&self.body).map_err(failed)
    }

    pub(crate) fn location(&self) -> Option<String> {
        self.headers.get(LOCATION)?.to_str().ok().map(str::to_owned)
    }

    /// How long the authority wants not to be asked.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        client::retry_after(&self.headers)
    }

    /// URLs of other chains for a certificate (RFC 8555, 7.4.2).
    pub(crate) fn alternates(&self) -> Vec<String> {
        let links = self.headers.get_all(LINK).iter().filter_map(|link| link.to_str().ok());
        let links = links.flat_map(|line| line.split(','));
        let is_alternate = |link: &&str| {
            link.split(';').skip(1).any(|part| part.trim().replace('"', "") == "rel=alternate")
        };
        let url = |link: &str| Some(link.split_once('<')?.1.split_once('>')?.0.to_owned());
        links.filter(is_alternate).filter_map(url).collect()
    }
}

impl Authority {
    /// Finds out what an authority offers.
    pub(crate) async fn connect(settings: &Acme, key: Rc<AccountKey>) -> Result<Self, Error> {
        let url = settings
            .ca_server
            .parse()
            .map_err(|error| Error::refused(format!("caServer: {error}")))?;
        let server_name = [settings.ca_server_name.clone(), variable("LEGO_CA_SERVER_NAME")];
        let options = Options {
            tls: tls(settings)?,
            server_name: server_name.into_iter().find(|name| !name.is_empty()),
            proxies: Some(client::proxies_of_environment()),
            follows_redirects: true,
            connect_timeout: settings.client_response_header_timeout.as_std(),
            timeout: settings.client_timeout.as_std(),
            ..Options::default()
        };
        let client = Client::new(url, options);
        let directory = client.get("/").await.map_err(|error| match error.is_distrust() {
            true => Error::unavailable(format!("{error}: name its file in caCertificates")),
            false => error.into(),
        })?;
        let directory = match directory.status.is_success() {
            true => directory.json()?,
            false => return Err(problem(&directory)),
        };
        let nonces = RefCell::default();
        Ok(Self { client, directory, nonces, key, account: String::new() })
    }

    /// The URL for new accounts. Its host may differ from that of the directory, and is the one of accounts.
    pub(crate) fn accounts(&self) -> &str {
        &self.directory.new_account
    }

    /// Finds or makes the account of the key.
    pub(crate) async fn register(&mut self, settings: &Acme) -> Result<Value, Error> {
        let addresses = match settings.email.is_empty() {
            true => &settings.email_addresses[..],
            false => std::slice::from_ref(&settings.email),
        };
        let contact = addresses.iter().filter(|address| !address.is_empty());
        let contact: Vec<String> = contact.map(|address| format!("mailto:{address}")).collect();
        let mut account = json!({"termsOfServiceAgreed": true, "contact": contact});
        if let Some(eab) = &settings.eab {
            let url = &self.directory.new_account;
            let bound = external_binding(&eab.kid, &eab.hmac_encoded, url, &self.key.jwk());
            account["externalAccountBinding"] = bound.map_err(Error::refused)?;
        }
        let url = self.directory.new_account.clone();
        let reply = self.post(&url, Some(&account)).await?;
        self.account = reply
            .location()
            .ok_or_else(|| Error::unavailable("the authority has not named the new account"))?;
        reply.json()
    }

    pub(crate) async fn new_order(&self, order: &Value) -> Result<Reply, Error> {
        self.post(&self.directory.new_order, Some(order)).await
    }

    /// Asks for something, which needs a signature too.
    pub(crate) async fn get(&self, url: &str) -> Result<Reply, Error> {
        self.post(url, None).await
    }

    /// Sends a signed request. It is repeated if only its nonce was not good, or if the authority had an
    /// accident.
    pub(crate) async fn post(&self, url: &str, payload: Option<&Value>) -> Result<Reply, Error> {
        let payload = payload.map(Value::to_string).unwrap_or_default();
        let (mut nonces, mut accidents) = (0, 0);
        loop {
            let nonce = self.nonce().await?;
            let nonce = nonce.to_str().unwrap_or_default();
            let protected = match self.account.is_empty() {
                true => json!({"nonce": nonce, "url": url, "jwk": self.key.jwk()}),
                false => json!({"nonce": nonce, "url": url, "kid": self.account}),
            };
            let body = self.key.sign(protected, &payload).to_string();
            let request = Request::post(url).header(CONTENT_TYPE, "application/jose+json");
            // What it says goes to the log (RFC 8555, 6.1).
            let request = request.header(ACCEPT_LANGUAGE, "en");
            let response = self.client.send(request.body(body).map_err(Error::refused)?).await?;
            self.keep_nonce(&response);
            if response.status.is_success() {
                return Ok(Reply { headers: response.headers, body: response.body.to_vec() });
            }
            let error = problem(&response);
            match &error {
                Error::Refused { kind, why } if kind == BAD_NONCE => {
                    match nonces < BAD_NONCES_MAX {
                        true => nonces += 1,
                        // The authority has not looked at the request, so the order is still good.
                        false => return Err(Error::unavailable(why)),
                    }
                }
                Error::Unavailable { retry_after: None, .. } if accidents < ACCIDENTS_MAX => {
                    accidents += 1;
                    sleep(Duration::from_secs(1 << accidents)).await;
                }
                _ => return Err(error),
            }
        }
    }

    async fn nonce(&self) -> Result<HeaderValue, Error> {
        if let Some(nonce) = self.nonces.borrow_mut().pop() {
            return Ok(nonce);
        }
        let request = Request::head(&self.directory.new_nonce).body("").map_err(Error::refused)?;
        let response = self.client.send(request).await?;
        self.keep_nonce(&response);
        let nonce = self.nonces.borrow_mut().pop();
        nonce.ok_or_else(|| Error::unavailable("the authority gives no nonce"))
    }

    fn keep_nonce(&self, response: &Response) {
        if let Some(nonce) = response.headers.get("replay-nonce") {
            let mut nonces = self.nonces.borrow_mut();
            // Old ones are not taken any more.
            if nonces.len() >= NONCES_MAX {
                nonces.remove(0);
            }
            nonces.push(nonce.clone());
        }
    }

    /// When a certificate shall be renewed (RFC 9773).
    ///
    /// # Errors
    /// When the authority does not say it. Only [`Error::Unavailable`] may be tried again soon (4.3.3).
    pub(crate) async fn renewal(&self, id: &str) -> Result<Wish, Error> {
        if self.directory.renewal_info.is_empty() {
            return Err(Error::refused("it has no word on renewals"));
        }
        let url = format!("{}/{id}", self.directory.renewal_info.trim_end_matches('/'));
        let response = self.client.get(&url).await?;
        if !response.status.is_success() {
            return Err(problem(&response));
        }
        let info: Value = response.json().map_err(Error::refused)?;
        let time = |key: &str| tls::of_rfc3339(info["suggestedWindow"][key].as_str()?);
        let window = time("start").zip(time("end")).and_then(|(start, end)| {
            Some((start, end.duration_since(start).ok().filter(|window| !window.is_zero())?))
        });
        // One that ends before it starts is as good as none (4.2).
        let (start, window) = window.ok_or_else(|| Error::refused("its window is invalid"))?;
        let again = client::retry_after(&response.headers).unwrap_or(RENEWAL_LOOK);
        Ok(Wish {
            at: start + window.mul_f64(fastrand::f64()),
            again: again.clamp(RENEWAL_LOOK / 6, RENEWAL_LOOK * 4),
            explanation: info["explanationURL"].as_str().unwrap_or_default().to_owned(),
        })
    }

    pub(crate) fn has_renewal_info(&self) -> bool {
        !self.directory.renewal_info.is_empty()
    }
}

/// How the authority's certificate is verified; `None`: as usual.
fn tls(settings: &Acme) -> Result<Option<Arc<ClientConfig>>, Error> {
    let mut root_cas = settings.ca_certificates.clone();
    if root_cas.is_empty() {
        let files = variable("LEGO_CA_CERTIFICATES");
        root_cas.extend(files.split(':').filter(|file| !file.is_empty()).map(str::to_owned));
    }
    if root_cas.is_empty() {
        return Ok(None);
    }
    if settings.ca_system_cert_pool || is_true(&variable("LEGO_CA_SYSTEM_CERT_POOL")) {
        let system = rustls_native_certs::load_native_certs().certs;
        root_cas.extend(system.iter().map(|certificate| {
            let text = to_base64(certificate);
            format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
        }));
    }
    let settings = ClientSettings { root_cas, ..ClientSettings::default() };
    let config = tls::client_config(&settings);
    Ok(Some(config.map_err(|error| Error::refused(format!("caCertificates: {error}")))?.0))
}

/// Tells whether a variable is on, in one of the words that Go takes.
pub(crate) fn is_true(value: &str) -> bool {
    matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True")
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// Reads an error (RFC 7807).
fn problem(response: &Response) -> Error {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Problem {
        #[serde(rename = "type")]
        kind: String,
        detail: String,
        subproblems: Vec<Sub>,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Sub {
        detail: String,
        identifier: Identifier,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Identifier {
        value: String,
    }

    let problem: Problem = response.json().unwrap_or_default();
    let status = response.status;
    let mut why = match problem.detail.as_str() {
        "" => format!("it answers {status}"),
        detail => detail.to_owned(),
    };
    for Sub { detail, identifier } in problem.subproblems {
        why.push_str(&format!("; {}: {detail}", identifier.value));
    }
    let retry_after = client::retry_after(&response.headers);
    let kind = problem.kind.rsplit(':').next().unwrap_or_default().to_owned();
    if status == StatusCode::TOO_MANY_REQUESTS || kind == "rateLimited" {
        let why = format!("the authority has no time: {why}");
        return Error::Unavailable { why, retry_after: retry_after.or(Some(BUSY_PAUSE)) };
    }
    if status.is_server_error() && kind != "badCSR" {
        return Error::Unavailable { why: format!("the authority fails: {why}"), retry_after };
    }
    Error::Refused { kind, why }
}

const BAD_NONCE: &str = "badNonce";
/// How often a step is repeated at once with a new nonce.
const BAD_NONCES_MAX: u32 = 20;
/// How many are kept.
const NONCES_MAX: usize = 10;
/// How often a step is repeated after an answer such as 500.
const ACCIDENTS_MAX: u32 = 3;
/// Where a limit is reached and nobody says for how long.
const BUSY_PAUSE: Duration = Duration::from_secs(60 * 60);
/// How often to ask when a certificate shall be renewed, if the authority does not say.
pub(crate) const RENEWAL_LOOK: Duration = Duration::from_secs(6 * 60 * 60);
