//! Keep-alive pings to an upstream (`readIdleTimeout`).

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use h2::{Ping, PingPong};
use tokio::time::Sleep;

/// Sends keep-alive pings on an idle connection and detects a dead server.
pub(super) struct PingMonitor {
    idle_timeout: Duration,
    ping_timeout: Duration,
    ping_pong: PingPong,
    timer: Pin<Box<Sleep>>,
    is_awaiting_pong: bool,
    /// Whether the pong is overdue, and may have arrived without being read.
    is_in_grace_period: bool,
}

impl PingMonitor {
    pub(super) fn new(idle_timeout: Duration, ping_timeout: Duration, ping_pong: PingPong) -> Self {
        let timer = Box::pin(tokio::time::sleep(idle_timeout));
        Self {
            idle_timeout,
            ping_timeout,
            ping_pong,
            timer,
            is_awaiting_pong: false,
            is_in_grace_period: false,
        }
    }

    /// Resolves when a ping times out.
    pub(super) fn poll_timeout(
        &mut self,
        last_read_at: Instant,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        loop {
            if self.is_awaiting_pong && self.ping_pong.poll_pong(context).is_ready() {
                (self.is_awaiting_pong, self.is_in_grace_period) = (false, false);
                self.timer.as_mut().reset(tokio::time::Instant::now() + self.idle_timeout);
            }
            if self.timer.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            if self.is_in_grace_period {
                return Poll::Ready(());
            }
            let now = tokio::time::Instant::now();
            if self.is_awaiting_pong {
                self.is_in_grace_period = true;
                let grace_period = io_timeout::grace_period(self.timer.deadline());
                self.timer.as_mut().reset(now + grace_period);
                continue;
            }
            let idle_time = now.into_std().saturating_duration_since(last_read_at);
            if idle_time < self.idle_timeout {
                self.timer.as_mut().reset(now + (self.idle_timeout - idle_time));
            } else {
                self.is_awaiting_pong = self.ping_pong.send_ping(Ping::opaque()).is_ok();
                self.timer.as_mut().reset(now + self.ping_timeout);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::time::{Instant, timeout};

    use super::*;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
    const PING_TIMEOUT: Duration = Duration::from_secs(15);

    /// Returns when the monitor gives up on an upstream that sends data until one time, and
    /// responds to pings until another. Times are in seconds, and it watches for an hour.
    async fn time_of_timeout(sends_until: u64, responds_until: u64) -> Option<u64> {
        let start = Instant::now();
        let (near, far) = tokio::io::duplex(1024);
        let (_sender, mut client) = h2::client::handshake(near).await.expect("a client");
        let pings = client.ping_pong().expect("the first call");
        tokio::spawn(client);
        let mut upstream = h2::server::handshake(far).await.expect("a server");
        let mut monitor = PingMonitor::new(IDLE_TIMEOUT, PING_TIMEOUT, pings);
        let watch = poll_fn(|context| {
            if start.elapsed().as_secs() <= responds_until {
                assert!(upstream.poll_closed(context).is_pending());
            }
            let last_read_at = Instant::now().min(start + Duration::from_secs(sends_until));
            monitor.poll_timeout(last_read_at.into_std(), context)
        });
        timeout(Duration::from_secs(3600), watch).await.ok()?;
        Some(start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn silent_upstream_times_out_after_the_idle_and_ping_timeouts() {
        assert_eq!(time_of_timeout(0, 0).await, Some(25));
    }

    #[tokio::test(start_paused = true)]
    async fn data_postpones_the_first_ping() {
        assert_eq!(time_of_timeout(17, 0).await, Some(17 + 25));
    }

    #[tokio::test(start_paused = true)]
    async fn each_pong_restarts_the_idle_timeout() {
        assert_eq!(time_of_timeout(0, 35).await, Some(30 + 25));
        assert_eq!(time_of_timeout(0, u64::MAX).await, None);
    }
}
