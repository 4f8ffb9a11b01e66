//! QUIC towards clients (RFC 9000).
//!
//! quinn-proto knows the protocol, without sockets or a clock. Each worker has a socket and an [`Endpoint`] of its
//! own: all sockets have the same address, and the kernel chooses by a byte of the connection ID (`group.rs`). So a
//! connection stays on its worker, also when the client's address changes. It stays in its process, too, when another
//! one takes over (`forwarding.rs`). What streams mean is in [`crate::http3`].

mod connection_id;
mod endpoint;
mod forwarding;
mod group;
mod groups;
mod probe;
mod ready_list;
mod socket;
mod timers;
mod transport;

pub(crate) use self::endpoint::serve;
pub use self::group::Http3Sockets;
pub(crate) use self::group::{Group, SocketJob};
pub(crate) use self::groups::{Groups, Opened};
pub(crate) use self::ready_list::Link;
pub(crate) use self::transport::receive_window;
