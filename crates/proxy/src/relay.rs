//! Connections that are passed on as they are: bytes both ways until both sides are done.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Buf;

use crate::clock::{Alarm, Clock};
use crate::net::{Pipe, Pipes, ReadSize, Wire};
use crate::observe::Transfer;

/// One direction's progress.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Open,
    /// The source is done; the end is still to be passed on.
    Ending,
    /// The source has failed; what came before is still to be passed on.
    Failing(io::ErrorKind),
    Ended,
}

/// How long one side has to finish after the other.
#[derive(Clone, Copy)]
pub(crate) enum Finish {
    /// As long as it likes, unless it is silent for [`SILENCE_MAX`]: who has gone altogether may never say so.
    Any,
    Within(Duration),
}

/// The longest silence of one side after the other has finished.
const SILENCE_MAX: Duration = Duration::from_secs(600);

/// One direction.
struct Direction<'a> {
    source: &'a RefCell<Wire>,
    sink: &'a RefCell<Wire>,
    carried: &'a Cell<u64>,
    flow: Flow,
    /// The last read filled its buffer: a larger one saves system calls.
    is_busy: bool,
    pipes: &'a Rc<Pipes>,
    /// While much is under way, the kernel moves it.
    pipe: Option<Pipe>,
}

/// Carries bytes both ways. The end of one direction is passed on, and the other may go on; a reset is passed on as
/// one, so that half a transfer does not look whole. No byte waits for another. Connections may be silent for as long
/// as both sides are there.
pub(crate) async fn relay(
    client: &RefCell<Wire>,
    server: &RefCell<Wire>,
    (clock, alarm, pipes): (&Clock, &Alarm, &Rc<Pipes>),
    transfer: &Transfer,
    finish: Finish,
) {
    let mut up = Direction::new(client, server, &transfer.received, pipes);
    let mut down = Direction::new(server, client, &transfer.sent, pipes);
    let mut finished_at = None;
    let mut is_downs_turn = false;
    alarm.set(None);
    poll_fn(|context| {
        let before = transfer.received.get() + transfer.sent.get();
        // The first can use all of the task's turn. `down` comes last in any case: what a server said before it
        // closed still arrives when `up` finds it closed.
        is_downs_turn = !is_downs_turn;
        let early = if is_downs_turn { down.poll(context) } else { Ok(()) };
        let up_result = up.poll(context);
        let down_result = early.and_then(|()| down.poll(context));
        // Once one side cannot be written to, the connection is of no use to the other.
        if up_result.is_err() || down_result.is_err() {
            for (direction, sink) in [(&up, server), (&down, client)] {
                if direction.flow != Flow::Ended {
                    sink.borrow().socket.reset_on_close();
                }
            }
            return Poll::Ready(());
        }
        if up.flow == Flow::Ended && down.flow == Flow::Ended {
            return Poll::Ready(());
        }
        if up.flow == Flow::Ended || down.flow == Flow::Ended {
            let has_moved = before != transfer.received.get() + transfer.sent.get();
            match finish {
                Finish::Any if has_moved || finished_at.is_none() => {
                    alarm.set(Some(clock.now() + SILENCE_MAX));
                }
                Finish::Within(limit) if finished_at.is_none() => {
                    alarm.set(Some(clock.now() + limit));
                }
                _ => {}
            }
            finished_at.get_or_insert_with(|| clock.now());
        }
        // A drain's deadline comes through the alarm too.
        if alarm.is_over(context) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl<'a> Direction<'a> {
    fn new(
        source: &'a RefCell<Wire>,
        sink: &'a RefCell<Wire>,
        carried: &'a Cell<u64>,
        pipes: &'a Rc<Pipes>,
    ) -> Self {
        Self { source, sink, carried, flow: Flow::Open, is_busy: false, pipes, pipe: None }
    }

    /// Carries what there is. Returns when it has to wait, or has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        loop {
            let mut sink = self.sink.borrow_mut();
            match sink.poll_drain(context) {
                Poll::Ready(result) => result?,
                Poll::Pending => return Ok(()),
            }
            if let Some(pipe) = &mut self.pipe {
                match pipe.poll_drain(context, &sink.socket) {
                    Poll::Ready(result) => result?,
                    Poll::Pending => return Ok(()),
                }
            }
            match self.flow {
                Flow::Ended => return Ok(()),
                Flow::Ending => match sink.socket.poll_shutdown(context) {
                    Poll::Ready(result) => {
                        result?;
                        self.flow = Flow::Ended;
                        return Ok(());
                    }
                    Poll::Pending => return Ok(()),
                },
                Flow::Failing(kind) => return Err(kind.into()),
                Flow::Open => {}
            }
            let mut source = self.source.borrow_mut();
            if let Some(pipe) = self.pipe_between(&source, &sink) {
                match pipe.poll_fill(context, &source.socket, u64::MAX) {
                    Poll::Ready(Ok(moved)) if moved > 0 => {
                        self.is_busy = moved >= BUSY;
                        self.carried.set(self.carried.get() + moved as u64);
                        continue;
                    }
                    // The kernel tells an error only once.
                    Poll::Ready(Err(error)) if !is_refusal(&error) => return Err(error),
                    // Reading finds out what it is: an end, or bytes that no pipe takes.
                    Poll::Ready(_) => {
                        self.pipe = None;
                        self.is_busy = false;
                    }
                    Poll::Pending => {
                        // Others may need it until more comes.
                        self.pipe = None;
                        source.release_buffers();
                        return Ok(());
                    }
                }
            }
            if source.read.is_empty() {
                let size = if self.is_busy { ReadSize::Large } else { ReadSize::Small };
                match source.poll_fill(context, size) {
                    Poll::Ready(Ok(0)) => self.flow = Flow::Ending,
                    Poll::Ready(Ok(_)) => {}
                    // Many programs close a TLS connection without a word.
                    Poll::Ready(Err(error))
                        if error.kind() == io::ErrorKind::UnexpectedEof
                            && !source.socket.is_plain() =>
                    {
                        self.flow = Flow::Ending;
                        continue;
                    }
                    Poll::Ready(Err(error)) => return Err(error),
                    Poll::Pending => {
                        source.release_buffers();
                        self.is_busy = false;
                        return Ok(());
                    }
                }
            }
            let length = source.read.len();
            self.is_busy = length >= BUSY;
            self.carried.set(self.carried.get() + length as u64);
            let mut data = source.take(length);
            // The end often comes with the last bytes, and goes on in one packet with them.
            if length > 0 && !self.is_busy {
                match source.socket.has_ended() {
                    Ok(false) => {}
                    Ok(true) => {
                        data.advance(sink.socket.write_before_end(&data)?);
                        self.flow = Flow::Ending;
                    }
                    Err(error) => self.flow = Flow::Failing(error.kind()),
                }
            }
            sink.queue(data, b"");
        }
    }

    /// A pipe, if the kernel can move what comes next, and it is worth it.
    fn pipe_between(&mut self, source: &Wire, sink: &Wire) -> Option<&mut Pipe> {
        let is_possible = source.socket.is_plain() && sink.socket.is_plain();
        if !self.is_busy || !is_possible || !source.read.is_empty() || source.is_read_closed {
            self.pipe = None;
        } else if self.pipe.is_none() {
            self.pipe = self.pipes.lend();
        }
        self.pipe.as_mut()
    }
}

/// Tells whether the kernel cannot move the bytes of a connection, which says nothing about the connection.
fn is_refusal(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

/// A read of so many bytes is likely to be followed by more.
const BUSY: usize = 8 * 1024;
