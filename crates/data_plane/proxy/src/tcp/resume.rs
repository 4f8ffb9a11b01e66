//! The route of a connection until it has a server. After a wait in a queue or for a retry, it is the
//! current one, as for a request in `crates/data_plane/proxy/src/http/resume.rs`.

use std::sync::Arc;

use codec::client_hello::ClientHello;
use exchange::{ConnectionPermit, TcpMiddlewareInstance};
use routing::layer4::{TcpRoute, TcpTlsMode};
use telemetry::ReasonCode;

use super::match_route::{TcpClient, find_route};
use crate::worker::Worker;

/// A connection's route, and what has selected it.
pub(super) struct ConnectionRouting<'a> {
    pub(super) route: &'a mut Arc<TcpRoute>,
    pub(super) entry_point: &'a str,
    pub(super) client: TcpClient,
    pub(super) hello: Option<&'a ClientHello>,
    /// They count the connection in the middlewares of the route.
    pub(super) permits: Vec<ConnectionPermit>,
}

impl ConnectionRouting<'_> {
    /// Passes the middlewares of the route.
    pub(super) fn admit(&mut self) -> Result<(), ReasonCode> {
        let ip = self.client.address;
        self.permits.clear();
        for middleware in &self.route.middlewares {
            let Some(permit) = middleware.admit(ip) else {
                let router = &*self.route.name;
                tracing::debug!(router, client = %ip, "connection denied by a middleware");
                return Err(ReasonCode::Middleware);
            };
            self.permits.extend(Some(permit).filter(ConnectionPermit::is_counted));
        }
        Ok(())
    }

    /// Moves a connection that has waited to its current route, and passes that route's middlewares
    /// unless they are the same. Fails with `NoHealthyServer` if no router can take it now.
    pub(super) fn resume(&mut self, worker: &Worker) -> Result<(), ReasonCode> {
        let snapshot = worker.snapshot();
        let routes = snapshot.entry_points.get(self.entry_point);
        let current = routes
            .and_then(|routes| find_route(routes, self.client, self.hello))
            .filter(|current| self.has_same_tls(current))
            .ok_or(ReasonCode::NoHealthyServer)?;
        let old = std::mem::replace(self.route, current);
        let instance =
            |middleware: &Arc<dyn TcpMiddlewareInstance>| Arc::as_ptr(middleware).cast::<()>();
        match old.middlewares.iter().map(instance).eq(self.route.middlewares.iter().map(instance)) {
            true => Ok(()),
            false => self.admit(),
        }
    }

    /// A finished handshake can neither be undone, nor ask for another client certificate.
    fn has_same_tls(&self, other: &TcpRoute) -> bool {
        let name = self.hello.and_then(|hello| hello.server_name.as_deref()).unwrap_or_default();
        match (&self.route.tls_mode, &other.tls_mode) {
            (TcpTlsMode::Ended(one), TcpTlsMode::Ended(two)) => {
                one.settings.mutual_tls_options(name) == two.settings.mutual_tls_options(name)
            }
            (one, two) => std::mem::discriminant(one) == std::mem::discriminant(two),
        }
    }
}
