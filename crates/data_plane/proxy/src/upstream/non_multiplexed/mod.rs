//! Upstream connections that carry one request at a time, in any protocol.
//!
//! `send.rs` sends a request and waits for the response head; `upload.rs` and `response.rs` handle
//! the bodies. The wire format is up to the protocol: [`crate::upstream::protocol_trait`].

mod abandoned;
pub(crate) mod connection;
pub(crate) mod late_end;
mod response;
mod send;
mod upload;

pub(crate) use self::response::ResponseBody;
pub(crate) use self::send::{send, send_at_once};
