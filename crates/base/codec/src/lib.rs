//! Sans-I/O codecs for HTTP/1.1 heads and bodies, [`http2`] and [`http3`]. Also covers what
//! precedes HTTP on a connection ([`client_hello`], [`proxy_protocol`]) and the upstream protocols
//! [`fastcgi`] and [`uwsgi`], with their [`cgi`] variables.
//!
//! [`HeadReader`] parses bytes into a [`RequestHead`] or [`ResponseHead`], [`ChunkedDecoder`]
//! decodes a chunked body, and the `encode_*` functions serialize both. Requests must follow the
//! strict grammar of RFC 9112 and RFC 9110. A proxy sits between two implementations, so a request
//! that they could parse differently is rejected. Responses are parsed as RFC 9112 requires of
//! recipients, and one that violates the grammar closes its connection.
//!
//! The crate has no sockets, clock, runtime or configuration. It does not decide how a rejected
//! message is handled; [`HeadError`] only suggests the status code.
//!
//! Start at `head.rs`. A head keeps Host and framing outside its header list, and reports whether
//! any hop-by-hop headers exist.
//!
//! - HTTP/1.1: `request_head_parser.rs`, `response_head_parser.rs`, `framing.rs`, `chunked.rs`,
//!   `http1_encoder.rs`
//! - HTTP/2 framing and HPACK: `http2/connection/`, `http2/hpack/`
//! - HTTP/3 framing and QPACK: `http3/`, `http3/qpack/`. QPACK has no dynamic table, so no stream
//!   blocks on another
//! - Code common to HTTP/2 and HTTP/3: `field_section/`, `priority/`

mod authority;
mod canonical_case;
pub mod cgi;
mod chunked;
pub mod client_hello;
mod common_header_names;
mod error;
pub mod fastcgi;
mod field_section;
mod framing;
mod head;
mod header_end_scanner;
mod header_line_parser;
mod http1_encoder;
pub mod http2;
pub mod http3;
mod lenient_response_head;
mod limits;
mod priority;
pub mod proxy_protocol;
mod request_head_parser;
mod response_head_parser;
mod stream_error;
mod token_chars;
pub mod uwsgi;

pub use crate::authority::is_valid_authority;
pub use crate::canonical_case::put_canonical_name;
pub use crate::chunked::{ChunkedDecoder, ChunkedEvent, is_forbidden_trailer};
pub use crate::error::{BodyError, HeadError};
pub use crate::field_section::{FieldLimits, FieldSection};
pub use crate::framing::is_connection_auth;
pub use crate::head::{
    BodyLength, HeadReader, RequestHead, ResponseHead, parse_request, parse_response,
};
pub use crate::http1_encoder::{
    CHUNK_END, ConnectionHeader, encode_chunk, encode_chunk_head, encode_last_chunk,
    encode_request, encode_response, pre_encode, reason_phrase,
};
pub use crate::limits::ParseLimits;
pub use crate::priority::{ResponsePriority, SHORT_RESPONSE_MAX, SendState, SendTurn};
pub use crate::stream_error::StreamError;
