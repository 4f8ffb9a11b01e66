//! Whose request it is.

use std::net::IpAddr;
use std::rc::Rc;

use exchange::IpRanges;
use exchange::{Exchange, read_address};
use http::header::HeaderName;

/// Finds the client's address behind proxies that are known.
pub(crate) struct Source {
    pub(crate) header: HeaderName,
    pub(crate) proxies: IpRanges,
}

impl Source {
    /// The address of the connection, or the last one in the header that is no proxy's, if a known proxy sent it.
    pub(crate) fn address(&self, exchange: &Exchange) -> IpAddr {
        match self.proxies.contains(peer(exchange)) {
            true => self.named(exchange),
            false => peer(exchange),
        }
    }

    /// The last address in the header that is no proxy's, whoever sent it.
    pub(crate) fn named(&self, exchange: &Exchange) -> IpAddr {
        let mut client = peer(exchange);
        let values: Vec<_> = exchange.request.headers.get_all(&self.header).collect();
        let values = values.iter().rev().filter_map(|value| value.to_str().ok());
        for text in values.flat_map(|value| value.rsplit(',')) {
            let Some(address) = read_address(text) else { break };
            client = address;
            if !self.proxies.contains(client) {
                break;
            }
        }
        client
    }
}

/// The ranges of local networks, where proxies mostly are.
pub(crate) const LOCAL: [&str; 8] = [
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "::1/128",
    "fc00::/7",
    "fe80::/10",
];

/// The address of the connection, or what a middleware before has found.
pub(crate) fn peer(exchange: &Exchange) -> IpAddr {
    exchange.connection.peer.ip().to_canonical()
}

/// Tells whether an address is one of a local network, by itself: no list is asked.
pub(crate) fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(it) => {
            it.is_private() || it.is_loopback() || it.is_link_local() || it.is_unspecified()
        }
        IpAddr::V6(it) => {
            it.is_loopback()
                || it.is_unique_local()
                || it.is_unicast_link_local()
                || it.is_unspecified()
        }
    }
}

/// Makes everything that follows see the client that a proxy before has named: middlewares, limits, load balancers that
/// choose by source, and the access log. Servers get its address in `X-Real-Ip`.
pub(crate) fn is_client(exchange: &mut Exchange, client: IpAddr) {
    if peer(exchange) != client {
        exchange.connection = Rc::new(exchange.connection.seen_from(client));
        let notes = exchange.request.notes.get_or_insert_default();
        notes.source = Some(exchange.connection.peer_ip.as_bytes().into());
    }
    let address = exchange.connection.peer_ip.clone();
    exchange.request.headers.insert(X_REAL_IP, address);
}

pub(crate) const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
