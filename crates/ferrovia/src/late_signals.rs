//! Signals that come while this process becomes the [`keeper`](crate::keeper).
//!
//! The thread that calls `exec` blocks them, so they wait for the next program. But any other thread may take one until it
//! has ended, and what that thread has noted in memory is lost. So each signal also writes a byte to a socket, which the
//! keeper gets.

use std::io;
use std::os::unix::net::UnixStream;

use rustix::net::{RecvFlags, recv};
use rustix::process::{Signal, getpid, kill_process};

use crate::descriptors::Named;
use crate::keeper::forwarded;

/// A socket for each signal that is passed on. It has bytes if the signal came.
pub(crate) struct LateSignals(Vec<Named>);

impl LateSignals {
    /// Notes the signals that come from now on.
    pub(crate) fn record() -> io::Result<Self> {
        let record = |number: i32| {
            let (reading, writing) = UnixStream::pair()?;
            signal_hook::low_level::pipe::register(number, writing)?;
            Ok((format!("{PREFIX}{number}"), reading.into()))
        };
        forwarded().iter().map(|it| record(it as i32)).collect::<io::Result<_>>().map(Self)
    }

    /// Forgets a signal that is passed on in another way.
    pub(crate) fn forget(&self, signal: Signal) {
        self.0.iter().filter(|it| signal_of(it) == Some(signal)).for_each(|it| _ = take(it));
    }

    pub(crate) fn sockets(&self) -> &[Named] {
        &self.0
    }

    /// Takes these sockets out of others that came, and sends this process the signals that they have noted.
    pub(crate) fn raise(sockets: &mut Vec<Named>) {
        sockets.retain(|socket| {
            let Some(signal) = signal_of(socket) else { return true };
            if take(socket) {
                let _ = kill_process(getpid(), signal);
            }
            false
        });
    }
}

fn signal_of((name, _): &Named) -> Option<Signal> {
    Signal::from_named_raw(name.strip_prefix(PREFIX)?.parse().ok()?)
}

/// Tells whether the signal came since the last call.
fn take((_, socket): &Named) -> bool {
    recv(socket, &mut [0; 1024], RecvFlags::DONTWAIT).is_ok_and(|(length, _)| length > 0)
}

/// Before the signal's number in the name of its socket. No entry point is called so.
const PREFIX: &str = "\0signal ";
