//! One entry, and the rules that keep its secrets write-only.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::schema::{EntryKind, Field};

/// A stored entry, including its secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub name: String,
    pub kind: String,
    pub values: BTreeMap<String, String>,
}

impl Entry {
    /// Returns a value, which is empty if it is not set.
    pub fn value(&self, key: &str) -> &str {
        self.values.get(key).map_or("", String::as_str)
    }

    /// Checks that the entry has one of these kinds, its required fields, and no other fields.
    pub fn validate(&self, kinds: &[EntryKind]) -> Result<(), String> {
        if kinds.iter().all(|kind| kind.id != self.kind) {
            return Err(format!("unknown type {:?}", self.kind));
        }
        let fields = self.fields(kinds);
        if let Some(key) = self.values.keys().find(|key| fields.iter().all(|it| it.key != *key)) {
            return Err(format!("unknown field {key:?}"));
        }
        fields.iter().try_for_each(|field| field.validate(self.value(field.key)))
    }

    /// Removes the secrets from a message, which may quote a server's response.
    pub fn redact(&self, kinds: &[EntryKind], message: &str) -> String {
        let secrets = self.fields(kinds).iter().filter(|field| field.is_secret);
        let secrets = secrets.filter_map(|field| self.values.get(field.key));
        secrets.fold(message.to_owned(), |text, secret| text.replace(secret.as_str(), "[secret]"))
    }

    /// Completes a submitted entry with defaults. It keeps the omitted secrets of the stored entry,
    /// unless they would go to another destination.
    pub(crate) fn complete(&mut self, kinds: &[EntryKind], stored: Option<&Self>) {
        let fields = self.fields(kinds);
        self.values.values_mut().for_each(|value| *value = value.trim().to_owned());
        for field in fields {
            if let ("", [(default, _), ..]) = (self.value(field.key), field.choices) {
                self.values.insert(field.key.to_owned(), (*default).to_owned());
            }
        }
        if let Some(stored) = stored.filter(|stored| self.has_destination_of(stored, fields)) {
            for Field { key, .. } in fields.iter().filter(|field| field.is_secret) {
                self.values.entry((*key).to_owned()).or_insert_with(|| stored.value(key).into());
            }
        }
        self.values.retain(|_, value| !value.is_empty());
    }

    /// Returns the entry as the API shows it. A field of a later release may be secret, so only
    /// known fields appear.
    pub(crate) fn to_public_json(&self, kinds: &[EntryKind]) -> Value {
        let set = || self.fields(kinds).iter().filter(|it| self.values.contains_key(it.key));
        let values = set().filter(|it| !it.is_secret).map(|it| (it.key, self.value(it.key)));
        let values = BTreeMap::from_iter(values);
        let secrets = Vec::from_iter(set().filter(|it| it.is_secret).map(|it| it.key));
        json!({"name": self.name, "kind": self.kind, "values": values, "secrets": secrets})
    }

    fn has_destination_of(&self, stored: &Self, fields: &[Field]) -> bool {
        let is_unchanged = |field: &Field| match field.is_secret {
            // A comparison would confirm a guessed secret.
            true => !self.values.contains_key(field.key),
            false => self.value(field.key) == stored.value(field.key),
        };
        self.kind == stored.kind && fields.iter().filter(|it| it.is_destination).all(is_unchanged)
    }

    fn fields(&self, kinds: &[EntryKind]) -> &'static [Field] {
        kinds.iter().find(|kind| kind.id == self.kind).map_or(&[], |kind| kind.fields)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Entry({:?}, {:?})", self.name, self.kind)
    }
}
