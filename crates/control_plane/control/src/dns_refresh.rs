//! Repeats the lookups of many hostnames, so that one without a response delays no other.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};

/// Looks up each of `hostnames` once per `interval`, forever. A hostname whose lookup is still
/// running skips its turn.
///
/// Each lookup occupies a blocking thread, so at most `concurrent_max` run at once. Hostnames
/// whose last lookup was slow have as many places of their own.
pub(crate) async fn refresh_periodically<F: Future<Output = ()> + Send + 'static>(
    interval: Duration,
    concurrent_max: usize,
    hostnames: impl Fn() -> Vec<Arc<str>>,
    look_up: impl Fn(Arc<str>) -> F,
) {
    let [places, slow_places] = [(); 2].map(|()| Arc::new(Semaphore::new(concurrent_max)));
    let mut ticks = tokio::time::interval_at(Instant::now() + interval, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Each task returns the duration of its lookup.
    let mut lookups: HashMap<Arc<str>, JoinHandle<Duration>> = HashMap::new();
    loop {
        ticks.tick().await;
        let mut previous_lookups = std::mem::take(&mut lookups);
        for hostname in hostnames() {
            let was_slow = match previous_lookups.remove(&hostname) {
                Some(lookup) if !lookup.is_finished() => {
                    lookups.insert(hostname, lookup);
                    continue;
                }
                Some(lookup) => lookup.await.is_ok_and(|duration| duration >= SLOW_LOOKUP),
                None => false,
            };
            let places = Arc::clone(if was_slow { &slow_places } else { &places });
            let lookup = look_up(Arc::clone(&hostname));
            let task = tasks::spawn(async move {
                let _place = places.acquire().await;
                let started_at = Instant::now();
                lookup.await;
                started_at.elapsed()
            });
            lookups.insert(hostname, task);
        }
    }
}

/// Resolvers wait at least this long before they repeat a query.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    /// Returns the seconds at which the name `shop` is looked up, beside so many silent ones.
    async fn lookups_beside(silent_count: usize) -> Vec<u64> {
        let silent = (0..silent_count).map(|number| format!("silent{number}").into());
        let hostnames: Vec<Arc<str>> = silent.chain(["shop".into()]).collect();
        let (started_at, (sender, mut times)) = (Instant::now(), mpsc::unbounded_channel());
        let look_up = |hostname: Arc<str>| {
            let sender = sender.clone();
            async move {
                match &*hostname {
                    "shop" => _ = sender.send(started_at.elapsed().as_secs()),
                    _ => tokio::time::sleep(Duration::from_millis(4500)).await,
                }
            }
        };
        let refresh =
            refresh_periodically(Duration::from_secs(1), 2, || hostnames.clone(), look_up);
        let _ = tokio::time::timeout(Duration::from_millis(14_500), refresh).await;
        std::iter::from_fn(|| times.try_recv().ok()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_hostname_delays_no_other() {
        assert_eq!(lookups_beside(1).await, Vec::from_iter(1..=14));
    }

    #[tokio::test(start_paused = true)]
    async fn more_silent_hostnames_than_places_delay_others_only_once() {
        assert!(lookups_beside(4).await.ends_with(&[11, 12, 13, 14]));
    }
}
