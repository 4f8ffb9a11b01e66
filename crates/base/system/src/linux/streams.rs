//! Stream socket options and zero-copy I/O on Linux.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::LazyLock;
use std::time::Duration;

use rustix::net::{RecvFlags, SendFlags, SocketFlags};
use rustix::pipe::{PipeFlags, SpliceFlags, pipe_with};
use socket2::{Socket, TcpKeepalive};

/// Whether an accepted socket inherits its listener's options.
pub const ACCEPT_INHERITS_OPTIONS: bool = true;
/// Whether [`set_unsent_limit`] has an effect.
pub const HAS_UNSENT_LIMIT: bool = true;

/// Flags for passing sockets to another process.
pub const NO_SIGNAL: SendFlags = SendFlags::NOSIGNAL;
pub const RECV_CLOEXEC: RecvFlags = RecvFlags::CMSG_CLOEXEC;
pub const SOCKET_CLOEXEC: SocketFlags = SocketFlags::CLOEXEC;

/// Corks the socket until the next send or the close, so that the data shares a packet.
pub const SEND_MORE: SendFlags = SendFlags::MORE.union(SendFlags::NOSIGNAL);

/// Delays the handshake's final ACK by up to 200 ms, so that it is sent with the first data. Call
/// before `connect`.
///
/// # Errors
/// If the system call fails.
pub fn defer_handshake_ack(socket: &Socket) -> io::Result<()> {
    socket.set_tcp_quickack(false)
}

/// Limits the unsent bytes that the kernel buffers for a connection.
///
/// # Errors
/// If the system call fails.
#[inline]
pub fn set_unsent_limit(socket: &Socket, bytes: u32) -> io::Result<()> {
    socket.set_tcp_notsent_lowat(bytes)
}

pub(super) fn is_before_linux_5() -> bool {
    static IS_OLD_KERNEL: LazyLock<bool> = LazyLock::new(|| {
        matches!(rustix::system::uname().release().to_bytes(), [b'0'..=b'4', b'.', ..])
    });
    *IS_OLD_KERNEL
}

/// Sets how many bytes make a TCP socket readable.
///
/// # Errors
/// If the system call fails, or before Linux 5, where lowering it may not wake the reader.
pub fn set_receive_low_watermark(socket: &impl AsFd, bytes: usize) -> io::Result<()> {
    use nix::{libc, setsockopt_impl, sockopt_impl};

    sockopt_impl!(ReceiveLowWatermark, SetOnly, libc::SOL_SOCKET, libc::SO_RCVLOWAT, usize);
    if is_before_linux_5() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    Ok(nix::sys::socket::setsockopt(socket, ReceiveLowWatermark, &bytes)?)
}

/// Returns TCP keep-alive settings with `interval` as both idle time and probe interval.
#[must_use]
pub fn tcp_keepalive(interval: Duration) -> TcpKeepalive {
    TcpKeepalive::new().with_time(interval).with_interval(interval)
}

/// Makes a socket drop or accept all packets. Tests use it to simulate a power loss.
///
/// # Errors
/// If the system call fails.
pub fn drop_incoming_packets(socket: &impl AsFd, drops: bool) -> io::Result<()> {
    /// `BPF_RET | BPF_K`, whose constant is the number of bytes to keep.
    const RETURN: u16 = 6;
    let filter = socket2::SockFilter::new(RETURN, 0, 0, if drops { 0 } else { u32::MAX });
    socket2::SockRef::from(socket).attach_filter(&[filter])
}

/// QEMU's user mode, with which Docker runs foreign images, cuts every TCP option to an `int`.
fn are_tcp_options_cut() -> bool {
    static ARE_CUT: LazyLock<bool> = LazyLock::new(|| {
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None);
        socket.and_then(|it| it.tcp_congestion()).is_ok_and(|name| name.len() <= size_of::<i32>())
    });
    *ARE_CUT
}

/// Reads the delivery state from `TCP_INFO`.
///
/// # Errors
/// If it is not a TCP socket, or under an emulator that lacks the option.
pub fn tcp_delivery(socket: &impl AsFd) -> io::Result<crate::TcpDelivery> {
    use nix::{getsockopt_impl, libc, sockopt_impl};
    // The start of `struct tcp_info`. Its length depends on the kernel, which truncates it.
    sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u32; 18]);
    const TCP_CA_LOSS: u8 = 4;

    // `nix` panics on a short value.
    if are_tcp_options_cut() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let words = nix::sys::socket::getsockopt(socket, TcpInfo)?;
    let [_state, ca_state, retransmits, probes] = words[0].to_ne_bytes();
    let [backoff, ..] = words[1].to_ne_bytes();
    let (unacked, last_data_sent, last_ack_recv, rtt) = (words[6], words[11], words[14], words[17]);
    // Retransmissions into a window that the peer has closed are not counted, and it answers them.
    let is_answering =
        ca_state == TCP_CA_LOSS && retransmits == 0 && last_ack_recv <= last_data_sent;
    Ok(crate::TcpDelivery {
        is_unacknowledged: unacked > 0 && !is_answering || probes >= 2,
        is_retransmitting: retransmits > 0,
        is_window_closed: backoff > 0 && probes == 0 && (unacked == 0 || is_answering),
        unanswered_probes: probes,
        last_acknowledgment_age: Duration::from_millis(last_ack_recv.into()),
        round_trip_time: Duration::from_micros(rtt.into()),
    })
}

/// Sends part of a file with `sendfile`, and advances `offset`.
///
/// # Errors
/// If the system call fails.
#[inline]
pub fn send_file(
    socket: impl AsFd,
    file: &File,
    offset: &mut u64,
    length: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(socket, file, Some(offset), length)?)
}

/// Opens a pipe for [`splice_bytes`]. Returns the read end and the write end.
///
/// # Errors
/// If the system call fails.
pub fn open_pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?)
}

/// Splices bytes between a socket and a pipe, without blocking.
///
/// # Errors
/// If the system call fails.
#[inline]
pub fn splice_bytes(from: impl AsFd, to: impl AsFd, limit: usize) -> io::Result<usize> {
    let flags = SpliceFlags::MOVE | SpliceFlags::NONBLOCK;
    Ok(rustix::pipe::splice(from, None, to, None, limit, flags)?)
}

/// Lets a pipe hold at least this many bytes.
///
/// # Errors
/// If the system call fails, as when the user's pipes exceed `fs.pipe-user-pages-soft`.
pub fn set_pipe_capacity(pipe: impl AsFd, bytes: usize) -> io::Result<()> {
    Ok(rustix::pipe::fcntl_setpipe_size(pipe, bytes).map(drop)?)
}

/// Appends the first bytes of a pipe to another, without consuming or copying them, or blocking.
///
/// # Errors
/// If the system call fails.
#[inline]
pub fn tee_bytes(from: impl AsFd, to: impl AsFd, limit: usize) -> io::Result<usize> {
    Ok(rustix::pipe::tee(from, to, limit, SpliceFlags::NONBLOCK)?)
}

/// Sends a datagram to a Unix socket in the abstract namespace.
///
/// # Errors
/// If the system call fails.
pub fn send_to_abstract_socket(name: &str, message: &[u8]) -> io::Result<()> {
    let address = SocketAddr::from_abstract_name(name)?;
    UnixDatagram::unbound()?.send_to_addr(message, &address).map(|_| ())
}
