//! Decides which TLS handshake gets the next signature while a worker is behind.
//!
//! Clients take turns in the order of arrival, as long as they all stay. A client that gives up shows
//! that the wait is too long: the next oldest would leave right after their signatures. So each
//! departure gives some turns to the newest clients (adaptive LIFO). A long queue alone does not,
//! because that would starve patient clients.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem::MaybeUninit;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use bytes::BytesMut;
use telemetry::saturation::ShedCause;
use tokio::io::ReadBuf;
use util::memory_pressure::{self, MemoryPressure};

use crate::net::{BufferedSocket, ReadSize};
use crate::scheduler::TimeShare;

/// A worker's clients that have sent a whole ClientHello.
pub(crate) struct HandshakeQueue {
    /// The share on which their tasks run.
    share: Rc<TimeShare>,
    worker_count: usize,
    line: RefCell<Line>,
}

#[derive(Default)]
struct Line {
    waiters: BTreeMap<u64, Waker>,
    last_ticket: u64,
    /// The ticket whose turn it is. There is only one, so that the cheap steps of other connections
    /// run between any two signatures.
    called_ticket: Option<u64>,
    newest_first_turns: usize,
}

/// A place in the line. Dropping it passes the turn on.
struct Ticket<'a> {
    line: &'a RefCell<Line>,
    number: u64,
    is_used: bool,
}

impl HandshakeQueue {
    pub(crate) fn new(share: Rc<TimeShare>, worker_count: usize) -> Self {
        Self { share, worker_count, line: RefCell::default() }
    }

    /// Returns `true` if a new handshake has to wait.
    pub(crate) fn is_congested(&self) -> bool {
        self.line.borrow().called_ticket.is_some()
            || self.share.waiter_count() >= CONGESTED_TASKS_MIN
    }

    /// Waits until a client's handshake may continue. Returns `false` if the client has left, or is
    /// dropped for lack of memory.
    pub(crate) async fn wait_for_turn(&self, socket: &mut BufferedSocket) -> bool {
        if !self.is_congested() {
            let is_open = poll_fn(|context| Poll::Ready(poll_closed(socket, context).is_pending()));
            return is_open.await && !is_at_end(socket);
        }
        socket.read_buffer = BytesMut::from(&socket.read_buffer[..]);
        if MemoryPressure::CloseIdle.is_reached() {
            let pool_bytes = memory_pressure::pool_bytes(POOL_DIVISOR, usize::MAX);
            self.line.borrow_mut().drop_oldest(pool_bytes / WAITER_BYTES / self.worker_count);
        }
        let mut ticket = None;
        poll_fn(|context| {
            let is_new = ticket.is_none();
            let ticket = ticket.get_or_insert_with(|| Ticket::take(&self.line, context.waker()));
            if poll_closed(socket, context).is_ready() {
                return Poll::Ready(false);
            }
            // Even the first in line yields, so that the others can line up.
            if is_new {
                Poll::Pending
            } else {
                ticket.poll_turn().map(|has_turn| has_turn && !is_at_end(socket))
            }
        })
        .await
    }
}

impl Line {
    fn call_next(&mut self) {
        let next = match self.newest_first_turns {
            0 => self.waiters.pop_first(),
            _ => self.waiters.pop_last(),
        };
        self.called_ticket = next.as_ref().map(|(number, _)| *number);
        match next {
            Some((_, waker)) => {
                self.newest_first_turns = self.newest_first_turns.saturating_sub(1);
                waker.wake();
            }
            None => self.newest_first_turns = 0,
        }
    }

    fn drop_oldest(&mut self, length_max: usize) {
        while self.waiters.len() > length_max
            && let Some((_, waker)) = self.waiters.pop_first()
        {
            waker.wake();
        }
    }
}

impl<'a> Ticket<'a> {
    fn take(line: &'a RefCell<Line>, waker: &Waker) -> Self {
        let mut state = line.borrow_mut();
        state.last_ticket += 1;
        let number = state.last_ticket;
        state.waiters.insert(number, waker.clone());
        if state.called_ticket.is_none() {
            state.call_next();
        }
        Self { line, number, is_used: false }
    }

    /// Resolves to `true` at the ticket's turn, and to `false` if it has lost its place.
    fn poll_turn(&mut self) -> Poll<bool> {
        let line = self.line.borrow();
        self.is_used = line.called_ticket == Some(self.number);
        if line.waiters.contains_key(&self.number) {
            Poll::Pending
        } else {
            Poll::Ready(self.is_used)
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut line = self.line.borrow_mut();
        line.waiters.remove(&self.number);
        if !self.is_used {
            ShedCause::HandshakeDropped.record();
            line.newest_first_turns =
                (line.newest_first_turns + TURNS_PER_DEPARTURE).min(NEWEST_FIRST_TURNS_MAX);
        }
        if line.called_ticket == Some(self.number) {
            line.call_next();
        }
    }
}

/// Asks the kernel, because the runtime may not have polled a new socket for its events yet.
fn is_at_end(socket: &BufferedSocket) -> bool {
    let peeked = socket2::SockRef::from(socket.stream.tcp()).peek(&mut [MaybeUninit::uninit()]);
    matches!(peeked, Ok(0))
}

/// Resolves when the client has closed its side. It buffers what precedes that, such as an alert.
fn poll_closed(socket: &mut BufferedSocket, context: &mut Context<'_>) -> Poll<()> {
    while socket.read_buffer.len() < BUFFERED_BYTES_MAX {
        // A read would allocate, even for a silent client.
        let peeked = ready!(socket.stream.tcp().poll_peek(context, &mut ReadBuf::new(&mut [0])));
        if !matches!(peeked, Ok(1..)) || ready!(socket.poll_fill(context, ReadSize::Head)).is_err()
        {
            return Poll::Ready(());
        }
    }
    Poll::Pending
}

/// With fewer new connections waiting for the worker, handshakes bypass the queue.
const CONGESTED_TASKS_MIN: usize = 8;
/// All turns go to the newest clients once one client leaves for this many that are served.
const TURNS_PER_DEPARTURE: usize = 16;
const NEWEST_FIRST_TURNS_MAX: usize = 1024;
/// Under memory pressure, waiting clients may hold `1 / POOL_DIVISOR` of the limit.
const POOL_DIVISOR: u64 = 16;
/// A task and a ClientHello with a post-quantum key share.
const WAITER_BYTES: usize = 4 << 10;
const BUFFERED_BYTES_MAX: usize = 8 << 10;

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Simulates one signature per step, for clients that arrive at random and leave after
    /// `timeout` steps. Returns the ticket and the wait of each client that got a signature.
    fn simulate(seed: u64, load: f64, timeout: usize) -> Vec<(u64, usize)> {
        let mut random = fastrand::Rng::with_seed(seed);
        let line = RefCell::default();
        let mut clients = VecDeque::new();
        let mut served = Vec::new();
        for now in 0..STEPS {
            for _ in (0..10).filter(|_| random.f64() < load / 10.0) {
                clients.push_back((now, Ticket::take(&line, Waker::noop())));
            }
            while clients.front().is_some_and(|(arrival, _)| now - arrival >= timeout) {
                clients.pop_front();
            }
            let called = clients.iter_mut().position(|(_, ticket)| ticket.poll_turn().is_ready());
            let called = called.and_then(|index| clients.remove(index));
            assert!(called.is_some() || clients.is_empty(), "seed {seed}: the queue is stuck");
            served.extend(called.map(|(arrival, ticket)| (ticket.number, now - arrival)));
        }
        served
    }

    #[test]
    fn handshakes_are_fifo_when_clients_do_not_time_out() {
        for (seed, load) in (0..).zip([0.5, 1.0, 2.0, 5.0]) {
            let served = simulate(seed, load, STEPS);
            assert!(served.iter().map(|(number, _)| *number).eq(1..=served.len() as u64));
        }
    }

    #[test]
    fn overloaded_handshake_queue_keeps_over_80_percent_goodput() {
        for (seed, load) in (0..).zip([1.1, 1.3, 2.0, 5.0]) {
            let timely = simulate(seed, load, 50).iter().filter(|(_, wait)| *wait < 45).count();
            assert!(timely > STEPS * 8 / 10, "load {load}: {timely}");
        }
    }

    #[test]
    fn a_shortened_queue_drops_its_oldest_waiters() {
        let line = RefCell::default();
        let mut tickets = [(); 4].map(|()| Ticket::take(&line, Waker::noop()));
        line.borrow_mut().drop_oldest(2);
        assert_eq!(
            tickets.each_mut().map(Ticket::poll_turn),
            [Poll::Ready(true), Poll::Ready(false), Poll::Pending, Poll::Pending]
        );
    }

    const STEPS: usize = 2000;
}
