//! The operating system abstraction layer. No other crate names an operating system.
//!
//! `linux` and the portable fallback have the same functions. A missing capability is reported by
//! an error or a constant, and callers fall back to another method. With `--cfg portable`, Linux
//! uses the fallback, so that tests cover it.
//!
//! - Linux: `linux/`; fallbacks for other operating systems: `portable/`
//! - Atomic and private file writes: `private_files.rs`; whether a file has changed: `file_stamp.rs`
//! - Memory limits and cgroups: `memory_meter.rs`; errors of local shortages: `shortage.rs`
//! - Socket options and UDP I/O: `sockets.rs`, `datagrams/`

mod datagrams;
mod file_stamp;
mod memory_meter;
mod private_files;
mod shortage;
mod sockets;

#[cfg(all(target_os = "linux", not(portable)))]
#[path = "linux/mod.rs"]
mod own;

#[cfg(not(all(target_os = "linux", not(portable))))]
#[path = "portable/mod.rs"]
mod own;

pub use datagrams::{
    ReceivedDatagram, enable_destination_reporting, receive_datagram, send_datagram,
};
pub use file_stamp::{FileStamp, RECENT_CHANGE_WINDOW};
pub use memory_meter::{MemoryMeter, MemoryReading};
pub use own::files::{
    HAS_FILE_EVENTS, OPEN_FOR_STAT, has_exact_name, is_memory_backed, is_mount_point, open_beneath,
    open_file_path, read_from_page_cache,
};
pub use own::memory::{disable_huge_pages, resume_buffer_autotuning, shortest_round_trip};
pub use own::packets::{HAS_PACKET_STEERING, steer_packets};
pub use own::processes::{
    HAS_SUBREAPER, become_subreaper, describe_port_owner, find_process, invocation_path,
    is_sighup_ignored, list_processes, memory_usage, pid1_arguments, resource_usage,
};
pub use own::streams::{
    ACCEPT_INHERITS_OPTIONS, HAS_UNSENT_LIMIT, NO_SIGNAL, RECV_CLOEXEC, SEND_MORE, SOCKET_CLOEXEC,
    defer_handshake_ack, drop_incoming_packets, open_pipe, send_file, send_to_abstract_socket,
    set_pipe_capacity, set_receive_low_watermark, set_unsent_limit, splice_bytes, tcp_delivery,
    tcp_keepalive, tee_bytes,
};
pub use private_files::{
    create_private_directory, private_file_options, replace_file, sync_directory, write_synced,
};
pub use shortage::{identify_port_shortage, is_resource_exhaustion};
pub use sockets::{
    HAS_DUAL_STACK, SHARES_PORTS_SAFELY, TcpDelivery, allow_large_datagrams, enable_dual_stack,
    enlarge_receive_buffer, enlarge_send_buffer, interface_index, is_per_connection_error,
};

use nix::sys::signal::{SigSet, SigmaskHow};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the open file limit to the hard limit, as Go programs do. The default is usually 1,024,
/// and 128 for OpenBSD services.
pub fn raise_open_file_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // macOS reports no limit and accepts any value, but enforces `kern.maxfilesperproc`, which is
    // at least 10,240.
    let wanted = maximum.unwrap_or(if cfg!(target_os = "macos") { 10_240 } else { 1 << 20 });
    if current.is_some_and(|current| current < wanted) {
        // On failure the previous limit stays.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
    }
}

/// Returns the number of file descriptors that this process may open.
#[must_use]
pub fn open_file_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|it| it.try_into().ok()).unwrap_or(usize::MAX)
}

/// Returns `true` if this process may write to a directory, or create it.
#[must_use]
pub fn can_create_files_in(directory: &std::path::Path) -> bool {
    let directory = std::path::absolute(directory).unwrap_or_default();
    directory.ancestors().find(|path| path.exists()).is_some_and(|nearest| {
        nearest.is_dir() && rustix::fs::access(nearest, rustix::fs::Access::WRITE_OK).is_ok()
    })
}

/// Returns the signals that stop, reload or upgrade Ferrovia. A supervisor forwards them.
#[must_use]
pub fn control_signals() -> SigSet {
    use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
    [SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2].into_iter().collect()
}

/// Runs `spawn`, so that the threads that it starts never handle a control signal.
///
/// Use it for a thread that may outlive the server: `exec` would kill it inside the handler, and the
/// signal would be lost. Such a thread must start no process, which would inherit the mask.
pub fn spawn_without_control_signals<T>(spawn: impl FnOnce() -> T) -> T {
    let previous = control_signals().thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let spawned = spawn();
    let _ = previous.and_then(|mask| mask.thread_set_mask());
    spawned
}

/// Returns the effective user and group IDs.
#[must_use]
pub fn effective_uid_gid() -> (u32, u32) {
    let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
    (user.as_raw(), group.as_raw())
}

/// Makes all threads of this process run as another user and group. Needs root.
pub fn switch_user(uid: u32, gid: u32) -> std::io::Result<()> {
    // A user namespace may deny this call.
    #[cfg(not(target_os = "macos"))]
    let _ = nix::unistd::setgroups(&[]);
    nix::unistd::setgid(gid.into())?;
    Ok(nix::unistd::setuid(uid.into())?)
}

/// A process on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessInfo {
    pub pid: i32,
    pub name: String,
    pub parent_pid: i32,
    /// Whether it is a zombie: exited but not yet reaped. Some of its threads may still be running.
    pub is_zombie: bool,
}

/// The resource usage of this process, as far as the system reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ResourceUsage {
    pub open_files: Option<u64>,
    pub cpu_seconds: Option<f64>,
    pub virtual_bytes: Option<u64>,
    pub virtual_bytes_max: Option<u64>,
    pub resident_bytes: Option<u64>,
}

/// The memory usage and thread count of this process, as far as the system reports them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    pub resident_bytes: Option<u64>,
    pub resident_bytes_max: Option<u64>,
    pub thread_count: Option<u64>,
}
