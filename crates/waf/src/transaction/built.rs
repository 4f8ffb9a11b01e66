use std::collections::BTreeMap;

use crate::transaction::{
    texts::{TextId, Texts},
    values::Value,
};

/// Variables of `TX` whose names a rule built from macros. A client can cause thousands of them.
#[derive(Default)]
pub(super) struct BuiltVariables {
    /// Names and values, in the order of their creation.
    entries: Vec<(TextId, Value)>,
    positions: BTreeMap<Vec<u8>, usize>,
}

impl BuiltVariables {
    pub(super) fn entries(&self) -> &[(TextId, Value)] {
        &self.entries
    }

    pub(super) fn get(&self, name: &[u8]) -> &Value {
        self.positions.get(name).map_or(&Value::Unset, |at| &self.entries[*at].1)
    }

    pub(super) fn set(&mut self, name: Vec<u8>, value: Value, texts: &mut Texts) {
        if let Some(at) = self.positions.get(&name) {
            self.entries[*at].1 = value;
        } else if texts.budget.charge(name.capacity() + NODE_BYTES)
            && texts.budget.reserve(&mut self.entries, 1)
        {
            self.entries.push((texts.add(&name), value));
            self.positions.insert(name, self.entries.len() - 1);
        }
    }
}

/// An entry of the map, whose nodes are at least half full.
const NODE_BYTES: usize = 2 * size_of::<(Vec<u8>, usize)>();
