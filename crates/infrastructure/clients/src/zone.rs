//! Zones of link-local IPv6 addresses, as in `fe80::1%eth0` (RFC 4007, 11).

use std::io;
use std::net::{Ipv6Addr, SocketAddr};

/// The network interface through which a link-local address is reached: a name or an index. It has
/// a meaning only on this host, so it is never sent in `Host` or SNI (RFC 6874, 4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ipv6Zone(Box<str>);

impl Ipv6Zone {
    /// Splits the zone off a host without brackets.
    pub fn split(host: &str) -> (&str, Option<Self>) {
        Self::split_at(host, "%").unwrap_or((host, None))
    }

    /// Splits the zone off the host of a URL, where `%` is escaped as `%25` (RFC 6874, 2). The
    /// unescaped form, which `ip` and `ping` print, is accepted too.
    pub fn split_escaped(host: &str) -> (&str, Option<Self>) {
        Self::split_at(host, "%25").unwrap_or_else(|| Self::split(host))
    }

    fn split_at<'a>(host: &'a str, separator: &str) -> Option<(&'a str, Option<Self>)> {
        let (ip, zone) = host.split_once(separator)?;
        let is_valid = !zone.is_empty() && ip.parse::<Ipv6Addr>().is_ok();
        is_valid.then(|| (ip, Some(Self(zone.into()))))
    }

    /// Sets the scope of an address. Call it for each connection: an interface that is created
    /// again, such as a VPN's, gets a new index.
    ///
    /// # Errors
    /// If the interface does not exist.
    pub fn set_scope_id(&self, address: &mut SocketAddr) -> io::Result<()> {
        let index = system::interface_index(&self.0).or_else(|| self.0.parse().ok());
        let index = index.ok_or_else(|| {
            let message = format!("network interface {:?} does not exist", self.0);
            io::Error::new(io::ErrorKind::NotFound, message)
        })?;
        if let SocketAddr::V6(address) = address {
            address.set_scope_id(index);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(host: &str, ip: &str, zone: Option<&str>) {
        let expected = (ip, zone.map(|zone| Ipv6Zone(zone.into())));
        assert_eq!(Ipv6Zone::split_escaped(host), expected, "{host}");
    }

    #[test]
    fn zone_id_is_split_only_from_ipv6_addresses() {
        check("fe80::1%25eth0", "fe80::1", Some("eth0"));
        check("fe80::1%eth0", "fe80::1", Some("eth0"));
        check("fe80::1%253", "fe80::1", Some("3"));
        check("fe80::1%25", "fe80::1", Some("25"));
        check("fe80::1", "fe80::1", None);
        check("fe80::1%", "fe80::1%", None);
        check("10.0.0.1%25eth0", "10.0.0.1%25eth0", None);
    }

    #[test]
    fn numeric_ipv6_zone_sets_the_scope_id_and_an_unknown_interface_is_an_error() {
        let mut address: SocketAddr = "[fe80::1]:80".parse().expect("an address");
        Ipv6Zone("7".into()).set_scope_id(&mut address).expect("an index");
        assert_eq!(address.to_string(), "[fe80::1%7]:80");
        let error =
            Ipv6Zone("missing0".into()).set_scope_id(&mut address).expect_err("no interface");
        assert_eq!(error.to_string(), "network interface \"missing0\" does not exist");
    }
}
