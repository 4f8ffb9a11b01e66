//! LDAP client for password authentication and group membership checks.

mod connection;
pub mod filter;
mod login;
#[cfg(any(test, feature = "fuzzing"))]
pub mod testing;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use clients::{HttpClientOptions, OutboundHttpClient, Url};
use config::static_config::ClientTls;
use tokio::sync::Semaphore;
use util::url::UrlParts;

use self::connection::{Connection, LdapOperation, ResultCode, SUCCESS};
use self::login::Login;
use crate::{AuthServerError, ControlPlaneSpawner};

pub use self::connection::LdapEntry;
pub use self::login::LdapUser;

/// An LDAP client with connection pooling and failover. Clones share the pools.
#[derive(Clone)]
pub struct LdapClient(Arc<Inner>);

/// LDAP connection, search and authorization settings.
#[derive(Clone, Debug, Default)]
pub struct LdapSettings {
    /// `ldap://` or `ldaps://` URLs. The client fails over to the next one when a server is
    /// unavailable.
    pub urls: Vec<String>,
    pub uses_start_tls: bool,
    pub tls: ClientTls,
    pub base_dn: String,
    pub user_attribute: String,
    /// Bind DN for searches. Empty means anonymous, which many servers allow.
    pub bind_dn: String,
    pub bind_password: String,
    /// Search filter with `%s` for the username. If empty, the user's DN is built directly under
    /// the base DN.
    pub search_filter: String,
    /// Allowed groups; `allowed_users` lists allowed usernames or DNs. If both are empty, every
    /// authenticated user is allowed.
    pub allowed_groups: Vec<String>,
    /// Whether membership in nested groups counts.
    pub includes_nested_groups: bool,
    pub allowed_users: Vec<String>,
    pub pool_size: usize,
    pub pool_burst: usize,
    pub connection_ttl: Duration,
    pub timeout: Duration,
}

struct Inner {
    settings: LdapSettings,
    servers: Vec<Server>,
    /// Index of the server that responded last.
    active_index: AtomicUsize,
    spawner: ControlPlaneSpawner,
}

struct Server {
    client: OutboundHttpClient,
    connection_permits: Semaphore,
    /// Separate idle pools for searches and user binds. A connection bound as a user is never
    /// reused for the service account's searches.
    idle_pools: [Mutex<Vec<Connection>>; 2],
}

#[derive(Clone, Copy)]
enum PoolKind {
    Search,
    User,
}

impl LdapClient {
    /// # Errors
    /// Fails on an invalid URL or filter.
    pub fn new(settings: LdapSettings, spawner: ControlPlaneSpawner) -> Result<Self, String> {
        if settings.urls.is_empty() {
            return Err("missing url".to_owned());
        }
        if !settings.search_filter.is_empty() {
            filter::encode(&settings.search_filter.replace("%s", "x"))?;
        }
        let servers = settings.urls.iter().map(|url| Server::new(url, &settings));
        let servers = servers.collect::<Result<_, _>>()?;
        Ok(Self(Arc::new(Inner { settings, servers, active_index: AtomicUsize::new(0), spawner })))
    }

    /// Checks that a server accepts the search account and responds to a request.
    ///
    /// # Errors
    /// The last server's error, if none works.
    pub async fn check(&self) -> Result<(), AuthServerError> {
        let inner = Arc::clone(&self.0);
        let work = async move {
            let mut checks = tokio::task::JoinSet::new();
            for index in 0..inner.servers.len() {
                let inner = Arc::clone(&inner);
                checks.spawn(tasks::boxed(async move {
                    inner.servers[index].check(&inner.settings).await
                }));
            }
            let mut result = Err(server_error("missing url"));
            while result.is_err()
                && let Some(next) = checks.join_next().await
            {
                result = next.map_err(server_error).flatten();
            }
            result
        };
        self.0.spawner.run(work).await.unwrap_or(Ok(()))
    }

    /// Returns the user if the password is correct and the user is allowed.
    ///
    /// # Errors
    /// Fails if no server responds.
    pub async fn authenticate(
        &self,
        name: &str,
        password: &[u8],
    ) -> Result<Option<LdapUser>, AuthServerError> {
        // RFC 4513, 5.1.2: an empty password is an unauthenticated bind, which succeeds for any
        // name.
        if name.is_empty() || password.is_empty() {
            return Ok(None);
        }
        let (inner, name, password) = (Arc::clone(&self.0), name.to_owned(), password.to_vec());
        let work = async move { inner.authenticate_with_failover(&name, &password).await };
        let answer = self.0.spawner.run(work).await;
        answer.unwrap_or_else(|| {
            Err(AuthServerError("outbound requests are not available here".into()))
        })
    }
}

impl Inner {
    /// Tries each server in turn until one responds. Each gets an equal share of the remaining
    /// timeout.
    async fn authenticate_with_failover(
        &self,
        name: &str,
        password: &[u8],
    ) -> Result<Option<LdapUser>, AuthServerError> {
        let end = Instant::now() + self.settings.timeout;
        let mut tries = u32::try_from(self.servers.len()).unwrap_or(u32::MAX);
        loop {
            let current = self.active_index.load(Ordering::Relaxed);
            let server = &self.servers[current % self.servers.len()];
            let part = end.saturating_duration_since(Instant::now()) / tries;
            let login = Login { settings: &self.settings, server, login_name: name, password };
            let asking = io_timeout::timeout(part, login.run());
            let answer =
                asking.await.unwrap_or_else(|_| Err(AuthServerError("request timed out".into())));
            tries -= 1;
            if answer.is_ok() || tries == 0 {
                return answer;
            }
            self.active_index.store(current + 1, Ordering::Relaxed);
        }
    }
}

impl Server {
    fn new(url: &str, settings: &LdapSettings) -> Result<Self, String> {
        let wrong = || format!("invalid url {url:?}: expected ldap:// or ldaps://");
        let UrlParts { scheme, authority, .. } = UrlParts::split(url.trim());
        let (scheme, port) = match scheme.ok_or_else(wrong)?.to_ascii_lowercase().as_str() {
            "ldap" => ("http", 389),
            "ldaps" => ("https", 636),
            _ => return Err(wrong()),
        };
        let mut url: Url = format!("{scheme}://{authority}")
            .parse()
            .map_err(|error: clients::HttpRequestError| error.to_string())?;
        url.port.get_or_insert(port);
        let has_tls = scheme == "https" || settings.uses_start_tls;
        let tls = has_tls.then(|| clients::load_tls_config(&settings.tls)).transpose();
        let options = HttpClientOptions {
            tls: tls.map_err(|error| error.to_string())?,
            connect_timeout: settings.timeout,
            ..HttpClientOptions::default()
        };
        Ok(Self {
            client: OutboundHttpClient::new(url, options),
            connection_permits: Semaphore::new((settings.pool_size + settings.pool_burst).max(1)),
            idle_pools: Default::default(),
        })
    }

    /// Runs an operation on an exclusively held connection. If a pooled connection is dead, retries
    /// once on a new one.
    async fn execute(
        &self,
        settings: &LdapSettings,
        pool: PoolKind,
        operation: &LdapOperation<'_>,
    ) -> Result<(ResultCode, Vec<LdapEntry>), AuthServerError> {
        let _turn = self.connection_permits.acquire().await.map_err(server_error)?;
        if let Some(mut connection) = self.take_idle(settings, pool)
            && let Ok(answer) = connection.execute(operation).await
        {
            self.return_to_pool(settings, pool, connection);
            return Ok(answer);
        }
        let mut connection = self.connect(settings, pool).await?;
        let answer = connection.execute(operation).await.map_err(server_error)?;
        self.return_to_pool(settings, pool, connection);
        Ok(answer)
    }

    async fn check(&self, settings: &LdapSettings) -> Result<(), AuthServerError> {
        let check = async {
            let mut connection = self.connect(settings, PoolKind::Search).await?;
            if settings.bind_dn.is_empty() {
                // Any result of an anonymous bind shows that the server responds.
                connection.bind("", b"").await.map_err(server_error)?;
            }
            Ok(())
        };
        let result = io_timeout::timeout(settings.timeout, check).await;
        result.unwrap_or_else(|_| Err(server_error("request timed out")))
    }

    fn take_idle(&self, settings: &LdapSettings, pool: PoolKind) -> Option<Connection> {
        let mut idle =
            self.idle_pools[pool as usize].lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|connection| connection.connected_at.elapsed() < settings.connection_ttl);
        idle.pop()
    }

    fn return_to_pool(&self, settings: &LdapSettings, pool: PoolKind, connection: Connection) {
        let mut idle =
            self.idle_pools[pool as usize].lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < settings.pool_size {
            idle.push(connection);
        }
    }

    async fn connect(
        &self,
        settings: &LdapSettings,
        pool: PoolKind,
    ) -> Result<Connection, AuthServerError> {
        let io = self.client.connect_raw().await.map_err(server_error)?;
        let mut connection = Connection::new(io);
        if settings.uses_start_tls {
            let io = connection.start_tls().await.map_err(server_error)?;
            let io = self.client.start_tls(io).await.map_err(server_error)?;
            connection = Connection::new(io);
        }
        if matches!(pool, PoolKind::Search) && !settings.bind_dn.is_empty() {
            let password = settings.bind_password.as_bytes();
            let code = connection.bind(&settings.bind_dn, password).await;
            let code = code.map_err(server_error)?;
            if code != SUCCESS {
                let hint = result_code_hint(code);
                return Err(AuthServerError(
                    format!("bind as bindDN failed with result code {code}{hint}").into(),
                ));
            }
        }
        Ok(connection)
    }
}

fn server_error(error: impl std::fmt::Display) -> AuthServerError {
    AuthServerError(error.to_string().into())
}

fn result_code_error(code: ResultCode) -> AuthServerError {
    AuthServerError(format!("server returned result code {code}{}", result_code_hint(code)).into())
}

/// Returns a hint for a result code, or an empty string.
fn result_code_hint(code: ResultCode) -> &'static str {
    match requires_tls(code) {
        true => ", which usually means that it requires TLS: use ldaps:// in url, or set startTLS",
        false => "",
    }
}

/// Returns `true` if the server rejects binds over an unencrypted connection. Active Directory
/// requires signing (code 8) unless TLS is used.
fn requires_tls(code: ResultCode) -> bool {
    matches!(code, STRONGER_AUTH_REQUIRED | CONFIDENTIALITY_REQUIRED | UNWILLING_TO_PERFORM)
}

const STRONGER_AUTH_REQUIRED: u64 = 8;
const CONFIDENTIALITY_REQUIRED: u64 = 13;
const NO_SUCH_OBJECT: u64 = 32;
const BUSY: u64 = 51;
const UNAVAILABLE: u64 = 52;
const UNWILLING_TO_PERFORM: u64 = 53;

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// A server that answers the first login with a code, and denies the search after it.
    fn server(listener: TcpListener, code: u8) {
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            let _ = stream.read(&mut [0; 512]).expect("a question");
            let mut answer = *b"\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\x00\x04\x00\x04\x00";
            answer[9] = code;
            stream.write_all(&answer)?;
            let _ = stream.read(&mut [0; 512])?;
            (answer[4], answer[5], answer[9]) = (2, 0x65, 50);
            stream.write_all(&answer)
        });
    }

    #[tokio::test]
    async fn tls_required_result_is_not_treated_as_wrong_password() {
        for (code, expected) in [(49, None), (8, Some("8")), (13, Some("13")), (53, Some("53"))] {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
            let settings = LdapSettings {
                urls: vec![format!("ldap://{}", listener.local_addr().expect("an address"))],
                base_dn: "dc=org".to_owned(),
                user_attribute: "uid".to_owned(),
                timeout: Duration::from_secs(5),
                ..LdapSettings::default()
            };
            server(listener, code);
            let directory =
                LdapClient::new(settings, ControlPlaneSpawner::current()).expect("settings");
            let fault =
                directory.authenticate("ann", b"one").await.err().map(|away| away.to_string());
            let expected = expected.map(|code| {
                format!("server returned result code {code}, which usually means that it requires TLS: use ldaps:// in url, or set startTLS")
            });
            assert_eq!(fault, expected);
        }
    }

    #[tokio::test]
    async fn hung_server_fails_over_within_timeout() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        let url = |it: &TcpListener| format!("ldap://{}", it.local_addr().expect("an address"));
        let settings = LdapSettings {
            urls: listeners.iter().map(url).collect(),
            base_dn: "dc=org".to_owned(),
            user_attribute: "uid".to_owned(),
            timeout: Duration::from_secs(1),
            ..LdapSettings::default()
        };
        // The system takes its connections, and nobody answers.
        let [_hangs, answers] = listeners;
        server(answers, 0);
        let directory =
            LdapClient::new(settings, ControlPlaneSpawner::current()).expect("settings");
        let entry = directory.authenticate("ann", b"one").await.expect("an answer");
        assert_eq!(entry.expect("a user").entry.dn, "uid=ann,dc=org");
    }
}
