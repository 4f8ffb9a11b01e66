//! The IP families of listen addresses and address ranges.

use std::net::{IpAddr, Ipv4Addr};

use util::IpRange;

/// The clients that a wildcard address accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IpFamily {
    V4,
    V6,
    Both,
}

impl IpFamily {
    /// Returns the family of a wildcard host in any spelling, or `None` for a specific host.
    pub(crate) fn from_wildcard(host: &str) -> Option<Self> {
        if ["", "*"].contains(&host) {
            return Some(Self::V4);
        }
        let address: IpAddr = host.trim_matches(['[', ']']).parse().ok()?;
        address.is_unspecified().then_some(if address.is_ipv4() { Self::V4 } else { Self::V6 })
    }
}

/// Returns `true` for a range within `::ffff:0:0/96`, which Ferrovia reads as an IPv4 range.
pub(crate) fn is_ipv4_mapped(range: IpRange) -> bool {
    matches!(range.first(), IpAddr::V6(first) if first.to_ipv4_mapped().is_some())
}

/// Returns `true` for a range around `::ffff:0:0/96`, which in Ferrovia matches no IPv4 client.
pub(crate) fn covers_ipv4_mapped(range: IpRange) -> bool {
    let mapped = IpAddr::from(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped());
    (range.first()..=range.last()).contains(&mapped) && !is_ipv4_mapped(range)
}

/// Translates a trusted proxy of nginx or Caddy. There an IPv4-mapped range matches no client, like
/// the unspecified address.
pub(crate) fn trusted_range(text: impl AsRef<str>) -> String {
    let is_mapped = IpRange::parse_keeping_family(text.as_ref()).is_some_and(is_ipv4_mapped);
    if is_mapped { "::/128" } else { text.as_ref() }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv4_mapped_ipv6_range_trusts_no_ipv4_proxy() {
        let ranges = ["::ffff:10.0.0.1", "::FFFF:a00:0/104", "10.0.0.0/8", "::/0"];
        assert_eq!(ranges.map(trusted_range), ["::/128", "::/128", "10.0.0.0/8", "::/0"]);
    }
}
