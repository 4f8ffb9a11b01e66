//! The host and client network to which challenges and passes are bound.

use std::net::IpAddr;

use exchange::Exchange;

/// The requested host and the client's network.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientBinding<'a> {
    /// Lowercase, without port.
    pub(super) host: &'a [u8],
    pub(super) network: ClientNetwork,
}

/// An IPv4 `/24` or IPv6 `/48` prefix. Mobile clients change their address often, but rarely their
/// prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ClientNetwork([u8; 7]);

impl<'a> ClientBinding<'a> {
    pub(super) fn new(exchange: &'a Exchange, address: IpAddr) -> Self {
        Self {
            host: exchange.request.authority.name_bytes(),
            network: ClientNetwork::from_ip(address),
        }
    }
}

impl ClientNetwork {
    pub(super) fn from_ip(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => {
                let [a, b, c, _] = address.octets();
                Self([4, a, b, c, 0, 0, 0])
            }
            IpAddr::V6(address) => {
                let [a, b, c, d, e, f, ..] = address.octets();
                Self([6, a, b, c, d, e, f])
            }
        }
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the network address and prefix length.
    pub(super) fn cidr(self) -> (IpAddr, u8) {
        let [kind, a, b, c, d, e, f] = self.0;
        match kind {
            4 => (IpAddr::from([a, b, c, 0]), 24),
            _ => (IpAddr::from([a, b, c, d, e, f, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]), 48),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_grouped_by_ipv4_24_and_ipv6_48_prefix() {
        let check = |address: &str, expected: &str| {
            let (first, prefix) =
                ClientNetwork::from_ip(address.parse().expect("an address")).cidr();
            assert_eq!(format!("{first}/{prefix}"), expected);
        };
        check("192.0.2.77", "192.0.2.0/24");
        check("::ffff:192.0.2.77", "192.0.2.0/24");
        check("2001:db8:7:8::9", "2001:db8:7::/48");
    }
}
