//! hot path
//!
//! The FastCGI client, for application servers such as php-fpm.
//!
//! An idle connection would tie up a php-fpm process, and a few would block all other requests.
//! Connections therefore close after each request.

mod response;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use codec::fastcgi::{CgiHeadParser, FastCgiParamsWriter, put_stdin_header};
use codec::{BodyLength, ResponseHead};
use exchange::{ProxyError, Request};
use header_list::HeaderList;
use http::Method;
use routing::Server;
use telemetry::ReasonCode;

use self::response::{Body, ResponseDecoder, ResponsePart};
use crate::http1::framing::BodyFraming;
use crate::upstream::cgi_variables;
use crate::upstream::http1::{RESPONSE_LIMITS, head_parse_failure};
use crate::upstream::protocol_trait::{ForwardContext, UploadFraming, UpstreamProtocol};

/// The state of an in-flight FastCGI request.
pub(crate) struct FastCgi {
    /// Moved into the body once the head is complete.
    decoder: Option<ResponseDecoder>,
    head_parser: CgiHeadParser,
    has_response_started: bool,
    /// The server has sent `END_REQUEST`.
    has_ended: Arc<AtomicBool>,
}

impl FastCgi {
    pub(crate) fn new(server: &Server) -> Self {
        let has_ended = Arc::default();
        Self {
            decoder: Some(ResponseDecoder::new(&server.url, &has_ended)),
            head_parser: CgiHeadParser::new(RESPONSE_LIMITS),
            has_response_started: false,
            has_ended,
        }
    }
}

impl UpstreamProtocol for FastCgi {
    fn write_head(
        &mut self,
        out: &mut BytesMut,
        forwarding: &ForwardContext<'_>,
        request: &mut Request,
        length: BodyLength,
    ) -> Result<UploadFraming, ProxyError> {
        let script = cgi_variables::require_script(request, length)?;
        let mut params = FastCgiParamsWriter::begin(out);
        cgi_variables::write(&mut params, forwarding, request, &script, length);
        if !params.finish() {
            let detail = "a request header or the target exceeds FastCGI's limit of 64 KiB";
            return Err(
                ProxyError::before_sending(ReasonCode::RequestHeadTooLarge).with_detail(detail)
            );
        }
        if request.body.is_empty() {
            put_stdin_header(out, 0);
        }
        if let Some(decoder) = &mut self.decoder {
            decoder.script = Some(script);
        }
        Ok(UploadFraming::Records)
    }

    fn parse_head(
        &mut self,
        input: &mut BytesMut,
        method: &Method,
        _spare: &mut HeaderList,
    ) -> Result<Option<ResponseHead>, ProxyError> {
        let malformed = |detail: &str| {
            ProxyError::after_sending(ReasonCode::UpstreamMalformed).with_detail(detail)
        };
        let Some(decoder) = &mut self.decoder else { return Ok(None) };
        loop {
            match decoder.next_part(input).map_err(|error| malformed(&error.to_string()))? {
                ResponsePart::Nothing => return Ok(None),
                ResponsePart::End => {
                    return Err(malformed("the application ended the request without a response"));
                }
                ResponsePart::Data(data) => {
                    self.has_response_started = true;
                    let head = self.head_parser.parse(data, method);
                    let head =
                        head.map_err(|error| head_parse_failure(error).with_detail(error))?;
                    if let Some((head, rest)) = head {
                        decoder.initial_data = rest;
                        return Ok(Some(ResponseHead { keep_alive: false, ..head }));
                    }
                }
            }
        }
    }

    fn eof_error_detail(&self, input: &[u8]) -> Option<&'static str> {
        let has_started = self.has_response_started || !input.is_empty();
        has_started.then_some("the server closed the connection inside a response head")
    }

    fn body_framing(&mut self, length: BodyLength, input: &mut BytesMut) -> Option<BodyFraming> {
        let mut body = Body { decoder: self.decoder.take()?, remaining_length: None };
        match length {
            BodyLength::None | BodyLength::Fixed(0) => return None,
            BodyLength::Fixed(length) => body.remaining_length = Some(length),
            // Most responses are short and already complete, so their length is known.
            BodyLength::Chunked | BodyLength::UntilClose => {
                if let Some(complete) = body.decoder.take_complete_body(input) {
                    *input = BytesMut::from(&*complete);
                    return Some(input.len() as u64)
                        .filter(|length| *length > 0)
                        .map(BodyFraming::Fixed);
                }
            }
        }
        Some(BodyFraming::Coded(Box::new(body)))
    }

    fn is_server_still_working(&self) -> bool {
        !self.has_ended.load(Ordering::Relaxed)
    }
}
