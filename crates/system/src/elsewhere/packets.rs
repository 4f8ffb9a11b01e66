//! Which of the sockets of one address gets a packet.

use std::io;
use std::os::fd::AsFd;

/// Whether several sockets of one address each get the packets of their connections. Elsewhere the last one gets all, or
/// the client's address decides, which changes: one socket is right everywhere.
pub const STEERS_PACKETS: bool = false;
/// Whether a new socket takes datagrams of every length.
pub(crate) const HAS_ROOM_FOR_DATAGRAMS: bool = false;

/// There is one socket.
///
/// # Errors
/// None.
pub fn steer_packets(_: impl AsFd, _: u32) -> io::Result<()> {
    Ok(())
}
