//! The QUIC server (RFC 9000).
//!
//! quinn-proto implements the protocol without sockets or a clock. Each worker has its own socket
//! and [`endpoint`]. All sockets share one address, and the kernel steers packets by a byte of the
//! connection ID (`socket_group.rs`), so a connection stays on its worker even if the client
//! migrates. It also stays in its process during a binary upgrade (`upgrade_forwarding.rs`).
//! Streams are interpreted in [`crate::http3`].

mod congestion;
mod connection_id;
mod endpoint;
mod liveness_probe;
pub(crate) mod ready_list;
mod small_packets;
mod socket;
pub(crate) mod socket_group;
mod socket_group_registry;
mod timers;
pub(crate) mod transport_parameters;
mod upgrade_forwarding;

pub(crate) use self::endpoint::serve;
pub use self::socket_group::Http3SocketHandover;
pub(crate) use self::socket_group_registry::{GroupRegistry, OpenedGroup};
