//! Controls of the kernel's use of memory on Linux.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};

/// Turns transparent huge pages off for this process. With them, the first byte of each thread's
/// stack and heap takes 2 MiB, and freed memory rarely returns to the system.
pub fn disable_huge_pages() {
    // A sandbox may deny this call.
    let _ = nix::sys::prctl::set_thp_disable(true);
}

/// Lets the kernel size a socket's buffers again, after a size was set.
///
/// # Errors
/// Before Linux 5.14.
pub fn resume_buffer_autotuning(socket: &impl AsFd) -> io::Result<()> {
    const SO_BUF_LOCK: libc::c_int = 72;
    sockopt_impl!(BufferLock, SetOnly, libc::SOL_SOCKET, SO_BUF_LOCK, usize);

    Ok(nix::sys::socket::setsockopt(socket, BufferLock, &0)?)
}

/// Returns a connection's round-trip time without queueing.
///
/// # Errors
/// If it is not a TCP socket, or before Linux 5.
pub fn shortest_round_trip(socket: &impl AsFd) -> io::Result<Duration> {
    // `struct tcp_info`, up to `tcpi_min_rtt`.
    sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u32; 38]);

    if super::streams::is_before_linux_5() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let [.., min_rtt] = nix::sys::socket::getsockopt(socket, TcpInfo)?;
    Ok(Duration::from_micros(min_rtt.into()))
}
