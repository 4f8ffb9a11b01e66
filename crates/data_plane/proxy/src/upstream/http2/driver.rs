//! hot path
//!
//! The part of an upstream HTTP/2 connection that its task owns and polls.

use std::pin::Pin;
use std::task::{Context, Poll};

use telemetry::metrics::GaugeGuard;

use crate::net;
use crate::upstream::http2::ping_monitor::PingMonitor;
use crate::upstream::http2::socket_io::{MonitoredSocket, ReadStats};
use crate::upstream::http2::takeover::{TakeoverListener, TakeoverRequest};

pub(super) struct Driver {
    pub(super) connection: h2::client::Connection<MonitoredSocket>,
    pub(super) socket: MonitoredSocket,
    pub(super) ping_monitor: Option<PingMonitor>,
    pub(super) takeover: Option<TakeoverListener>,
    /// Counts the connection in the server's gauge.
    pub(super) _gauge_guard: GaugeGuard,
}

/// Why a connection closed.
#[derive(Clone)]
pub(super) struct CloseReason {
    pub(super) text: Box<str>,
    /// The server stopped answering, and may still work on its requests.
    pub(super) is_silence: bool,
}

impl CloseReason {
    pub(super) fn new(text: &str) -> Self {
        Self { text: text.into(), is_silence: false }
    }
}

impl From<&h2::Error> for CloseReason {
    fn from(error: &h2::Error) -> Self {
        let is_silence = error.get_io().is_some_and(net::is_silence);
        Self { text: error.to_string().into(), is_silence }
    }
}

impl Driver {
    /// Resolves when another worker asks for the connection, or with the reason why it closed.
    pub(super) fn poll(
        &mut self,
        read_stats: &ReadStats,
        context: &mut Context<'_>,
    ) -> Poll<Result<TakeoverRequest, CloseReason>> {
        if let Some(monitor) = &mut self.ping_monitor
            && monitor.poll_timeout(read_stats.last_read_at(), context).is_ready()
        {
            let text = "the server did not respond to a ping".into();
            return Poll::Ready(Err(CloseReason { text, is_silence: true }));
        }
        match Pin::new(&mut self.connection).poll(context) {
            Poll::Ready(Ok(())) => {
                return Poll::Ready(Err(CloseReason::new("the connection was closed")));
            }
            Poll::Ready(Err(error)) => return Poll::Ready(Err(CloseReason::from(&error))),
            Poll::Pending => {}
        }
        let mut socket = self.socket.lock();
        socket.driver.clone_from(context.waker());
        if std::mem::take(&mut socket.has_read) {
            read_stats.record_read();
        }
        match self.takeover.as_mut().map(|listener| listener.poll_request(context)) {
            Some(Poll::Ready(Some(request))) => Poll::Ready(Ok(request)),
            _ => Poll::Pending,
        }
    }
}
