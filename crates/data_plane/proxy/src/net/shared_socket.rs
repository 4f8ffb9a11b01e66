//! The sockets of upstream connections by address, and the one place that sets their keepalives.
//!
//! The directory and the guards hold weak references, so they never keep a connection open.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use balance::reachability::FAST_KEEP_ALIVE_INTERVAL;
use tokio::net::TcpStream;

use crate::net::KEEP_ALIVE_INTERVAL;

/// The socket of an upstream connection.
#[derive(Debug)]
pub(crate) struct SharedSocket {
    pub(super) stream: TcpStream,
    peer: Option<SocketAddr>,
    keep_alive: Mutex<KeepAliveState>,
    /// The endpoint ID of its HTTP server, or 0.
    http_endpoint: AtomicU64,
    is_aborted: AtomicBool,
}

/// How keepalives differ from the configured ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeepAlivePace {
    /// The next one is sent as soon as the connection has been idle for a second.
    Early,
    /// One is sent every second.
    Fast,
}

/// Keeps a [`KeepAlivePace`] until it is dropped.
pub(crate) struct KeepAliveGuard {
    socket: Weak<SharedSocket>,
    pace: KeepAlivePace,
}

#[derive(Debug)]
struct KeepAliveState {
    /// `None` disables keepalives, whatever the guards ask for.
    configured: Option<Duration>,
    /// The number of guards for each pace.
    guard_counts: [u32; 2],
}

static DIRECTORY: Mutex<BTreeMap<(SocketAddr, RawFd), Weak<SharedSocket>>> =
    Mutex::new(BTreeMap::new());

thread_local! {
    /// The sockets that this worker has opened since its last sweep.
    static NEW_SOCKETS: RefCell<Vec<Weak<SharedSocket>>> = const { RefCell::new(Vec::new()) };
}

/// Enables keepalives on this worker's new sockets. That takes three system calls, which a
/// connection for one request never needs. The kernel counts the idle time since the last packet.
pub(crate) fn start_keep_alives() {
    for socket in NEW_SOCKETS.take().iter().filter_map(Weak::upgrade) {
        let state = lock(&socket.keep_alive);
        // A guard has enabled them already.
        if state.guard_counts == [0; 2] {
            let _ = socket.apply(&state);
        }
    }
}

pub(crate) fn has_new_sockets() -> bool {
    NEW_SOCKETS.with_borrow(|sockets| !sockets.is_empty())
}

/// Aborts the connections of all workers to the HTTP servers with these endpoint IDs. Their requests
/// fail on the next read or write, so they need not watch for it.
pub fn abort_http_connections(endpoint_ids: &BTreeSet<u64>) {
    // Dropping a socket takes the lock.
    let sockets: Vec<_> = lock(&DIRECTORY).values().cloned().collect();
    for socket in sockets.iter().filter_map(Weak::upgrade) {
        if endpoint_ids.contains(&socket.http_endpoint.load(Ordering::Relaxed)) {
            socket.is_aborted.store(true, Ordering::SeqCst);
            let socket = socket2::SockRef::from(&socket.stream);
            let _ = socket.set_linger(Some(Duration::ZERO));
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl SharedSocket {
    pub(crate) fn set_http_endpoint(&self, id: u64) {
        self.http_endpoint.store(id, Ordering::Relaxed);
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::SeqCst)
    }

    /// Returns the sockets of all workers, services and protocols to `peer`, in random order.
    pub(crate) fn connected_to(peer: SocketAddr) -> impl Iterator<Item = Arc<Self>> {
        let keys = (peer, 0)..=(peer, RawFd::MAX);
        let mut sockets: Vec<_> =
            lock(&DIRECTORY).range(keys).map(|(_, socket)| Weak::clone(socket)).collect();
        fastrand::shuffle(&mut sockets);
        sockets.into_iter().filter_map(|socket| socket.upgrade())
    }

    /// Returns what the peer has acknowledged, if the kernel tells.
    pub(crate) fn delivery(&self) -> Option<system::TcpDelivery> {
        system::tcp_delivery(&self.stream).ok()
    }

    /// Sets the keepalive interval. `None` disables keepalives.
    pub(crate) fn configure_keep_alive(&self, interval: Option<Duration>) -> io::Result<()> {
        let mut state = lock(&self.keep_alive);
        state.configured = interval;
        self.apply(&state)
    }

    /// Sends keepalives sooner. Returns `None` if they are disabled.
    pub(crate) fn speed_up_keep_alive(
        self: &Arc<Self>,
        pace: KeepAlivePace,
    ) -> Option<KeepAliveGuard> {
        let mut state = lock(&self.keep_alive);
        state.configured?;
        state.guard_counts[pace as usize] += 1;
        // Each change can send a keepalive, and too many unanswered ones close the connection.
        if pace == KeepAlivePace::Early || state.guard_counts[pace as usize] == 1 {
            let _ = self.apply(&state);
        }
        Some(KeepAliveGuard { socket: Arc::downgrade(self), pace })
    }

    pub(super) fn register(stream: TcpStream, peer: Option<SocketAddr>) -> Arc<Self> {
        let state = KeepAliveState { configured: Some(KEEP_ALIVE_INTERVAL), guard_counts: [0; 2] };
        let socket = Arc::new(Self {
            stream,
            peer,
            keep_alive: Mutex::new(state),
            http_endpoint: AtomicU64::new(0),
            is_aborted: AtomicBool::new(false),
        });
        if let Some(peer) = peer {
            lock(&DIRECTORY).insert((peer, socket.stream.as_raw_fd()), Arc::downgrade(&socket));
            NEW_SOCKETS.with_borrow_mut(|sockets| {
                if sockets.len() == sockets.capacity() {
                    sockets.retain(|socket| socket.strong_count() > 0);
                    sockets.reserve(sockets.len());
                }
                sockets.push(Arc::downgrade(&socket));
            });
        }
        socket
    }

    /// Returns a new descriptor for the socket, which belongs to this thread's runtime.
    pub(super) fn duplicate(&self) -> io::Result<Arc<Self>> {
        let stream = TcpStream::from_std(self.stream.as_fd().try_clone_to_owned()?.into())?;
        let copy = Self::register(stream, self.peer);
        let configured = lock(&self.keep_alive).configured;
        lock(&copy.keep_alive).configured = configured;
        copy.set_http_endpoint(self.http_endpoint.load(Ordering::Relaxed));
        Ok(copy)
    }

    fn apply(&self, state: &KeepAliveState) -> io::Result<()> {
        let socket = socket2::SockRef::from(&self.stream);
        let Some(configured) = state.configured else { return socket.set_keepalive(false) };
        // The kernel counts seconds.
        let usual = system::tcp_keepalive(configured.max(Duration::from_secs(1)));
        socket.set_tcp_keepalive(&match state.guard_counts {
            [0, 0] => usual,
            [_early, 0] => usual.with_time(FAST_KEEP_ALIVE_INTERVAL),
            [_early, _fast] => system::tcp_keepalive(FAST_KEEP_ALIVE_INTERVAL),
        })
    }
}

impl Drop for SharedSocket {
    fn drop(&mut self) {
        if let Some(peer) = self.peer {
            lock(&DIRECTORY).remove(&(peer, self.stream.as_raw_fd()));
        }
        // The connection may live on in a duplicate, which the guards do not know.
        let mut state = lock(&self.keep_alive);
        if std::mem::take(&mut state.guard_counts) != [0; 2] {
            let _ = self.apply(&state);
        }
    }
}

impl Drop for KeepAliveGuard {
    fn drop(&mut self) {
        let Some(socket) = self.socket.upgrade() else { return };
        let mut state = lock(&socket.keep_alive);
        state.guard_counts[self.pace as usize] -= 1;
        if state.guard_counts[self.pace as usize] == 0 {
            let _ = socket.apply(&state);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::{ConnectMode, connect};

    fn check(stream: &TcpStream, expected: Duration) {
        assert_eq!(rustix::net::sockopt::tcp_keepidle(stream), Ok(expected));
    }

    #[tokio::test]
    async fn sweep_enables_keepalives_unless_they_are_disabled() -> io::Result<()> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        let addresses = [listener.local_addr()?];
        let mut moved = connect(&addresses, ConnectMode::EitherSendsFirst).await?;
        moved.move_to_this_worker()?;
        let disabled = connect(&addresses, ConnectMode::EitherSendsFirst).await?;
        disabled.shared().configure_keep_alive(None)?;
        for _ in 0..20 {
            connect(&addresses, ConnectMode::EitherSendsFirst).await?;
        }
        start_keep_alives();
        check(&moved, KEEP_ALIVE_INTERVAL);
        assert_eq!(rustix::net::sockopt::socket_keepalive(&*moved), Ok(true));
        assert_eq!(rustix::net::sockopt::socket_keepalive(&*disabled), Ok(false));
        assert!(!has_new_sockets());
        Ok(())
    }

    #[tokio::test]
    async fn keepalives_return_to_normal_after_the_last_guard_or_a_move() -> io::Result<()> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let mut stream = connect(&[address], ConnectMode::EitherSendsFirst).await?;
        let paces = [KeepAlivePace::Fast, KeepAlivePace::Early, KeepAlivePace::Fast];
        for guard in paces.map(|pace| stream.shared().speed_up_keep_alive(pace)) {
            check(&stream, FAST_KEEP_ALIVE_INTERVAL);
            drop(guard);
        }
        check(&stream, KEEP_ALIVE_INTERVAL);

        let _guard = stream.shared().speed_up_keep_alive(KeepAlivePace::Early);
        stream.move_to_this_worker()?;
        check(&stream, KEEP_ALIVE_INTERVAL);
        assert_eq!(SharedSocket::connected_to(address).count(), 1);
        drop(stream);
        assert_eq!(SharedSocket::connected_to(address).count(), 0);
        Ok(())
    }
}
