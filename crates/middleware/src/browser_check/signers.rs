//! Crawlers that are welcome and sign their requests. Their keys are fetched in advance, from where the configuration
//! says, so no stranger decides whom Ferrovia asks.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use client::{Client, Options, Response, Url};
use exchange::{Exchange, Kept, ServiceStatus, Work};
use http::{HeaderName, StatusCode};
use logins::message_signature::{PublicKey, PublicKeys, is_signed};
use logins::{Fetched, Outside, Question, Step};

use super::address::{seen, with_query};
use crate::BuildContext;
use crate::shared::client_address::client_scheme;

/// The signers that one check lets pass.
pub(super) struct Signers(Vec<Signer>);

struct Signer {
    /// What a signer calls itself that has these keys.
    urls: Vec<String>,
    directory: Arc<Directory>,
}

/// The keys that a URL shows, for all checks.
struct Directory {
    url: String,
    keys: Fetched<PublicKeys>,
    status: ServiceStatus,
}

const SIGNATURE_AGENT: HeaderName = HeaderName::from_static("signature-agent");
/// Where the keys of an origin are.
const WELL_KNOWN: &str = "/.well-known/http-message-signatures-directory";
const TIMEOUT: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 64 << 10;
/// Between two tries while a directory does not answer. They grow.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(60 * 60);

impl Signers {
    /// Takes those of `names` that are URLs.
    pub(super) fn new(names: &[String], context: &mut dyn BuildContext) -> Result<Self, String> {
        let urls = names.iter().map(|name| name.trim()).filter(|name| is_url(name));
        urls.map(|url| Signer::new(url, context)).collect::<Result<_, _>>().map(Self)
    }

    /// Tells whether one of these has signed a request.
    pub(super) fn have(&self, exchange: &Exchange, now: u64) -> bool {
        if self.0.is_empty() || !exchange.request.headers.contains_key(SIGNATURE_AGENT) {
            return false;
        }
        is_signed(|name| part(exchange, name), |url, id| self.key(url, id, now), now)
    }

    fn key(&self, url: &str, id: &str, now: u64) -> Option<PublicKey> {
        let url = url.split('?').next().unwrap_or_default();
        let is_it = |signer: &&Signer| signer.urls.iter().any(|own| own.eq_ignore_ascii_case(url));
        self.0.iter().find(is_it)?.directory.keys.known()?.get(id, now)
    }
}

/// Tells whether an entry of `allow` names a signer.
pub(super) fn is_url(name: &str) -> bool {
    name.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("https://"))
}

impl Signer {
    fn new(name: &str, context: &mut dyn BuildContext) -> Result<Self, String> {
        let wrong = |why: &dyn std::fmt::Display| format!("allow: {name:?}: {why}");
        if name.contains(['?', '#', '@']) {
            return Err(wrong(&"it is no URL of keys"));
        }
        let origin = name.trim_end_matches('/');
        let (urls, url) = match origin["https://".len()..].contains('/') {
            true => (vec![name.to_owned()], name.to_owned()),
            false => {
                let url = format!("{origin}{WELL_KNOWN}");
                (vec![origin.to_owned(), format!("{origin}/"), url.clone()], url)
            }
        };
        let address = url.parse::<Url>().map_err(|error| wrong(&error))?;
        let key = format!("browserCheck keys {url}");
        let directory = context.shared(&key, || Ok(Directory::new(url, address)))?;
        Ok(Self { urls, directory })
    }
}

impl Directory {
    fn new(url: String, address: Url) -> Self {
        let options = Options {
            proxies: Some(client::proxies_of_environment()),
            connect_timeout: TIMEOUT,
            timeout: TIMEOUT,
            bytes_max: BYTES_MAX,
            ..Options::default()
        };
        let client = Arc::new(Client::new(address, options));
        let question = Question { client, timeout: TIMEOUT, tries_more: 0 };
        let keys = Fetched::new(question, url.clone(), Outside::current(), |answer: &Response| {
            // Anything else is none, redirects among it (5.5).
            if answer.status != StatusCode::OK {
                return Err(format!("it answered {}", answer.status.as_u16()));
            }
            PublicKeys::read(&answer.body).map(Step::Value).map_err(|error| error.to_string())
        });
        Self { url, keys, status: ServiceStatus::default() }
    }
}

impl Kept for Directory {
    fn work(self: Arc<Self>) -> Option<Work> {
        Some(Box::pin(async move {
            let mut next = PAUSE_MIN;
            loop {
                let refreshed = self.keys.refresh_ahead().await;
                let pause = match refreshed.away {
                    None => {
                        self.status.is_well();
                        next = PAUSE_MIN;
                        refreshed.pause
                    }
                    Some(_) => {
                        let what = format!("{} does not show the keys of its crawlers", self.url);
                        self.status.note(SystemTime::now(), what, HINT);
                        let pause = next;
                        next = (next * 2).min(PAUSE_MAX);
                        pause
                    }
                };
                tokio::time::sleep(pause).await;
            }
        }))
    }

    fn statuses(&self) -> Vec<&ServiceStatus> {
        vec![&self.status]
    }
}

const HINT: &str = "crawlers that sign with keys from there are checked like everybody else; the log has the reason";

/// What a signature covers: a field, or a word behind `@` (RFC 9421, 2.1 and 2.2).
fn part(exchange: &Exchange, name: &str) -> Option<String> {
    let request = &exchange.request;
    let (path, query) = seen(exchange);
    let scheme = client_scheme(request, exchange.connection.is_tls());
    let authority = || {
        let text = String::from_utf8_lossy(request.authority.text().as_bytes());
        let text = text.trim().to_ascii_lowercase();
        let usual = if scheme == "https" { ":443" } else { ":80" };
        text.strip_suffix(usual).map(str::to_owned).unwrap_or(text)
    };
    Some(match name {
        "@authority" => authority(),
        "@method" => request.method.to_string(),
        "@path" => path.into_owned(),
        "@query" => format!("?{query}"),
        "@request-target" => with_query(&path, query),
        "@scheme" => scheme.into(),
        "@target-uri" => format!("{scheme}://{}{}", authority(), with_query(&path, query)),
        _ => {
            let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
            let values = request.headers.get_all(&name);
            let values = values.map(|value| Some(value.to_str().ok()?.trim()));
            let values: Vec<&str> = values.collect::<Option<_>>()?;
            if values.is_empty() {
                return None;
            }
            values.join(", ")
        }
    })
}
