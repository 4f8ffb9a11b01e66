//! Limits concurrent probes, so that slow ones cannot starve the others.
//!
//! A probe starts in the fast lane, which bounds bursts of handshakes. If it takes long, it moves
//! to the slow lane, which only file descriptors bound.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

#[derive(Clone)]
pub(super) struct ProbeLimiter {
    fast_lane: Arc<Semaphore>,
    slow_lane: Arc<Semaphore>,
    /// Lets one probe of a service wait for each lane, so that services take turns.
    turnstiles: Arc<[Mutex<()>; 2]>,
}

impl ProbeLimiter {
    pub(super) fn new(open_file_limit: usize) -> Self {
        Self {
            fast_lane: Arc::new(Semaphore::new((open_file_limit / 8).clamp(1, FAST_PROBES_MAX))),
            slow_lane: Arc::new(Semaphore::new((open_file_limit / 4).clamp(1, SLOW_PROBES_MAX))),
            turnstiles: Arc::default(),
        }
    }

    /// Returns a limiter with the same lanes, for the servers of one service.
    pub(super) fn for_service(&self) -> Self {
        Self { turnstiles: Arc::default(), ..self.clone() }
    }

    /// Runs a probe. If it is slow while both lanes are full, it starts again in the slow lane.
    pub(super) async fn run<F: Future>(
        &self,
        is_hanging: bool,
        start: impl Fn() -> F,
    ) -> F::Output {
        let [fast_turnstile, slow_turnstile] = &*self.turnstiles;
        if !is_hanging {
            let turn = fast_turnstile.lock().await;
            let fast_permit = self.fast_lane.acquire().await;
            drop(turn);
            // Boxed, so that an idle check is small.
            let mut probe = Box::pin(start());
            loop {
                if let Ok(result) = timeout(FAST_PROBE_TIME, &mut probe).await {
                    return result;
                }
                if let Ok(_slow_permit) = self.slow_lane.try_acquire() {
                    drop(fast_permit);
                    return probe.await;
                }
                if self.fast_lane.available_permits() == 0 {
                    break;
                }
            }
        }
        let turn = slow_turnstile.lock().await;
        let _slow_permit = self.slow_lane.acquire().await;
        drop(turn);
        Box::pin(start()).await
    }
}

const FAST_PROBES_MAX: usize = 256;
const SLOW_PROBES_MAX: usize = 16_384;
const FAST_PROBE_TIME: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hanging_probes_are_bounded_and_do_not_delay_another_service() {
        let (limiter, sockets) = (ProbeLimiter::new(64), Arc::new(()));
        for _ in 0..600 {
            let (limiter, sockets) = (limiter.clone(), Arc::downgrade(&sockets));
            tasks::spawn(async move {
                let hang = || async {
                    let _socket = sockets.upgrade();
                    std::future::pending::<()>().await;
                };
                limiter.run(false, hang).await;
            });
        }
        let mut ticks = tokio::time::interval(Duration::from_millis(330));
        for _ in 0..30 {
            let due = ticks.tick().await;
            let started = limiter.for_service().run(false, || async { Instant::now() }).await;
            assert!(started - due <= FAST_PROBE_TIME * 2, "{:?}", started - due);
            assert!(Arc::weak_count(&sockets) == 600 && Arc::strong_count(&sockets) <= 1 + 8 + 16);
        }
    }
}
