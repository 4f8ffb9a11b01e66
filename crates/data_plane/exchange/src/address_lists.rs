//! Named address lists, which the control plane refreshes and workers read lock-free.
//!
//! Names are process-wide, and a reference does not need a definition. So a missing list is no
//! build error, which could bring back a wider last known good version.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, Weak};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use util::IpRange;

/// The lists that one option refers to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AddressLists(Vec<Arc<AddressList>>);

/// A named list. It has no sources while it is undefined.
#[derive(Debug)]
pub struct AddressList {
    name: String,
    sources: ArcSwap<Vec<Option<SourceEntries>>>,
}

/// The last valid content of a file, URL or hostname.
#[derive(Clone, Debug)]
pub struct SourceEntries {
    pub ranges: Arc<SortedRanges>,
    /// The Unix epoch for the addresses of a hostname that has been deleted.
    pub loaded_at: SystemTime,
    /// Whether allowlists must ignore it.
    pub is_expired: bool,
    /// Whether these are the valid lines of an invalid file, which only denylists use.
    pub is_partial: bool,
}

/// Ranges without duplicates, sorted for binary search.
#[derive(Debug, PartialEq)]
pub struct SortedRanges {
    /// The ranges that no other covers. They decide whether an address is listed.
    outermost: Vec<IpRange>,
    /// The others. They only tell how narrowly an address is listed.
    nested: Vec<IpRange>,
}

#[derive(Clone, Copy)]
enum Use {
    Allow,
    Trust,
    Deny,
}

impl AddressLists {
    pub fn new(names: &[String]) -> Self {
        Self(names.iter().map(|name| AddressList::named(name)).collect())
    }

    /// Returns `true` if the option names no list.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Looks an address up for an allowlist, which ignores expired entries.
    #[inline]
    pub fn allows(&self, address: IpAddr) -> bool {
        self.0.iter().any(|list| list.contains(address, Use::Allow))
    }

    /// Looks an address up for trusted proxies, whose entries never expire.
    #[inline]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|list| list.contains(address, Use::Trust))
    }

    /// Looks an address up for a denylist, which uses every entry.
    #[inline]
    pub fn denies(&self, address: IpAddr) -> bool {
        self.0.iter().any(|list| list.contains(address, Use::Deny))
    }

    /// Returns the narrowest entry that [`Self::contains`] could find.
    pub fn narrowest_trusted(&self, address: IpAddr) -> Option<IpRange> {
        self.narrowest(address, Use::Trust)
    }

    /// Returns the narrowest entry that [`Self::denies`] could find.
    pub fn narrowest_denied(&self, address: IpAddr) -> Option<IpRange> {
        self.narrowest(address, Use::Deny)
    }

    fn narrowest(&self, address: IpAddr, purpose: Use) -> Option<IpRange> {
        let entries = self.0.iter().filter_map(|list| list.find_narrowest(address, purpose));
        entries.map(|(range, _)| range).max_by_key(IpRange::prefix_len)
    }

    /// Returns the first entries of each source.
    pub fn sample_entries(&self, count: usize) -> Vec<IpRange> {
        let mut entries = Vec::new();
        for list in &self.0 {
            for source in list.sources.load().iter().flatten() {
                entries.extend(source.ranges.outermost.iter().take(count));
            }
        }
        entries
    }

    /// Returns the name of a list that is undefined, or has a source that has never loaded.
    pub fn find_missing(&self) -> Option<&str> {
        self.0.iter().find(|list| list.is_missing()).map(|list| &*list.name)
    }

    /// Returns `true` if [`Self::allows`] finds any address.
    pub fn allows_anyone(&self) -> bool {
        let is_usable =
            |it: &SourceEntries| it.serves(Use::Allow) && !it.ranges.outermost.is_empty();
        self.0.iter().any(|list| list.sources.load().iter().flatten().any(is_usable))
    }

    /// Returns `true` if a list or one of its sources has no entry, so that a proxy may pass for a client.
    #[inline]
    pub fn may_lack_proxies(&self) -> bool {
        self.0.iter().any(|list| list.is_missing() || list.has_empty_source())
    }

    /// Describes the entry that [`Self::allows`] finds, or why there is none.
    pub fn describe_allowed(&self, address: IpAddr, now: SystemTime) -> String {
        let describe_mismatch =
            |list: &Arc<AddressList>| match list.describe(address, Use::Trust, now) {
                Some(entry) => format!("{entry}, has expired"),
                None if list.is_missing() => format!("address list {:?} is missing", list.name),
                None => format!("not in address list {:?}", list.name),
            };
        let entry = self.0.iter().find_map(|list| list.describe(address, Use::Allow, now));
        entry.unwrap_or_else(|| Vec::from_iter(self.0.iter().map(describe_mismatch)).join("; "))
    }

    /// Describes the entry that [`Self::narrowest_denied`] finds.
    pub fn describe_entry(&self, address: IpAddr, now: SystemTime) -> Option<String> {
        let narrowest = self.narrowest_denied(address)?;
        let has_it = |list: &&Arc<AddressList>| {
            list.find_narrowest(address, Use::Deny).is_some_and(|(range, _)| range == narrowest)
        };
        self.0.iter().find(has_it)?.describe(address, Use::Deny, now)
    }
}

impl AddressList {
    /// Returns the list with this name. It lives as long as anything refers to it.
    pub fn named(name: &str) -> Arc<Self> {
        type ListsByName = BTreeMap<String, Weak<AddressList>>;
        static LISTS: LazyLock<ArcSwap<ListsByName>> = LazyLock::new(ArcSwap::default);
        let mut list = Arc::new(Self { name: name.to_owned(), sources: ArcSwap::default() });
        LISTS.rcu(|current| {
            if let Some(known) = current.get(name).and_then(Weak::upgrade) {
                list = known;
                return Arc::clone(current);
            }
            let mut lists = ListsByName::clone(current);
            lists.retain(|_, it| it.strong_count() > 0);
            lists.insert(name.to_owned(), Arc::downgrade(&list));
            Arc::new(lists)
        });
        list
    }

    /// Replaces the content. `None` stands for a source that has never loaded.
    pub fn publish(&self, sources: Vec<Option<SourceEntries>>) {
        self.sources.store(Arc::new(sources));
    }

    pub fn has_empty_source(&self) -> bool {
        self.sources.load().iter().flatten().any(|source| source.ranges.outermost.is_empty())
    }

    fn is_missing(&self) -> bool {
        let sources = self.sources.load();
        sources.is_empty() || sources.iter().any(Option::is_none)
    }

    fn contains(&self, address: IpAddr, purpose: Use) -> bool {
        let sources = self.sources.load();
        let mut usable = sources.iter().flatten().filter(|it| it.serves(purpose));
        usable.any(|source| source.ranges.find_outermost(address).is_some())
    }

    /// Returns an entry, and when its source was loaded.
    fn find_narrowest(&self, address: IpAddr, purpose: Use) -> Option<(IpRange, SystemTime)> {
        let sources = self.sources.load();
        let usable = sources.iter().flatten().filter(|it| it.serves(purpose));
        let entries =
            usable.filter_map(|it| Some((it.ranges.find_narrowest(address)?, it.loaded_at)));
        entries.min_by_key(|(range, _)| Reverse(range.prefix_len()))
    }

    fn describe(&self, address: IpAddr, purpose: Use, now: SystemTime) -> Option<String> {
        let (range, loaded_at) = self.find_narrowest(address, purpose)?;
        if loaded_at == SystemTime::UNIX_EPOCH {
            return Some(format!("entry {range} of address list {:?}, deleted in DNS", self.name));
        }
        let seconds = now.duration_since(loaded_at).unwrap_or_default().as_secs();
        let age = config::Duration::from_secs(seconds.cast_signed());
        Some(format!("entry {range} of address list {:?}, loaded {age} ago", self.name))
    }
}

impl PartialEq for AddressList {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl SourceEntries {
    fn serves(&self, purpose: Use) -> bool {
        match purpose {
            Use::Allow => !self.is_partial && !self.is_expired,
            Use::Trust => !self.is_partial,
            Use::Deny => true,
        }
    }
}

impl SortedRanges {
    pub fn new(mut ranges: Vec<IpRange>) -> Self {
        ranges.sort_by_cached_key(sort_key);
        ranges.dedup_by_key(|range| sort_key(range));
        let mut nested = Vec::new();
        ranges.dedup_by(|range, previous| {
            let is_nested = previous.covers(range);
            nested.extend(is_nested.then_some(*range));
            is_nested
        });
        Self { outermost: ranges, nested }
    }

    /// Returns the ranges that no other covers.
    pub fn as_slice(&self) -> &[IpRange] {
        &self.outermost
    }

    /// Returns all ranges, also the nested ones.
    pub fn entries(&self) -> impl Iterator<Item = &IpRange> {
        self.outermost.iter().chain(&self.nested)
    }

    fn find_outermost(&self, address: IpAddr) -> Option<IpRange> {
        let address = address.to_canonical();
        let end = self.outermost.partition_point(|range| range.first() <= address);
        self.outermost[..end].last().copied().filter(|range| range.contains(address))
    }

    /// Searches for each prefix of the address, because any number of siblings may lie between a
    /// range and its parent.
    fn find_narrowest(&self, address: IpAddr) -> Option<IpRange> {
        let outermost = self.find_outermost(address)?;
        if self.nested.is_empty() {
            return Some(outermost);
        }
        let narrower = |range: &IpRange| range.halves().find(|half| half.contains(address));
        let prefixes = std::iter::successors(narrower(&outermost), narrower);
        let is_entry = |prefix: &IpRange| {
            self.nested.binary_search_by_key(&sort_key(prefix), sort_key).is_ok()
        };
        Some(prefixes.filter(is_entry).last().unwrap_or(outermost))
    }
}

/// Sorts a range before those that it covers.
fn sort_key(range: &IpRange) -> (IpAddr, Reverse<IpAddr>) {
    (range.first(), Reverse(range.last()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_ranges_hide_neither_a_wider_nor_a_narrower_one() {
        let ranges =
            ["10.1.0.0/16", "::/0", "10.0.0.0/24", "10.0.0.9/8", "192.0.2.1", "10.1.2.3", "::7"];
        let ranges = SortedRanges::new(ranges.map(|it| it.parse().expect("a range")).into());
        let check = |address: &str, expected: Option<[u8; 2]>| {
            let parsed = address.parse().expect("an address");
            let found = ranges.find_outermost(parsed).zip(ranges.find_narrowest(parsed));
            let lengths = found.map(|(outer, inner)| [outer.prefix_len(), inner.prefix_len()]);
            assert_eq!(lengths, expected, "{address}");
        };
        check("10.2.0.1", Some([8, 8]));
        check("10.1.2.4", Some([8, 16]));
        check("::ffff:10.1.2.3", Some([8, 32]));
        check("::ffff:192.0.2.1", Some([32, 32]));
        check("2001:db8::1", Some([0, 0]));
        check("::7", Some([0, 128]));
        check("192.0.2.2", None);
        check("9.255.255.255", None);
    }
}
