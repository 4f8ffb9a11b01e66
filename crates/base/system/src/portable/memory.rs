//! Other systems have none of Linux's controls of memory.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

/// Does nothing.
pub fn disable_huge_pages() {}

/// Not supported.
///
/// # Errors
/// Always.
pub fn resume_buffer_autotuning(_socket: &impl AsFd) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Not supported.
///
/// # Errors
/// Always.
pub fn shortest_round_trip(_socket: &impl AsFd) -> io::Result<Duration> {
    Err(io::ErrorKind::Unsupported.into())
}
