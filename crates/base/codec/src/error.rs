use std::fmt;

use http::StatusCode;

/// Why a message head was rejected.
///
/// The connection is unusable afterward. For a request, the caller responds with
/// [`HeadError::status`] and closes it. For an upstream response, the caller closes the upstream
/// connection and responds with 502.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum HeadError {
    /// The peer speaks TLS on a plain connection.
    TlsClientHello,
    /// The peer speaks HTTP/2 with prior knowledge; the preface is still in the buffer.
    Http2Preface,
    /// More empty lines precede the request line than are tolerated (RFC 9112, 2.2).
    TooManyEmptyLines,
    /// The request line is not `method SP request-target SP version`.
    InvalidRequestLine,
    /// The method is not a token.
    InvalidMethod,
    /// The request-target is in no form that its method allows (RFC 9112, 3.2).
    InvalidTarget,
    /// The version is not `HTTP/` digit `.` digit.
    InvalidVersion,
    /// Neither the method nor the version is HTTP: the peer speaks another protocol or sent an
    /// invalid HTTP/2 preface (RFC 9113, 3.4).
    NotHttp,
    /// The version is well-formed, but neither 1.0 nor 1.1.
    UnsupportedVersion,
    /// The request line is longer than [`crate::ParseLimits::request_line_bytes`].
    RequestLineTooLong,
    /// The status line is not `version SP 3DIGIT SP reason`.
    InvalidStatusLine,
    /// The head is longer than [`crate::ParseLimits::head_bytes`].
    HeadTooLarge,
    /// There are more field lines than [`crate::ParseLimits::field_count`].
    TooManyFields,
    /// A CR is not followed by LF (RFC 9112, 2.2).
    BareCarriageReturn,
    /// A LF does not follow a CR.
    BareLineFeed,
    /// Whitespace between the start line and the first field (RFC 9112, 2.2).
    WhitespaceBeforeFields,
    /// A field value uses obsolete line folding (RFC 9112, 5.2).
    ObsoleteFold,
    /// Whitespace between a field name and its colon (RFC 9112, 5.1).
    SpaceBeforeColon,
    /// A field line has no colon.
    MissingColon,
    /// A field line starts with its colon.
    EmptyFieldName,
    /// A field name is not a token.
    InvalidFieldName,
    /// A field value has a control character.
    InvalidFieldValue,
    /// An HTTP/1.1 request has no Host (RFC 9112, 3.2).
    MissingHost,
    /// A request has several Hosts.
    RepeatedHost,
    /// Host is not `host[:port]` (RFC 9110, 7.2).
    InvalidHost,
    /// Content-Length is not a decimal number below 2^63.
    InvalidContentLength,
    /// There are several Content-Length fields, equal or not.
    RepeatedContentLength,
    /// Both Content-Length and Transfer-Encoding are present (RFC 9112, 6.3).
    ContentLengthWithTransferEncoding,
    /// Transfer-Encoding is not exactly one `chunked`.
    InvalidTransferEncoding,
    /// Transfer-Encoding in an HTTP/1.0 message (RFC 9112, 6.1).
    TransferEncodingInHttp10,
    /// An interim response announces a body (RFC 9112, 6.1; RFC 9110, 8.6).
    BodyInInterimResponse,
    /// Expect has a value other than `100-continue` (RFC 9110, 10.1.1).
    UnsupportedExpectation,
}

impl HeadError {
    /// Returns the response status for a request rejected with this error.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        match self {
            // Traefik: 431 for this too; RFC 9112, 3 demands 414.
            HeadError::RequestLineTooLong => StatusCode::URI_TOO_LONG,
            HeadError::HeadTooLarge | HeadError::TooManyFields => {
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE
            }
            // Traefik: serves every 1.x as 1.1.
            HeadError::UnsupportedVersion | HeadError::Http2Preface => {
                StatusCode::HTTP_VERSION_NOT_SUPPORTED
            }
            HeadError::UnsupportedExpectation => StatusCode::EXPECTATION_FAILED,
            // Traefik: 501 for an unknown transfer coding; here every framing error is a 400.
            _ => StatusCode::BAD_REQUEST,
        }
    }

    /// Returns a short description.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            HeadError::TlsClientHello => "connection: tls handshake on a plain connection",
            HeadError::Http2Preface => "connection: http/2 preface on an http/1.1 connection",
            HeadError::TooManyEmptyLines => "request line: too many empty lines before it",
            HeadError::InvalidRequestLine => "request line: malformed",
            HeadError::InvalidMethod => "method: not a token",
            HeadError::InvalidTarget => "request-target: malformed or invalid for the method",
            HeadError::InvalidVersion => "version: malformed",
            HeadError::NotHttp => "request line: not HTTP",
            HeadError::UnsupportedVersion => "version: neither HTTP/1.0 nor HTTP/1.1",
            HeadError::RequestLineTooLong => "request line: too long",
            HeadError::InvalidStatusLine => "status line: malformed",
            HeadError::HeadTooLarge => "head: too large",
            HeadError::TooManyFields => "head: too many fields",
            HeadError::BareCarriageReturn => "head: carriage return without line feed",
            HeadError::BareLineFeed => "head: line feed without carriage return",
            HeadError::WhitespaceBeforeFields => "head: white space before the first field",
            HeadError::ObsoleteFold => "field: folded line",
            HeadError::SpaceBeforeColon => "field name: white space before the colon",
            HeadError::MissingColon => "field: no colon",
            HeadError::EmptyFieldName => "field name: empty",
            HeadError::InvalidFieldName => "field name: not a token",
            HeadError::InvalidFieldValue => "field value: control character",
            HeadError::MissingHost => "host: missing",
            HeadError::RepeatedHost => "host: repeated",
            HeadError::InvalidHost => "host: malformed",
            HeadError::InvalidContentLength => "content-length: not a number",
            HeadError::RepeatedContentLength => "content-length: repeated",
            HeadError::ContentLengthWithTransferEncoding => {
                "content-length: together with transfer-encoding"
            }
            HeadError::InvalidTransferEncoding => "transfer-encoding: not exactly one chunked",
            HeadError::TransferEncodingInHttp10 => "transfer-encoding: in an HTTP/1.0 message",
            HeadError::BodyInInterimResponse => "interim response: announces a body",
            HeadError::UnsupportedExpectation => "expect: not 100-continue",
        }
    }
}

impl fmt::Display for HeadError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl std::error::Error for HeadError {}

/// Why a chunked body was rejected.
///
/// Data decoded so far must not be forwarded as a complete body, and both connections must be
/// closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BodyError {
    /// A chunk size is not made of hexadecimal digits, or something else follows it.
    InvalidChunkSize,
    /// A chunk size has more than 16 digits.
    ChunkSizeTooLarge,
    /// A chunk extension has a control character or a bare CR or LF.
    InvalidChunkExtension,
    /// The chunk extensions are together longer than [`crate::ParseLimits::chunk_extension_bytes`].
    ChunkExtensionsTooLarge,
    /// The data of a chunk is not followed by CRLF.
    MissingChunkEnd,
    /// A trailer field is malformed.
    InvalidTrailer(HeadError),
    /// The trailer section is longer than [`crate::ParseLimits::trailer_bytes`].
    TrailersTooLarge,
    /// There are more trailer fields than [`crate::ParseLimits::trailer_fields`].
    TooManyTrailers,
}

impl BodyError {
    /// Returns the response status for a request whose body was rejected, if the response has not
    /// started.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        match self {
            BodyError::TrailersTooLarge | BodyError::TooManyTrailers => {
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE
            }
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

impl fmt::Display for BodyError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            BodyError::InvalidChunkSize => "chunk size: malformed",
            BodyError::ChunkSizeTooLarge => "chunk size: too large",
            BodyError::InvalidChunkExtension => "chunk extension: malformed",
            BodyError::ChunkExtensionsTooLarge => "chunk extensions: too large",
            BodyError::MissingChunkEnd => "chunk: no line end after its data",
            BodyError::InvalidTrailer(error) => return write!(formatter, "trailer: {error}"),
            BodyError::TrailersTooLarge => "trailers: too large",
            BodyError::TooManyTrailers => "trailers: too many fields",
        })
    }
}

impl std::error::Error for BodyError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            BodyError::InvalidTrailer(error) => Some(error),
            _ => None,
        }
    }
}
