//! Ring buffer of recent events, with its subscribers.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::{SystemTime, UNIX_EPOCH};

use api_http::json;
use routing::compile::{RouterInfo, RuntimeStatus};
use serde::Serialize;
use serde_json::value::RawValue;

use super::removed_routers::RemovedRouters;
use crate::list_query::{ListPage, ListQuery};

/// Buffer of recent events, shared between clones. It survives reloads.
#[derive(Clone)]
pub struct EventJournal(Arc<Mutex<Inner>>);

struct Inner {
    /// Distinguishes this process's event IDs from those of other processes.
    instance_id: u64,
    /// Oldest first.
    events: VecDeque<Event>,
    total_bytes: usize,
    /// Sequence number of the latest event. Numbers start at 1.
    last_sequence: u64,
    /// Heartbeat counter. Each increment makes idle streams send a keep-alive.
    heartbeat_count: u64,
    subscribers: Vec<Option<Reader>>,
    is_closed: bool,
    removed_routers: RemovedRouters,
}

/// A recorded event.
#[derive(Clone)]
struct Event {
    sequence: u64,
    time: SystemTime,
    kind: &'static str,
    /// JSON payload.
    data: Arc<RawValue>,
    /// The event in SSE wire format.
    sse_frame: Arc<str>,
}

/// An event in `/api/journal`.
#[derive(Serialize)]
pub(crate) struct EventView {
    id: String,
    time: String,
    event: &'static str,
    data: Arc<RawValue>,
}

/// The journal's state for one subscriber.
struct Reader {
    /// Distinguishes successive readers of the same slot.
    id: u64,
    waker: Option<Waker>,
    /// Heartbeat count at the last poll.
    last_poll_heartbeat: u64,
}

/// A subscriber slot, released on drop.
pub(super) struct Subscription {
    journal: EventJournal,
    slot: usize,
    id: u64,
    /// Number of the last event read.
    last_read_sequence: u64,
    last_heartbeat: u64,
}

/// Result of polling a subscription.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PollResult {
    /// Serialized events.
    Events(String),
    /// A heartbeat is due.
    Beat,
    /// No events yet. The waker fires when there are some.
    Nothing,
    /// The subscriber is too slow, or the process is shutting down.
    Over,
}

/// Starting position of a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartPosition {
    /// At the next event.
    Now,
    /// After the last event that the client received.
    After(u64),
    /// The client's position is no longer in the journal.
    Lost,
}

impl Default for EventJournal {
    fn default() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(Arc::new(Mutex::new(Inner {
            instance_id: u64::try_from(now.as_millis()).unwrap_or_default(),
            events: VecDeque::new(),
            total_bytes: 0,
            last_sequence: 0,
            heartbeat_count: 0,
            subscribers: Vec::new(),
            is_closed: false,
            removed_routers: RemovedRouters::default(),
        })))
    }
}

impl EventJournal {
    /// Appends an event and wakes all subscribers.
    pub fn append(&self, kind: &'static str, data: &impl Serialize) {
        self.append_at(SystemTime::now(), kind, data);
    }

    /// Like [`Self::append`], for an event that may be older than this process.
    pub(crate) fn append_at(&self, time: SystemTime, kind: &'static str, data: &impl Serialize) {
        let Ok(data) = json::encode(data) else { return };
        let Ok(data) = RawValue::from_string(String::from_utf8_lossy(&data).into_owned()) else {
            return;
        };
        let mut inner = self.lock();
        inner.last_sequence += 1;
        let id = inner.event_id(inner.last_sequence);
        // The encoder emits no line breaks.
        let sse_frame: Arc<str> = format!("id: {id}\nevent: {kind}\ndata: {data}\n\n").into();
        inner.total_bytes += sse_frame.len();
        let (sequence, data) = (inner.last_sequence, data.into());
        inner.events.push_back(Event { sequence, time, kind, data, sse_frame });
        while inner.events.len() > EVENTS_MAX
            || (inner.total_bytes > BYTES_MAX && inner.events.len() > 1)
        {
            let gone = inner.events.pop_front().map_or(0, |event| event.sse_frame.len());
            inner.total_bytes -= gone;
        }
        inner.wake_subscribers();
    }

    /// Records the routers that the new configuration no longer has.
    pub(super) fn record_removed_routers(&self, before: &RuntimeStatus, after: &RuntimeStatus) {
        self.lock().removed_routers.record(before, after, SystemTime::now());
    }

    /// Maps `map` over recently removed routers (name, settings, removal time), newest first.
    pub fn map_removed_routers<T>(
        &self,
        map: impl Fn(&str, &RouterInfo, SystemTime) -> T,
    ) -> Vec<T> {
        self.lock().removed_routers.map(map)
    }

    /// Lists buffered events, newest first. `event` filters by kind and `search` by payload.
    pub(crate) fn list(&self, query: &ListQuery) -> Result<ListPage<EventView>, String> {
        // Search a copy to avoid holding the lock.
        let (events, process) = {
            let inner = self.lock();
            (inner.events.iter().rev().cloned().collect::<Vec<_>>(), inner.instance_id)
        };
        let is_wanted = |event: &Event| {
            (query.event_kind.is_empty() || query.event_kind == event.kind)
                && query.matches_search(&[event.data.get()])
        };
        let ListPage { items, next_page, total } =
            query.paginate(events.into_iter().filter(is_wanted).collect())?;
        let view = |Event { sequence, time, kind, data, .. }| {
            let seconds = util::unix_seconds(time);
            let time = util::rfc3339::format(i64::try_from(seconds).unwrap_or_default());
            EventView { id: format_event_id(process, sequence), time, event: kind, data }
        };
        Ok(ListPage { items: items.into_iter().map(view).collect(), next_page, total })
    }

    /// Triggers a heartbeat and evicts subscribers that have not polled for a while, because their
    /// clients are not reading.
    pub(super) fn send_heartbeat(&self) {
        let mut inner = self.lock();
        inner.heartbeat_count += 1;
        let beats = inner.heartbeat_count;
        for place in &mut inner.subscribers {
            if place
                .as_ref()
                .is_some_and(|reader| beats - reader.last_poll_heartbeat > MISSED_HEARTBEATS_MAX)
            {
                *place = None;
            }
        }
        inner.wake_subscribers();
    }

    /// Ends all streams on shutdown.
    pub fn close(&self) {
        let mut inner = self.lock();
        inner.is_closed = true;
        inner.wake_subscribers();
    }

    /// Claims a subscriber slot. Returns `None` if all are in use.
    pub(super) fn subscribe(&self, start: StartPosition) -> Option<Subscription> {
        let mut inner = self.lock();
        let place = match inner.subscribers.iter().position(Option::is_none) {
            Some(place) => place,
            None if inner.subscribers.len() < SUBSCRIBERS_MAX => {
                inner.subscribers.push(None);
                inner.subscribers.len() - 1
            }
            None => return None,
        };
        let (id, last_heartbeat) = (fastrand::u64(..), inner.heartbeat_count);
        inner.subscribers[place] =
            Some(Reader { id, waker: None, last_poll_heartbeat: last_heartbeat });
        let seen = match start {
            StartPosition::After(seen) => seen,
            StartPosition::Now | StartPosition::Lost => inner.last_sequence,
        };
        drop(inner);
        Some(Subscription {
            journal: self.clone(),
            slot: place,
            id,
            last_read_sequence: seen,
            last_heartbeat,
        })
    }

    /// Resolves `Last-Event-ID` to a starting position.
    pub(super) fn start_position(&self, last_event_id: Option<&str>) -> StartPosition {
        let Some(last_event_id) = last_event_id.filter(|id| !id.is_empty()) else {
            return StartPosition::Now;
        };
        let inner = self.lock();
        let known = last_event_id.split_once('-').and_then(|(process, number)| {
            let is_ours = process == format!("{:x}", inner.instance_id);
            number.parse::<u64>().ok().filter(|_| is_ours)
        });
        match known {
            Some(seen) if seen <= inner.last_sequence && inner.can_resume_after(seen) => {
                StartPosition::After(seen)
            }
            _ => StartPosition::Lost,
        }
    }

    /// Returns the ID of the latest event.
    pub(super) fn last_id(&self) -> String {
        let inner = self.lock();
        inner.event_id(inner.last_sequence)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn event_id(&self, number: u64) -> String {
        format_event_id(self.instance_id, number)
    }

    fn can_resume_after(&self, seen: u64) -> bool {
        self.last_sequence - seen <= self.events.len() as u64
    }

    fn wake_subscribers(&mut self) {
        for reader in self.subscribers.iter_mut().flatten() {
            if let Some(waker) = reader.waker.take() {
                waker.wake();
            }
        }
    }
}

fn format_event_id(instance_id: u64, sequence: u64) -> String {
    format!("{instance_id:x}-{sequence}")
}

impl Subscription {
    /// Polls for unread events.
    pub(super) fn poll_events(&mut self, waker: &Waker) -> PollResult {
        let mut inner = self.journal.lock();
        let beats = inner.heartbeat_count;
        let id = self.id;
        let Some(reader) =
            inner.subscribers.get_mut(self.slot).and_then(Option::as_mut).filter(|r| r.id == id)
        else {
            return PollResult::Over;
        };
        reader.last_poll_heartbeat = beats;
        reader.waker = Some(waker.clone());
        if inner.is_closed || !inner.can_resume_after(self.last_read_sequence) {
            return PollResult::Over;
        }
        if self.last_read_sequence < inner.last_sequence {
            let unread = usize::try_from(inner.last_sequence - self.last_read_sequence)
                .unwrap_or(usize::MAX);
            let first = inner.events.len().saturating_sub(unread);
            let mut text = String::new();
            for event in inner.events.iter().skip(first) {
                if !text.is_empty() && text.len() + event.sse_frame.len() > READ_BYTES_MAX {
                    break;
                }
                text.push_str(&event.sse_frame);
                self.last_read_sequence += 1;
            }
            self.last_heartbeat = beats;
            return PollResult::Events(text);
        }
        if self.last_heartbeat < beats {
            self.last_heartbeat = beats;
            return PollResult::Beat;
        }
        PollResult::Nothing
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut inner = self.journal.lock();
        let id = self.id;
        if let Some(place) = inner.subscribers.get_mut(self.slot)
            && place.as_ref().is_some_and(|reader| reader.id == id)
        {
            *place = None;
        }
    }
}

/// Maximum number of events buffered for reconnecting clients.
const EVENTS_MAX: usize = 1024;
/// Maximum total size of buffered events.
const BYTES_MAX: usize = 1 << 20;
/// Maximum bytes per read, unless a single event is larger.
const READ_BYTES_MAX: usize = 64 << 10;
/// Maximum number of concurrent streams.
const SUBSCRIBERS_MAX: usize = 64;
/// Heartbeats that a subscriber may miss before it is evicted.
const MISSED_HEARTBEATS_MAX: u64 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(subscription: &mut Subscription) -> PollResult {
        subscription.poll_events(Waker::noop())
    }

    /// The numbers of the events that were read.
    fn numbers(read: PollResult) -> Vec<u64> {
        let PollResult::Events(text) = read else { panic!("{read:?} instead of events") };
        let ids = text.lines().filter_map(|line| line.strip_prefix("id: "));
        let numbers = ids.map(|id| id.split_once('-').expect("two parts").1.parse());
        numbers.collect::<Result<_, _>>().expect("numbers")
    }

    #[test]
    fn subscriber_gets_new_events_and_heartbeats() {
        let journal = EventJournal::default();
        journal.append("a", &1);
        let mut first = journal.subscribe(StartPosition::Now).expect("a place");
        assert_eq!(read(&mut first), PollResult::Nothing);
        journal.append("b", &"x");
        journal.append("c", &3);
        assert_eq!(numbers(read(&mut first)), [2, 3]);
        assert_eq!(read(&mut first), PollResult::Nothing);
        journal.send_heartbeat();
        assert_eq!(read(&mut first), PollResult::Beat);
        assert_eq!(read(&mut first), PollResult::Nothing);
        journal.close();
        assert_eq!(read(&mut first), PollResult::Over);
    }

    /// Expects these events in the journal's list, by their data.
    fn check_list(query: &str, expected: &[&str], total: Option<usize>) {
        let journal = EventJournal::default();
        journal.append("health", &"a DOWN");
        journal.append("diagnostics", &"b");
        journal.append("health", &"a UP");
        let page = journal.list(&ListQuery::new(Some(query))).expect("a good query");
        let found: Vec<&str> = page.items.iter().map(|event| event.data.get()).collect();
        assert_eq!((found.as_slice(), page.total), (expected, total), "{query}");
    }

    #[test]
    fn recent_events_can_be_listed_and_filtered() {
        check_list("", &["\"a UP\"", "\"b\"", "\"a DOWN\""], None);
        check_list("event=health&per_page=1&total=true", &["\"a UP\""], Some(2));
        check_list("search=down", &["\"a DOWN\""], None);
    }

    #[test]
    fn subscriber_resumes_after_its_last_event_id() {
        let journal = EventJournal::default();
        for number in 0..5 {
            journal.append("a", &number);
        }
        let last = journal.last_id();
        let process = last.split_once('-').expect("two parts").0;
        let after = |number: u64| journal.start_position(Some(&format!("{process}-{number}")));
        assert_eq!(after(3), StartPosition::After(3));
        let mut reader = journal.subscribe(after(3)).expect("a place");
        assert_eq!(numbers(read(&mut reader)), [4, 5]);
        assert_eq!(after(5), StartPosition::After(5));
        assert_eq!(after(6), StartPosition::Lost);
        assert_eq!(journal.start_position(Some("0-3")), StartPosition::Lost);
        assert_eq!(journal.start_position(Some("nonsense")), StartPosition::Lost);
        assert_eq!(journal.start_position(Some("")), StartPosition::Now);
        assert_eq!(journal.start_position(None), StartPosition::Now);
        for number in 0..EVENTS_MAX {
            journal.append("a", &number);
        }
        assert_eq!(after(4), StartPosition::Lost);
        assert_eq!(after(5), StartPosition::After(5));
    }

    #[test]
    fn slow_subscriber_is_dropped() {
        let journal = EventJournal::default();
        let mut slow = journal.subscribe(StartPosition::Now).expect("a place");
        for number in 0..=EVENTS_MAX {
            journal.append("a", &number);
        }
        assert_eq!(read(&mut slow), PollResult::Over);
        let mut silent = journal.subscribe(StartPosition::Now).expect("a place");
        for _ in 0..=MISSED_HEARTBEATS_MAX {
            journal.send_heartbeat();
        }
        assert_eq!(read(&mut silent), PollResult::Over);
    }

    #[test]
    fn journal_stays_within_its_byte_limit() {
        let journal = EventJournal::default();
        let text = "x".repeat(BYTES_MAX / 8);
        for _ in 0..20 {
            journal.append("a", &text);
        }
        let inner = journal.lock();
        assert!(inner.total_bytes <= BYTES_MAX, "{}", inner.total_bytes);
        assert_eq!(
            inner.total_bytes,
            inner.events.iter().map(|event| event.sse_frame.len()).sum::<usize>()
        );
    }

    #[test]
    fn subscriber_slots_are_limited_and_freed_on_drop() {
        let journal = EventJournal::default();
        let mut readers: Vec<_> = (0..SUBSCRIBERS_MAX)
            .map(|_| journal.subscribe(StartPosition::Now).expect("a place"))
            .collect();
        assert!(journal.subscribe(StartPosition::Now).is_none());
        readers.pop();
        assert!(journal.subscribe(StartPosition::Now).is_some());
    }
}
