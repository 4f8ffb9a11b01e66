//! Runs the steps of a check. All checks of TCP servers are steps.

#[cfg(test)]
mod tests;

use std::io::ErrorKind;
use std::time::Duration;

use clients::ResponseStream;
use http::uri::PathAndQuery;
use io_timeout::timeout_at;
use routing::{CheckStep, HealthCheck, ResponseMatcher};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::connector::{ProbeConnection, ProbeConnector};
use super::http_probe::{BODY_BYTES_MAX, build_request, check_response};
use super::target::ProbeFailure;

/// Runs the steps in order. The error explains why the server is unhealthy.
pub(super) async fn run(
    steps: &[CheckStep],
    connector: &ProbeConnector,
    timeout: Duration,
) -> Result<(), ProbeFailure> {
    let deadline = Instant::now() + timeout;
    let mut runner = StepRunner::new(connector.clone());
    for (number, step) in (1..).zip(steps) {
        if let Some(settings) = &step.connect {
            runner = StepRunner::new(connector.clone().with(settings));
        }
        let result = timeout_at(deadline, runner.run(step)).await.unwrap_or_else(|_| {
            let expect = step.expect.as_ref().filter(|_| !runner.received.is_empty());
            match expect.map(|it| it.check_response(&runner.received)) {
                Some(Err(mismatch)) => Err(mismatch),
                Some(Ok(())) => Err(format!("the response did not end within {timeout:?}")),
                None => Err(format!("no response within {timeout:?}")),
            }
        });
        result.map_err(|error| ProbeFailure {
            message: if steps.len() > 1 { format!("step {number}: {error}") } else { error },
            has_response: runner.has_http_response || !runner.received.is_empty(),
        })?;
    }
    Ok(())
}

/// The state of the steps since the last `connect`.
struct StepRunner {
    connector: ProbeConnector,
    source: Option<ResponseSource>,
    /// The bytes that were read since the last send.
    received: Vec<u8>,
    has_http_response: bool,
}

enum ResponseSource {
    Socket(ProbeConnection),
    Http(Box<ResponseStream>),
}

impl StepRunner {
    fn new(connector: ProbeConnector) -> Self {
        Self { connector, source: None, received: Vec::new(), has_http_response: false }
    }

    async fn run(&mut self, step: &CheckStep) -> Result<(), String> {
        if let Some(request) = &step.request {
            self.send_request(request).await?;
        } else if !step.payload.is_empty() || self.source.is_none() {
            let mut connection = self.take_connection(false).await?;
            let failed = |error| format!("failed to send the request: {error}");
            connection.stream.write_all(&step.payload).await.map_err(failed)?;
            connection.stream.flush().await.map_err(failed)?;
            self.source = Some(ResponseSource::Socket(connection));
        }
        match &step.expect {
            Some(matcher) => self.expect(matcher).await,
            None => Ok(()),
        }
    }

    /// Returns the connection to send on, which is new after an HTTP request.
    async fn take_connection(&mut self, is_for_http: bool) -> Result<ProbeConnection, String> {
        self.received.clear();
        self.has_http_response = false;
        if let Some(ResponseSource::Socket(connection)) = self.source.take() {
            return Ok(connection);
        }
        self.connector.open(is_for_http).await
    }

    async fn send_request(&mut self, check: &HealthCheck) -> Result<(), String> {
        let (mut url, request) = build_request(check, &self.connector.base_url())
            .map_err(|error| format!("create HTTP request: {error}"))?;
        if check.settings.path == "*" {
            url.path_and_query = PathAndQuery::from_static("*");
        }
        let ProbeConnection { stream, is_http2 } = self.take_connection(true).await?;
        let response = clients::send_on_stream(stream, is_http2, &url, &request).await;
        let mut response = response.map_err(|error| format!("HTTP request failed: {error}"))?;
        self.has_http_response = true;
        self.received = check_response(check, &mut response).await?;
        self.source = Some(ResponseSource::Http(Box::new(response)));
        Ok(())
    }

    async fn expect(&mut self, matcher: &ResponseMatcher) -> Result<(), String> {
        if let (Some(name), Some(ResponseSource::Http(response))) = (&matcher.header, &self.source)
        {
            return matcher.check_header(name, &response.headers);
        }
        // Each read repeats the search, so a server must not send one byte at a time.
        for _ in 0..READS_MAX {
            if matcher.is_decided(&self.received)
                || self.received.len() >= BODY_BYTES_MAX
                || !self.read().await.map_err(|it| format!("failed to read the response: {it}"))?
            {
                return matcher.check_response(&self.received);
            }
            self.received.truncate(BODY_BYTES_MAX);
        }
        Err(format!("the response has more than {READS_MAX} fragments"))
    }

    /// Returns `false` at the end of the response.
    async fn read(&mut self) -> Result<bool, String> {
        match &mut self.source {
            Some(ResponseSource::Socket(connection)) => {
                self.received.reserve(READ_BYTES);
                match connection.stream.read_buf(&mut self.received).await {
                    // Many servers close without TLS's `close_notify`.
                    Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
                    result => result.map(|count| count > 0).map_err(|error| error.to_string()),
                }
            }
            Some(ResponseSource::Http(response)) => {
                let chunk = response.next_chunk().await.map_err(|error| error.to_string())?;
                self.received.extend_from_slice(chunk.as_deref().unwrap_or_default());
                Ok(chunk.is_some())
            }
            None => Ok(false),
        }
    }
}

const READ_BYTES: usize = 16 * 1024;
const READS_MAX: usize = 1024;
