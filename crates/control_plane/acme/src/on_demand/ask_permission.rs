//! Permission checks: queries the `onDemand.ask` endpoint whether a domain is allowed.

use std::cell::Cell;
use std::time::Duration;

use clients::{BufferedHttpResponse, HttpClientOptions, OutboundHttpClient, Url};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Request};
use serde::Deserialize;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep_until};

use super::admin::NAMES_MAX;
use super::normalize_server_name;

/// A client for the `ask` endpoint. Untrusted clients trigger its requests, so rate and concurrency
/// are limited.
pub(crate) struct PermissionClient {
    client: OutboundHttpClient,
    url: String,
    permits: Semaphore,
    /// When the last request was sent. The next request in line holds the lock.
    last_request_at: Mutex<Option<Instant>>,
    /// When a failure was last logged.
    last_logged_at: Cell<Option<Instant>>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PermissionDecision {
    /// Allowed, with the domains of its certificate if the response lists them.
    Allowed(Option<Vec<String>>),
    /// Denied, with the response status.
    Denied(u16),
    /// No usable response, with the reason.
    Unavailable(String),
}

/// The optional JSON body of a response that allows a domain.
#[derive(Deserialize)]
struct AllowedNames {
    names: Vec<String>,
}

impl PermissionClient {
    /// # Errors
    /// Fails if `url` is not a usable endpoint.
    pub(crate) fn new(url: &str) -> Result<Self, String> {
        let address: Url =
            url.parse().map_err(|error: clients::HttpRequestError| error.to_string())?;
        if url.contains('#') || clients::split_unix_socket(url).is_some() {
            return Err("the URL cannot take a query string".to_owned());
        }
        let options = HttpClientOptions {
            timeout: TIMEOUT,
            response_bytes_max: BYTES_MAX,
            ..HttpClientOptions::default()
        };
        Ok(Self {
            client: OutboundHttpClient::new(address, options),
            url: url.trim().to_owned(),
            permits: Semaphore::new(CONCURRENT_MAX),
            last_request_at: Mutex::default(),
            last_logged_at: Cell::new(None),
        })
    }

    /// Checks a domain within the rate limit. Returns `None` if `is_needed` is `false` by the time
    /// its turn comes.
    pub(crate) async fn check(
        &self,
        name: &str,
        is_needed: impl Fn() -> bool,
    ) -> Option<PermissionDecision> {
        let _place = self.permits.acquire().await.ok()?;
        let mut last = self.last_request_at.lock().await;
        if let Some(last) = *last {
            sleep_until(last + REQUEST_INTERVAL_MIN).await;
        }
        if !is_needed() {
            return None;
        }
        *last = Some(Instant::now());
        drop(last);
        Some(self.check_now(name).await)
    }

    /// Checks a domain immediately.
    pub(crate) async fn check_now(&self, name: &str) -> PermissionDecision {
        let sign = if self.url.contains('?') { '&' } else { '?' };
        let request = Request::get(format!("{}{sign}domain={name}", self.url)).body("");
        let sent = match request {
            Ok(request) => self.client.send(request).await,
            Err(error) => return PermissionDecision::Unavailable(error.to_string()),
        };
        match sent {
            Ok(response) => parse_decision(name, &response),
            Err(error) => PermissionDecision::Unavailable(error.to_string()),
        }
    }

    /// Logs a failed request, unless one was logged recently.
    pub(crate) fn log_failure(&self, resolver: &str, reason: &str) {
        if self.last_logged_at.get().is_none_or(|logged_at| logged_at.elapsed() > LOG_INTERVAL) {
            self.last_logged_at.set(Some(Instant::now()));
            tracing::warn!(
                resolver,
                url = self.redacted_url(),
                "the onDemand.ask request failed: {reason}"
            );
        }
    }

    /// Returns the URL without credentials.
    fn redacted_url(&self) -> String {
        self.url.parse::<Url>().map(|url| url.to_string()).unwrap_or_default()
    }
}

fn parse_decision(name: &str, response: &BufferedHttpResponse) -> PermissionDecision {
    let status = response.status.as_u16();
    match status {
        200..=299 => {}
        // A timeout or a rate limit says nothing about the domain.
        300..=499 if !matches!(status, 408 | 429) => return PermissionDecision::Denied(status),
        _ => return PermissionDecision::Unavailable(format!("status {status}")),
    }
    if !is_json(&response.headers) {
        return PermissionDecision::Allowed(None);
    }
    // Any other JSON allows just this domain.
    let Ok(AllowedNames { names }) = response.json() else {
        return PermissionDecision::Allowed(None);
    };
    let mut known: Vec<String> = Vec::new();
    for listed in &names {
        match normalize_server_name(listed) {
            Some(listed) if known.contains(&listed) => {}
            Some(listed) => known.push(listed),
            None => {
                return PermissionDecision::Unavailable(format!(
                    "the response allows the invalid hostname {listed:?}"
                ));
            }
        }
    }
    if !known.iter().any(|listed| listed == name) || known.len() > NAMES_MAX {
        return PermissionDecision::Unavailable(format!(
            "the response for {name} omits it or is too long: it lists {} hostnames",
            known.len()
        ));
    }
    PermissionDecision::Allowed(Some(known))
}

fn is_json(headers: &HeaderMap) -> bool {
    let media_type =
        headers.get(CONTENT_TYPE).map(|value| header_list::media_type(value.as_bytes()));
    media_type.is_some_and(|it| it.eq_ignore_ascii_case(b"application/json"))
}

const TIMEOUT: Duration = Duration::from_secs(5);
const BYTES_MAX: usize = 64 * 1024;
/// Maximum concurrent requests, followed by the minimum interval (100 requests per second).
const CONCURRENT_MAX: usize = 50;
const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(10);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// Asks an application that gives this answer.
    async fn ask(response: &'static str) -> (String, PermissionDecision) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/allowed?key=1", listener.local_addr().expect("an address"));
        let asked = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a question");
            let mut line = String::new();
            BufReader::new(&stream).read_line(&mut line).expect("a line");
            let _ = stream.write_all(response.as_bytes());
            line
        });
        let questions = PermissionClient::new(&url).expect("a URL");
        let response = questions.check_now("shop.example.com").await;
        (asked.join().expect("a question"), response)
    }

    #[tokio::test]
    async fn ask_endpoint_allows_domain_on_204_denies_on_302_or_404_and_fails_on_429_or_503() {
        let (asked, response) = ask("HTTP/1.1 204 No Content\r\n\r\n").await;
        assert_eq!(asked, "GET /allowed?key=1&domain=shop.example.com HTTP/1.1\r\n");
        assert_eq!(response, PermissionDecision::Allowed(None));
        let moved = "HTTP/1.1 302 Found\r\nLocation: /yes\r\nContent-Length: 0\r\n\r\n";
        assert_eq!(ask(moved).await.1, PermissionDecision::Denied(302));
        let refused = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n";
        assert_eq!(ask(refused).await.1, PermissionDecision::Denied(404));
        let failed = "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n";
        assert_eq!(ask(failed).await.1, PermissionDecision::Unavailable("status 503".to_owned()));
        let busy = "HTTP/1.1 429 Too Many Requests\r\nContent-Length: 0\r\n\r\n";
        assert_eq!(ask(busy).await.1, PermissionDecision::Unavailable("status 429".to_owned()));
        assert!(matches!(ask("").await.1, PermissionDecision::Unavailable(_)));
    }

    #[tokio::test]
    async fn ask_response_names_must_include_requested_host_and_no_wildcard() {
        let both = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 47\r\n\r\n\
                    {\"names\": [\"Shop.example.com\", \"shop.example\"]}";
        let names = ["shop.example.com", "shop.example"].map(str::to_owned);
        assert_eq!(ask(both).await.1, PermissionDecision::Allowed(Some(names.into())));
        let other = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 27\r\n\r\n\
                     {\"names\": [\"blog.example\"]}";
        assert!(matches!(ask(other).await.1, PermissionDecision::Unavailable(_)));
        let all = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 40\r\n\r\n\
                   {\"names\": [\"shop.example.com\", \"*.com\"]}";
        assert!(matches!(ask(all).await.1, PermissionDecision::Unavailable(_)));
    }
}
