//! hot path
//!
//! Decodes a FastCGI server's output: the response and the application's stderr.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Bytes, BytesMut};
use codec::ChunkedEvent;
use codec::fastcgi::{FastCgiRecordError, FastCgiRecordEvent, FastCgiRecordReader};
use exchange::{BodyError, CgiScript};
use telemetry::redact_url;

use crate::http1::framing::BodyDecoder;

/// A response that is being received.
pub(super) struct ResponseDecoder {
    record_reader: FastCgiRecordReader,
    /// Body data that arrived with the head.
    pub(super) initial_data: Bytes,
    server_url: Arc<str>,
    pub(super) script: Option<Arc<CgiScript>>,
    /// Remaining stderr bytes that may be logged.
    stderr_budget: usize,
    has_ended: Arc<AtomicBool>,
}

/// The next part of the response.
pub(super) enum ResponsePart {
    Data(Bytes),
    End,
    /// More input is needed.
    Nothing,
}

/// Maximum stderr bytes logged per request. Clients can trigger the output and must not fill the
/// disk.
const STDERR_BYTES_MAX: usize = 8 << 10;

impl ResponseDecoder {
    pub(super) fn new(server: &Arc<str>, has_ended: &Arc<AtomicBool>) -> Self {
        Self {
            record_reader: FastCgiRecordReader::default(),
            initial_data: Bytes::new(),
            server_url: Arc::clone(server),
            script: None,
            stderr_budget: STDERR_BYTES_MAX,
            has_ended: Arc::clone(has_ended),
        }
    }

    pub(super) fn next_part(
        &mut self,
        input: &mut BytesMut,
    ) -> Result<ResponsePart, FastCgiRecordError> {
        if self.has_ended.load(Ordering::Relaxed) {
            return Ok(ResponsePart::End);
        }
        loop {
            match self.record_reader.decode(input)? {
                None => return Ok(ResponsePart::Nothing),
                Some(FastCgiRecordEvent::Data(data)) => return Ok(ResponsePart::Data(data)),
                Some(FastCgiRecordEvent::Error(text)) => self.log_stderr(&text),
                Some(FastCgiRecordEvent::End) => {
                    self.has_ended.store(true, Ordering::Relaxed);
                    return Ok(ResponsePart::End);
                }
            }
        }
    }

    /// Takes the rest of the body if it is already complete.
    pub(super) fn take_complete_body(&mut self, input: &mut BytesMut) -> Option<Bytes> {
        loop {
            match self.next_part(input) {
                Ok(ResponsePart::End) => return Some(std::mem::take(&mut self.initial_data)),
                Ok(ResponsePart::Data(data)) if self.initial_data.is_empty() => {
                    self.initial_data = data
                }
                Ok(ResponsePart::Data(data)) => {
                    self.initial_data = [&*self.initial_data, &*data].concat().into()
                }
                // An error recurs when the body is read.
                Ok(ResponsePart::Nothing) | Err(_) => return None,
            }
        }
    }

    #[cold]
    fn log_stderr(&mut self, text: &[u8]) {
        let text = &text[..text.len().min(self.stderr_budget)];
        self.stderr_budget -= text.len();
        let text = String::from_utf8_lossy(text);
        let script = self.script.as_ref().map_or("", |script| &*script.name);
        let server = &*redact_url(&self.server_url);
        for report in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            tracing::warn!(server, script, report, "FastCGI application wrote to stderr");
        }
    }
}

/// The body of a response.
pub(super) struct Body {
    pub(super) decoder: ResponseDecoder,
    /// Bytes of the announced length not yet received.
    pub(super) remaining_length: Option<u64>,
}

impl Body {
    /// Truncates data to the announced length.
    fn truncate_to_remaining(&mut self, mut data: Bytes) -> Bytes {
        if let Some(rest) = &mut self.remaining_length {
            data.truncate(usize::try_from(*rest).unwrap_or(usize::MAX));
            *rest -= data.len() as u64;
        }
        data
    }
}

impl BodyDecoder for Body {
    fn decode(&mut self, input: &mut BytesMut) -> Result<ChunkedEvent, BodyError> {
        loop {
            let data = match std::mem::take(&mut self.decoder.initial_data) {
                first if !first.is_empty() => first,
                _ => match self.decoder.next_part(input).map_err(|_| BodyError::Malformed)? {
                    ResponsePart::Data(data) => data,
                    ResponsePart::Nothing => return Ok(ChunkedEvent::NeedMore),
                    ResponsePart::End if self.remaining_length.is_some_and(|rest| rest > 0) => {
                        return Err(BodyError::Cut);
                    }
                    ResponsePart::End => return Ok(ChunkedEvent::End(None)),
                },
            };
            let data = self.truncate_to_remaining(data);
            if !data.is_empty() {
                return Ok(ChunkedEvent::Data(data));
            }
        }
    }

    fn remaining(&self) -> Option<u64> {
        self.remaining_length
    }
}
