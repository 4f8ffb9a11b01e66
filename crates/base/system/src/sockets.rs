//! Socket options whose limits differ between systems.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;

use socket2::SockRef;

/// Whether the peer of a TCP connection acknowledges what it is sent.
#[derive(Clone, Copy, Debug)]
pub struct TcpDelivery {
    /// The last data, or two probes in a row, got no acknowledgment yet. A peer that only has a
    /// full receive window does acknowledge.
    pub is_unacknowledged: bool,
    /// Nothing new was acknowledged since a retransmission timeout. A peer that can send but not
    /// receive keeps repeating its last acknowledgment.
    pub is_retransmitting: bool,
    /// The peer's receive window is full, and it has answered the last window probe. The kernel
    /// sends those at growing intervals, and no keepalives meanwhile.
    pub is_window_closed: bool,
    /// Keepalives or window probes in a row.
    pub unanswered_probes: u8,
    pub last_acknowledgment_age: std::time::Duration,
    pub round_trip_time: std::time::Duration,
}

/// Whether a socket bound to `[::]` can also accept IPv4. OpenBSD does not allow it (ip6(4),
/// `IPV6_V6ONLY`).
pub const HAS_DUAL_STACK: bool = !cfg!(target_os = "openbsd");

/// Whether only the same user can bind to a shared port. On macOS any user can, if both sockets use
/// the wildcard address (`in_pcbbind`).
pub const SHARES_PORTS_SAFELY: bool = !cfg!(target_os = "macos");

/// Returns `true` if an `accept` error affects only one connection, so that it can be retried
/// immediately.
#[must_use]
pub fn is_per_connection_error(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted, InvalidInput};
    match error.kind() {
        ConnectionAborted | ConnectionReset | Interrupted => true,
        // macOS accepts a connection that was reset in the backlog, but returns no address
        // (`tcp6_usr_accept`).
        InvalidInput => error.raw_os_error().is_none(),
        _ => false,
    }
}

/// Enables dual-stack mode, where supported, on a socket to be bound to `[::]`. FreeBSD defaults to
/// IPv6 only.
///
/// # Errors
/// If the system call fails.
pub fn enable_dual_stack(socket: &impl AsFd, address: SocketAddr) -> io::Result<()> {
    let is_everywhere = address.is_ipv6() && address.ip().is_unspecified();
    if HAS_DUAL_STACK && is_everywhere { SockRef::from(socket).set_only_v6(false) } else { Ok(()) }
}

/// Returns the index of the network interface with this name.
#[must_use]
pub fn interface_index(name: &str) -> Option<u32> {
    nix::net::if_::if_nametoindex(name).ok()
}

/// Sets the receive buffer to `bytes`, or as close as the system allows.
pub fn enlarge_receive_buffer(socket: &impl AsFd, bytes: usize) {
    set_largest_buffer_size(bytes, |bytes| SockRef::from(socket).set_recv_buffer_size(bytes));
}

/// Sets the send buffer to `bytes`, or as close as the system allows.
pub fn enlarge_send_buffer(socket: &impl AsFd, bytes: usize) {
    set_largest_buffer_size(bytes, |bytes| SockRef::from(socket).set_send_buffer_size(bytes));
}

/// Enlarges the buffers to fit datagrams of any size. On the BSDs and macOS a datagram cannot
/// exceed the send buffer, by default 9,216 bytes for UDP and 2,048 for Unix sockets.
pub fn allow_large_datagrams(socket: &impl AsFd) {
    if !crate::own::packets::BUFFERS_FIT_ANY_DATAGRAM {
        enlarge_send_buffer(socket, DATAGRAM_BYTES_MAX);
        enlarge_receive_buffer(socket, 2 * DATAGRAM_BYTES_MAX);
    }
}

/// Halves the size until it is accepted. Linux clamps it, but other systems reject sizes above
/// their limit (`sbreserve`), 2 MiB or less.
fn set_largest_buffer_size(mut bytes: usize, mut set: impl FnMut(usize) -> io::Result<()>) {
    while bytes >= DATAGRAM_BYTES_MAX && set(bytes).is_err() {
        bytes /= 2;
    }
}

const DATAGRAM_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn aborted_connection_is_not_a_listener_error() {
        assert!(is_per_connection_error(&Errno::CONNABORTED.into()));
        assert!(is_per_connection_error(&io::ErrorKind::InvalidInput.into()));
        for lasting in [Errno::INVAL, Errno::MFILE, Errno::AGAIN] {
            assert!(!is_per_connection_error(&lasting.into()), "{lasting}");
        }
    }

    #[test]
    fn socket_buffer_size_is_reduced_until_accepted() {
        let check = |allowed: usize, expected: Option<usize>| {
            let mut given = None;
            set_largest_buffer_size(4 << 20, |bytes| {
                given = Some(bytes).filter(|bytes| *bytes <= allowed);
                given.map(drop).ok_or_else(|| io::ErrorKind::OutOfMemory.into())
            });
            assert_eq!(given, expected);
        };
        check(8 << 20, Some(4 << 20));
        check(1_864_135, Some(1 << 20));
        check(0, None);
    }
}
