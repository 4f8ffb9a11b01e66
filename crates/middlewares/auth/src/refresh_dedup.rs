//! Deduplicates concurrent OAuth token refreshes (single-flight per refresh token).
//!
//! Many identity providers rotate refresh tokens and revoke the whole session when one is reused.
//! When its tokens expire, a browser sends many concurrent requests with the same refresh token.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use util::table_budget::{BudgetedTable, ClientTable};

use crate::{HeapSize, TokenHash, hash_parts};

/// Cache of refresh results, keyed by refresh token. Used only on the control plane's threads.
pub(crate) struct RefreshDeduplicator<A>(BudgetedTable<LockedFlights<A>>);

struct LockedFlights<A>(Mutex<Flights<A>>);

struct Flights<A> {
    by_token: HashMap<TokenHash, Flight<A>>,
    /// Insertion order, oldest first.
    insertion_order: VecDeque<(Instant, TokenHash)>,
}

struct Flight<A> {
    started_at: Instant,
    result_receiver: ResultReceiver<A>,
}

/// A refresh result and its expiry time.
type ResultReceiver<A> = watch::Receiver<Option<(A, Instant)>>;

/// How long a result is served to requests that still carry the old token. A browser that
/// disconnected before receiving the new token may return much later.
pub(crate) const RESULT_TTL: Duration = Duration::from_secs(3600);
const FLIGHTS_MAX: usize = 20_000;
/// A result stays this long even if memory is short, for the browser's concurrent requests.
const RESULT_TTL_MIN: Duration = Duration::from_secs(60);
/// A channel, and an entry in the map and in the queue.
const FLIGHT_BYTES: usize = 640;

impl<A: HeapSize> Default for RefreshDeduplicator<A> {
    fn default() -> Self {
        let flights = Flights { by_token: HashMap::new(), insertion_order: VecDeque::new() };
        Self(BudgetedTable::new(LockedFlights(Mutex::new(flights))))
    }
}

impl<A: Clone + HeapSize> RefreshDeduplicator<A> {
    /// Returns the result for a token. Only the first caller runs `refresh`, which also returns the
    /// result's TTL.
    pub(crate) async fn get_or_refresh(
        self: &Arc<Self>,
        token: &str,
        refresh: impl Future<Output = (A, Duration)>,
    ) -> Option<A> {
        let tag = hash_parts(&[token.as_bytes()]);
        let answered = {
            let mut flights = self.0.lock();
            match flights.by_token.get(&tag).filter(|flight| flight.is_reusable()) {
                Some(flight) => Err(flight.result_receiver.clone()),
                None => {
                    let (sender, answer) = watch::channel(None);
                    flights.insert(tag, answer, Instant::now());
                    Ok(sender)
                }
            }
        };
        match answered {
            Ok(sender) => {
                let (answer, life) = refresh.await;
                sender.send_replace(Some((answer.clone(), Instant::now() + life)));
                self.0.record_growth(FLIGHT_BYTES + answer.heap_bytes());
                Some(answer)
            }
            Err(mut answered) => {
                let answered = answered.wait_for(Option::is_some).await.ok()?;
                answered.as_ref().map(|(answer, _)| answer.clone())
            }
        }
    }
}

impl<A> LockedFlights<A> {
    fn lock(&self) -> MutexGuard<'_, Flights<A>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<A: HeapSize> ClientTable for LockedFlights<A> {
    fn used_bytes(&self) -> usize {
        self.lock().by_token.values().map(Flight::used_bytes).sum()
    }

    fn remove_expired(&self) {
        self.lock().by_token.retain(|_, flight| flight.is_reusable());
    }

    fn shrink_to(&self, bytes: usize) {
        let excess_bytes = self.used_bytes().saturating_sub(bytes);
        self.lock().free(excess_bytes, Instant::now());
    }
}

impl<A: HeapSize> Flights<A> {
    /// Inserts an entry. Evicts expired entries, and the oldest if the cache is full.
    fn insert(&mut self, tag: TokenHash, result_receiver: ResultReceiver<A>, now: Instant) {
        while let Some((began, _)) = self.insertion_order.front().copied()
            && (now.saturating_duration_since(began) >= RESULT_TTL
                || self.insertion_order.len() >= FLIGHTS_MAX)
        {
            self.remove_oldest();
        }
        self.by_token.insert(tag, Flight { started_at: now, result_receiver });
        self.insertion_order.push_back((now, tag));
    }

    fn free(&mut self, mut bytes: usize, now: Instant) {
        while bytes > 0
            && self.insertion_order.front().is_some_and(|(began, _)| *began + RESULT_TTL_MIN <= now)
        {
            bytes =
                bytes.saturating_sub(self.remove_oldest().as_ref().map_or(0, Flight::used_bytes));
        }
    }

    fn remove_oldest(&mut self) -> Option<Flight<A>> {
        let (began, oldest) = self.insertion_order.pop_front()?;
        // A newer entry may have replaced this one.
        self.by_token.get(&oldest).filter(|flight| flight.started_at == began)?;
        self.by_token.remove(&oldest)
    }
}

impl<A: HeapSize> Flight<A> {
    fn used_bytes(&self) -> usize {
        let result = self.result_receiver.borrow();
        FLIGHT_BYTES + result.as_ref().map_or(0, |(result, _)| result.heap_bytes())
    }

    fn is_reusable(&self) -> bool {
        match &*self.result_receiver.borrow() {
            Some((_, end)) => Instant::now() < *end,
            // The leader may have been dropped without a result.
            None => self.result_receiver.has_changed().is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn oldest_and_expired_results_are_evicted() {
        let mut flights =
            Flights::<u32> { by_token: HashMap::new(), insertion_order: VecDeque::new() };
        let (_sender, answer) = watch::channel(None);
        let began = Instant::now();
        let token = |number: usize| hash_parts(&[&number.to_le_bytes()]);
        for number in 0..=FLIGHTS_MAX {
            flights.insert(token(number), answer.clone(), began);
        }
        assert_eq!(flights.by_token.len(), FLIGHTS_MAX);
        assert!(!flights.by_token.contains_key(&token(0)));
        flights.free(usize::MAX, began);
        flights.free(10 * FLIGHT_BYTES, began + RESULT_TTL_MIN);
        assert_eq!(flights.by_token.len(), FLIGHTS_MAX - 10);
        flights.insert(token(0), answer.clone(), began + RESULT_TTL);
        assert_eq!((flights.by_token.len(), flights.insertion_order.len()), (1, 1));
    }

    #[tokio::test]
    async fn concurrent_refreshes_share_one_request() {
        let refreshes = Arc::new(RefreshDeduplicator::default());
        let asked = Arc::new(AtomicU32::new(0));
        let (release, released) = watch::channel(false);
        let ask = |token: &'static str, life: Duration| {
            let (refreshes, asked) = (Arc::clone(&refreshes), Arc::clone(&asked));
            let mut released = released.clone();
            tasks::spawn(async move {
                let question = async {
                    released.wait_for(|is_released| *is_released).await.expect("a release");
                    (asked.fetch_add(1, Ordering::Relaxed), life)
                };
                refreshes.get_or_refresh(token, question).await
            })
        };
        let all: Vec<_> = ["a", "a", "a"].map(|token| ask(token, RESULT_TTL)).into();
        tokio::task::yield_now().await;
        release.send_replace(true);
        for answer in all {
            assert_eq!(answer.await.expect("no panic"), Some(0));
        }
        assert_eq!(ask("a", RESULT_TTL).await.expect("no panic"), Some(0));
        // An answer that is over makes room for a good one, which stays.
        assert_eq!(ask("b", Duration::ZERO).await.expect("no panic"), Some(1));
        assert_eq!(ask("b", RESULT_TTL).await.expect("no panic"), Some(2));
        assert_eq!(ask("b", Duration::ZERO).await.expect("no panic"), Some(2));
    }
}
