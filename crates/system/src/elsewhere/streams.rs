//! Sockets of connections. No kernel call moves bytes between them in the same way everywhere, so callers read and write.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::net::{RecvFlags, SendFlags, SocketFlags};
use socket2::{Socket, TcpKeepalive};

/// Whether an accepted connection has the options of its listener: systems differ, so it gets them again.
pub const ACCEPTED_HAVE_OPTIONS: bool = false;
/// Whether [`limit_unsent`] has an effect.
pub const LIMITS_UNSENT: bool = false;

/// Flags for sockets that are passed on to another process. macOS has none, and no process takes over here.
pub const NO_SIGNAL: SendFlags = SendFlags::empty();
pub const RECEIVED_NOT_INHERITED: RecvFlags = RecvFlags::empty();
pub const SOCKET_NOT_INHERITED: SocketFlags = SocketFlags::empty();

/// Bytes are sent at once, whatever follows.
pub const MORE_FOLLOWS: SendFlags = SendFlags::empty();

/// The handshake ends with a packet of its own.
///
/// # Errors
/// None.
pub fn acknowledge_with_first_bytes(_: &Socket) -> io::Result<()> {
    Ok(())
}

/// The kernel's own limit counts.
///
/// # Errors
/// None.
#[inline]
pub fn limit_unsent(_: &Socket, _: u32) -> io::Result<()> {
    Ok(())
}

/// Probes of a silent connection. OpenBSD has one interval for all connections (`net.inet.tcp.keepidle`).
#[must_use]
pub fn keep_alive_probes(interval: Duration) -> TcpKeepalive {
    let probes = TcpKeepalive::new().with_time(interval);
    #[cfg(not(target_os = "openbsd"))]
    let probes = probes.with_interval(interval);
    probes
}

/// Callers read the file.
///
/// # Errors
/// Always.
pub fn send_file(_: impl AsFd, _: &File, _: &mut u64, _: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// There are no pipes for connections.
///
/// # Errors
/// Always.
pub fn open_pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    Err(io::ErrorKind::Unsupported.into())
}

/// # Errors
/// Always.
pub fn move_bytes(_: impl AsFd, _: impl AsFd, _: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Only Linux has such names.
///
/// # Errors
/// Always.
pub fn send_to_abstract_name(_: &str, _: &[u8]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
