//! A Redis node and its connection pool.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use exchange::RedisScriptError;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo};
use routing::RedisSettings;
use rustls::pki_types::ServerName;
use tokio::sync::Mutex;
use tokio::time::timeout;
use util::ProbeGate;

use super::run_script::{ScriptCommand, ScriptReply};
use super::write_timeout_socket::TimedSocket;
use crate::net;

/// A node and its connections.
pub(super) struct Node {
    pub(super) host: String,
    pub(super) port: u16,
    /// Host and port.
    pub(super) address: Arc<str>,
    gate: ProbeGate,
    settings: Arc<RedisSettings>,
    pool: Box<[PooledConnection]>,
}

/// A pool slot, which may be disconnected.
#[derive(Default)]
struct PooledConnection {
    connection: ArcSwapOption<NodeConnection>,
    /// Locked while a connection is being made.
    dial_state: Mutex<DialState>,
    /// Whether a task waits to reconnect. Requests dial too, and their connections also close.
    has_pending_reconnect: AtomicBool,
}

/// The result of earlier connection attempts.
#[derive(Default)]
struct DialState {
    /// The end of the backoff, and the last error.
    last_failure: Option<(Instant, Arc<str>)>,
}

struct ConnectFailure {
    error: RedisScriptError,
    /// Whether this call waited for it. A refusal, or the backoff, delays no one.
    has_timed_out: bool,
}

/// An open, multiplexed connection.
struct NodeConnection(MultiplexedConnection);

/// Backoff after a failed attempt, so that a node that is down is not dialed for every request.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(250);

impl Node {
    pub(super) fn new(
        host: &str,
        port: u16,
        settings: &Arc<RedisSettings>,
        workers: usize,
    ) -> Arc<Self> {
        let connections = settings.connections_max.unwrap_or(workers).min(workers).max(1);
        let address = util::join_host_port(host, port);
        Arc::new(Self {
            host: host.to_owned(),
            port,
            address: address.into(),
            gate: ProbeGate::default(),
            settings: Arc::clone(settings),
            pool: (0..connections).map(|_| PooledConnection::default()).collect(),
        })
    }

    fn pool_slot(&self, worker: usize) -> &PooledConnection {
        &self.pool[worker % self.pool.len()]
    }

    /// Runs a command on a worker's connection. An error means that it was not sent.
    pub(super) async fn execute(
        self: &Arc<Self>,
        worker: usize,
        command: ScriptCommand<'_>,
        is_asking: bool,
    ) -> Result<ScriptReply, RedisScriptError> {
        let Some(call) = self.gate.enter(command.script.is_optional, Instant::now()) else {
            return Err(RedisScriptError::TimedOut { address: Arc::clone(&self.address) });
        };
        let connection = match self.get_or_connect(worker).await {
            Ok(connection) => connection,
            Err(ConnectFailure { error, has_timed_out }) => {
                if has_timed_out {
                    call.record_timeout(Instant::now());
                }
                return Err(error);
            }
        };
        let reply = command.execute(connection.0.clone(), is_asking).await;
        match reply {
            ScriptReply::Lost(_) => self.discard_connection(worker, &connection),
            // Drop the connection, so that the next command does not wait behind this one.
            ScriptReply::TimedOut => {
                self.discard_connection(worker, &connection);
                call.record_timeout(Instant::now());
            }
            _ => call.record_reply(),
        }
        Ok(reply)
    }

    /// Returns a worker's connection, connecting if needed.
    async fn get_or_connect(
        self: &Arc<Self>,
        worker: usize,
    ) -> Result<Arc<NodeConnection>, ConnectFailure> {
        let pooled = self.pool_slot(worker);
        if let Some(connection) = pooled.connection.load_full() {
            return Ok(connection);
        }
        let mut dial_state = pooled.dial_state.lock().await;
        if let Some(connection) = pooled.connection.load_full() {
            return Ok(connection);
        }
        if let Some((retry_at, reason)) = &dial_state.last_failure
            && Instant::now() < *retry_at
        {
            return Err(ConnectFailure {
                error: self.unreachable_error(reason),
                has_timed_out: false,
            });
        }
        match self.dial(worker).await {
            Ok(connection) => {
                if dial_state.last_failure.take().is_some() {
                    tracing::info!(address = &*self.address, "reconnected to redis");
                }
                pooled.connection.store(Some(Arc::clone(&connection)));
                Ok(connection)
            }
            Err(error) => {
                if dial_state.last_failure.is_none() {
                    tracing::error!(address = &*self.address, %error, "failed to connect to redis");
                }
                let reason: Arc<str> = error.to_string().into();
                dial_state.last_failure =
                    Some((Instant::now() + RECONNECT_BACKOFF, Arc::clone(&reason)));
                let has_timed_out = error.kind() == io::ErrorKind::TimedOut;
                Err(ConnectFailure { error: self.unreachable_error(&reason), has_timed_out })
            }
        }
    }

    fn unreachable_error(&self, reason: &Arc<str>) -> RedisScriptError {
        RedisScriptError::Unreachable {
            address: Arc::clone(&self.address),
            reason: Arc::clone(reason),
        }
    }

    /// Discards a broken connection.
    fn discard_connection(&self, worker: usize, connection: &Arc<NodeConnection>) {
        let pooled = self.pool_slot(worker);
        let current = pooled.connection.load();
        if current.as_ref().is_some_and(|current| Arc::ptr_eq(current, connection)) {
            pooled.connection.compare_and_swap(&current, None);
        }
    }

    /// Connects and spawns the connection's driver task on this worker.
    async fn dial(self: &Arc<Self>, worker: usize) -> io::Result<Arc<NodeConnection>> {
        let settings = &self.settings;
        let socket = timeout(settings.dial_timeout, self.connect_socket()).await??;
        let mut info =
            RedisConnectionInfo::default().set_db(settings.database).set_skip_set_lib_name();
        // A cluster has only database 0 and rejects selecting another.
        if settings.endpoints.len() > 1 {
            info = info.set_db(0);
        }
        if !settings.username.is_empty() {
            info = info.set_username(&settings.username);
        }
        if !settings.password.is_empty() {
            info = info.set_password(&settings.password);
        }
        let config = AsyncConnectionConfig::new().set_response_timeout(settings.read_timeout);
        let handshake = MultiplexedConnection::new_with_config(&info, socket, config);
        let result = match settings.read_timeout {
            Some(limit) => timeout(limit, handshake).await?,
            None => handshake.await,
        };
        let (connection, driver) = result.map_err(|error| match error.is_timeout() {
            true => io::Error::new(io::ErrorKind::TimedOut, error),
            false => io::Error::other(error),
        })?;
        let node_connection = Arc::new(NodeConnection(connection));
        let (node, opened) = (Arc::downgrade(self), Arc::downgrade(&node_connection));
        tokio::task::spawn_local(async move {
            driver.await;
            handle_disconnect(&node, &opened, worker).await;
        });
        Ok(node_connection)
    }

    async fn connect_socket(&self) -> io::Result<TimedSocket> {
        let addresses: Vec<SocketAddr> =
            tokio::net::lookup_host((self.host.as_str(), self.port)).await?.collect();
        let stream = net::connect(&addresses, net::ConnectMode::EitherSendsFirst).await?;
        let socket = match &self.settings.tls {
            None => net::Socket::Dialed(stream),
            Some(config) => {
                let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
                net::connect_tls(stream, Arc::clone(config), name).await?
            }
        };
        Ok(TimedSocket::new(socket, self.settings.write_timeout))
    }
}

/// Discards a closed connection, and reconnects if the pool minimum requires it.
async fn handle_disconnect(node: &Weak<Node>, connection: &Weak<NodeConnection>, worker: usize) {
    if let (Some(node), Some(connection)) = (node.upgrade(), connection.upgrade()) {
        node.discard_connection(worker, &connection);
    }
    let needs_reconnect = |node: Arc<Node>| {
        worker % node.pool.len() < node.settings.connections_min
            && !node.pool_slot(worker).has_pending_reconnect.swap(true, Ordering::Relaxed)
    };
    while node.upgrade().is_some_and(needs_reconnect) {
        // Also before the first attempt: a server may accept each connection and close it at once.
        tokio::time::sleep(RECONNECT_BACKOFF).await;
        let Some(node) = node.upgrade() else { return };
        node.pool_slot(worker).has_pending_reconnect.store(false, Ordering::Relaxed);
        if node.get_or_connect(worker).await.is_ok() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::task::LocalSet;

    use super::*;
    use crate::redis::tests::settings;

    #[tokio::test]
    async fn idle_connection_is_replaced_after_a_backoff() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let port = listener.local_addr().expect("an address").port();
        let settings = Arc::new(RedisSettings { connections_min: 1, ..settings(&[]) });
        let node = Node::new("127.0.0.1", port, &settings, 1);
        let test = async {
            assert!(node.get_or_connect(0).await.is_ok());
            drop(listener.accept().await.expect("a connection"));
            // Only the backoff runs in simulated time. A paused clock would also skip to the
            // timeout of a dial.
            tokio::time::pause();
            let closed_at = tokio::time::Instant::now();
            let slot = node.pool_slot(0);
            while slot.connection.load().is_some() {
                tokio::task::yield_now().await;
            }
            tokio::time::sleep_until(closed_at + RECONNECT_BACKOFF / 2).await;
            assert!(slot.has_pending_reconnect.load(Ordering::Relaxed), "it has not dialed yet");
            tokio::time::advance(RECONNECT_BACKOFF / 2).await;
            tokio::time::resume();
            drop(listener.accept().await.expect("its replacement"));
        };
        LocalSet::new().run_until(test).await;
    }
}
