//! hot path
//!
//! Copies in the kernel of the bodies that a worker sends again and again, such as static files.
//!
//! A write allocates and fills new pages for each response. A copy is a pipe without a write end, so
//! its bytes cannot change, unlike those of a file. `tee` and `splice` give the socket references to
//! its pages. `sendfile` from a memfd would look up each page first, which costs half of the gain.

use std::cell::RefCell;
use std::fs::File;
use std::ops::RangeInclusive;
use std::os::fd::OwnedFd;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use foldhash::HashMap;
use tokio::io::Interest;
use tokio::net::TcpStream;
use util::memory_pressure::MemoryPressure;

use super::{BufferedSocket, is_reserved_descriptor, were_descriptors_short};

/// A shorter body is cheaper to write together with its head. No longer static file is cached.
const BODY_BYTES: RangeInclusive<usize> = 64 << 10..=128 << 10;
/// A copy costs about as much as this many responses save. They must fall between two sweeps.
const USES_MIN: u32 = 8;
/// Maximum bodies whose uses a worker counts.
const BODIES_MAX: usize = 1024;
/// Maximum pipes of all workers. They take a quarter of what Linux allows a user by default.
const PIPES_MAX: usize = 128;
/// A low descriptor limit allows only one pipe per this many descriptors.
const DESCRIPTORS_PER_PIPE: usize = 128;

static PIPE_COUNT: AtomicUsize = AtomicUsize::new(0);

/// A worker's copies.
#[derive(Default)]
pub(crate) struct BodyCopies(RefCell<State>);

#[derive(Default)]
struct State {
    bodies: HashMap<BodyLocation, Popularity>,
    /// Present if there is a copy.
    transit: Option<Transit>,
}

/// The address and length of a body.
type BodyLocation = (usize, usize);

#[derive(Default)]
struct Popularity {
    uses_since_sweep: u32,
    copy: Option<BodyCopy>,
}

struct BodyCopy {
    pipe: CountedPipe,
    /// While this lives, its location holds no other bytes.
    original: Bytes,
}

/// The pipe between a copy and a socket. It is empty between responses.
struct Transit {
    pipe: CountedPipe,
    writer: OwnedFd,
    /// `/dev/null`, which takes what a socket has left.
    sink: File,
}

/// The read end of a pipe that counts toward [`PIPES_MAX`].
struct CountedPipe {
    reader: OwnedFd,
}

impl BodyCopies {
    /// Returns `true` if a body is of the right length, and something else keeps it.
    #[inline]
    pub(crate) fn is_candidate(body: &Bytes) -> bool {
        BODY_BYTES.contains(&body.len()) && !body.is_unique()
    }

    /// Counts a use of a candidate. If it is popular, sends the queued head and as much of the body
    /// as the socket takes. Returns that length. The caller writes the rest, and so sees any error.
    #[inline(never)]
    pub(crate) fn try_send(&self, socket: &mut BufferedSocket, body: &Bytes) -> usize {
        let State { bodies, transit } = &mut *self.0.borrow_mut();
        let location = (body.as_ptr().addr(), body.len());
        let has_room = bodies.len() < BODIES_MAX || bodies.contains_key(&location);
        if !socket.stream.is_cleartext() || !has_room {
            return 0;
        }
        let popularity = bodies.entry(location).or_default();
        popularity.uses_since_sweep = popularity.uses_since_sweep.saturating_add(1);
        // After a failure, the next attempt waits for a sweep.
        if popularity.copy.is_none() && popularity.uses_since_sweep == USES_MIN {
            *transit = transit.take().or_else(Transit::open);
            popularity.copy = transit.as_ref().and_then(|_| BodyCopy::create(body));
        }
        let (Some(copy), Some(route)) = (&popularity.copy, &*transit) else { return 0 };
        if !socket.write_head_corked() {
            return 0;
        }
        let Sent { length, is_transit_empty } = route.send(copy, socket.stream.tcp());
        if !is_transit_empty {
            // Another client would get these bytes.
            bodies.clear();
            *transit = None;
        }
        length
    }

    pub(crate) fn is_empty(&self) -> bool {
        let state = self.0.borrow();
        state.bodies.is_empty() && state.transit.is_none()
    }

    /// Closes the copies that were not used since the last call. Called about every second.
    pub(crate) fn sweep(&self) {
        let State { bodies, transit } = &mut *self.0.borrow_mut();
        bodies.retain(|_, popularity| {
            let was_used = std::mem::take(&mut popularity.uses_since_sweep) > 0;
            was_used && popularity.copy.is_some()
        });
        if bodies.is_empty() {
            *transit = None;
        }
    }

    /// Closes all copies if descriptors or memory are short.
    pub(crate) fn close_in_shortage(&self) {
        if is_shortage() {
            self.0.take();
        }
    }
}

impl BodyCopy {
    #[cold]
    fn create(body: &Bytes) -> Option<Self> {
        let (pipe, writer) = CountedPipe::open()?;
        let is_whole = rustix::io::write(writer, body) == Ok(body.len());
        is_whole.then(|| Self { pipe, original: body.clone() })
    }
}

struct Sent {
    length: usize,
    is_transit_empty: bool,
}

impl Transit {
    #[cold]
    fn open() -> Option<Self> {
        let (pipe, writer) = CountedPipe::open()?;
        Some(Self { pipe, writer, sink: File::options().write(true).open("/dev/null").ok()? })
    }

    fn send(&self, copy: &BodyCopy, socket: &TcpStream) -> Sent {
        let reader = &self.pipe.reader;
        let queued = system::tee_bytes(&copy.pipe.reader, &self.writer, copy.original.len());
        let Ok(queued) = queued else { return Sent { length: 0, is_transit_empty: true } };
        let send = || system::splice_bytes(reader, socket, queued);
        let length = socket.try_io(Interest::WRITABLE, send).unwrap_or(0);
        let rest = queued - length;
        let discard = || system::splice_bytes(reader, &self.sink, rest);
        Sent { length, is_transit_empty: rest == 0 || discard().is_ok_and(|count| count == rest) }
    }
}

impl CountedPipe {
    /// Also returns the write end. Returns `None` at a limit, or if the system has no such pipes.
    fn open() -> Option<(Self, OwnedFd)> {
        let count_max = PIPES_MAX.min(system::open_file_limit() / DESCRIPTORS_PER_PIPE);
        if is_shortage() || PIPE_COUNT.load(Relaxed) >= count_max {
            return None;
        }
        let (reader, writer) = system::open_pipe().ok()?;
        system::set_pipe_capacity(&writer, *BODY_BYTES.end()).ok()?;
        // Another worker may have taken the last place meanwhile.
        let is_within_limit = PIPE_COUNT.fetch_add(1, Relaxed) < count_max;
        let pipe = Self { reader };
        (is_within_limit && !is_reserved_descriptor(&writer)).then_some((pipe, writer))
    }
}

impl Drop for CountedPipe {
    fn drop(&mut self) {
        PIPE_COUNT.fetch_sub(1, Relaxed);
    }
}

fn is_shortage() -> bool {
    were_descriptors_short() || MemoryPressure::ShrinkCaches.is_reached()
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read};
    use std::net::TcpListener;

    use bytes::BytesMut;

    use super::*;
    use crate::net::Socket;

    /// Returns a connection whose kernel buffers take about `capacity` bytes, and its client.
    async fn connect(capacity: usize) -> io::Result<(BufferedSocket, std::net::TcpStream)> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        socket2::SockRef::from(&listener).set_recv_buffer_size(capacity / 2)?;
        let stream = TcpStream::connect(listener.local_addr()?).await?;
        socket2::SockRef::from(&stream).set_send_buffer_size(capacity / 2)?;
        stream.writable().await?;
        Ok((BufferedSocket::new(Socket::Plain(stream), BytesMut::new()), listener.accept()?.0))
    }

    /// Offers a body to a new client. Returns how much of it was sent, after checking those bytes.
    async fn send(copies: &BodyCopies, body: &Bytes, capacity: usize) -> io::Result<usize> {
        let (mut socket, mut client) = connect(capacity).await?;
        socket.write_buffer.extend_from_slice(b"head");
        let length = copies.try_send(&mut socket, body);
        drop(socket);
        let mut received = Vec::new();
        client.read_to_end(&mut received)?;
        assert!(length == 0 || received == [b"head", &body[..length]].concat());
        Ok(length)
    }

    fn random_body(seed: u64) -> Bytes {
        let mut random = fastrand::Rng::with_seed(seed);
        std::iter::repeat_with(|| random.u8(..)).take(*BODY_BYTES.end()).collect()
    }

    /// Returns `false` if the system has no pipes for copies.
    async fn make_popular(copies: &BodyCopies, body: &Bytes) -> io::Result<bool> {
        for _ in 1..USES_MIN {
            assert_eq!(send(copies, body, LARGE).await?, 0);
        }
        let is_copied = send(copies, body, LARGE).await? > 0;
        assert_eq!(is_copied, system::open_pipe().is_ok());
        Ok(is_copied)
    }

    const SMALL: usize = 16 << 10;
    const LARGE: usize = 400 << 10;

    #[tokio::test]
    async fn rest_that_one_client_does_not_take_never_reaches_the_next() -> io::Result<()> {
        let (copies, first, second) = (BodyCopies::default(), random_body(1), random_body(2));
        if make_popular(&copies, &first).await? && make_popular(&copies, &second).await? {
            assert!((1..first.len()).contains(&send(&copies, &first, SMALL).await?));
            assert_eq!(send(&copies, &second, LARGE).await?, second.len());
            assert_eq!(send(&copies, &first, LARGE).await?, first.len());
        }
        Ok(())
    }

    #[tokio::test]
    async fn unused_copy_is_closed_and_releases_its_body() -> io::Result<()> {
        let (copies, body) = (BodyCopies::default(), random_body(1));
        if make_popular(&copies, &body).await? {
            copies.sweep();
            assert!(!body.is_unique() && !copies.is_empty());
            copies.sweep();
            assert!(body.is_unique() && copies.is_empty());
        }
        Ok(())
    }
}
