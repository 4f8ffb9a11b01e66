//! hot path
//!
//! The HTTP/1.1 client for upstreams.

mod head;
mod protocol_mismatch;

use bytes::BytesMut;
use codec::{BodyLength, HeadError, HeadReader, ParseLimits, ResponseHead};
use exchange::{ProxyError, Request};
use header_list::HeaderList;
use http::Method;
use telemetry::ReasonCode;

use self::protocol_mismatch::detect_mismatch;
use crate::http1::framing::BodyFraming;
use crate::upstream::protocol_trait::{ForwardContext, UploadFraming, UpstreamProtocol};

/// Limits for responses. Go's clients allow a 10 MiB head; this uses the same limit as for
/// requests.
pub(crate) const RESPONSE_LIMITS: ParseLimits = ParseLimits {
    head_bytes: 1 << 20,
    request_line_bytes: 1 << 20,
    field_count: 4000,
    chunk_extension_bytes: 16 << 10,
    trailer_bytes: 64 << 10,
    trailer_fields: 256,
    allows_padded_sizes: true,
};

/// The parser state for the next response head.
pub(crate) struct Http1 {
    head_reader: HeadReader,
    allows_missing_close_notify: bool,
}

impl Http1 {
    pub(crate) fn new() -> Self {
        Self { head_reader: HeadReader::new(RESPONSE_LIMITS), allows_missing_close_notify: false }
    }
}

impl UpstreamProtocol for Http1 {
    fn write_head(
        &mut self,
        out: &mut BytesMut,
        forwarding: &ForwardContext<'_>,
        request: &mut Request,
        length: BodyLength,
    ) -> Result<UploadFraming, ProxyError> {
        self.allows_missing_close_notify =
            forwarding.balancer.transport.allows_missing_close_notify;
        head::encode(out, forwarding, request, length);
        Ok(if length == BodyLength::Chunked {
            UploadFraming::Chunked
        } else {
            UploadFraming::Plain
        })
    }

    fn parse_head(
        &mut self,
        input: &mut BytesMut,
        method: &Method,
        spare: &mut HeaderList,
    ) -> Result<Option<ResponseHead>, ProxyError> {
        self.head_reader
            .read_response(input, method, std::mem::take(spare))
            .map_err(|error| malformed_response_error(error, input))
    }

    fn eof_error_detail(&self, input: &[u8]) -> Option<&'static str> {
        let inside = "the server closed the connection inside a response head";
        (!input.is_empty()).then(|| detect_mismatch(input).unwrap_or(inside))
    }

    fn body_framing(&mut self, length: BodyLength, _read: &mut BytesMut) -> Option<BodyFraming> {
        match length {
            BodyLength::UntilClose => Some(BodyFraming::UntilClose {
                allows_missing_close_notify: self.allows_missing_close_notify,
            }),
            _ => BodyFraming::new(length, &RESPONSE_LIMITS),
        }
    }
}

#[cold]
fn malformed_response_error(error: HeadError, input: &[u8]) -> ProxyError {
    let failure = head_parse_failure(error);
    match detect_mismatch(input) {
        Some(detail) => failure.with_detail(detail),
        None => failure.with_detail(error),
    }
}

/// Returns the failure for an invalid response head.
pub(crate) fn head_parse_failure(error: HeadError) -> ProxyError {
    ProxyError::after_sending(match error {
        HeadError::HeadTooLarge | HeadError::TooManyFields => ReasonCode::UpstreamHeadTooLarge,
        _ => ReasonCode::UpstreamMalformed,
    })
}
