//! A bounded map for keys that untrusted clients control.

use std::collections::HashMap;
use std::sync::Arc;

/// A two-generation LRU map. When it is full, the least recently used half is evicted.
pub(super) struct LruMap<V> {
    current: HashMap<Arc<str>, V>,
    previous: HashMap<Arc<str>, V>,
    generation_capacity: usize,
}

impl<V> LruMap<V> {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            current: HashMap::new(),
            previous: HashMap::new(),
            generation_capacity: capacity / 2,
        }
    }

    pub(super) fn get(&mut self, name: &str) -> Option<&mut V> {
        if let Some((name, value)) = self.previous.remove_entry(name) {
            self.insert(name, value);
        }
        self.current.get_mut(name).or_else(|| self.previous.get_mut(name))
    }

    pub(super) fn insert(&mut self, name: Arc<str>, value: V) {
        self.previous.remove(&name);
        self.current.insert(name, value);
        if self.current.len() >= self.generation_capacity {
            self.previous = std::mem::take(&mut self.current);
        }
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<V> {
        self.current.remove(name).or_else(|| self.previous.remove(name))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &V)> {
        self.current.iter().chain(&self.previous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_map_evicts_least_recently_used_half() {
        let mut table = LruMap::new(4);
        for name in ["a", "b", "c"] {
            table.insert(name.into(), name);
        }
        assert_eq!(table.get("a"), Some(&mut "a"));
        table.insert("d".into(), "d");
        assert_eq!(table.get("b"), None);
        assert_eq!(table.iter().count(), 3);
        for number in 0..1000 {
            table.insert(number.to_string().into(), "x");
            assert!(table.iter().count() <= 4);
        }
        assert_eq!(table.remove("999"), Some("x"));
        assert_eq!(table.get("999"), None);
    }
}
