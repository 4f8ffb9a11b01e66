//! hot path
//!
//! A worker's coarse clock and its deadlines.
//!
//! Runtime timers are too expensive per request, so a connection only stores its deadline in a
//! cell. One tick per worker scans all deadlines and wakes the tasks whose deadline has expired.
//!
//! The clock pauses after each tick, and its next reader resumes it. So an idle worker sleeps until
//! its earliest deadline.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use balance::CoarseInstant;
use http::HeaderValue;
use telemetry::saturation::ShedCause;
use tokio::sync::Notify;
use util::memory_pressure::MemoryPressure;

use crate::current_work;
use crate::work::Work;

/// The tick interval, which is also how late a deadline may fire.
pub(crate) const TICK: Duration = Duration::from_millis(50);

/// A worker's clock.
pub(crate) struct CoarseClock {
    is_paused: Cell<bool>,
    resumed: Notify,
    now: Cell<Instant>,
    coarse_now: Cell<CoarseInstant>,
    wall_time: Cell<SystemTime>,
    date_header: RefCell<HeaderValue>,
    date_second: Cell<u64>,
    timers: RefCell<Vec<Rc<DeadlineTimer>>>,
    /// Where the next batch of this tick resumes in `timers`.
    wake_cursor: Cell<usize>,
    /// In-flight work is being aborted for shutdown.
    is_aborting: Cell<bool>,
    /// The entry points whose work is aborted before that.
    aborted_entry_points: RefCell<BTreeSet<Arc<str>>>,
    /// Free list of timers. They also remain in `timers`.
    free_timers: RefCell<Vec<Rc<DeadlineTimer>>>,
}

/// Maximum tasks woken per batch. Thousands of slow clients may time out together, and other
/// clients must not wait until all those connections are torn down.
const WAKE_BATCH_MAX: usize = 64;
/// Capacity of the free list.
const FREE_TIMERS_MAX: usize = 64;

/// One task's deadline.
#[derive(Default)]
pub(crate) struct DeadlineTimer {
    deadline: Cell<Option<Instant>>,
    waker: RefCell<Option<Waker>>,
    is_expired: Cell<bool>,
    is_aborted: Cell<bool>,
    activity: Cell<Activity>,
    /// Set if the task serves a client connection.
    entry_point: OnceCell<Arc<str>>,
    /// The request or TCP connection that the task serves, within a [`WorkScope`].
    pub(crate) work: RefCell<Option<Rc<Work>>>,
    /// The connection has reached a built-in service, so it must move to the process of an upgrade.
    pub(crate) has_used_api: Cell<bool>,
    /// The size of the latest request head.
    pub(crate) head_bytes: Cell<u32>,
}

/// Ends the work of a timer on drop.
pub(crate) struct WorkScope<'a>(pub(crate) &'a DeadlineTimer);

impl Drop for WorkScope<'_> {
    #[inline]
    fn drop(&mut self) {
        current_work::replace(None);
        // The timer serves another request next.
        if self.0.work.take().is_some_and(|work| work.is_aborted.get()) {
            self.0.clear_abort();
        }
    }
}

/// Whether a task's client connection may be closed to free its file descriptor and memory.
#[derive(Clone, Copy, Default)]
enum Activity {
    #[default]
    Busy,
    IdleSince(Instant),
    /// It has sent a part of a request head. Only a lack of memory evicts it.
    IncompleteSince(Instant),
    Evicted,
}

/// Minimum idle time before an eviction. A client is likely to send its next request sooner.
const EVICTION_IDLE_MIN: Duration = Duration::from_secs(1);
/// An eviction closes `1 / EVICTION_SHARE` of the idle connections, as in nginx.
const EVICTION_DIVISOR: usize = 8;
/// Maximum connections closed by one eviction.
const EVICTION_BATCH_MAX: usize = 1024;

impl CoarseClock {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        let clock = Self {
            is_paused: Cell::new(false),
            resumed: Notify::new(),
            now: Cell::new(now),
            coarse_now: Cell::new(CoarseInstant::from_instant(now)),
            wall_time: Cell::new(SystemTime::now()),
            date_header: RefCell::new(HeaderValue::from_static("")),
            date_second: Cell::new(0),
            timers: RefCell::default(),
            wake_cursor: Cell::new(0),
            is_aborting: Cell::default(),
            aborted_entry_points: RefCell::default(),
            free_timers: RefCell::default(),
        };
        clock.tick();
        clock
    }

    /// The time of the last tick.
    pub(crate) fn now(&self) -> Instant {
        self.resume();
        self.now.get()
    }

    /// Returns the time of the last tick as a health timestamp.
    pub(crate) fn coarse_now(&self) -> CoarseInstant {
        self.resume();
        self.coarse_now.get()
    }

    /// Converts a recent instant to wall-clock time.
    pub(crate) fn to_wall_time(&self, instant: Instant) -> SystemTime {
        let (now, wall) = (self.now(), self.wall_time.get());
        match instant.checked_duration_since(now) {
            Some(later) => wall + later,
            None => wall.checked_sub(now.saturating_duration_since(instant)).unwrap_or(wall),
        }
    }

    /// The value of a `Date` header.
    pub(crate) fn date_header(&self) -> HeaderValue {
        self.resume();
        self.date_header.borrow().clone()
    }

    /// Creates an alarm for a task. Dropping it unregisters it.
    pub(crate) fn new_timer(&self) -> Rc<DeadlineTimer> {
        self.resume();
        if let Some(spare) = self.free_timers.borrow_mut().pop() {
            return spare;
        }
        let timer = Rc::new(DeadlineTimer::default());
        self.timers.borrow_mut().push(Rc::clone(&timer));
        timer
    }

    /// Creates the alarm of a client connection or UDP session. It must not be recycled.
    pub(crate) fn new_connection_timer(&self, entry_point: &Arc<str>) -> Rc<DeadlineTimer> {
        let timer = self.new_timer();
        timer.entry_point.get_or_init(|| Arc::clone(entry_point));
        timer
    }

    /// Returns `true` if any task holds an alarm.
    #[cfg(test)]
    pub(crate) fn has_timers(&self) -> bool {
        self.timers.borrow().len() > self.free_timers.borrow().len()
    }

    /// Recycles a stream's alarm, unless it is still shared.
    pub(crate) fn recycle_timer(&self, timer: Rc<DeadlineTimer>) {
        let mut spare = self.free_timers.borrow_mut();
        if spare.len() < FREE_TIMERS_MAX && Rc::strong_count(&timer) == 2 {
            timer.set(None);
            timer.waker.take();
            spare.push(timer);
        }
    }

    /// Advances the clock. [`Self::wake_expired`] then wakes the expired tasks.
    #[cold]
    pub(crate) fn tick(&self) {
        self.is_paused.set(false);
        self.now.set(Instant::now());
        self.coarse_now.set(CoarseInstant::from_instant(self.now.get()));
        let wall = SystemTime::now();
        self.wall_time.set(wall);
        let second = util::unix_seconds(wall);
        if self.date_second.replace(second) != second
            && let Ok(value) = HeaderValue::from_str(&httpdate::fmt_http_date(wall))
        {
            *self.date_header.borrow_mut() = value;
        }
    }

    /// Lets simulated time pass, and wakes the tasks whose deadline has expired.
    #[cfg(test)]
    pub(crate) fn advance(&self, duration: Duration) {
        self.now.set(self.now() + duration);
        self.coarse_now.set(CoarseInstant::from_instant(self.now.get()));
        while self.wake_expired() {}
    }

    /// Stops the ticks until the clock is next used. Returns the earliest deadline.
    pub(crate) fn pause(&self) -> Option<Instant> {
        self.is_paused.set(true);
        let mut earliest = None;
        self.timers.borrow_mut().retain(|timer| {
            // The timers of tasks that have ended are held by this list alone.
            let is_live = Rc::strong_count(timer) > 1;
            if is_live
                && let Some(deadline) = timer.deadline.get()
                && earliest.is_none_or(|it| deadline < it)
            {
                earliest = Some(deadline);
            }
            is_live
        });
        earliest
    }

    /// Updates a paused clock, and schedules a tick. Work that needs a tick without reading the clock
    /// must call this.
    #[inline]
    pub(crate) fn resume(&self) {
        if self.is_paused.get() {
            self.tick();
            self.resumed.notify_one();
        }
    }

    /// Resolves when the clock is no longer paused.
    pub(crate) async fn wait_until_resumed(&self) {
        while self.is_paused.get() {
            self.resumed.notified().await;
        }
    }

    /// Wakes up to [`WAKE_BATCH_MAX`] tasks whose deadline has expired. Returns `true` if more
    /// remain.
    pub(crate) fn wake_expired(&self) -> bool {
        let now = self.now.get();
        let mut budget = WAKE_BATCH_MAX;
        for (index, timer) in self.timers.borrow().iter().enumerate().skip(self.wake_cursor.take())
        {
            if timer.deadline.get().is_some_and(|deadline| deadline <= now) {
                if budget == 0 {
                    self.wake_cursor.set(index);
                    return true;
                }
                budget -= 1;
                timer.is_expired.set(true);
                timer.deadline.set(None);
                timer.wake();
            }
        }
        false
    }

    /// Aborts every task that has an alarm, because the process is exiting.
    pub(crate) fn abort_all(&self) {
        self.is_aborting.set(true);
        self.timers.borrow().iter().for_each(|timer| timer.abort());
    }

    /// Aborts the client connections of one entry point.
    pub(crate) fn abort_entry_point(&self, name: Arc<str>) {
        for timer in self.timers.borrow().iter() {
            if timer.entry_point.get() == Some(&name) {
                timer.abort();
            }
        }
        self.aborted_entry_points.borrow_mut().insert(name);
    }

    /// Returns `true` if the tasks of an entry point are being aborted for shutdown.
    pub(crate) fn is_aborting(&self, entry_point: &str) -> bool {
        self.is_aborting.get() || self.aborted_entry_points.borrow().contains(entry_point)
    }

    /// Tells the connections that have been idle the longest to close.
    pub(crate) fn evict_idle(&self) {
        let now = self.now();
        let timers = self.timers.borrow();
        let evicts_incomplete = MemoryPressure::RefuseRequests.is_reached();
        let evictable = timers.iter().filter_map(|timer| match timer.activity.get() {
            Activity::IdleSince(since) => Some((since, timer)),
            Activity::IncompleteSince(since) if evicts_incomplete => Some((since, timer)),
            _ => None,
        });
        let mut idle: Vec<_> =
            evictable.filter(|(since, _)| *since + EVICTION_IDLE_MIN <= now).collect();
        let count = idle.len().div_ceil(EVICTION_DIVISOR).min(EVICTION_BATCH_MAX);
        if count < idle.len() {
            idle.select_nth_unstable_by_key(count, |(since, _)| *since);
        }
        for (_, timer) in &idle[..count] {
            timer.activity.set(Activity::Evicted);
            timer.wake();
            ShedCause::IdleConnectionClosed.record();
        }
    }

    pub(crate) fn for_each_work(&self, mut visit: impl FnMut(&Rc<DeadlineTimer>, &Rc<Work>)) {
        for timer in self.timers.borrow().iter() {
            if let Some(work) = &*timer.work.borrow() {
                visit(timer, work);
            }
        }
    }

    /// Wakes every task that has an alarm, so that it rechecks its state.
    pub(crate) fn wake_all(&self) {
        for timer in self.timers.borrow().iter() {
            timer.wake();
        }
    }
}

impl DeadlineTimer {
    /// Sets or clears the deadline, and marks the connection as busy.
    pub(crate) fn set(&self, deadline: Option<Instant>) {
        self.extend(deadline);
        self.mark_busy();
    }

    /// Sets or clears the deadline. An idle connection stays idle.
    pub(crate) fn extend(&self, deadline: Option<Instant>) {
        self.deadline.set(deadline);
        self.is_expired.set(false);
    }

    /// Marks the connection as having no request, so that it may be evicted.
    pub(crate) fn mark_idle(&self, since: Instant) {
        self.activity.set(Activity::IdleSince(since));
    }

    pub(crate) fn mark_incomplete(&self, now: Instant) {
        if matches!(self.activity.get(), Activity::Busy) {
            self.activity.set(Activity::IncompleteSince(now));
        }
    }

    pub(crate) fn mark_busy(&self) {
        self.activity.set(Activity::Busy);
    }

    /// Returns `true` if the idle connection must close, because a resource is short.
    pub(crate) fn is_evicted(&self) -> bool {
        matches!(self.activity.get(), Activity::Evicted)
    }

    /// Returns `true` if the deadline has expired. Otherwise registers the task to be woken then.
    pub(crate) fn poll_expired(&self, context: &mut Context<'_>) -> bool {
        if self.is_expired.get() {
            return true;
        }
        let mut waker = self.waker.borrow_mut();
        if !waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            *waker = Some(context.waker().clone());
        }
        false
    }

    /// Returns `true` if the task must abort, for shutdown or to free memory.
    pub(crate) fn is_aborted(&self) -> bool {
        self.is_aborted.get()
    }

    /// Awaits a future until the deadline. Returns `None` on timeout.
    pub(crate) async fn timeout<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(value) => Poll::Ready(Some(value)),
            Poll::Pending if self.poll_expired(context) => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// Returns `true` if its work was aborted to free memory.
    #[inline]
    pub(crate) fn is_shed(&self) -> bool {
        self.is_aborted() && self.work.borrow().as_ref().is_some_and(|work| work.is_aborted.get())
    }

    pub(crate) fn abort(&self) {
        self.is_expired.set(true);
        self.interrupt();
    }

    /// Ends the waits that a disconnect of the client would end.
    pub(crate) fn interrupt(&self) {
        self.is_aborted.set(true);
        self.wake();
    }

    pub(crate) fn clear_abort(&self) {
        self.is_aborted.set(false);
        self.is_expired.set(false);
    }

    fn wake(&self) {
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_idle_connections_are_evicted_first() {
        let clock = CoarseClock::new();
        let start = clock.now();
        let alarms: Vec<_> = (0..4).map(|_| clock.new_timer()).collect();
        for (timer, seconds) in alarms.iter().zip([2, 1, 0, 9]) {
            timer.mark_idle(start + Duration::from_secs(seconds));
        }
        alarms[2].set(None);
        clock.now.set(start + Duration::from_secs(9));
        let check = |expected: [bool; 4]| {
            clock.evict_idle();
            assert_eq!(alarms.iter().map(|it| it.is_evicted()).collect::<Vec<_>>(), expected);
        };
        check([false, true, false, false]);
        check([true, true, false, false]);
        check([true, true, false, false]);
    }

    #[test]
    fn pausing_clock_returns_next_timer_deadline_and_calling_now_resumes_it() {
        let clock = CoarseClock::new();
        let (live, ended) = (clock.new_timer(), clock.new_timer());
        let deadline = clock.now() + Duration::from_secs(60);
        live.set(Some(deadline));
        ended.set(Some(clock.now()));
        drop(ended);
        assert_eq!(clock.pause(), Some(deadline));
        let mut resumed = pin!(clock.wait_until_resumed());
        let mut context = Context::from_waker(Waker::noop());
        assert!(resumed.as_mut().poll(&mut context).is_pending());
        assert!(Instant::now() <= clock.now());
        assert!(resumed.poll(&mut context).is_ready());
    }

    #[test]
    fn expired_timers_are_woken_in_batches() {
        let clock = CoarseClock::new();
        let alarms: Vec<_> = (0..2 * WAKE_BATCH_MAX + 1).map(|_| clock.new_timer()).collect();
        let mut context = Context::from_waker(Waker::noop());
        let mut check = |expected: usize, has_more| {
            assert_eq!(clock.wake_expired(), has_more);
            let over = alarms.iter().filter(|timer| timer.poll_expired(&mut context)).count();
            assert_eq!(over, expected);
        };
        check(0, false);
        alarms.iter().for_each(|timer| timer.set(Some(clock.now())));
        check(WAKE_BATCH_MAX, true);
        check(2 * WAKE_BATCH_MAX, true);
        check(2 * WAKE_BATCH_MAX + 1, false);
    }
}
