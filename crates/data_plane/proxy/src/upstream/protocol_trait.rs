//! The trait for upstream protocols.
//!
//! To add a protocol, implement [`UpstreamProtocol`] in a new file and add a line to
//! `non_multiplexed/connection.rs`.
//! Sockets, TLS, pooling, retries, limits, and waiting for the response and its body are shared.

use bytes::BytesMut;
use codec::{BodyLength, ResponseHead};
use exchange::{ProxyError, Request};
use header_list::HeaderList;
use http::Method;
use routing::{LoadBalancer, Server};

use crate::http::request_origin::Downstream;
use crate::http1::framing::BodyFraming;

/// The protocol of a connection that carries one request at a time.
pub(crate) trait UpstreamProtocol: Send {
    /// Writes the head of a request with the given body length, and returns the body's framing.
    fn write_head(
        &mut self,
        out: &mut BytesMut,
        to: &ForwardContext<'_>,
        request: &mut Request,
        length: BodyLength,
    ) -> Result<UploadFraming, ProxyError>;

    /// Parses a response head from the read buffer. Returns `None` if more input is needed.
    fn parse_head(
        &mut self,
        read: &mut BytesMut,
        method: &Method,
        spare: &mut HeaderList,
    ) -> Result<Option<ResponseHead>, ProxyError>;

    /// Returns the error detail for an EOF at this point, or `None` if no response has started.
    fn eof_error_detail(&self, read: &[u8]) -> Option<&'static str>;

    /// Returns the framing of a response body with this announced length, or `None` if there is no
    /// body.
    fn body_framing(&mut self, length: BodyLength, read: &mut BytesMut) -> Option<BodyFraming>;

    /// Returns `true` if the server may still be working after its complete response. Closing the
    /// connection would abort that work.
    fn is_server_still_working(&self) -> bool {
        false
    }
}

/// The server that a request goes to and the client that it comes from.
pub(crate) struct ForwardContext<'a> {
    pub(crate) downstream: &'a Downstream<'a>,
    pub(crate) balancer: &'a LoadBalancer,
    pub(crate) server: &'a Server,
}

/// The framing of a request body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UploadFraming {
    /// Unframed.
    Plain,
    /// In chunks (RFC 9112, 7.1).
    Chunked,
    /// In FastCGI records.
    Records,
}
