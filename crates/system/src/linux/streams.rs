//! Sockets of connections, and bytes that the kernel moves.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::net::{RecvFlags, SendFlags, SocketFlags};
use rustix::pipe::{PipeFlags, SpliceFlags, pipe_with};
use socket2::{Socket, TcpKeepalive};

/// Whether an accepted connection has the options of its listener.
pub const ACCEPTED_HAVE_OPTIONS: bool = true;
/// Whether [`limit_unsent`] has an effect.
pub const LIMITS_UNSENT: bool = true;

/// Flags for sockets that are passed on to another process.
pub const NO_SIGNAL: SendFlags = SendFlags::NOSIGNAL;
pub const RECEIVED_NOT_INHERITED: RecvFlags = RecvFlags::CMSG_CLOEXEC;
pub const SOCKET_NOT_INHERITED: SocketFlags = SocketFlags::CLOEXEC;

/// Has bytes wait for what is sent next, or for the end, so that they share a packet.
pub const MORE_FOLLOWS: SendFlags = SendFlags::MORE.union(SendFlags::NOSIGNAL);

/// Has the last packet of a handshake wait for the first bytes, for up to 200 ms. Must come before `connect`.
///
/// # Errors
/// Those of the system.
pub fn acknowledge_with_first_bytes(socket: &Socket) -> io::Result<()> {
    socket.set_tcp_quickack(false)
}

/// Limits what the kernel takes of a connection and has not sent yet.
///
/// # Errors
/// Those of the system.
#[inline]
pub fn limit_unsent(socket: &Socket, bytes: u32) -> io::Result<()> {
    socket.set_tcp_notsent_lowat(bytes)
}

/// Probes of a silent connection, after such a time and with it between them.
#[must_use]
pub fn keep_alive_probes(interval: Duration) -> TcpKeepalive {
    TcpKeepalive::new().with_time(interval).with_interval(interval)
}

/// Has the kernel send a part of a file, and moves the offset on.
///
/// # Errors
/// Those of the system.
#[inline]
pub fn send_file(
    socket: impl AsFd,
    file: &File,
    offset: &mut u64,
    length: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(socket, file, Some(offset), length)?)
}

/// Opens a pipe for [`move_bytes`]: the end to read from, and the end to write to.
///
/// # Errors
/// Those of the system.
pub fn open_pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?)
}

/// Has the kernel move bytes between a socket and a pipe. Does not wait.
///
/// # Errors
/// Those of the system.
#[inline]
pub fn move_bytes(from: impl AsFd, to: impl AsFd, limit: usize) -> io::Result<usize> {
    let flags = SpliceFlags::MOVE | SpliceFlags::NONBLOCK;
    Ok(rustix::pipe::splice(from, None, to, None, limit, flags)?)
}

/// Sends a message to a socket that has a name and no file.
///
/// # Errors
/// Those of the system.
pub fn send_to_abstract_name(name: &str, message: &[u8]) -> io::Result<()> {
    let address = SocketAddr::from_abstract_name(name)?;
    UnixDatagram::unbound()?.send_to_addr(message, &address).map(|_| ())
}
