//! hot path
//!
//! Shares a worker's time between its connections, by deficit round robin.
//!
//! The runtime polls tasks in the order of their wakeups, so a short request would wait for every
//! download and every stream of a busy client. Here, all tasks of a connection draw on one
//! [`TimeShare`]. While it has credit, they run at once. Otherwise they wait in the backlog, which
//! gets one quantum between two polls for I/O. The cause of the work does not matter: copying,
//! compression and middlewares count alike.
//!
//! A worker that has just been idle has no backlog, so its first polls are neither timed nor
//! charged. A request without a competitor needs no more than those.
//!
//! A stream's second poll usually forwards its response, and may run on a debt of one quantum.
//! Otherwise a busy worker would start all requests of all connections before it finished any, and
//! each would find its memory gone from the CPU cache.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Notify;

use crate::coarse_clock::CoarseClock;
use crate::current_work;
use crate::work::Work;

/// A connection's time per round, in nanoseconds like all credit.
const QUANTUM: i64 = 400_000;
/// Enough for the first requests of a page.
const INITIAL_CREDIT: i64 = 3 * QUANTUM;
/// A longer poll is more likely a preempted thread.
const POLL_COST_MAX: i64 = 8 * QUANTUM;
/// A connection that uses less than this fraction of a worker never waits for the backlog.
const LIGHT_USE_DIVISOR: i64 = 32;
/// Enough for a connection's task and one of its streams.
const FREE_POLLS: u8 = 2;

/// What the next poll of a task is likely to do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextPoll {
    StartRequest,
    FinishRequest,
    Other,
}

#[derive(Clone, Copy)]
enum CurrentPoll {
    Unscheduled,
    Untimed,
    StartedAt(i64),
}

thread_local! {
    static CURRENT_POLL: Cell<CurrentPoll> = const { Cell::new(CurrentPoll::Unscheduled) };
    static REMAINING_FREE_POLLS: Cell<u8> = const { Cell::new(0) };
    static WORKER_SCHEDULER: RefCell<Weak<Scheduler>> = const { RefCell::new(Weak::new()) };
}

/// Notes that the worker has had no task to run. A backlog would have kept it busy.
pub(crate) fn record_idle() {
    REMAINING_FREE_POLLS.set(FREE_POLLS);
}

/// Yields the worker if the current task has run for a quantum. Loops call this between chunks.
pub(crate) fn poll_yield(context: &Context<'_>) -> Poll<()> {
    match CURRENT_POLL.get() {
        CurrentPoll::StartedAt(start) if now() - start >= QUANTUM => {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        CurrentPoll::Untimed => {
            REMAINING_FREE_POLLS.set(0);
            CURRENT_POLL.set(CurrentPoll::StartedAt(now()));
        }
        CurrentPoll::StartedAt(_) | CurrentPoll::Unscheduled => {}
    }
    Poll::Ready(())
}

/// Runs `task` after the connections that wait in this worker's backlog now.
pub(crate) fn spawn_after_backlog(task: impl Future<Output = ()> + 'static) {
    let scheduler = WORKER_SCHEDULER.with_borrow(Weak::upgrade).expect("it runs on a worker");
    Rc::new(TimeShare { credit: Cell::new(0), ..TimeShare::new(&scheduler) }).spawn(task);
}

/// A worker's backlog.
pub(crate) struct Scheduler {
    clock: Rc<CoarseClock>,
    backlog: RefCell<VecDeque<Rc<TimeShare>>>,
    /// Shares that continue after the next poll for I/O.
    infrastructure: RefCell<Vec<Rc<TimeShare>>>,
    has_work: Notify,
    round: Cell<u32>,
    remaining_in_round: Cell<usize>,
    /// Time since the last dispatch that went to tasks that did not wait.
    unqueued_time: Cell<i64>,
    /// The part of it that went to clients rather than infrastructure.
    unqueued_client_time: Cell<i64>,
}

impl Scheduler {
    pub(crate) fn new(clock: Rc<CoarseClock>) -> Rc<Self> {
        let scheduler = Rc::new(Self {
            clock,
            backlog: RefCell::default(),
            infrastructure: RefCell::default(),
            has_work: Notify::new(),
            round: Cell::new(0),
            remaining_in_round: Cell::new(0),
            unqueued_time: Cell::new(0),
            unqueued_client_time: Cell::new(0),
        });
        WORKER_SCHEDULER.set(Rc::downgrade(&scheduler));
        scheduler
    }

    /// Creates the share of a client connection.
    pub(crate) fn new_share(self: &Rc<Self>) -> Rc<TimeShare> {
        Rc::new(TimeShare::new(self))
    }

    /// Creates a share for work on behalf of many clients. It yields to I/O, but never waits
    /// for the backlog.
    pub(crate) fn new_infrastructure_share(self: &Rc<Self>) -> Rc<TimeShare> {
        Rc::new(TimeShare { is_infrastructure: true, ..TimeShare::new(self) })
    }

    /// Serves the backlog. Never returns.
    pub(crate) async fn run(&self) {
        loop {
            self.has_work.notified().await;
            self.unqueued_time.set(0);
            self.unqueued_client_time.set(0);
            while !self.backlog.borrow().is_empty() || !self.infrastructure.borrow().is_empty() {
                // Resumes after the runtime has polled for I/O.
                tokio::task::yield_now().await;
                self.dispatch();
            }
        }
    }

    fn dispatch(&self) {
        // Any number of light connections leaves a third of the time for handshakes.
        let infrastructure_credit = QUANTUM.max(self.unqueued_client_time.take() / 2);
        for share in self.infrastructure.borrow_mut().drain(..) {
            share.resume(infrastructure_credit);
        }
        // The backlog gets at least a third of the time, however many new connections arrive.
        let mut quanta = 1 + self.unqueued_time.take() / (2 * QUANTUM);
        let mut backlog = self.backlog.borrow_mut();
        while let Some(share) = backlog.pop_front() {
            match self.remaining_in_round.get().checked_sub(1) {
                Some(remaining) => self.remaining_in_round.set(remaining),
                None => {
                    self.round.set(self.round.get().wrapping_add(1));
                    self.remaining_in_round.set(backlog.len());
                }
            }
            quanta -= 1;
            let credit = share.credit.get() + QUANTUM;
            if credit <= 0 {
                share.credit.set(credit);
                backlog.push_back(share);
                continue;
            }
            share.resume(credit);
            if quanta <= 0 {
                return;
            }
        }
    }
}

/// The credit of a connection, and its tasks that wait for more.
pub(crate) struct TimeShare {
    scheduler: Rc<Scheduler>,
    credit: Cell<i64>,
    last_run_at: Cell<i64>,
    last_round: Cell<u32>,
    /// In the order of their wakeups, which HTTP/2 priorities rely on.
    waiters: RefCell<VecDeque<Waker>>,
    /// The ticket of the first waiter.
    next_ticket: Cell<u32>,
    is_backlogged: Cell<bool>,
    is_infrastructure: bool,
}

impl TimeShare {
    fn new(scheduler: &Rc<Scheduler>) -> Self {
        Self {
            scheduler: Rc::clone(scheduler),
            credit: Cell::new(INITIAL_CREDIT),
            last_run_at: Cell::new(now()),
            last_round: Cell::new(scheduler.round.get()),
            waiters: RefCell::default(),
            next_ticket: Cell::new(0),
            is_backlogged: Cell::new(false),
            is_infrastructure: false,
        }
    }

    /// Spawns a task on this share. It cannot be aborted, because later waiters depend on its turn.
    #[inline]
    pub(crate) fn spawn(self: Rc<Self>, future: impl Future<Output = ()> + 'static) {
        tokio::task::spawn_local(Scheduled::new(future, self, NextPoll::Other));
    }

    /// Like [`Self::spawn`], for a task that serves one request.
    #[inline]
    pub(crate) fn spawn_request(self: Rc<Self>, future: impl Future<Output = ()> + 'static) {
        tokio::task::spawn_local(Scheduled::new(future, self, NextPoll::StartRequest));
    }

    /// Counts the tasks that are ready, but wait for credit.
    pub(crate) fn waiter_count(&self) -> usize {
        self.waiters.borrow().len()
    }

    /// Returns a task's turn, or queues the task.
    fn acquire<'a>(
        self: &'a Rc<Self>,
        ticket: &mut Option<u32>,
        next_poll: NextPoll,
        waker: &Waker,
    ) -> Option<Turn<'a>> {
        let mut waiters = self.waiters.borrow_mut();
        if let Some(number) = *ticket {
            if number != self.next_ticket.get() || self.is_backlogged.get() {
                return None;
            }
            waiters.pop_front();
            self.next_ticket.set(number.wrapping_add(1));
            *ticket = None;
            return Some(Turn::begin(self, Some(now()), !self.is_infrastructure));
        }
        if waiters.is_empty() {
            if let Some(remaining) = REMAINING_FREE_POLLS.get().checked_sub(1) {
                REMAINING_FREE_POLLS.set(remaining);
                return Some(Turn::begin(self, None, false));
            }
            let now = now();
            if self.refill(now) > 0 {
                return Some(Turn::begin(self, Some(now), false));
            }
        }
        if next_poll == NextPoll::FinishRequest && self.credit.get() > -QUANTUM {
            return Some(Turn::begin(self, Some(now()), false));
        }
        if waiters.is_empty() {
            self.join_backlog();
        }
        *ticket = Some(self.next_ticket.get().wrapping_add(waiters.len() as u32));
        waiters.push_back(waker.clone());
        None
    }

    /// Adds the credit for the time without work, and returns the total.
    fn refill(&self, now: i64) -> i64 {
        let (credit, round) = (self.credit.get(), self.scheduler.round.get());
        let mut earned = i64::from(round.wrapping_sub(self.last_round.replace(round))) * QUANTUM;
        // Time does not repay a debt. Otherwise enough heavy connections would all count as light.
        if (1..QUANTUM / 2).contains(&credit) {
            earned += (now - self.last_run_at.get()) / LIGHT_USE_DIVISOR;
        }
        self.credit.set((credit + earned).min(QUANTUM).max(credit));
        self.credit.get()
    }

    fn join_backlog(self: &Rc<Self>) {
        self.is_backlogged.set(true);
        match self.is_infrastructure {
            true => self.scheduler.infrastructure.borrow_mut().push(Rc::clone(self)),
            false => self.scheduler.backlog.borrow_mut().push_back(Rc::clone(self)),
        }
        self.scheduler.has_work.notify_one();
    }

    fn resume(&self, credit: i64) {
        self.credit.set(credit);
        self.last_round.set(self.scheduler.round.get());
        self.is_backlogged.set(false);
        self.waiters.borrow().front().into_iter().for_each(Waker::wake_by_ref);
    }
}

/// One poll. Dropping it charges the share and passes the turn on, also after a panic.
struct Turn<'a> {
    share: &'a Rc<TimeShare>,
    /// `None` for a free poll.
    started_at: Option<i64>,
    has_waited: bool,
}

impl<'a> Turn<'a> {
    fn begin(share: &'a Rc<TimeShare>, started_at: Option<i64>, has_waited: bool) -> Self {
        share.scheduler.clock.resume();
        CURRENT_POLL.set(started_at.map_or(CurrentPoll::Untimed, CurrentPoll::StartedAt));
        Self { share, started_at, has_waited }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        CURRENT_POLL.set(CurrentPoll::Unscheduled);
        // A free poll has no waiters behind it.
        let Some(started_at) = self.started_at else { return };
        let share = self.share;
        share.last_run_at.set(started_at);
        let cost = (now() - started_at).min(POLL_COST_MAX);
        share.credit.set(share.credit.get() - cost);
        if !self.has_waited {
            share.scheduler.unqueued_time.update(|time| time + cost);
            if !share.is_infrastructure {
                share.scheduler.unqueued_client_time.update(|time| time + cost);
            }
        }
        let mut waiters = share.waiters.borrow_mut();
        match waiters.front() {
            // This poll has run on a debt, ahead of the waiters.
            Some(_) if share.is_backlogged.get() => {}
            Some(next) if share.credit.get() > 0 => next.wake_by_ref(),
            Some(_) => share.join_backlog(),
            // An idle connection holds no queue.
            None if self.has_waited => *waiters = VecDeque::new(),
            None => {}
        }
    }
}

pin_project_lite::pin_project! {
    struct Scheduled<F> {
        #[pin]
        future: F,
        share: Rc<TimeShare>,
        ticket: Option<u32>,
        next_poll: NextPoll,
        work: Option<Rc<Work>>,
    }
}

impl<F> Scheduled<F> {
    #[inline]
    fn new(future: F, share: Rc<TimeShare>, next_poll: NextPoll) -> Self {
        Self { future, share, ticket: None, next_poll, work: None }
    }
}

impl<F: Future> Future for Scheduled<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let Some(_turn) = this.share.acquire(this.ticket, *this.next_poll, context.waker()) else {
            return Poll::Pending;
        };
        *this.next_poll = match *this.next_poll {
            NextPoll::StartRequest => NextPoll::FinishRequest,
            NextPoll::FinishRequest | NextPoll::Other => NextPoll::Other,
        };
        current_work::scope(this.work, || this.future.poll(context))
    }
}

/// Reads the monotonic clock, in nanoseconds. Arithmetic on `Instant` costs more than the read.
#[inline]
fn now() -> i64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

#[cfg(test)]
mod tests {
    use tokio::runtime::{Builder, LocalOptions};

    use super::*;

    /// Spawns a task per name, on the share of its first letter, and returns the order in which they
    /// run. Shares start with this many quanta, and each task uses up what its share has.
    fn run_order(credits: &[i64], names: &[&'static str]) -> Vec<&'static str> {
        let runtime = Builder::new_current_thread().build_local(LocalOptions::default());
        runtime.expect("a runtime").block_on(async {
            let scheduler = Scheduler::new(Rc::new(CoarseClock::new()));
            let shares: Vec<_> = credits.iter().map(|_| scheduler.new_share()).collect();
            shares
                .iter()
                .zip(credits)
                .for_each(|(share, quanta)| share.credit.set(quanta * QUANTUM));
            tokio::task::spawn_local(async move { scheduler.run().await });
            let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
            for &name in names {
                let share = Rc::clone(&shares[usize::from(name.as_bytes()[0] - b'a')]);
                let sender = sender.clone();
                Rc::clone(&share).spawn(async move {
                    share.credit.set(0);
                    assert!(!name.ends_with('!'), "a task panics");
                    sender.send(name).expect("a receiver");
                });
            }
            drop(sender);
            let mut order = Vec::new();
            while receiver.recv_many(&mut order, usize::MAX).await > 0 {}
            order
        })
    }

    #[test]
    fn first_two_tasks_after_idle_run_at_once_and_later_ones_are_queued_fairly() {
        record_idle();
        assert_eq!(run_order(&[-3, 1], &["a1", "a2", "a3", "b"]), ["a1", "a2", "b", "a3"]);
    }

    #[test]
    fn scheduling_is_fair_per_connection_not_per_task() {
        assert_eq!(run_order(&[0, 0], &["a1", "a2", "a3", "b"]), ["a1", "b", "a2", "a3"]);
    }

    #[test]
    fn scheduler_runs_connections_in_descending_order_of_remaining_budget() {
        assert_eq!(run_order(&[-3, 0, 1], &["a", "b", "c"]), ["c", "b", "a"]);
    }

    /// Runs two requests of one connection, whose responses arrive at once. The connection has
    /// `credit` when a response arrives.
    fn request_order(credit: i64) -> Vec<String> {
        let runtime = Builder::new_current_thread().build_local(LocalOptions::default());
        runtime.expect("a runtime").block_on(async {
            let scheduler = Scheduler::new(Rc::new(CoarseClock::new()));
            let share = scheduler.new_share();
            tokio::task::spawn_local(async move { scheduler.run().await });
            let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
            for name in ["a", "b"] {
                let (share, sender) = (Rc::clone(&share), sender.clone());
                Rc::clone(&share).spawn_request(async move {
                    share.credit.set(0);
                    sender.send(format!("start {name}")).expect("a receiver");
                    // It runs after this poll is charged, so the machine's speed does not matter.
                    let response =
                        tokio::task::spawn_local(async move { share.credit.set(credit) });
                    response.await.expect("no panic");
                    sender.send(format!("finish {name}")).expect("a receiver");
                });
            }
            drop(sender);
            let mut order = Vec::new();
            while receiver.recv_many(&mut order, usize::MAX).await > 0 {}
            order
        })
    }

    #[test]
    fn started_request_finishes_before_the_next_starts() {
        assert_eq!(request_order(0), ["start a", "finish a", "start b", "finish b"]);
    }

    #[test]
    fn connection_with_a_quantum_of_debt_finishes_nothing_out_of_turn() {
        assert_eq!(request_order(-QUANTUM)[..2], ["start a", "start b"]);
    }

    #[test]
    fn panicking_task_does_not_block_the_next() {
        assert_eq!(run_order(&[0], &["a!", "a2"]), ["a2"]);
    }
}
