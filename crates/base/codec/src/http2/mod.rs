//! The server side of HTTP/2 (RFC 9113), with HPACK (RFC 7541).
//!
//! [`Http2ServerConnection`] is a sans-I/O state machine: it decodes the client's frames, tracks
//! streams and flow control windows, and appends frames to an output buffer. It has no socket or
//! clock, and wakes waiting tasks through a `Waker`. Request semantics and flood limits are left to
//! the caller.
//!
//! Upstream connections use the `h2` crate. An edge proxy has thousands of mostly idle clients, and
//! each would cost 16 KiB of that crate's buffers. [`Http2CreditFilter`] adds a window per stream.

mod connection;
mod credit_filter;
mod frame;
mod hpack;
mod stream;

#[cfg(test)]
mod tests;

pub use self::connection::{
    Http2AdvertisedSettings, Http2FrameEvent, Http2RequestHead, Http2ServerConnection,
};
pub use self::credit_filter::{Http2CreditFilter, Http2FilterVerdict};
pub use self::frame::{Http2ErrorCode, PAYLOAD_MAX as FRAME_PAYLOAD_MAX};
