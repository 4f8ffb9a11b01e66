//! Buffered and streamed responses.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use crate::http_connection_pool::Connection;
use crate::{HttpClientOptions, HttpRequestError, Url};

/// A fully buffered response.
#[derive(Clone, Debug)]
pub struct BufferedHttpResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub trailers: HeaderMap,
    pub(crate) address: String,
}

impl BufferedHttpResponse {
    pub(crate) async fn read(
        url: &Url,
        response: http::Response<Incoming>,
        limit: usize,
    ) -> Result<Self, HttpRequestError> {
        let address = url.to_string();
        let (head, body) = response.into_parts();
        let body = match Limited::new(body, limit).collect().await {
            Ok(body) => body,
            Err(error) => {
                return Err(match error.downcast::<hyper::Error>() {
                    Ok(source) => HttpRequestError::Exchange { address, source: *source },
                    Err(_) => HttpRequestError::TooLong { address, limit },
                });
            }
        };
        let trailers = body.trailers().cloned().unwrap_or_default();
        let body = body.to_bytes();
        Ok(Self { status: head.status, headers: head.headers, body, trailers, address })
    }

    /// Returns an error unless the status is 2xx.
    pub fn error_for_status(self) -> Result<Self, HttpRequestError> {
        match self.status.is_success() {
            true => Ok(self),
            false => Err(status_error(self.address, self.status, &self.headers, &self.body)),
        }
    }

    pub fn json<T: DeserializeOwned>(&self) -> Result<T, HttpRequestError> {
        serde_json::from_slice(&self.body)
            .map_err(|source| HttpRequestError::Json { address: self.address.clone(), source })
    }
}

/// A response with a streamed body. Dropping it closes its connection.
pub struct ResponseStream {
    pub status: StatusCode,
    pub headers: HeaderMap,
    address: String,
    body: Incoming,
    _connection: Connection,
    idle_timeout: Option<Duration>,
    line_bytes_max: usize,
    /// The partial line read so far.
    partial_line: Vec<u8>,
    /// Received bytes that have not been consumed yet.
    read_buffer: Bytes,
}

impl ResponseStream {
    pub(crate) fn new(
        url: &Url,
        response: http::Response<Incoming>,
        connection: Connection,
        options: &HttpClientOptions,
    ) -> Self {
        let (head, body) = response.into_parts();
        Self {
            status: head.status,
            headers: head.headers,
            address: url.to_string(),
            body,
            _connection: connection,
            idle_timeout: options.idle_timeout,
            line_bytes_max: options.response_bytes_max,
            partial_line: Vec::new(),
            read_buffer: Bytes::new(),
        }
    }

    /// Returns an error unless the status is 2xx.
    pub async fn error_for_status(mut self) -> Result<Self, HttpRequestError> {
        if self.status.is_success() {
            return Ok(self);
        }
        self.idle_timeout = Some(ERROR_BODY_TIMEOUT);
        let text = self.next_chunk().await.ok().flatten().unwrap_or_default();
        Err(status_error(self.address, self.status, &self.headers, &text))
    }

    /// Waits for the next chunk. Cancel safe.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, HttpRequestError> {
        if !self.read_buffer.is_empty() {
            return Ok(Some(std::mem::take(&mut self.read_buffer)));
        }
        loop {
            let frame = self.body.frame();
            let frame = match self.idle_timeout {
                None => frame.await,
                Some(limit) => io_timeout::timeout(limit, frame).await.map_err(|_| {
                    HttpRequestError::Timeout {
                        address: self.address.clone(),
                        phase: "data",
                        limit,
                    }
                })?,
            };
            let Some(frame) = frame else { return Ok(None) };
            let frame = frame.map_err(|source| HttpRequestError::Exchange {
                address: self.address.clone(),
                source,
            })?;
            if let Ok(data) = frame.into_data()
                && !data.is_empty()
            {
                return Ok(Some(data));
            }
        }
    }

    /// Waits for the next line and returns it without the line ending. Cancel safe.
    pub async fn next_line(&mut self) -> Result<Option<Vec<u8>>, HttpRequestError> {
        loop {
            let end = memchr::memchr(b'\n', &self.read_buffer);
            let part = self.read_buffer.split_to(end.map_or(self.read_buffer.len(), |end| end + 1));
            self.partial_line.extend_from_slice(&part);
            if self.partial_line.len() > self.line_bytes_max {
                let (address, limit) = (self.address.clone(), self.line_bytes_max);
                return Err(HttpRequestError::TooLong { address, limit });
            }
            if end.is_none() {
                if let Some(chunk) = self.next_chunk().await? {
                    self.read_buffer = chunk;
                    continue;
                }
                if self.partial_line.is_empty() {
                    return Ok(None);
                }
            }
            let mut line = std::mem::take(&mut self.partial_line);
            while line.pop_if(|byte| matches!(byte, b'\n' | b'\r')).is_some() {}
            return Ok(Some(line));
        }
    }
}

fn status_error(
    address: String,
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
) -> HttpRequestError {
    let excerpt = &body[..body.len().min(EXCERPT_BYTES_MAX)];
    let text = String::from_utf8_lossy(excerpt).trim().to_owned();
    HttpRequestError::Status { address, status, text, retry_after: parse_retry_after(headers) }
}

/// Parses `Retry-After`, which holds seconds or a date. The delay is at most a week.
pub fn parse_retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = httpdate::parse_http_date(text).ok()?;
            date.duration_since(SystemTime::now()).unwrap_or_default()
        }
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

/// The longest rate limit period of Let's Encrypt. The limit also prevents time overflows.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Maximum number of body bytes to include in an error.
const EXCERPT_BYTES_MAX: usize = 1 << 10;
/// Timeout for reading the body of an error response to a stream request.
const ERROR_BODY_TIMEOUT: Duration = Duration::from_secs(1);
