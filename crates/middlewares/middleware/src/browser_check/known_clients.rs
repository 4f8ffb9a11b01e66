//! hot path: the clients that were recently served without a challenge, or have passed one.
//!
//! A cookie could carry the same fact, but `Set-Cookie` makes a page uncacheable, or reaches other
//! clients through a cache. This table has a fixed size, and a full set evicts its oldest client.

use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use exchange::SharedMiddlewareState;
use foldhash::quality::RandomState;

/// Shared by all bot challenges, because a page may load resources through other routers.
#[derive(Default)]
pub(super) struct KnownClients {
    /// Randomly keyed, so that an attacker cannot target a client's set.
    hasher: RandomState,
    /// A slot packs the high half of a client's ID and the minute in which it was last seen.
    slots: OnceLock<Box<[AtomicU64]>>,
}

/// A keyed hash of an IPv4 address or IPv6 `/64`, and a `User-Agent`. A collision only gives a
/// client a higher limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ClientId(u64);

const SET_COUNT: usize = 16_384;
const SLOTS_PER_SET: usize = 4;
const TTL_MINUTES: u32 = 24 * 60;

impl KnownClients {
    pub(super) fn client_id(&self, address: IpAddr, agent: &[u8]) -> ClientId {
        // Devices change the low half of their IPv6 address.
        let prefix = match address.to_canonical() {
            IpAddr::V4(address) => (4_u8, u64::from(address.to_bits())),
            IpAddr::V6(address) => (6, (address.to_bits() >> 64) as u64),
        };
        ClientId(self.hasher.hash_one((prefix, agent)))
    }

    /// `now` is Unix time in seconds.
    pub(super) fn contains(&self, client: ClientId, now: u64) -> bool {
        let slot = self.slots.get().and_then(|slots| client.find_slot(slots));
        slot.is_some_and(|slot| {
            unix_minute(now).saturating_sub(last_seen_minute(slot)) < TTL_MINUTES
        })
    }

    /// Records a client. If two inserts race for a slot, the loser is recorded on its next request.
    pub(super) fn insert(&self, client: ClientId, now: u64) {
        // Allocates: once.
        let slots =
            self.slots.get_or_init(|| (0..SET_COUNT * SLOTS_PER_SET).map(|_| 0.into()).collect());
        let oldest =
            || client.candidate_slots(slots).iter().min_by_key(|slot| last_seen_minute(slot));
        let value = client.0 >> 32 << 32 | u64::from(unix_minute(now));
        let slot = client.find_slot(slots).or_else(oldest);
        // Most requests write nothing, so workers do not contend for the cache line.
        if let Some(slot) = slot.filter(|slot| slot.load(Ordering::Relaxed) != value) {
            slot.store(value, Ordering::Relaxed);
        }
    }
}

impl SharedMiddlewareState for KnownClients {}

impl ClientId {
    fn candidate_slots(self, slots: &[AtomicU64]) -> &[AtomicU64] {
        &slots[self.0 as usize % SET_COUNT * SLOTS_PER_SET..][..SLOTS_PER_SET]
    }

    fn find_slot(self, slots: &[AtomicU64]) -> Option<&AtomicU64> {
        self.candidate_slots(slots)
            .iter()
            .find(|slot| slot.load(Ordering::Relaxed) >> 32 == self.0 >> 32)
    }
}

fn last_seen_minute(slot: &AtomicU64) -> u32 {
    slot.load(Ordering::Relaxed) as u32
}

fn unix_minute(now: u64) -> u32 {
    (now / 60) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_766_400_000;

    #[test]
    fn a_client_is_known_for_a_day_by_address_and_user_agent() {
        let known = KnownClients::default();
        let id =
            |address: &str, agent| known.client_id(address.parse().expect("an address"), agent);
        let check = |address, agent, now, expected| {
            assert_eq!(known.contains(id(address, agent), now), expected, "{address} {now}");
        };
        check("192.0.2.7", b"a", NOW, false);
        known.insert(id("192.0.2.7", b"a"), NOW);
        known.insert(id("2001:db8::1", b"a"), NOW);
        check("::ffff:192.0.2.7", b"a", NOW + 86_399, true);
        check("192.0.2.7", b"a", NOW + 86_400, false);
        check("192.0.2.7", b"b", NOW, false);
        check("192.0.2.8", b"a", NOW, false);
        check("2001:db8::2", b"a", NOW, true);
        check("2001:db8:0:1::1", b"a", NOW, false);
    }

    #[test]
    fn full_known_clients_table_evicts_least_recently_seen_client() {
        let known = KnownClients::default();
        let clients = [1, 2, 3, 4, 5].map(|number| ClientId(number << 32));
        for (minute, number) in (0..).zip([0, 1, 2, 3, 0, 4]) {
            known.insert(clients[number], NOW + minute * 60);
        }
        assert_eq!(clients.map(|it| known.contains(it, NOW)), [true, false, true, true, true]);
    }
}
