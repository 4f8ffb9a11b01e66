//! The lists in which requests wait for their turn. `pool/queue.rs` has the rules for free slots.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use balance::Abandonment;

/// The queue of a service, which all its versions share.
#[derive(Default)]
pub(crate) struct Queue {
    /// The requests that any server may handle. Pinned ones wait in their endpoint's list.
    pub(crate) shared: WaitList,
    /// The number of requests in all those lists.
    pub(crate) length: AtomicUsize,
    pub(crate) abandonment: Abandonment,
}

/// Waiting requests, which take the turns that are offered one after another.
#[derive(Default)]
pub struct WaitList {
    line: Mutex<Line>,
    /// A copy of the line's length, so that a request which need not wait takes no lock.
    length: AtomicUsize,
    /// For a server's own list, whether the shared list has the next turn.
    is_shared_next: AtomicBool,
}

/// A request's rank by arrival. It keeps the ticket when it changes lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// Which request gets the next turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServingOrder {
    #[default]
    OldestFirst,
    NewestFirst,
}

/// A request's entry in a list. Dropping it leaves the list.
pub struct Waiter<'a> {
    list: &'a WaitList,
    ticket: Ticket,
}

#[derive(Default)]
struct Line {
    wakers: BTreeMap<Ticket, Waker>,
    turn_count: usize,
    order: ServingOrder,
}

impl Queue {
    /// Signals a free slot, alternating between the server's own list and the shared one.
    pub(crate) fn notify_free_slot(&self, pinned: &WaitList, serves_shared: bool) {
        // Requests in the shared list must not go to a drained server.
        let is_server_turn = !serves_shared
            || !pinned.is_empty()
                && (self.shared.is_empty()
                    || !pinned.is_shared_next.fetch_xor(true, Ordering::Relaxed));
        let list = if is_server_turn { pinned } else { &self.shared };
        list.offer_turn();
    }
}

impl WaitList {
    pub fn len(&self) -> usize {
        self.length.load(Ordering::SeqCst)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn join(&self, ticket: Ticket) -> Waiter<'_> {
        self.change(|line| line.wakers.insert(ticket, Waker::noop().clone()));
        Waiter { list: self, ticket }
    }

    /// Replaces the number of turns on offer. Those that no request takes wait for later ones.
    pub fn set_turn_count(&self, count: usize) {
        self.change(|line| line.turn_count = count);
    }

    pub fn set_order(&self, order: ServingOrder) {
        if self.lock().order != order {
            self.change(|line| line.order = order);
        }
    }

    /// Offers one more turn, unless every waiting request has one.
    pub(crate) fn offer_turn(&self) {
        if !self.is_empty() {
            self.change(|line| line.turn_count = (line.turn_count + 1).min(line.wakers.len()));
        }
    }

    /// Changes the line, and wakes the request whose turn it then is.
    fn change<T>(&self, change: impl FnOnce(&mut Line) -> T) {
        let mut line = self.lock();
        change(&mut line);
        self.length.store(line.wakers.len(), Ordering::SeqCst);
        let waker = line.next().filter(|_| line.turn_count > 0).map(|(_, waker)| waker.clone());
        drop(line);
        waker.into_iter().for_each(Waker::wake);
    }

    fn lock(&self) -> MutexGuard<'_, Line> {
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ticket {
    /// Returns a ticket that ranks after all earlier ones.
    pub fn draw() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

impl Waiter<'_> {
    /// Waits until this request is next and a turn is on offer, and takes that turn.
    pub async fn take_turn(&self) {
        poll_fn(|context| {
            let mut line = self.list.lock();
            if line.turn_count > 0 && line.is_next(self.ticket) {
                line.turn_count -= 1;
                return Poll::Ready(());
            }
            line.wakers.insert(self.ticket, context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    pub(crate) fn is_next(&self) -> bool {
        self.list.lock().is_next(self.ticket)
    }

    pub(crate) fn is_oldest(&self) -> bool {
        self.list.lock().wakers.keys().next() == Some(&self.ticket)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.list.change(|line| line.wakers.remove(&self.ticket));
    }
}

impl Line {
    fn next(&self) -> Option<(&Ticket, &Waker)> {
        match self.order {
            ServingOrder::OldestFirst => self.wakers.first_key_value(),
            ServingOrder::NewestFirst => self.wakers.last_key_value(),
        }
    }

    fn is_next(&self, ticket: Ticket) -> bool {
        self.next().is_some_and(|(next, _)| *next == ticket)
    }
}
