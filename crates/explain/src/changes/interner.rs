//! Numbers for settings, so that an object which many others name is not copied into each of them.

use std::cell::RefCell;
use std::collections::HashMap;

use serde_json::Value;

/// Gives equal values the same number. Both sides of a comparison share one.
#[derive(Default)]
pub(super) struct Interner(RefCell<HashMap<String, usize>>);

/// The settings of an object, with everything that it names.
pub(super) struct Interned {
    pub(super) value: Value,
    pub(super) number: usize,
    bytes: usize,
}

impl Interner {
    pub(super) fn intern(&self, value: Value) -> Interned {
        let text = value.to_string();
        let mut numbers = self.0.borrow_mut();
        let (bytes, next) = (text.len(), numbers.len());
        Interned { value, number: *numbers.entry(text).or_insert(next), bytes }
    }
}

impl Interned {
    /// The value if it is small, so that a difference inside it can be named, and otherwise its number.
    pub(super) fn inlined(&self) -> Value {
        if self.bytes <= INLINED_BYTES_MAX { self.value.clone() } else { self.number.into() }
    }
}

/// A load balancer with a health check and a dozen servers.
const INLINED_BYTES_MAX: usize = 2048;
