//! A sorted map whose versions share their unchanged parts.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::iter::{FlatMap, Map};
use std::ops::Index;
use std::sync::Arc;
use std::{fmt, slice, vec};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Objects sorted by name, in copy-on-write chunks.
///
/// A clone copies one pointer per chunk, a write copies one chunk, and [`Self::diff`] skips shared
/// chunks. Each step of a reload can therefore patch its previous result.
#[derive(Clone)]
pub struct ObjectMap<T> {
    /// No chunk is empty.
    chunks: Vec<Chunk<T>>,
}

type Chunk<T> = Arc<Vec<(String, T)>>;
type Entries<'a, T> = slice::Iter<'a, (String, T)>;
type Iter<'a, T, Item> = Map<
    FlatMap<slice::Iter<'a, Chunk<T>>, Entries<'a, T>, fn(&'a Chunk<T>) -> Entries<'a, T>>,
    fn(&'a (String, T)) -> Item,
>;

/// An object that was added, replaced or removed.
pub struct ObjectChange<'a, T> {
    pub name: &'a String,
    pub old: Option<&'a T>,
    pub new: Option<&'a T>,
}

impl<T> ObjectMap<T> {
    pub fn len(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub fn contains_key(&self, name: &(impl AsRef<str> + ?Sized)) -> bool {
        self.get(name).is_some()
    }

    pub fn get(&self, name: &(impl AsRef<str> + ?Sized)) -> Option<&T> {
        self.get_key_value(name).map(|(_, object)| object)
    }

    pub fn get_key_value(&self, name: &(impl AsRef<str> + ?Sized)) -> Option<(&String, &T)> {
        let (chunk, at) = self.search(name.as_ref()).ok()?;
        let (name, object) = &self.chunks[chunk][at];
        Some((name, object))
    }

    pub fn iter(&self) -> Iter<'_, T, (&String, &T)> {
        self.map_entries(|(name, object)| (name, object))
    }

    pub fn keys(&self) -> Iter<'_, T, &String> {
        self.map_entries(|(name, _)| name)
    }

    pub fn values(&self) -> Iter<'_, T, &T> {
        self.map_entries(|(_, object)| object)
    }

    /// Returns the changes from `self` to `new`, sorted by name. Objects in shared chunks are
    /// unchanged; `is_same` compares the others.
    pub fn diff<'a>(
        &'a self,
        new: &'a Self,
        is_same: impl Fn(&T, &T) -> bool,
    ) -> Vec<ObjectChange<'a, T>> {
        let (mut olds, mut news) =
            (self.unshared_entries(new).peekable(), new.unshared_entries(self).peekable());
        let mut changes = Vec::new();
        loop {
            let order = match (olds.peek(), news.peek()) {
                (Some(old), Some(new)) => old.0.cmp(&new.0),
                _ => Ordering::Equal,
            };
            let (old, new) = (olds.next_if(|_| order.is_le()), news.next_if(|_| order.is_ge()));
            let Some((name, _)) = new.or(old) else { return changes };
            let (old, new) = (old.map(|entry| &entry.1), new.map(|entry| &entry.1));
            if !old.zip(new).is_some_and(|(old, new)| is_same(old, new)) {
                changes.push(ObjectChange { name, old, new });
            }
        }
    }

    /// Returns the entries of the chunks that `other` does not have.
    fn unshared_entries<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a (String, T)> {
        let mut others = other.chunks.iter().peekable();
        let own = self.chunks.iter().filter(move |&chunk| {
            while others.next_if(|it| !Arc::ptr_eq(it, chunk) && it[0].0 < chunk[0].0).is_some() {}
            others.next_if(|it| Arc::ptr_eq(it, chunk)).is_none()
        });
        own.flat_map(|chunk| chunk.iter())
    }

    #[inline]
    fn map_entries<'a, Item>(&'a self, item: fn(&'a (String, T)) -> Item) -> Iter<'a, T, Item> {
        let entries: fn(&'a Chunk<T>) -> Entries<'a, T> = |chunk| chunk.iter();
        self.chunks.iter().flat_map(entries).map(item)
    }

    /// Returns the chunk and offset that a name has, or else would have.
    fn search(&self, name: &str) -> Result<(usize, usize), (usize, usize)> {
        let chunk = self.chunks.partition_point(|it| it[0].0.as_str() <= name).saturating_sub(1);
        let Some(entries) = self.chunks.get(chunk) else { return Err((0, 0)) };
        let found = entries.binary_search_by(|entry| entry.0.as_str().cmp(name));
        found.map(|at| (chunk, at)).map_err(|at| (chunk, at))
    }
}

impl<T: Clone> ObjectMap<T> {
    pub fn get_mut(&mut self, name: &(impl AsRef<str> + ?Sized)) -> Option<&mut T> {
        let (chunk, at) = self.search(name.as_ref()).ok()?;
        Some(&mut Arc::make_mut(&mut self.chunks[chunk])[at].1)
    }

    /// Returns the object that was replaced, if any.
    pub fn insert(&mut self, name: String, object: T) -> Option<T> {
        let found = self.search(&name);
        let (Ok((chunk, at)) | Err((chunk, at))) = found;
        if self.chunks.is_empty() {
            self.chunks.push(Arc::new(Vec::with_capacity(1)));
        }
        let entries = Arc::make_mut(&mut self.chunks[chunk]);
        if found.is_ok() {
            return Some(std::mem::replace(&mut entries[at].1, object));
        }
        if entries.len() == entries.capacity() {
            // Doubling would leave half of a large map's memory unused.
            entries.reserve_exact(entries.len() / 4 + 1);
        }
        entries.insert(at, (name, object));
        if entries.len() > CHUNK_MAX {
            let upper = entries.split_off(CHUNK_MAX / 2);
            // Reallocates, which `shrink_to_fit` may not do.
            *entries = entries.split_off(0);
            self.chunks.insert(chunk + 1, Arc::new(upper));
        }
        None
    }

    /// Inserts an object unless the name is taken.
    pub fn insert_if_absent(&mut self, name: String, object: T) {
        if !self.contains_key(&name) {
            self.insert(name, object);
        }
    }

    /// Inserts an object, or removes the name for `None`.
    pub fn set(&mut self, name: &str, object: Option<T>) {
        match object {
            Some(object) => self.insert(name.to_owned(), object),
            None => self.remove(name),
        };
    }

    pub fn remove(&mut self, name: &(impl AsRef<str> + ?Sized)) -> Option<T> {
        let (chunk, at) = self.search(name.as_ref()).ok()?;
        let (_, object) = Arc::make_mut(&mut self.chunks[chunk]).remove(at);
        if self.chunks[chunk].is_empty() {
            self.chunks.remove(chunk);
        }
        Some(object)
    }

    /// Copies every shared chunk.
    pub fn retain(&mut self, mut keep: impl FnMut(&String, &mut T) -> bool) {
        self.chunks.retain_mut(|chunk| {
            Arc::make_mut(chunk).retain_mut(|(name, object)| keep(name, object));
            !chunk.is_empty()
        });
    }

    /// Copies every shared chunk that it reaches.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&String, &mut T)> {
        self.filter_mut(|_| true)
    }

    /// Copies every shared chunk that it reaches.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.iter_mut().map(|(_, object)| object)
    }

    /// Returns the objects that match. Chunks without a match stay shared.
    pub fn filter_mut(
        &mut self,
        matches: impl Fn(&T) -> bool + Copy,
    ) -> impl Iterator<Item = (&String, &mut T)> {
        let chunks = self.chunks.iter_mut();
        let chunks = chunks.filter(move |chunk| chunk.iter().any(|entry| matches(&entry.1)));
        let entries = chunks.flat_map(|chunk| Arc::make_mut(chunk).iter_mut());
        entries.filter(move |entry| matches(&entry.1)).map(|(name, object)| (&*name, object))
    }
}

impl<T> Default for ObjectMap<T> {
    fn default() -> Self {
        Self { chunks: Vec::new() }
    }
}

impl<T: PartialEq> PartialEq for ObjectMap<T> {
    fn eq(&self, other: &Self) -> bool {
        self.unshared_entries(other).eq(other.unshared_entries(self))
    }
}

impl<T: fmt::Debug> fmt::Debug for ObjectMap<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self).finish()
    }
}

impl<T, Name: AsRef<str> + ?Sized> Index<&Name> for ObjectMap<T> {
    type Output = T;

    fn index(&self, name: &Name) -> &T {
        self.get(name).expect("the map should have this name")
    }
}

impl<T: Clone> Extend<(String, T)> for ObjectMap<T> {
    fn extend<I: IntoIterator<Item = (String, T)>>(&mut self, entries: I) {
        for (name, object) in entries {
            self.insert(name, object);
        }
    }
}

impl<T: Clone> FromIterator<(String, T)> for ObjectMap<T> {
    fn from_iter<I: IntoIterator<Item = (String, T)>>(entries: I) -> Self {
        let mut map = Self::default();
        map.extend(entries);
        map
    }
}

impl<T: Clone, const N: usize> From<[(String, T); N]> for ObjectMap<T> {
    fn from(entries: [(String, T); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<T: Clone> IntoIterator for ObjectMap<T> {
    type Item = (String, T);
    type IntoIter = vec::IntoIter<(String, T)>;

    fn into_iter(self) -> Self::IntoIter {
        self.chunks.into_iter().flat_map(Arc::unwrap_or_clone).collect::<Vec<_>>().into_iter()
    }
}

impl<'a, T> IntoIterator for &'a ObjectMap<T> {
    type Item = (&'a String, &'a T);
    type IntoIter = Iter<'a, T, (&'a String, &'a T)>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T: Serialize> Serialize for ObjectMap<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<'de, T: Clone + Deserialize<'de>> Deserialize<'de> for ObjectMap<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<String, T>::deserialize(deserializer).map(Self::from_iter)
    }
}

/// Balances the cost of a write against that of a clone. Tests need many chunks.
const CHUNK_MAX: usize = if cfg!(test) { 4 } else { 128 };

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn object_map_contents_and_diffs_match_a_btree_map_under_random_edits() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut versions = vec![(ObjectMap::<u8>::default(), BTreeMap::<String, u8>::new())];
        for step in 0..2000_usize {
            let (mut map, mut model) = versions[step].clone();
            let (name, value) = (random.u8(..40).to_string(), random.u8(..4));
            match random.u8(..20) {
                0 => {
                    map.retain(|_, it| *it != value);
                    model.retain(|_, it| *it != value);
                }
                1 => {
                    map.filter_mut(|it| *it == value).for_each(|(_, it)| *it = 0);
                    model.values_mut().filter(|it| **it == value).for_each(|it| *it = 0);
                }
                2..8 => assert_eq!(map.remove(&name), model.remove(&name)),
                _ => assert_eq!(map.insert(name.clone(), value), model.insert(name, value)),
            }
            assert!(map.iter().eq(&model) && map.len() == model.len());
            let (old, old_model) = &versions[random.usize(step.saturating_sub(9)..=step)];
            let names: BTreeSet<&String> = model.keys().chain(old_model.keys()).collect();
            let expected = names.into_iter().map(|it| (it, old_model.get(it), model.get(it)));
            let found = old.diff(&map, u8::eq).into_iter().map(|it| (it.name, it.old, it.new));
            assert!(found.eq(expected.filter(|(_, old, new)| old != new)), "step {step}");
            assert_eq!(*old == map, *old_model == model);
            versions.push((map, model));
        }
    }

    #[test]
    fn diff_compares_only_the_changed_chunk() {
        let old: ObjectMap<u32> = (0..1000_u32).map(|it| (it.to_string(), it)).collect();
        let mut new = old.clone();
        new.remove("500");
        let compared = Cell::new(0);
        let changes = old.diff(&new, |old, new| {
            compared.set(compared.get() + 1);
            old == new
        });
        assert!(changes.len() == 1 && compared.get() < CHUNK_MAX);
    }
}
