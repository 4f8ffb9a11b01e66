//! What differs between operating systems. Everything else in this project names none.
//!
//! `linux` and `elsewhere` have the same functions. What a system cannot do says so with an error or a constant, and its
//! callers have another way. With `--cfg portable` Linux takes the ways of the others, so that tests run them.

mod datagrams;
mod sockets;

#[cfg(all(target_os = "linux", not(portable)))]
#[path = "linux/mod.rs"]
mod own;

#[cfg(not(all(target_os = "linux", not(portable))))]
#[path = "elsewhere/mod.rs"]
mod own;

pub use datagrams::{Received, receive_datagram, send_datagram, tell_destinations};
pub use own::files::{
    HAS_FILE_EVENTS, TO_LOOK_AT, has_name, is_mounted, open_beneath, read_at_hand,
};
pub use own::packets::{STEERS_PACKETS, steer_packets};
pub use own::processes::{
    ADOPTS_CHILDREN, adopt_children, arguments_of_first_process, holder_of_port, ignores_hangup,
    list_processes, memory, process, usage,
};
pub use own::streams::{
    ACCEPTED_HAVE_OPTIONS, LIMITS_UNSENT, MORE_FOLLOWS, NO_SIGNAL, RECEIVED_NOT_INHERITED,
    SOCKET_NOT_INHERITED, acknowledge_with_first_bytes, keep_alive_probes, limit_unsent,
    move_bytes, open_pipe, send_file, send_to_abstract_name,
};
pub use sockets::{
    HAS_DUAL_STACK, SHARES_PORTS_SAFELY, allow_long_datagrams, enlarge_receive_buffer,
    enlarge_send_buffer, is_about_one_connection, take_both_families,
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Lets this process open as many files as it may, as every program in Go does. Systems begin with 1,024, OpenBSD's
/// services with 128.
pub fn raise_open_files() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // macOS says that there is no limit and takes any number, but keeps to `kern.maxfilesperproc`, which is 10,240 or more.
    let wanted = maximum.unwrap_or(if cfg!(target_os = "macos") { 10_240 } else { 1 << 20 });
    if current.is_some_and(|current| current < wanted) {
        // If that is refused, the limit of before holds.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
    }
}

/// The numbers of the user and the group that this process has.
#[must_use]
pub fn user_and_group() -> (u32, u32) {
    let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
    (user.as_raw(), group.as_raw())
}

/// A process of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    pub id: i32,
    pub name: String,
    pub parent: i32,
    /// It has ended, though its last threads may not have, and its parent has not asked for its end yet.
    pub has_ended: bool,
}

/// What this process uses, as far as the system tells.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    pub open_files: Option<u64>,
    pub processor_seconds: Option<f64>,
    pub virtual_bytes: Option<u64>,
    pub virtual_bytes_max: Option<u64>,
    pub resident_bytes: Option<u64>,
}

/// Memory and threads of this process, as far as the system tells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    pub resident_bytes: Option<u64>,
    pub resident_bytes_max: Option<u64>,
    pub threads: Option<u64>,
}
