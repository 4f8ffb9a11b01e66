use std::sync::Barrier;

use util::table_budget::ClientTable;

use super::*;

/// Forgets the lowest numbers first.
struct Lowest;

impl EvictionPolicy<u64> for Lowest {
    const BAN_COST: Option<u64> = Some(1_000_000);

    fn eviction_cost(&self, _key: &u64, number: u64) -> Option<u64> {
        Some(number)
    }
}

/// Forgets only what has no number.
struct Nothing;

impl EvictionPolicy<u64> for Nothing {
    fn eviction_cost(&self, _key: &u64, number: u64) -> Option<u64> {
        (number == 0).then_some(0)
    }
}

fn add(table: &CounterTable<u64, impl EvictionPolicy<u64>>, key: u64, number: u64) {
    table.update(&key, |before| Some(before + number));
}

fn number_of(table: &CounterTable<u64, impl EvictionPolicy<u64>>, key: u64) -> u64 {
    table.entries().into_iter().find(|(other, _)| *other == key).map_or(0, |(_, number)| number)
}

#[test]
fn each_key_has_its_own_counter() {
    let table = CounterTable::new(100_000, Lowest);
    for key in (0..1000).chain(0..1000) {
        add(&table, key, key + 1);
    }
    let mut entries = table.entries();
    entries.sort_unstable();
    assert_eq!(entries, (0..1000).map(|key| (key, 2 * (key + 1))).collect::<Vec<_>>());
}

#[test]
fn no_op_update_inserts_no_entry() {
    let table = CounterTable::new(1024, Lowest);
    assert!(table.update(&1, |_| None).is_none());
    assert!(table.entries().is_empty());
    add(&table, 1, 5);
    assert!(table.update(&1, |number| (number != 5).then_some(6)).is_none());
    assert_eq!(table.entries(), [(1, 5)]);
}

#[test]
fn full_table_evicts_lowest_counters() {
    let table = CounterTable::new(1024, Lowest);
    for key in 0..20_000 {
        // What is added first has the highest number.
        add(&table, key, 200_000 - key);
    }
    let entries = table.entries();
    assert!(entries.len() <= 1024);
    assert!(number_of(&table, 0) > 0 && number_of(&table, 1) > 0);
}

#[test]
fn counter_table_grows_past_capacity_instead_of_evicting_entries_in_use() {
    let table = CounterTable::new(1024, Nothing);
    let held: Vec<_> = (0..10_000).map(|key| table.update(&key, |_| Some(1))).collect();
    assert_eq!(table.entries().len(), 10_000);
    held.into_iter().flatten().for_each(|entry| entry.decrement());
    for key in 10_000..20_000 {
        table.update(&key, |_| Some(1)).expect("a count").decrement();
    }
    assert!(table.entries().len() <= 1024);
}

/// Counts keys on several threads, far more of them than fit; tells whether what was ever counted
/// is what is there and what was forgotten.
#[test]
fn concurrent_updates_count_exactly_during_eviction() {
    struct Told(AtomicUsize);
    impl EvictionPolicy<u64> for Told {
        fn eviction_cost(&self, _key: &u64, number: u64) -> Option<u64> {
            // Only what has reached its full number may go.
            (number == COUNTS).then_some(0)
        }

        fn on_evict(&self, _key: &u64) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
    const THREADS: u64 = 4;
    const COUNTS: u64 = 100;
    const KEYS: u64 = 3000;
    let table = CounterTable::new(1024, Told(AtomicUsize::new(0)));
    let counted = AtomicU64::new(0);
    // All threads count the same key, and none goes ahead: what is not fully counted yet must stay.
    let key_begins = Barrier::new(THREADS as usize);
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                for key in 0..KEYS {
                    key_begins.wait();
                    for _ in 0..COUNTS / THREADS {
                        let change = |number| (number < COUNTS).then_some(number + 1);
                        let is_counted = table.update(&key, change).is_some();
                        counted.fetch_add(u64::from(is_counted), Ordering::Relaxed);
                    }
                }
            });
        }
    });
    // Each key was counted as often as there is room in its number, no more and no less.
    assert_eq!(counted.into_inner(), KEYS * COUNTS);
    let entries = table.entries();
    assert!(entries.iter().all(|(_, number)| *number == COUNTS), "{entries:?}");
    assert!(entries.len() <= 1024 && table.eviction_policy().0.load(Ordering::Relaxed) >= 1976);
}

#[test]
fn shrinking_keeps_the_highest_counters_and_frees_pages() {
    let table = CounterTable::new(100_000, Lowest);
    (0..5000).for_each(|key| add(&table, key, key / 1000 + 1));
    (5000..5050).for_each(|key| add(&table, key, 1_000_000));
    let half = table.storage.used_bytes() / 2;
    table.storage.shrink_to(half);
    assert!(table.storage.used_bytes().abs_diff(half) < half / 10);
    assert!((4000..5000).all(|key| table.get(&key) == 5));
    assert!((0..2000).all(|key| table.get(&key) == 0));

    table.storage.shrink_to(table.storage.ban_bytes());
    assert!((5000..5050).all(|key| table.get(&key) == 1_000_000));

    table.storage.shrink_to(0);
    assert_eq!(table.get(&5000), 0);
    assert!(table.storage.pages.iter().all(|page| page.load().is_none()));
}

#[test]
fn concurrent_trimming_loses_no_entry_in_use() {
    let table = CounterTable::new(1024, Nothing);
    let count = |key| {
        for _ in 0..20_000 {
            let entry = table.update(&key, |count| Some(count + 1)).expect("a count");
            assert_eq!(table.get(&key), 1);
            entry.decrement();
        }
    };
    std::thread::scope(|scope| {
        let workers = [1, 2].map(|key| scope.spawn(move || count(key)));
        while !workers.iter().all(|worker| worker.is_finished()) {
            table.storage.remove_expired();
            table.storage.shrink_to(0);
        }
    });
    table.storage.remove_expired();
    assert!(table.storage.pages[0].load().is_none());
}
