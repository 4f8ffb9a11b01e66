//! Upstream connections that are pinned to one client.
//!
//! NTLM and Negotiate authenticate a connection rather than a request (RFC 4559, 6). Any later
//! request on it would be served as that user, so it stays with its client until either connection
//! closes or `idleConnTimeout` expires.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Instant;

use balance::CoarseInstant;
use exchange::Request;
use exchange::header_names::X_FORWARDED_FOR;
use foldhash::HashMap;
use header_list::HeaderList;
use http::header::{AUTHORIZATION, HeaderValue, PROXY_AUTHORIZATION, WWW_AUTHENTICATE};
use routing::{HttpServersTransport, Pick, Server, ServerPool};

use crate::upstream::idle_expiry::{IdleExpiry, NextSweep};
use crate::upstream::non_multiplexed::connection::Connection;

/// A client's idle pinned connections: one per server, including servers that middlewares call on
/// its behalf.
#[derive(Default)]
pub(crate) struct PinnedConnections(RefCell<Vec<PinnedEntry>>);

/// Maximum pinned connections per client. The least recently used one is evicted.
const PINNED_MAX: usize = 4;

struct PinnedEntry {
    /// The client that a downstream proxy reports, because a proxy may send many clients' requests
    /// over one connection.
    forwarded_for: Option<HeaderValue>,
    server_id: u64,
    transport_id: u64,
    connection: Box<Connection>,
    expiry: IdleExpiry,
}

/// A worker's clients that have idle pinned connections, by the address of their list.
#[derive(Default)]
pub(crate) struct PinRegistry(RefCell<HashMap<usize, Weak<PinnedConnections>>>);

impl PinRegistry {
    /// Closes the expired connections.
    pub(super) fn evict_expired(&self, next_sweep: &NextSweep, now: Instant) {
        self.0.borrow_mut().retain(|_, client| {
            let Some(client) = client.upgrade() else { return false };
            let mut entries = client.0.borrow_mut();
            entries.retain(|entry| next_sweep.schedule_if_unexpired(entry.expiry, now));
            !entries.is_empty()
        });
    }
}

impl PinnedConnections {
    /// Returns a client's pinned connections, if it has any.
    #[inline]
    pub(crate) fn for_client(client: &exchange::ClientConnectionInfo) -> Option<Rc<Self>> {
        let extension = client.pinned_upstreams.get()?;
        Rc::clone(extension).downcast().ok()
    }

    /// Returns a client's pinned connections, creating the list if needed.
    #[cold]
    fn get_or_create(client: &exchange::ClientConnectionInfo) -> Option<Rc<Self>> {
        let extension = client.pinned_upstreams.get_or_init(|| Rc::new(Self::default()));
        Rc::clone(extension).downcast().ok()
    }

    /// Returns the servers of the connections, most recent first.
    pub(crate) fn server_ids(&self) -> Vec<u64> {
        self.0.borrow().iter().rev().map(|entry| entry.server_id).collect()
    }

    /// Takes the connection to a server, if it is still open.
    fn take(
        &self,
        server: &Server,
        transport: &HttpServersTransport,
        client: Option<&HeaderValue>,
        now: Instant,
    ) -> Option<Box<Connection>> {
        let key = (server.endpoint.id, transport.id);
        let mut entries = self.0.borrow_mut();
        let index =
            entries.iter().position(|entry| (entry.server_id, entry.transport_id) == key)?;
        // A connection that belongs to another client is closed.
        let entry =
            Some(entries.remove(index)).filter(|entry| entry.forwarded_for.as_ref() == client)?;
        let is_open = entry.connection.socket.borrow().stream.probe_reusable();
        (is_open && !entry.expiry.has_passed(now)).then_some(entry.connection)
    }

    fn put(
        &self,
        server: &Server,
        transport: &HttpServersTransport,
        forwarded_for: Option<HeaderValue>,
        connection: Box<Connection>,
        expiry: IdleExpiry,
    ) {
        let (server, transport) = (server.endpoint.id, transport.id);
        let mut entries = self.0.borrow_mut();
        entries.retain(|entry| (entry.server_id, entry.transport_id) != (server, transport));
        if entries.len() >= PINNED_MAX {
            entries.remove(0);
        }
        entries.push(PinnedEntry {
            forwarded_for,
            server_id: server,
            transport_id: transport,
            connection,
            expiry,
        });
    }
}

/// The client that a pinned connection returns to.
pub(crate) struct PinOwner {
    connections: Rc<PinnedConnections>,
    forwarded_for: Option<HeaderValue>,
}

impl PinOwner {
    /// Returns the owner for a request and enables pinning on its connection.
    #[cold]
    pub(crate) fn for_request(
        connection: &exchange::ClientConnectionInfo,
        request: &Request,
    ) -> Option<Self> {
        let forwarded_for = request.headers.get(X_FORWARDED_FOR).cloned();
        Some(Self { connections: PinnedConnections::get_or_create(connection)?, forwarded_for })
    }

    /// Takes the client's connection to a server, if there is one and it is open.
    pub(crate) fn take(
        &self,
        server: &Server,
        transport: &HttpServersTransport,
        now: Instant,
    ) -> Option<Box<Connection>> {
        self.connections.take(server, transport, self.forwarded_for.as_ref(), now)
    }

    pub(super) fn put(
        self,
        registry: &PinRegistry,
        server: &Server,
        transport: &HttpServersTransport,
        connection: Box<Connection>,
        expiry: IdleExpiry,
    ) {
        let key = Rc::as_ptr(&self.connections).addr();
        registry.0.borrow_mut().insert(key, Rc::downgrade(&self.connections));
        self.connections.put(server, transport, self.forwarded_for, connection, expiry);
    }
}

/// Returns `true` if the client has a pinned connection to the server. Its other servers are not
/// affected: a shared connection never carries credentials that authenticate it.
#[inline]
pub(crate) fn is_pinned_to(client: &exchange::ClientConnectionInfo, server: &Server) -> bool {
    PinnedConnections::for_client(client)
        .is_some_and(|pinned| pinned.0.borrow().iter().any(|it| it.server_id == server.endpoint.id))
}

/// Picks a server for a client, preferring one that it has a pinned connection to.
#[inline]
pub(crate) fn pinned_server(
    client: &exchange::ClientConnectionInfo,
    pool: &ServerPool,
    now: CoarseInstant,
) -> Option<Pick> {
    client.pinned_upstreams.get()?;
    pick_pinned(client, pool, now)
}

#[cold]
fn pick_pinned(
    client: &exchange::ClientConnectionInfo,
    pool: &ServerPool,
    now: CoarseInstant,
) -> Option<Pick> {
    let servers = PinnedConnections::for_client(client)?.server_ids();
    servers.into_iter().find_map(|server| pool.pick_by_id(server, now))
}

/// Returns `true` if a request has connection-based credentials. Only an authentication server gets
/// those in `Proxy-Authorization`.
#[inline]
pub(crate) fn has_connection_credentials(headers: &HeaderList) -> bool {
    let has_credentials =
        headers.contains_key(AUTHORIZATION) || headers.contains_key(PROXY_AUTHORIZATION);
    has_credentials && are_credentials_connection_based(headers)
}

#[inline(never)]
fn are_credentials_connection_based(headers: &HeaderList) -> bool {
    let mut values = headers.get_all(AUTHORIZATION).chain(headers.get_all(PROXY_AUTHORIZATION));
    values.any(|value| codec::is_connection_auth(value.as_bytes()))
}

/// Returns `true` if a response challenges for connection-based authentication.
#[cold]
pub(crate) fn has_connection_challenge(headers: &HeaderList) -> bool {
    headers.get_all(WWW_AUTHENTICATE).any(|value| codec::is_connection_auth(value.as_bytes()))
}
