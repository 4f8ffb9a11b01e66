//! The variables of the persistent collections `IP`, `GLOBAL`, `SESSION`, `USER` and `RESOURCE`.

use std::{collections::BTreeMap, ops::Bound, sync::Arc, time::SystemTime};

use aws_lc_rs::digest::{Context, SHA256};

use crate::operator::parse_leading_int;

/// A [`CollectionStore`] that transactions share.
pub trait SharedCollections: Send + Sync {
    /// Calls `action` once, with exclusive access.
    fn with_store(&self, action: &mut dyn FnMut(&mut CollectionStore));

    /// Returns the tenant whose own values the transactions see, if there is one.
    fn scope(&self) -> Option<CollectionScope<'_>> {
        None
    }
}

/// Values that only the transactions of one tenant see. They hide shared values of the same name.
#[derive(Clone, Copy)]
pub struct CollectionScope<'a> {
    pub name: &'a str,
    /// Whether the transactions write the tenant's values instead of the shared ones.
    pub confines_writes: bool,
}

/// All persistent collections. Each has its own limits, so that a flood of sessions does not evict
/// blocked addresses.
#[derive(Default)]
pub struct CollectionStore(pub(crate) [Collection; 5]);

/// The variables of one collection. When it is full, it evicts the least recently used.
#[derive(Default)]
pub(crate) struct Collection {
    /// Each key is a [`RecordKey`] followed by a lowercase name.
    variables: BTreeMap<Arc<[u8]>, StoredVariable>,
    lru_order: BTreeMap<u64, Arc<[u8]>>,
    use_counter: u64,
    used_bytes: usize,
}

#[derive(Default)]
struct StoredVariable {
    /// `None` if `expirevar` came before `setvar`.
    value: Option<Box<[u8]>>,
    expiry: Option<SystemTime>,
    last_use: u64,
}

/// Identifies the variables of one client, session or resource. It is a digest, because clients
/// choose the length of keys, and session IDs are secret.
#[derive(Clone, Copy, Default)]
pub(crate) struct RecordKey([u8; 32]);

pub(crate) enum VariableChange<'a> {
    Assign(&'a [u8]),
    Add(i64),
    Remove,
    Expire(SystemTime),
}

impl CollectionStore {
    pub fn used_bytes(&self) -> usize {
        self.0.iter().map(|collection| collection.used_bytes).sum()
    }

    /// Evicts the least recently used variable of the largest collection.
    pub fn evict_one(&mut self) {
        if let Some(largest) = self.0.iter_mut().max_by_key(|collection| collection.used_bytes)
            && let Some((_, oldest)) = largest.lru_order.pop_first()
        {
            largest.remove(&oldest);
        }
    }
}

impl RecordKey {
    /// Keys are case-insensitive, as in ModSecurity 3.
    pub(crate) fn new(application: &str, key: &[u8]) -> RecordKey {
        let mut digest = Context::new(&SHA256);
        digest.update(&application.len().to_le_bytes());
        digest.update(application.as_bytes());
        key.chunks(1024).for_each(|chunk| digest.update(&chunk.to_ascii_lowercase()));
        let mut record = RecordKey::default();
        record.0.copy_from_slice(digest.finish().as_ref());
        record
    }

    /// Returns a tenant's counterpart of this record. No rule can name it, because no application
    /// has this length.
    pub(crate) fn in_scope(&self, scope: &str) -> RecordKey {
        let mut digest = Context::new(&SHA256);
        digest.update(&usize::MAX.to_le_bytes());
        digest.update(&self.0);
        digest.update(scope.as_bytes());
        let mut record = RecordKey::default();
        record.0.copy_from_slice(digest.finish().as_ref());
        record
    }

    fn variable_key(&self, name: &[u8]) -> Vec<u8> {
        self.0.iter().copied().chain(name.iter().map(u8::to_ascii_lowercase)).collect()
    }
}

impl Collection {
    pub(crate) fn read(
        &mut self,
        record: &RecordKey,
        name: &[u8],
        now: SystemTime,
    ) -> Option<Vec<u8>> {
        let variable = self.variables.get_mut(record.variable_key(name).as_slice())?;
        let value = variable.value_at(now)?.to_vec();
        self.use_counter += 1;
        let key =
            self.lru_order.remove(&std::mem::replace(&mut variable.last_use, self.use_counter));
        self.lru_order.extend(key.map(|key| (self.use_counter, key)));
        Some(value)
    }

    /// Returns the names of a record, and the values that have not expired.
    pub(crate) fn iter_record<'a>(
        &'a self,
        record: &'a RecordKey,
        now: SystemTime,
    ) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
        let from = (Bound::Included(record.0.as_slice()), Bound::Unbounded);
        self.variables.range::<[u8], _>(from).map_while(move |(key, variable)| {
            Some((key.strip_prefix(&record.0)?, variable.value_at(now)))
        })
    }

    /// Changes a variable. A new value keeps the expiry of the old one.
    pub(crate) fn apply_change(
        &mut self,
        record: &RecordKey,
        name: &[u8],
        change: &VariableChange<'_>,
        now: SystemTime,
    ) {
        let key = record.variable_key(name);
        let mut variable = self.remove(&key).filter(|it| !it.is_expired(now)).unwrap_or_default();
        match *change {
            VariableChange::Assign(value) => variable.value = Some(value.into()),
            VariableChange::Add(amount) => {
                let sum =
                    variable.value.as_deref().map_or(0, parse_leading_int).saturating_add(amount);
                variable.value = Some(sum.to_string().as_bytes().into());
            }
            VariableChange::Remove => return,
            VariableChange::Expire(expiry) => variable.expiry = Some(expiry),
        }
        self.use_counter += 1;
        self.used_bytes += variable.memory_bytes(&key);
        let key: Arc<[u8]> = key.into();
        self.lru_order.insert(self.use_counter, Arc::clone(&key));
        self.variables.insert(key, StoredVariable { last_use: self.use_counter, ..variable });
        while (self.used_bytes > BYTES_MAX || self.variables.len() > VARIABLES_MAX)
            && let Some((_, oldest)) = self.lru_order.pop_first()
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, key: &[u8]) -> Option<StoredVariable> {
        let variable = self.variables.remove(key)?;
        self.lru_order.remove(&variable.last_use);
        self.used_bytes -= variable.memory_bytes(key);
        Some(variable)
    }
}

impl StoredVariable {
    fn is_expired(&self, now: SystemTime) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= now)
    }

    fn value_at(&self, now: SystemTime) -> Option<&[u8]> {
        self.value.as_deref().filter(|_| !self.is_expired(now))
    }

    fn memory_bytes(&self, key: &[u8]) -> usize {
        OVERHEAD_BYTES + key.len() + self.value.as_ref().map_or(0, |value| value.len())
    }
}

/// The limit for the name and value of one variable.
pub(crate) const VARIABLE_BYTES_MAX: usize = 8 << 10;
const VARIABLES_MAX: usize = 100_000;
const BYTES_MAX: usize = 32 << 20;
/// An entry in each of the two maps, whose nodes are at least half full, and two allocations.
const OVERHEAD_BYTES: usize = 224;

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: SystemTime = SystemTime::UNIX_EPOCH;

    /// Floods a collection while one client stays active, and returns the number of variables.
    fn flood(variables: usize, value: &[u8]) -> usize {
        let (mut collection, record) = (Collection::default(), RecordKey::new("", b"a"));
        collection.apply_change(&record, b"active", &VariableChange::Add(1), NOW);
        collection.apply_change(&record, b"idle", &VariableChange::Add(1), NOW);
        for number in 0..variables {
            let name = number.to_string();
            collection.apply_change(&record, name.as_bytes(), &VariableChange::Assign(value), NOW);
            if number % 1000 == 0 {
                assert_eq!(collection.read(&record, b"ACTIVE", NOW), Some(b"1".into()));
            }
        }
        assert_eq!(collection.read(&record, b"idle", NOW), None);
        assert_eq!(collection.lru_order.len(), collection.variables.len());
        collection.variables.len()
    }

    #[test]
    fn a_full_collection_evicts_the_least_recently_used() {
        assert_eq!(flood(VARIABLES_MAX + 2000, b"1"), VARIABLES_MAX);
        assert!((3900..BYTES_MAX / 8000).contains(&flood(6000, &[b'x'; 8000])));
    }

    #[test]
    fn store_evicts_from_its_largest_collection() {
        let (mut store, record) = (CollectionStore::default(), RecordKey::default());
        let (now, variables) = (SystemTime::UNIX_EPOCH, [(0, b"a"), (1, b"b"), (1, b"c")]);
        for (index, name) in variables {
            store.0[index].apply_change(&record, name, &VariableChange::Add(1), now);
        }
        store.evict_one();
        let kept = variables.map(|(index, name)| store.0[index].read(&record, name, now).is_some());
        assert_eq!(kept, [true, false, true]);
    }
}
