//! The identity of a listener.

use std::fmt;
use std::sync::Arc;

/// Identifies the sockets of an entry point for one transport: one per port.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListenerId {
    pub entry_point: Arc<str>,
    pub transport: ListenerProtocol,
}

/// The transport protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ListenerProtocol {
    Tcp,
    Udp,
}

impl fmt::Display for ListenerProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
        })
    }
}
