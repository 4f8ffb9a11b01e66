//! HTTP, whatever version a client speaks: from the head of a request to the last byte of its response.
//!
//! Read `serve.rs` first, which has the steps around a request, then `exchange.rs`, which tells how it is
//! answered. `http1/` and `http2/` read requests and write responses; `upstream/` asks servers.

pub(crate) mod admission;
pub(crate) mod answers;
mod attempts;
mod background;
pub(crate) mod chain;
pub(crate) mod client_address;
mod client_side;
pub(crate) mod connection;
pub(crate) mod downstream;
pub(crate) mod exchange;
pub(crate) mod fields;
mod interceptors;
pub(crate) mod minimum_rate;
mod response_phases;
pub(crate) mod serve;
mod subrequest;
mod target;

pub(crate) use self::client_side::ClientSide;
pub(crate) use self::subrequest::Subrequests;
