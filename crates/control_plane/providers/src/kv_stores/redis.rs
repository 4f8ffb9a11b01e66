//! The Redis backend, also for compatible servers. Keyspace notifications signal changes.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::remote_source::invalid_settings_diagnostic;

use clients::{AsyncStream, HttpClientOptions, OutboundHttpClient, parse_endpoint};
use config::Diagnostic;
use config::static_config::{Redis as Settings, RedisSentinel};
use futures_util::StreamExt;
use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncConnectionConfig, RedisConnectionInfo, RedisError, Value, cmd};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;

use super::{DEBOUNCE, KvStore, POLL_INTERVAL, Pairs, WatchOutcome};

pub(super) struct RedisKvStore<'a> {
    settings: &'a Settings,
    root: String,
    connections: Option<RedisConnectionPair>,
}

/// Two connections, because a subscribed connection cannot run commands.
struct RedisConnectionPair {
    command_connection: MultiplexedConnection,
    driver: JoinHandle<()>,
    /// `None` if keyspace notifications are unavailable.
    notifications: Option<PubSub>,
    endpoint: String,
    /// Whether the next read first checks that notifications can still arrive.
    needs_check: bool,
}

impl Drop for RedisConnectionPair {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl<'a> RedisKvStore<'a> {
    pub(super) fn new(settings: &'a Settings, root: &str) -> Result<Self, Diagnostic> {
        let keys = Self { settings, root: root.to_owned(), connections: None };
        if settings.endpoints.is_empty() {
            return Err(Diagnostic::error("invalid-value", "providers.redis.endpoints is empty"));
        }
        for endpoint in &settings.endpoints {
            keys.build_dialer(endpoint)
                .map_err(|error| invalid_settings_diagnostic("providers.redis", &error))?;
        }
        Ok(keys)
    }

    fn build_dialer(
        &self,
        endpoint: &str,
    ) -> Result<OutboundHttpClient, clients::HttpRequestError> {
        let tls = self.settings.tls.as_ref().map(clients::load_tls_config).transpose()?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let options = HttpClientOptions { tls, ..HttpClientOptions::default() };
        Ok(OutboundHttpClient::new(parse_endpoint(endpoint, scheme)?, options))
    }

    async fn connect(&self) -> Result<RedisConnectionPair, RedisStoreError> {
        let mut last = RedisStoreError("providers.redis.endpoints is empty".to_owned());
        let endpoints = match &self.settings.sentinel {
            None => self.settings.endpoints.clone(),
            Some(sentinel) => {
                self.order_nodes(sentinel, self.discover_nodes(sentinel).await?).await
            }
        };
        let wants_master = self.settings.sentinel.as_ref().is_some_and(|it| !allows_replicas(it));
        for endpoint in &endpoints {
            match self.connect_to(endpoint).await {
                // Sentinel may not know about a failover yet.
                Ok(link) if wants_master && is_replica(link.command_connection.clone()).await => {
                    last = RedisStoreError(format!("{endpoint} is not the master"));
                }
                Ok(link) => return Ok(link),
                Err(problem) => last = problem,
            }
        }
        Err(last)
    }

    /// Orders the nodes at random, or by round-trip time. The choice lasts as long as the connection.
    async fn order_nodes(&self, sentinel: &RedisSentinel, mut nodes: Vec<String>) -> Vec<String> {
        fastrand::shuffle(&mut nodes);
        if !sentinel.latency_strategy {
            return nodes;
        }
        let probes = nodes.into_iter().map(|node| async move {
            let time = tokio::time::timeout(PROBE_TIMEOUT, self.round_trip_time(&node)).await;
            (time.ok().flatten().unwrap_or(Duration::MAX), node)
        });
        let mut timed = futures_util::future::join_all(probes).await;
        timed.sort();
        timed.into_iter().map(|(_, node)| node).collect()
    }

    /// Times a `PING`. The error for an unauthenticated client counts as a response.
    async fn round_trip_time(&self, endpoint: &str) -> Option<Duration> {
        let dialer = self.build_dialer(endpoint).ok()?;
        let mut stream = dialer.connect_raw().await.ok()?;
        let sent_at = Instant::now();
        stream.write_all(b"*1\r\n$4\r\nPING\r\n").await.ok()?;
        stream.flush().await.ok()?;
        stream.read_u8().await.ok().map(|_| sent_at.elapsed())
    }

    /// Queries Sentinel for the addresses of the data nodes.
    async fn discover_nodes(
        &self,
        sentinel: &RedisSentinel,
    ) -> Result<Vec<String>, RedisStoreError> {
        let mut last = RedisStoreError("no Sentinel is configured".to_owned());
        for endpoint in &self.settings.endpoints {
            match self.query_sentinel(sentinel, endpoint).await {
                Ok(found) if !found.is_empty() => return Ok(found),
                Ok(_) => {
                    last = RedisStoreError(format!(
                        "Sentinel {endpoint} does not know the master {:?}",
                        sentinel.master_name
                    ));
                }
                Err(problem) => last = problem,
            }
        }
        Err(last)
    }

    async fn query_sentinel(
        &self,
        sentinel: &RedisSentinel,
        endpoint: &str,
    ) -> Result<Vec<String>, RedisStoreError> {
        let login = connection_info(&sentinel.username, &sentinel.password, 0);
        let stream = self.build_dialer(endpoint)?.connect_raw().await?;
        let (mut commands, driver) = handshake(&login, stream).await?;
        let mut found = Vec::new();
        if allows_replicas(sentinel) {
            let replicas: Vec<HashMap<String, String>> = cmd("SENTINEL")
                .arg("replicas")
                .arg(&sentinel.master_name)
                .query_async(&mut commands)
                .await?;
            let is_healthy = |replica: &&HashMap<String, String>| {
                let flags = replica.get("flags").map_or("", String::as_str);
                sentinel.use_disconnected_replicas
                    || !["down", "disconnected"].iter().any(|word| flags.contains(word))
            };
            let address = |replica: &HashMap<String, String>| {
                Some(util::join_host_port(replica.get("ip")?, replica.get("port")?))
            };
            found.extend(replicas.iter().filter(is_healthy).filter_map(address));
        }
        if !sentinel.replica_strategy || found.is_empty() {
            let master: Option<(String, String)> = cmd("SENTINEL")
                .arg("get-master-addr-by-name")
                .arg(&sentinel.master_name)
                .query_async(&mut commands)
                .await?;
            found.extend(master.map(|(host, port)| util::join_host_port(&host, &port)));
        }
        driver.abort();
        Ok(found)
    }

    async fn connect_to(&self, endpoint: &str) -> Result<RedisConnectionPair, RedisStoreError> {
        let Settings { username, password, db, .. } = self.settings;
        let login = connection_info(username, password, *db);
        let client = self.build_dialer(endpoint)?;
        let (mut commands, driver) = handshake(&login, client.connect_raw().await?).await?;
        let mut link = RedisConnectionPair {
            command_connection: commands.clone(),
            driver,
            notifications: None,
            endpoint: endpoint.to_owned(),
            needs_check: false,
        };
        if enable_notifications(&mut commands).await? {
            let stream = client.connect_raw().await?;
            let mut notices = within_timeout(PubSub::new(&login, stream)).await??;
            let pattern = format!("__keyspace@{db}__:{}/*", escape_glob(&self.root));
            match within_timeout(notices.psubscribe(pattern)).await? {
                Ok(()) => link.notifications = Some(notices),
                Err(error) if error.is_io_error() => return Err(error.into()),
                // Since Redis 7, users need a permission for channels.
                Err(error) => log_rejection("PSUBSCRIBE", &error),
            }
        }
        Ok(link)
    }

    /// Returns `false` if the connections must be replaced. Working ones stay, because new ones may
    /// be refused, or reach another endpoint with other data.
    async fn check_connections(&self, link: &mut RedisConnectionPair) -> bool {
        if let Some(sentinel) = self.settings.sentinel.as_ref().filter(|it| !allows_replicas(it))
            && self.discover_nodes(sentinel).await.is_ok_and(|it| !it.contains(&link.endpoint))
        {
            return false;
        }
        let Some(notices) = &mut link.notifications else { return true };
        // Someone may have switched notifications off.
        responds_to_ping(notices).await
            && enable_notifications(&mut link.command_connection).await.is_ok()
    }

    async fn fetch_pairs(&mut self) -> Result<Pairs, RedisStoreError> {
        if let Some(mut link) = self.connections.take_if(|link| link.needs_check)
            && self.check_connections(&mut link).await
        {
            link.needs_check = false;
            self.connections = Some(link);
        }
        if self.connections.is_none() {
            self.connections = Some(self.connect().await?);
        }
        let Some(link) = &mut self.connections else { return Ok(Pairs::new()) };
        let (mut names, mut cursor) = (Vec::<String>::new(), 0_u64);
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(format!("{}/*", escape_glob(&self.root)));
            let (next, found): (u64, Vec<String>) =
                scan.arg("COUNT").arg(BATCH_SIZE).query_async(&mut link.command_connection).await?;
            names.extend(found);
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
        // SCAN may return a key twice.
        names.sort_unstable();
        names.dedup();
        let mut pairs = Pairs::new();
        for names in names.chunks(BATCH_SIZE) {
            // MGET returns no value for keys that are not strings.
            let values: Vec<Option<Vec<u8>>> =
                cmd("MGET").arg(names).query_async(&mut link.command_connection).await?;
            let found = names.iter().cloned().zip(values);
            pairs.extend(found.filter_map(|(name, value)| Some((name, value?))));
        }
        Ok(pairs)
    }
}

impl KvStore for RedisKvStore<'_> {
    async fn read(&mut self) -> Result<Pairs, Diagnostic> {
        self.fetch_pairs().await.map_err(|problem| {
            self.connections = None;
            Diagnostic::error("unreachable-provider", format!("Redis: {}", problem.0))
        })
    }

    async fn changed(&mut self) -> Result<WatchOutcome, Diagnostic> {
        let Some(link) = &mut self.connections else { return Ok(WatchOutcome::Unknown) };
        let Some(notices) = &mut link.notifications else {
            tokio::time::sleep(POLL_INTERVAL).await;
            return Ok(WatchOutcome::Unknown);
        };
        // A frozen master keeps its connections open after a failover.
        let pause = if self.settings.sentinel.is_some() { POLL_INTERVAL } else { PING_INTERVAL };
        let notice = loop {
            let mut messages = notices.on_message();
            tokio::select! {
                notice = messages.next() => break notice,
                () = tokio::time::sleep(pause) => drop(messages),
            }
            if !responds_to_ping(notices).await {
                break None;
            }
        };
        let Some(mut last) = notice else {
            self.connections = None;
            return Ok(WatchOutcome::Unknown);
        };
        // Debounce: each written key produces a notification.
        tokio::time::sleep(DEBOUNCE).await;
        let mut more = notices.on_message();
        while let Ok(Some(notice)) = tokio::time::timeout(Duration::ZERO, more.next()).await {
            last = notice;
        }
        // Keys also vanish by eviction, and without a notification by `FLUSHALL`.
        Ok(match last.get_payload_bytes() {
            b"del" | b"expired" => WatchOutcome::Reported,
            _ => WatchOutcome::Unknown,
        })
    }

    fn distrust_watch(&mut self) {
        self.connections.iter_mut().for_each(|link| link.needs_check = true);
    }
}

/// An error message.
struct RedisStoreError(String);

impl From<clients::HttpRequestError> for RedisStoreError {
    fn from(error: clients::HttpRequestError) -> Self {
        Self(error.to_string())
    }
}

impl From<RedisError> for RedisStoreError {
    fn from(error: RedisError) -> Self {
        Self(error.to_string())
    }
}

async fn handshake(
    login: &RedisConnectionInfo,
    stream: Box<dyn AsyncStream>,
) -> Result<(MultiplexedConnection, JoinHandle<()>), RedisStoreError> {
    let config = AsyncConnectionConfig::new().set_response_timeout(Some(TIMEOUT));
    let greeting = MultiplexedConnection::new_with_config(login, stream, config);
    let (connection, driver) = within_timeout(greeting).await??;
    Ok((connection, tasks::spawn(driver)))
}

async fn responds_to_ping(notices: &mut PubSub) -> bool {
    matches!(within_timeout(notices.ping::<Value>()).await, Ok(Ok(_)))
}

async fn within_timeout<T>(exchange: impl Future<Output = T>) -> Result<T, RedisStoreError> {
    let outcome = tokio::time::timeout(TIMEOUT, exchange).await;
    outcome.map_err(|_| RedisStoreError(format!("no response within {TIMEOUT:?}")))
}

fn allows_replicas(sentinel: &RedisSentinel) -> bool {
    sentinel.replica_strategy || sentinel.random_strategy || sentinel.latency_strategy
}

/// Returns `true` if the server reports that it is a replica. If `ROLE` is denied, Sentinel is
/// trusted.
async fn is_replica(mut commands: MultiplexedConnection) -> bool {
    let role: Result<Vec<Value>, RedisError> = cmd("ROLE").query_async(&mut commands).await;
    role.is_ok_and(|role| role.first() == Some(&Value::BulkString(b"slave".to_vec())))
}

/// Returns `true` if keyspace notifications are available, enabling them if necessary.
async fn enable_notifications(
    commands: &mut MultiplexedConnection,
) -> Result<bool, RedisStoreError> {
    let option = "notify-keyspace-events";
    let known: Result<(String, String), RedisError> =
        cmd("CONFIG").arg("GET").arg(option).query_async(commands).await;
    let flags = match known {
        Ok((_, flags)) => flags,
        Err(error) if error.is_io_error() => return Err(error.into()),
        Err(error) => {
            log_rejection("CONFIG", &error);
            return Ok(false);
        }
    };
    if flags.contains('K') && flags.contains('A') {
        return Ok(true);
    }
    let flags = format!("{flags}KA");
    let set: Result<(), RedisError> =
        cmd("CONFIG").arg("SET").arg(option).arg(flags).query_async(commands).await;
    Ok(set.is_ok())
}

fn log_rejection(command: &str, error: &RedisError) {
    tracing::warn!(%error, "Redis rejected {command}; polling keys every {POLL_INTERVAL:?}");
}

fn connection_info(username: &str, password: &str, database: i64) -> RedisConnectionInfo {
    let mut login = RedisConnectionInfo::default().set_db(database).set_skip_set_lib_name();
    if !username.is_empty() {
        login = login.set_username(username);
    }
    if !password.is_empty() {
        login = login.set_password(password);
    }
    login
}

/// Escapes a string for use in a glob pattern.
fn escape_glob(text: &str) -> String {
    let escaped = |letter: char| {
        let escape = matches!(letter, '*' | '?' | '[' | ']' | '\\').then_some('\\');
        escape.into_iter().chain([letter])
    };
    text.chars().flat_map(escaped).collect()
}

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Finds a dead connection. A read scans the whole database, so safety polls can be far apart.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const BATCH_SIZE: usize = 500;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_connection_is_dropped_without_a_safety_poll() {
        let login = connection_info("", "", 0);
        let (commands, _command_peer) = tokio::io::duplex(1024);
        let (notices, _notice_peer) = tokio::io::duplex(1024);
        let connected = handshake(&login, Box::new(commands)).await;
        let (command_connection, driver) = connected.map_err(|it| it.0).expect("a connection");
        let link = RedisConnectionPair {
            command_connection,
            driver,
            notifications: Some(PubSub::new(&login, notices).await.expect("a connection")),
            endpoint: String::new(),
            needs_check: false,
        };
        let settings = Settings::default();
        let mut store =
            RedisKvStore { settings: &settings, root: String::new(), connections: Some(link) };
        let _ = tokio::time::timeout(Duration::from_secs(75), store.changed()).await;
        assert!(store.connections.is_none());
    }

    #[tokio::test]
    async fn sentinel_latency_and_random_strategies_order_nodes() {
        let settings = Settings::default();
        let store = RedisKvStore { settings: &settings, root: String::new(), connections: None };
        let mut nodes = Vec::new();
        for reply in ["", "+PONG\r\n"] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
            nodes.push(listener.local_addr().expect("an address").to_string());
            tasks::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    stream.read_exact(&mut [0; 14]).await.expect("a PING");
                    stream.write_all(reply.as_bytes()).await.expect("a connection");
                }
            });
        }
        for (latency_strategy, expected) in [(true, [false, true]), (false, [true, true])] {
            let sentinel = RedisSentinel {
                latency_strategy,
                random_strategy: true,
                ..RedisSentinel::default()
            };
            let mut chosen = Vec::new();
            for _ in 0..40 {
                chosen.push(store.order_nodes(&sentinel, nodes.clone()).await.remove(0));
            }
            assert_eq!([0, 1].map(|it| chosen.contains(&nodes[it])), expected);
        }
    }
}
