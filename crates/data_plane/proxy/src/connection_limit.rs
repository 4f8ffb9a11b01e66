//! The connection limit of an entry point (`transport.maxConnections`).

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::Poll;

use telemetry::saturation::ShedCause;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Notify};

use crate::entry_point_settings::EntryPointSettings;

/// Counts an entry point's TCP and QUIC connections together. It also counts without a limit,
/// because a reload can add one.
#[derive(Default)]
pub(crate) struct ConnectionLimit {
    entry_point: Arc<str>,
    /// 0 means no limit.
    connections_max: AtomicUsize,
    open_count: AtomicUsize,
    hit_count: AtomicU64,
    has_room: Notify,
    /// Lets the ports of a range wait for room in turn, so that a busy one starves no other.
    turn: Mutex<()>,
}

/// Counts a connection as long as it lives.
pub(crate) struct ConnectionSlot(Arc<ConnectionLimit>);

impl ConnectionLimit {
    pub(crate) fn new(settings: &EntryPointSettings) -> Arc<Self> {
        let limit = Self { entry_point: Arc::clone(&settings.name), ..Self::default() };
        limit.reconfigure(settings);
        Arc::new(limit)
    }

    /// Changes the limit. Open connections stay.
    pub(crate) fn reconfigure(&self, settings: &EntryPointSettings) {
        self.connections_max.store(settings.connections_max.unwrap_or(0), Ordering::SeqCst);
        self.has_room.notify_one();
    }

    /// Accepts a connection once there is room for it. Until then, clients wait in the backlog.
    pub(crate) async fn accept(
        &self,
        listener: &TcpListener,
    ) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            // QUIC or a reload can take the room while the listener waits for a client.
            let accepting = poll_fn(|context| match self.admits_connection() {
                true => listener.poll_accept(context).map(Some),
                false => Poll::Ready(None),
            });
            if let Some(accepted) = accepting.await {
                return accepted;
            }
            let _turn = self.turn.lock().await;
            while self.is_reached_by(self.open_count.load(Ordering::SeqCst)) {
                self.has_room.notified().await;
            }
        }
    }

    /// Returns `true` if there is room for a connection, and otherwise records the shortage.
    pub(crate) fn admits_connection(&self) -> bool {
        self.admits_beside(self.open_count.load(Ordering::SeqCst))
    }

    /// Like [`Self::admits_connection`], for a caller with its own count.
    pub(crate) fn admits_beside(&self, open_count: usize) -> bool {
        if !self.is_reached_by(open_count) {
            return true;
        }
        ShedCause::ConnectionLimit.record();
        let times = self.hit_count.fetch_add(1, Ordering::Relaxed) + 1;
        if times.is_power_of_two() {
            let entry_point = &*self.entry_point;
            tracing::warn!(entry_point, times, "entry point has reached transport.maxConnections");
        }
        false
    }

    pub(crate) fn occupy(self: &Arc<Self>) -> ConnectionSlot {
        self.open_count.fetch_add(1, Ordering::SeqCst);
        ConnectionSlot(Arc::clone(self))
    }

    fn is_reached_by(&self, open_count: usize) -> bool {
        (1..=open_count).contains(&self.connections_max.load(Ordering::SeqCst))
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        if self.0.is_reached_by(self.0.open_count.fetch_sub(1, Ordering::SeqCst)) {
            self.0.has_room.notify_one();
        }
    }
}
