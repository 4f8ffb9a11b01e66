//! Middlewares that call external services, with real sockets on both sides.

mod bandwidth;
mod close_without_response;
mod forward_auth;
mod framing_headers;
mod limits;
mod redis;
