//! hot path
//!
//! The in-memory list of CrowdSec decisions. Workers only read it; updates are copy-on-write.

use std::net::IpAddr;

use foldhash::{HashMap, HashMapExt};
use util::IpRange;

/// The remediation for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remediation {
    Pass,
    Captcha,
    Ban,
}

/// Decisions for addresses and ranges.
#[derive(Clone, Default)]
pub(crate) struct DecisionList {
    addresses: HashMap<IpAddr, Expiry>,
    /// One entry per prefix length in use.
    ranges: Vec<Ranges>,
}

/// Ranges with the same prefix length.
#[derive(Clone)]
struct Ranges {
    prefix_length: u8,
    is_v6: bool,
    networks: HashMap<u128, Expiry>,
}

/// Expiry of each decision type, in seconds on the list's clock; 0 if there is none.
#[derive(Clone, Copy, Default)]
struct Expiry {
    ban_expires_at: u32,
    captcha_expires_at: u32,
}

impl Expiry {
    fn remediation_at(self, now: u32) -> Remediation {
        match self {
            Self { ban_expires_at, .. } if ban_expires_at > now => Remediation::Ban,
            Self { captcha_expires_at, .. } if captcha_expires_at > now => Remediation::Captcha,
            _ => Remediation::Pass,
        }
    }
}

impl DecisionList {
    /// Returns the most severe active decision for an address.
    pub(crate) fn lookup(&self, address: IpAddr, now: u32) -> Remediation {
        let own = self
            .addresses
            .get(&address)
            .map_or(Remediation::Pass, |until| until.remediation_at(now));
        if own == Remediation::Ban || self.ranges.is_empty() {
            return own;
        }
        let (bits, is_v6) = address_bits(address);
        let mut worst = own;
        for ranges in self.ranges.iter().filter(|ranges| ranges.is_v6 == is_v6) {
            let network = ranges.networks.get(&mask_to_prefix(bits, ranges.prefix_length));
            match network.map_or(Remediation::Pass, |until| until.remediation_at(now)) {
                Remediation::Ban => return Remediation::Ban,
                Remediation::Captcha => worst = Remediation::Captcha,
                Remediation::Pass => {}
            }
        }
        worst
    }

    /// Adds a decision, or deletes it if `expires_at` is 0. Values other than an address or range
    /// are ignored.
    pub(crate) fn set(&mut self, value: &str, remediation: Remediation, expires_at: u32) {
        let entry = match value.parse::<IpAddr>() {
            Ok(address) => self.addresses.entry(address.to_canonical()).or_default(),
            Err(_) => match value.parse::<IpRange>() {
                Ok(network) => self.range_entry(network),
                Err(_) => return,
            },
        };
        match remediation {
            Remediation::Ban => entry.ban_expires_at = expires_at,
            Remediation::Captcha => entry.captcha_expires_at = expires_at,
            Remediation::Pass => {}
        }
    }

    fn range_entry(&mut self, network: IpRange) -> &mut Expiry {
        let (bits, is_v6) = address_bits(network.first());
        let prefix_length = network.prefix_len();
        let is_it = |it: &Ranges| it.prefix_length == prefix_length && it.is_v6 == is_v6;
        let index = self.ranges.iter().position(is_it).unwrap_or_else(|| {
            self.ranges.push(Ranges { prefix_length, is_v6, networks: HashMap::new() });
            self.ranges.len() - 1
        });
        self.ranges[index].networks.entry(bits).or_default()
    }

    /// Evicts expired decisions.
    pub(crate) fn evict_expired(&mut self, now: u32) {
        let holds = |until: &Expiry| until.ban_expires_at > now || until.captcha_expires_at > now;
        self.addresses.retain(|_, until| holds(until));
        self.ranges.iter_mut().for_each(|it| it.networks.retain(|_, until| holds(until)));
        self.ranges.retain(|it| !it.networks.is_empty());
    }

    /// Returns the number of addresses and ranges.
    pub(crate) fn len(&self) -> usize {
        self.addresses.len() + self.ranges.iter().map(|it| it.networks.len()).sum::<usize>()
    }
}

/// Returns an address left-aligned in 128 bits, and whether it is IPv6.
fn address_bits(address: IpAddr) -> (u128, bool) {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96, false),
        IpAddr::V6(address) => (address.to_bits(), true),
    }
}

fn mask_to_prefix(bits: u128, prefix_length: u8) -> u128 {
    bits & u128::MAX.checked_shl(128 - u32::from(prefix_length)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(decisions: &DecisionList, address: &str, now: u32, expected: Remediation) {
        let address = address.parse().expect("an address");
        assert_eq!(decisions.lookup(address, now), expected, "{address} at {now}");
    }

    #[test]
    fn ip_and_range_decisions_apply_until_expiry() {
        let mut list = DecisionList::default();
        list.set("203.0.113.1", Remediation::Ban, 10);
        list.set("203.0.113.1", Remediation::Captcha, 20);
        list.set("198.51.100.0/24", Remediation::Captcha, 10);
        list.set("198.51.100.128/25", Remediation::Ban, 10);
        list.set("2001:db8::/32", Remediation::Ban, 10);
        list.set("0.0.0.0/0", Remediation::Captcha, 5);
        list.set("CH", Remediation::Ban, 10);
        assert_eq!(list.len(), 5);
        check(&list, "203.0.113.1", 9, Remediation::Ban);
        check(&list, "203.0.113.1", 10, Remediation::Captcha);
        check(&list, "203.0.113.1", 20, Remediation::Pass);
        check(&list, "198.51.100.127", 9, Remediation::Captcha);
        check(&list, "198.51.100.128", 9, Remediation::Ban);
        check(&list, "2001:db8:9::1", 9, Remediation::Ban);
        check(&list, "192.0.2.1", 4, Remediation::Captcha);
        check(&list, "2001:db9::1", 4, Remediation::Pass);
        list.set("203.0.113.1", Remediation::Ban, 0);
        check(&list, "203.0.113.1", 9, Remediation::Captcha);
        list.evict_expired(10);
        assert_eq!(list.len(), 1);
    }
}
