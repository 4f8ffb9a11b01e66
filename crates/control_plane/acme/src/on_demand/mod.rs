//! On-demand TLS: certificates for unlisted domains, ordered at the first handshake.
//!
//! Handshakes query an [`OnDemandCache`]. A cache miss goes to [`OnDemandIssuer`] on the
//! certificate thread, which checks the disk, queries the `ask` endpoint and queues a regular
//! order. Untrusted clients cannot block a worker or grow a table without bound, and only allowed
//! domains reach the CA.

mod admin;
mod ari;
mod ask_endpoint_lint;
mod ask_permission;
mod cert_cache;
mod cluster_sync;
mod data_node;
mod issuer;
mod lru;
mod negative_cache;
mod order_limit;
mod order_queue;
mod preflight;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};

use routing::punycode;
use tls::OnDemandLookupOutcome;

pub use self::ask_endpoint_lint::check_ask_endpoints;
pub(crate) use self::ask_permission::{PermissionClient, PermissionDecision};
pub(crate) use self::cert_cache::{IssuerCommand, OnDemandCache};
pub(crate) use self::cluster_sync::{OnDemandEvent, OnDemandReplicator};
pub use self::data_node::{DataNodeOnDemandCaches, FetchCertificateFn};
pub(crate) use self::issuer::OnDemandIssuer;
pub(crate) use self::order_limit::{OrderRateLimiter, RecentOrders};
pub(crate) use self::preflight::DomainPreflight;

/// The on-demand caches of all resolvers, by resolver name. Lives as long as the process.
#[derive(Default)]
pub struct OnDemandCaches(RwLock<HashMap<String, Arc<OnDemandCache>>>);

impl OnDemandCaches {
    /// Replaces the caches after a configuration change.
    pub(crate) fn replace_all(&self, cert_caches: HashMap<String, Arc<OnDemandCache>>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = cert_caches;
    }

    /// Handles an RPC request from another node.
    pub(crate) fn handle_rpc(&self, request: &str) -> Option<Vec<u8>> {
        cluster_sync::handle_rpc(&self.0.read().unwrap_or_else(PoisonError::into_inner), request)
    }

    fn snapshot(&self) -> Vec<(String, Arc<OnDemandCache>)> {
        let cert_caches = self.0.read().unwrap_or_else(PoisonError::into_inner);
        cert_caches
            .iter()
            .map(|(name, on_demand_cache)| (name.clone(), Arc::clone(on_demand_cache)))
            .collect()
    }

    fn find_with(
        &self,
        resolver: &str,
        server_name: &str,
        find: impl FnOnce(&Arc<OnDemandCache>, &str) -> OnDemandLookupOutcome,
    ) -> OnDemandLookupOutcome {
        let cert_caches = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let on_demand_cache = cert_caches.get(resolver).cloned();
        drop(cert_caches);
        match on_demand_cache.zip(normalize_server_name(server_name)) {
            Some((on_demand_cache, name)) => find(&on_demand_cache, &name),
            None => OnDemandLookupOutcome::Usual,
        }
    }
}

impl tls::OnDemandCertificates for OnDemandCaches {
    fn find(&self, resolver: &str, server_name: &str, client: IpAddr) -> OnDemandLookupOutcome {
        self.find_with(resolver, server_name, |on_demand_cache, name| {
            on_demand_cache.find(name, client)
        })
    }

    fn find_without_waiting(&self, resolver: &str, server_name: &str) -> OnDemandLookupOutcome {
        self.find_with(resolver, server_name, |on_demand_cache, name| {
            on_demand_cache.find_without_waiting(name)
        })
    }
}

/// Normalizes a server name for permission checks and orders. Returns `None` if no CA would issue a
/// certificate for it; no request is made then.
pub(crate) fn normalize_server_name(name: &str) -> Option<String> {
    let name = punycode::to_ascii(name.strip_suffix('.').unwrap_or(name));
    let is_label = |label: &str| {
        let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        let has_edges = !label.starts_with('-') && !label.ends_with('-');
        (1..64).contains(&label.len()) && has_edges && label.bytes().all(is_letter)
    };
    let (_, top) = name.rsplit_once('.')?;
    // Reject IP addresses.
    let is_named = !top.bytes().all(|byte| byte.is_ascii_digit());
    (name.len() <= 253 && is_named && name.split('.').all(is_label)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_name_is_normalized_or_rejected_if_not_issuable() {
        for (name, expected) in [
            ("Shop.Example.com.", Some("shop.example.com")),
            ("bücher.example", Some("xn--bcher-kva.example")),
            ("a-b.c", Some("a-b.c")),
            ("intranet", None),
            ("", None),
            (".", None),
            ("a..b", None),
            ("shop.example..", None),
            ("*.example.com", None),
            ("a_b.example.com", None),
            ("-a.example.com", None),
            ("shop.example.com:443", None),
            ("shop.example.com/../x", None),
            ("a b.example", None),
            ("192.0.2.1", None),
            ("2001:db8::1", None),
        ] {
            assert_eq!(normalize_server_name(name).as_deref(), expected, "{name:?}");
        }
        assert_eq!(normalize_server_name(&format!("{}.example", "a".repeat(64))), None);
        assert_eq!(normalize_server_name(&"a.".repeat(140)), None);
    }
}
