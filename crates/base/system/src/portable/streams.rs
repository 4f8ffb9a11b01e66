//! Portable stream socket operations. There is no portable zero-copy call, so callers read and
//! write.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::net::{RecvFlags, SendFlags, SocketFlags};
use socket2::{Socket, TcpKeepalive};

/// Whether an accepted socket inherits its listener's options. Systems differ, so they are set
/// again.
pub const ACCEPT_INHERITS_OPTIONS: bool = false;
/// Whether [`set_unsent_limit`] has an effect.
pub const HAS_UNSENT_LIMIT: bool = false;

/// Flags for passing sockets to another process. macOS has none, and binary upgrades are not
/// supported here.
pub const NO_SIGNAL: SendFlags = SendFlags::empty();
pub const RECV_CLOEXEC: RecvFlags = RecvFlags::empty();
pub const SOCKET_CLOEXEC: SocketFlags = SocketFlags::empty();

/// No corking: bytes are sent immediately.
pub const SEND_MORE: SendFlags = SendFlags::empty();

/// Does nothing: the handshake's final ACK is sent separately.
///
/// # Errors
/// Never.
pub fn defer_handshake_ack(_: &Socket) -> io::Result<()> {
    Ok(())
}

/// Does nothing: the kernel's own limit applies.
///
/// # Errors
/// Never.
#[inline]
pub fn set_unsent_limit(_: &Socket, _: u32) -> io::Result<()> {
    Ok(())
}

/// Not supported: lowering it does not wake the reader.
///
/// # Errors
/// Always.
pub fn set_receive_low_watermark(_: &impl AsFd, _: usize) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the TCP keep-alive settings. OpenBSD has one system-wide interval
/// (`net.inet.tcp.keepidle`).
#[must_use]
pub fn tcp_keepalive(interval: Duration) -> TcpKeepalive {
    let probes = TcpKeepalive::new().with_time(interval);
    #[cfg(not(target_os = "openbsd"))]
    let probes = probes.with_interval(interval);
    probes
}

/// Not supported. Tests that simulate a power loss are skipped.
///
/// # Errors
/// Always.
pub fn drop_incoming_packets(_: &impl AsFd, _: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Not supported. Callers rely on new connections to detect a silent peer.
///
/// # Errors
/// Always.
pub fn tcp_delivery(_: &impl AsFd) -> io::Result<crate::TcpDelivery> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Not supported. Callers read the file instead.
///
/// # Errors
/// Always.
pub fn send_file(_: impl AsFd, _: &File, _: &mut u64, _: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Not supported: there is no `splice`.
///
/// # Errors
/// Always.
pub fn open_pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    Err(io::ErrorKind::Unsupported.into())
}

/// # Errors
/// Always.
pub fn splice_bytes(_: impl AsFd, _: impl AsFd, _: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// # Errors
/// Always.
pub fn set_pipe_capacity(_: impl AsFd, _: usize) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// # Errors
/// Always.
pub fn tee_bytes(_: impl AsFd, _: impl AsFd, _: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Not supported: only Linux has abstract socket names.
///
/// # Errors
/// Always.
pub fn send_to_abstract_socket(_: &str, _: &[u8]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
