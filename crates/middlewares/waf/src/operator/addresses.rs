use std::net::IpAddr;

use util::IpRange;

/// The addresses and CIDR ranges of `@ipMatch`. Blocklists are long, so lookups use binary search.
#[derive(Debug)]
pub(crate) struct AddressSet {
    /// Sorted ranges that do not overlap, each with its first and last address.
    ranges: Box<[(AddressKey, AddressKey)]>,
}

/// Whether an address is IPv6, and its bits.
type AddressKey = (bool, u128);

impl AddressSet {
    /// Parses lines with addresses, which may be separated by commas and followed by a comment.
    pub(crate) fn parse<'a>(lines: impl Iterator<Item = &'a str>) -> Result<AddressSet, String> {
        let lines = lines.map(|line| line.split_once('#').map_or(line, |(before, _)| before));
        let entries = lines.flat_map(|line| line.split(',')).map(str::trim);
        let mut ranges = entries
            .map(|text| parse_range(text).ok_or_else(|| format!("invalid IP address {text:?}")))
            .collect::<Result<Vec<_>, _>>()?;
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            kept.1 = if overlaps { kept.1.max(next.1) } else { kept.1 };
            overlaps
        });
        Ok(AddressSet { ranges: ranges.into() })
    }

    /// Returns `true` if a value is exactly one address of the set.
    pub(crate) fn contains(&self, value: &[u8]) -> bool {
        let address = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
        address.map(|it: IpAddr| address_key(it.to_canonical())).is_some_and(|key| {
            let at = self.ranges.partition_point(|(_, last)| *last < key);
            self.ranges.get(at).is_some_and(|(first, _)| *first <= key)
        })
    }
}

fn parse_range(text: &str) -> Option<(AddressKey, AddressKey)> {
    // The prefix length may have a sign.
    let range = IpRange::parse_strict(&text.replacen("/+", "/", 1))?;
    Some((address_key(range.first()), address_key(range.last())))
}

fn address_key(address: IpAddr) -> AddressKey {
    match address {
        IpAddr::V4(address) => (false, address.to_bits().into()),
        IpAddr::V6(address) => (true, address.to_bits()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(list: &str, inside: &[&str], outside: &[&str]) {
        let set = AddressSet::parse(list.lines()).expect("valid addresses");
        inside.iter().for_each(|it| assert!(set.contains(it.as_bytes()), "{it}"));
        outside.iter().for_each(|it| assert!(!set.contains(it.as_bytes()), "{it}"));
    }

    #[test]
    fn ip_match_list_accepts_overlapping_ranges_and_comments() {
        let list = "10.1.2.0/24 # office\n10.1.0.9/16, 192.0.2.1\n10.1.0.0\n2001:db8::/32";
        let inside = ["10.1.0.0", "10.1.255.255", "192.0.2.1", "2001:db8::1", "::ffff:10.1.2.3"];
        check(list, &inside, &["10.2.0.0", "10.0.255.255", "192.0.2.2", "::10.1.2.3", "x", ""]);
    }

    #[test]
    fn ipv4_and_ipv6_ranges_do_not_cross_match() {
        check("::/0", &["::1"], &["10.0.0.1"]);
        check("0.0.0.0/0", &["10.0.0.1"], &["::1"]);
        check("::ffff:10.0.0.0/104", &["10.9.9.9"], &["11.0.0.0"]);
    }

    #[test]
    fn invalid_entries_are_rejected() {
        for list in ["10.0.0.0/33", "10.0.0", "10.0.0.1 10.0.0.2", "10.0.0.1,", "::/x"] {
            assert!(AddressSet::parse(list.lines()).is_err(), "{list}");
        }
    }
}
