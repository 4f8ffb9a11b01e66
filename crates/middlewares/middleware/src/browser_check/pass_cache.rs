//! hot path
//!
//! Per-connection cache of the last valid pass cookie. Browsers send many requests per connection,
//! and a comparison is ten times faster than verifying the signature, which takes a third of a
//! microsecond.

use std::cell::RefCell;

use super::client_binding::{ClientBinding, ClientNetwork};

#[derive(Default)]
pub(super) struct PassCache(RefCell<Option<CachedPass>>);

struct CachedPass {
    value: Box<str>,
    host: Box<[u8]>,
    network: ClientNetwork,
    /// Time of verification, as Unix time in seconds.
    verified_at: u64,
}

/// Seconds until the pass is verified again, because it may have expired or the secret may have
/// changed.
const TTL_SECONDS: u64 = 60;

impl PassCache {
    /// Returns `true` if the pass is valid. Calls `verify` on a cache miss.
    pub(super) fn get_or_verify(
        &self,
        client: ClientBinding<'_>,
        value: &str,
        now: u64,
        verify: impl FnOnce() -> bool,
    ) -> bool {
        let is_same = |shown: &CachedPass| {
            *shown.value == *value
                && *shown.host == *client.host
                && shown.network == client.network
                && (shown.verified_at..shown.verified_at.saturating_add(TTL_SECONDS)).contains(&now)
        };
        if self.0.borrow().as_ref().is_some_and(is_same) {
            return true;
        }
        let is_good = verify();
        if is_good {
            // Allocates: once a minute.
            let (value, host) = (value.into(), client.host.into());
            let network = client.network;
            *self.0.borrow_mut() = Some(CachedPass { value, host, network, verified_at: now });
        }
        is_good
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_hit_requires_same_pass_host_and_network() {
        let shown = PassCache::default();
        let check = |host: &str, address: [u8; 4], value, now, is_known| {
            let visitor = ClientBinding {
                host: host.as_bytes(),
                network: ClientNetwork::from_ip(address.into()),
            };
            assert_eq!(
                shown.get_or_verify(visitor, value, now, || false),
                is_known,
                "{host} {value} {now}"
            );
        };
        let (home, other) = ([192, 0, 2, 7], [203, 0, 113, 7]);
        let visitor =
            ClientBinding { host: b"a.test", network: ClientNetwork::from_ip(home.into()) };
        check("a.test", home, "x", 100, false);
        assert!(shown.get_or_verify(visitor, "x", 100, || true));
        check("a.test", home, "x", 159, true);
        check("a.test", home, "x", 160, false);
        check("a.test", home, "x", 99, false);
        check("a.test", home, "y", 100, false);
        check("b.test", home, "x", 100, false);
        check("a.test", other, "x", 100, false);
    }
}
