//! Unary gRPC calls.

use std::io::Read;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use flate2::read::GzDecoder;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderName, Request};

use crate::{BufferedHttpResponse, HttpRequestError};

/// Builds a request for a method such as `/grpc.health.v1.Health/Check`. The client must use
/// HTTP/2.
pub fn grpc_request(
    method: &str,
    message: &[u8],
    compression: Option<&str>,
) -> Result<Request<Bytes>, HttpRequestError> {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    let framed = [&[u8::from(compression.is_some())][..], &length, message].concat();
    let mut request =
        Request::post(method).header(CONTENT_TYPE, "application/grpc").header(TE, "trailers");
    if let Some(compression) = compression {
        request = request.header("grpc-encoding", compression);
    }
    Ok(request.body(framed.into())?)
}

impl BufferedHttpResponse {
    /// Returns the message of a gRPC response, or its error status.
    pub fn grpc_message(&self) -> Result<Bytes, HttpRequestError> {
        // A trailers-only response carries the status in its headers.
        let field = |name: HeaderName| {
            let value = self.trailers.get(&name).or_else(|| self.headers.get(&name));
            value.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let details =
            self.trailers.get(&DETAILS_HEADER).or_else(|| self.headers.get(&DETAILS_HEADER));
        let retry_after = details.and_then(|details| parse_retry_delay(details.as_bytes()));
        let fail = |code, text| {
            Err(HttpRequestError::Grpc { address: self.address.clone(), code, text, retry_after })
        };
        match field(STATUS_HEADER) {
            Some(code) if code == "0" => match decode_frame(&self.body) {
                Some(message) => Ok(message),
                None => fail(
                    CODE_INTERNAL.to_owned(),
                    "expected exactly one message in the response".to_owned(),
                ),
            },
            Some(code) => fail(code, field(MESSAGE_HEADER).unwrap_or_default()),
            None => Err(HttpRequestError::Status {
                address: self.address.clone(),
                status: self.status,
                text: "no gRPC status".to_owned(),
                retry_after: None,
            }),
        }
    }
}

/// Extracts the delay of a `google.rpc.RetryInfo` in the error details.
fn parse_retry_delay(details: &[u8]) -> Option<Duration> {
    let name = b"google.rpc.RetryInfo";
    let details =
        STANDARD_NO_PAD.decode(details.trim_ascii().split(|byte| *byte == b'=').next()?).ok()?;
    let at = details.windows(name.len()).position(|part| part == name)?;
    // The value (field 2) has a delay (field 1), which has seconds (field 1) and nanoseconds
    // (field 2).
    let [0x12, _, 0x0a, length, rest @ ..] = &details[at + name.len()..] else {
        return Some(Duration::ZERO);
    };
    let mut delay = rest.get(..usize::from(*length))?;
    let seconds = take_varint_field(&mut delay, 0x08);
    let nanos = take_varint_field(&mut delay, 0x10);
    Some(Duration::from_secs(seconds) + Duration::from_nanos(nanos))
}

/// Consumes the protobuf field with this tag if it is next. Reads at most 35 bits of its value.
fn take_varint_field(bytes: &mut &[u8], tag: u8) -> u64 {
    let all = *bytes;
    let Some(rest) = all.strip_prefix(&[tag]) else { return 0 };
    let length = rest.iter().position(|byte| byte & 0x80 == 0).map_or(rest.len(), |last| last + 1);
    let (varint, rest) = rest.split_at(length);
    *bytes = rest;
    varint.iter().take(5).rev().fold(0, |value, byte| (value << 7) | u64::from(byte & 0x7f))
}

/// Decodes a length-prefixed gRPC message.
fn decode_frame(body: &Bytes) -> Option<Bytes> {
    if body.is_empty() {
        return Some(Bytes::new());
    }
    let ([is_compressed, length @ ..], message) = body.split_first_chunk::<5>()?;
    if message.len() != usize::try_from(u32::from_be_bytes(*length)).ok()? {
        return None;
    }
    if *is_compressed == 0 {
        return Some(body.slice_ref(message));
    }
    // Servers respond to a compressed request with a compressed message, whatever the client
    // accepts.
    let mut plain = Vec::new();
    GzDecoder::new(message).take(MESSAGE_BYTES_MAX).read_to_end(&mut plain).ok()?;
    Some(plain.into())
}

const STATUS_HEADER: HeaderName = HeaderName::from_static("grpc-status");
const DETAILS_HEADER: HeaderName = HeaderName::from_static("grpc-status-details-bin");
const MESSAGE_HEADER: HeaderName = HeaderName::from_static("grpc-message");
/// The INTERNAL status, used for responses that violate the protocol.
const CODE_INTERNAL: &str = "13";
/// The same limit as in other gRPC clients.
const MESSAGE_BYTES_MAX: u64 = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn check(delay: &[u8], expected_ms: u64) {
        let length = delay.len() as u8;
        let head = [0x12, length + 2, 0x0a, length];
        let details = [&b"google.rpc.RetryInfo"[..], &head[..], delay].concat();
        let found = parse_retry_delay(STANDARD_NO_PAD.encode(details).as_bytes());
        assert_eq!(found, Some(Duration::from_millis(expected_ms)));
    }

    #[test]
    fn grpc_retry_delay_is_decoded_with_fractional_seconds() {
        check(&[], 0);
        check(&[0x08, 0xac, 0x02], 300_000);
        check(&[0x10, 0x80, 0xca, 0xb5, 0xee, 0x01], 500);
        check(&[0x08, 0x01, 0x10, 0x80, 0xca, 0xb5, 0xee, 0x01], 1500);
    }
}
