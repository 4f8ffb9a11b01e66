//! Timeouts for waits on a peer, which first read what has already arrived.
//!
//! After a pause of the process, as for a snapshot of its virtual machine, the runtime fires its
//! timers before it learns which sockets are readable. Tokio's timeouts then fail a peer that has
//! responded in time. These have the same signatures, and grant a grace period if their timer fires
//! late. A timer that fires on time gets next to none.
//!
//! Start at [`timeout_at`].

use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;
use tokio::time::error::Elapsed;

/// Awaits a future for a time. See [`timeout_at`].
///
/// # Errors
/// If the time has passed.
pub fn timeout<F: Future>(
    duration: Duration,
    future: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    timeout_at(Instant::now() + duration.min(FOREVER), future)
}

/// Awaits a future until a deadline, and then for the [`grace_period`].
///
/// # Errors
/// If both have passed.
pub async fn timeout_at<F: Future>(deadline: Instant, future: F) -> Result<F::Output, Elapsed> {
    let mut future = pin!(future);
    if let Ok(output) = tokio::time::timeout_at(deadline, &mut future).await {
        return Ok(output);
    }
    let grace_period = grace_period(deadline);
    // Resumes after the runtime has polled for I/O.
    tokio::task::yield_now().await;
    tokio::time::timeout(grace_period, future).await
}

/// Returns the extra time for a wait whose timer has just fired: as much as the timer is late, up
/// to a second. Other tasks may have to read and decode the data first.
pub fn grace_period(deadline: Instant) -> Duration {
    let delay = deadline.elapsed();
    if delay < TIMER_RESOLUTION { Duration::ZERO } else { delay.min(GRACE_PERIOD_MAX) }
}

const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
const GRACE_PERIOD_MAX: Duration = Duration::from_secs(1);
/// A longer time may overflow an instant.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tokio::time::{advance, sleep};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    /// Pauses a wait, after which another task needs `decoding` to deliver the response. Expects
    /// whether it arrives, and when the wait ends. Times are in milliseconds.
    async fn check(pause: u64, decoding: u64, expected: (bool, u128)) {
        let (started_at, (sender, receiver)) = (Instant::now(), oneshot::channel());
        let waiting = tokio::spawn(timeout(TIMEOUT, receiver));
        tokio::task::yield_now().await;
        advance(Duration::from_millis(pause)).await;
        tokio::spawn(async move {
            sleep(Duration::from_millis(decoding)).await;
            sender.send(())
        });
        let has_arrived = waiting.await.expect("no panic").is_ok();
        assert_eq!((has_arrived, started_at.elapsed().as_millis()), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn response_that_arrived_during_a_pause_is_read() {
        check(3500, 10, (true, 3510)).await;
        check(60_000, 900, (true, 60_900)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn silent_peer_times_out_on_time_or_soon_after_a_pause() {
        check(0, 3001, (false, 3000)).await;
        check(2000, 1001, (false, 3000)).await;
        check(3100, 5000, (false, 3200)).await;
        check(60_000, 5000, (false, 61_000)).await;
    }

    #[tokio::test]
    async fn longest_duration_does_not_overflow() {
        assert_eq!(timeout(Duration::MAX, async { 1 }).await, Ok(1));
    }
}
