//! Estimates the memory of cached values.

use std::sync::Arc;

use serde_json::{Map, Value};

/// A value whose memory counts against `util::table_budget`.
pub trait HeapSize: Send + Sync + 'static {
    /// Returns the bytes that the value owns beyond its own size.
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapSize for bool {}
#[cfg(test)]
impl HeapSize for u32 {}

impl HeapSize for String {
    fn heap_bytes(&self) -> usize {
        self.capacity().next_multiple_of(16)
    }
}

impl<T: HeapSize> HeapSize for Vec<T> {
    fn heap_bytes(&self) -> usize {
        self.capacity() * size_of::<T>() + self.iter().map(T::heap_bytes).sum::<usize>()
    }
}

impl<T: HeapSize> HeapSize for (T, T) {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.1.heap_bytes()
    }
}

impl<T: HeapSize> HeapSize for Arc<T> {
    fn heap_bytes(&self) -> usize {
        2 * size_of::<usize>() + size_of::<T>() + T::heap_bytes(self)
    }
}

impl<T: HeapSize> HeapSize for Option<T> {
    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::heap_bytes)
    }
}

impl<T: HeapSize, E: Send + Sync + 'static> HeapSize for Result<T, E> {
    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::heap_bytes)
    }
}

impl HeapSize for Value {
    fn heap_bytes(&self) -> usize {
        match self {
            Self::String(string) => string.heap_bytes(),
            Self::Array(items) => items.heap_bytes(),
            Self::Object(members) => members.heap_bytes(),
            Self::Null | Self::Bool(_) | Self::Number(_) => 0,
        }
    }
}

impl HeapSize for Map<String, Value> {
    fn heap_bytes(&self) -> usize {
        // A map can be half empty.
        let slot_bytes = 2 * size_of::<(String, Value)>();
        self.iter().map(|(name, value)| slot_bytes + name.heap_bytes() + value.heap_bytes()).sum()
    }
}
