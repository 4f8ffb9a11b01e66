//! Errors that mean a lack of local resources, and say nothing about a peer.

use std::io;
use std::net::SocketAddr;

use rustix::io::Errno;
use socket2::{Domain, Socket, Type};

/// Returns `true` if the error means that no file descriptor or no memory is left.
#[must_use]
pub fn is_resource_exhaustion(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::MFILE | Errno::NFILE | Errno::NOBUFS | Errno::NOMEM))
}

/// Gives the error of a TCP `connect` the kind `AddrInUse` if no local port was free.
///
/// `EADDRNOTAVAIL` also means that this host has no source address for the peer, as for `::1`
/// without IPv6. Only then does a UDP socket fail too. Connecting one sends nothing.
#[must_use]
pub fn identify_port_shortage(error: io::Error, peer: SocketAddr) -> io::Error {
    let has_source_address = || {
        let socket = Socket::new(Domain::for_address(peer), Type::DGRAM, None);
        let connected = socket.and_then(|socket| socket.connect(&peer.into()));
        !connected.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    };
    if error.kind() == io::ErrorKind::AddrNotAvailable && has_source_address() {
        return io::Error::new(io::ErrorKind::AddrInUse, "no local port is free");
    }
    error
}
