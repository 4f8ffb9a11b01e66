//! Keeps decoded labels between two listings of a provider.

use std::collections::HashMap;
use std::sync::Arc;

use config::decode_dynamic::DecodedConfig;

/// A cache of decoded labels by name, with their inputs. Unchanged entries keep the same
/// allocation.
pub(crate) struct DecodeCache<B, T = DecodedConfig> {
    previous: HashMap<String, (B, Arc<T>)>,
    current: HashMap<String, (B, Arc<T>)>,
}

impl<B, T> Default for DecodeCache<B, T> {
    fn default() -> Self {
        Self { previous: HashMap::new(), current: HashMap::new() }
    }
}

impl<B: PartialEq, T> DecodeCache<B, T> {
    /// Starts a new generation. Entries that it does not use are evicted.
    pub(crate) fn next_generation(self) -> Self {
        Self { previous: self.current, current: HashMap::new() }
    }

    /// Returns `true` if the previous generation had this name, until this one uses it.
    pub(crate) fn was_used(&self, name: &str) -> bool {
        self.previous.contains_key(name)
    }

    /// Returns the cached content if its inputs are unchanged, and decodes it otherwise.
    pub(crate) fn get_or_decode(
        &mut self,
        name: &str,
        inputs: B,
        decode: impl FnOnce(&B) -> T,
    ) -> Arc<T> {
        let content = match self.previous.remove(name) {
            Some((known, content)) if known == inputs => content,
            _ => Arc::new(decode(&inputs)),
        };
        self.current.insert(name.to_owned(), (inputs, Arc::clone(&content)));
        content
    }
}
