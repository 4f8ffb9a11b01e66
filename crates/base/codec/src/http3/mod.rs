//! The server side of HTTP/3 (RFC 9114), with QPACK (RFC 9204).
//!
//! QUIC delivers each stream's bytes in order and handles FIN and resets. This module interprets
//! the bytes: [`Http3RequestReader`] decodes a request stream, [`Http3ControlReader`] decodes the
//! client's unidirectional streams, and the `put_*` functions encode responses. It has no socket,
//! clock or QUIC state.
//!
//! The dynamic table is disabled, so a head never blocks on another stream.

mod control;
mod encode;
mod error_code;
mod frame;
mod padding;
mod qpack;
mod request;
mod varint;

#[cfg(test)]
mod tests;

pub use self::control::{Http3ControlEvent, Http3ControlReader, Http3UniStream};
pub use self::encode::{
    Http3AdvertisedSettings, put_control_stream, put_data_head, put_goaway, put_head, put_trailers,
};
pub use self::error_code::{Http3ErrorCode, Http3ProtocolError};
pub use self::padding::unpadded_length;
pub use self::request::{Http3RequestPart, Http3RequestReader};
