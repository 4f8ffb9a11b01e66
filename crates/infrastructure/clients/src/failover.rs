//! Failover between equivalent endpoints. One is used until it fails, then the next.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Request;
use util::url::split_scheme;

use crate::{BufferedHttpResponse, HttpRequestError, OutboundHttpClient, ResponseStream, Url};

/// Clients for equivalent endpoints, one of which is current.
pub struct FailoverEndpoints<C> {
    clients: Vec<C>,
    current_index: AtomicUsize,
}

impl<C> FailoverEndpoints<C> {
    pub fn new(clients: Vec<C>) -> Self {
        Self { clients, current_index: AtomicUsize::new(0) }
    }

    /// Returns the position of the endpoint that gets the next request.
    pub fn current(&self) -> usize {
        self.current_index.load(Ordering::Relaxed) % self.clients.len()
    }
}

impl FailoverEndpoints<OutboundHttpClient> {
    /// Sends a request to each endpoint in turn until one responds with a status below 500.
    pub async fn send(
        &self,
        request: Request<Bytes>,
    ) -> Result<BufferedHttpResponse, HttpRequestError> {
        let mut tries = self.clients.len();
        loop {
            let current = self.current_index.load(Ordering::Relaxed);
            let answer = self.clients[current % self.clients.len()].send(request.clone()).await;
            tries -= 1;
            let is_good = answer.as_ref().is_ok_and(|answer| !answer.status.is_server_error());
            if is_good || tries == 0 {
                return answer;
            }
            self.current_index.store(current + 1, Ordering::Relaxed);
        }
    }

    /// Like [`Self::send`], but also tries the next endpoint whenever a response is late. The
    /// request may be applied more than once, and its response should be small.
    pub async fn send_hedged(
        &self,
        request: Request<Bytes>,
    ) -> Result<BufferedHttpResponse, HttpRequestError> {
        let (count, first) = (self.clients.len(), self.current());
        if count == 1 {
            return self.send(request).await;
        }
        let mut remaining = first..first + count * HEDGE_ROUNDS;
        let mut attempts = FuturesUnordered::new();
        loop {
            if let Some(index) = remaining.next() {
                let (client, request) = (&self.clients[index % count], request.clone());
                attempts.push(async move { (index, client.send(request).await) });
            }
            let finished = tokio::time::timeout(HEDGE_DELAY, attempts.next()).await;
            let Ok(Some((index, response))) = finished else { continue };
            if response.as_ref().is_ok_and(|it| !it.status.is_server_error()) {
                if index != first {
                    self.current_index.store(index, Ordering::Relaxed);
                }
                return response;
            }
            if attempts.is_empty() && remaining.is_empty() {
                return response;
            }
        }
    }

    /// Sends a request to each endpoint in turn until one starts a successful streamed response.
    pub async fn stream(
        &self,
        request: Request<Bytes>,
    ) -> Result<ResponseStream, HttpRequestError> {
        let mut tries = self.clients.len();
        loop {
            let current = self.current_index.load(Ordering::Relaxed);
            let client = &self.clients[current % self.clients.len()];
            let answer = match client.stream(request.clone()).await {
                Ok(answer) => answer.error_for_status().await,
                Err(error) => Err(error),
            };
            tries -= 1;
            if answer.is_ok() || tries == 0 {
                return answer;
            }
            self.current_index.store(current + 1, Ordering::Relaxed);
        }
    }
}

/// Parses `host:port` or a full URL.
pub fn parse_endpoint(endpoint: &str, scheme: &str) -> Result<Url, HttpRequestError> {
    match endpoint.trim() {
        endpoint if split_scheme(endpoint).is_some() => endpoint.parse(),
        endpoint => format!("{scheme}://{endpoint}").parse(),
    }
}

const HEDGE_DELAY: Duration = Duration::from_millis(300);
/// Attempts per endpoint. A healthy server loses the requests that it forwards to a dead leader.
const HEDGE_ROUNDS: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_parses_from_host_port_or_full_url() {
        let read = |endpoint: &str| parse_endpoint(endpoint, "http").expect(endpoint).to_string();
        assert_eq!(read("consul.internal:8500"), read("http://consul.internal:8500"));
        assert!(read(" https://consul.internal").starts_with("https://consul.internal"));
    }
}
