//! Which of the sockets of one address gets a packet.

use std::io;
use std::os::fd::AsFd;

use nix::libc::{sock_filter, sock_fprog};
use nix::sys::socket::{setsockopt, sockopt};

/// Whether several sockets of one address each get the packets of their connections.
pub const STEERS_PACKETS: bool = true;
/// Whether a new socket takes datagrams of every length.
pub(crate) const HAS_ROOM_FOR_DATAGRAMS: bool = true;

/// Has the kernel choose by the first byte of the connection ID of QUIC. A client's first packets carry one that it has
/// drawn, and all go to the same socket for that. `first` is the first of the sockets; the choice holds for all.
///
/// # Errors
/// Those of the system.
pub fn steer_packets(first: impl AsFd, sockets: u32) -> io::Result<()> {
    let step = |code, jt, jf, k| sock_filter { code, jt, jf, k };
    let mut steps = [
        step(LOAD_BYTE, 0, 0, 0),
        // A long header has its version and the ID's length before the ID (RFC 9000, 17.2).
        step(JUMP_IF_SET, 0, 2, 0x80),
        step(LOAD_BYTE, 0, 0, 6),
        step(JUMP, 0, 0, 1),
        step(LOAD_BYTE, 0, 0, 1),
        step(REMAINDER, 0, 0, sockets),
        step(RETURN, 0, 0, 0),
    ];
    let program = sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    Ok(setsockopt(&first, sockopt::AttachReusePortCbpf, &program)?)
}

// Steps of a filter, as `linux/filter.h` composes them.
const LOAD_BYTE: u16 = 0x30;
const JUMP: u16 = 0x05;
const JUMP_IF_SET: u16 = 0x45;
const REMAINDER: u16 = 0x94;
const RETURN: u16 = 0x16;
