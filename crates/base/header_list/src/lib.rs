//! hot path: the headers of a message as an ordered list.
//!
//! A message has about a dozen headers. Scanning them all, or appending one, is cheaper than
//! hashing one name: `http::HeaderMap` accounted for a seventh of the cost of a small request
//! (`cargo xtask bench instructions`). Names and values are the `http` crate's types.
//!
//! Lookups are linear, so callers must bound the length of a list built from untrusted input.
//!
//! HTTP/2 upstreams cost a copy, because the `h2` crate uses `http::HeaderMap`.
//!
//! Start at [`HeaderList`].
//!
//! - Cookies, media types and list headers: `cookie.rs`, `content_type.rs`, `elements.rs`
//! - Other spellings of a name, and the headers of proxies: `aliases.rs`
//! - Which headers name a user, or carry a key: `identity.rs`
//! - Constant headers: `pre_encoded.rs` keeps them as wire bytes, so five cost as much as one

use std::sync::Arc;

use http::header::{HeaderName, HeaderValue};

mod aliases;
mod content_type;
mod convert;
pub mod cookie;
mod elements;
mod identity;
mod name;
mod pre_encoded;

pub use aliases::{find_managed_header, is_alias};
pub use content_type::media_type;
pub use elements::ACCEPT_ENCODING_BYTES_MAX;
pub use identity::{looks_like_identity, looks_like_key, may_carry_identity};
pub use name::{AsHeaderName, IntoHeaderName};
pub use pre_encoded::EncodedHeaders;

/// An ordered list of headers (a *header list*, RFC 7541, 1.3). Names may repeat.
#[derive(Clone, Default)]
pub struct HeaderList {
    fields: Vec<Field>,
    /// Pre-encoded headers, ordered after `fields`. No name occurs in both.
    encoded: Option<Arc<EncodedHeaders>>,
    /// A Bloom filter of the names. Most lookups are for absent headers, and end here.
    filter: u64,
}

#[derive(Clone)]
struct Field {
    name: HeaderName,
    value: HeaderValue,
}

impl HeaderList {
    /// Creates an empty list without allocating.
    #[must_use]
    pub const fn new() -> Self {
        Self { fields: Vec::new(), encoded: None, filter: 0 }
    }

    /// Creates an empty list with capacity for `capacity` headers.
    #[inline]
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self { fields: Vec::with_capacity(capacity), encoded: None, filter: 0 }
    }

    /// Returns the number of headers, including repeated ones.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.fields.len() + self.encoded_fields().len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.encoded.is_none()
    }

    /// Returns the number of headers that fit without reallocating.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.fields.capacity()
    }

    /// Removes all headers and keeps the allocation.
    #[inline]
    pub fn clear(&mut self) {
        self.fields.clear();
        self.encoded = None;
        self.filter = 0;
    }

    /// Returns `true` if the list contains a header with this name.
    #[cfg_attr(not(debug_assertions), inline(always))]
    #[must_use]
    pub fn contains_key(&self, name: impl AsHeaderName) -> bool {
        self.get(name).is_some()
    }

    /// Returns the first value for a name.
    #[cfg_attr(not(debug_assertions), inline(always))]
    #[must_use]
    pub fn get(&self, name: impl AsHeaderName) -> Option<&HeaderValue> {
        if self.may_contain(&name) { self.find(&name) } else { None }
    }

    #[inline(always)]
    fn may_contain(&self, name: &impl AsHeaderName) -> bool {
        self.filter & name.filter_bit() != 0
    }

    #[inline(never)]
    fn find(&self, name: &impl AsHeaderName) -> Option<&HeaderValue> {
        let is_match = |field: &&Field| name.equals_name(&field.name);
        let field = self
            .fields
            .iter()
            .find(is_match)
            .or_else(|| self.encoded_fields().iter().find(is_match));
        field.map(|field| &field.value)
    }

    /// Returns all values for a name, in order.
    #[inline]
    pub fn get_all<N: AsHeaderName>(
        &self,
        name: N,
    ) -> impl Iterator<Item = &HeaderValue> + use<'_, N> {
        let fields = if self.may_contain(&name) { self.iter() } else { Iter::default() };
        fields.filter(move |(other, _)| name.equals_name(other)).map(|(_, value)| value)
    }

    /// Replaces all headers with this name, or appends one if there is none. Returns the first
    /// previous value.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub fn insert(&mut self, name: impl IntoHeaderName, value: HeaderValue) -> Option<HeaderValue> {
        let name = name.into_name();
        if self.may_contain(&name) {
            return self.replace_or_push(name, value);
        }
        self.push(name, value);
        None
    }

    #[inline(never)]
    fn replace_or_push(&mut self, name: HeaderName, value: HeaderValue) -> Option<HeaderValue> {
        let Some(first) = self.expand_and_find(&name) else {
            self.push(name, value);
            return None;
        };
        let before = std::mem::replace(&mut self.fields[first].value, value);
        self.remove_from_index(first + 1, &name);
        Some(before)
    }

    /// Appends a header.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub fn append(&mut self, name: impl IntoHeaderName, value: HeaderValue) {
        let name = name.into_name();
        if self.encoded.is_some() {
            self.expand_if_encoded(&name);
        }
        self.push(name, value);
    }

    #[inline(always)]
    fn push(&mut self, name: HeaderName, value: HeaderValue) {
        self.filter |= name.filter_bit();
        self.fields.push(Field { name, value });
    }

    /// Calls [`Self::insert`] for each pre-encoded header. In the common case that none of the
    /// names is present, this costs about as much as one header.
    #[inline]
    pub fn insert_encoded(&mut self, encoded: &Arc<EncodedHeaders>) {
        if !self.try_attach_encoded(encoded) {
            for (name, value) in encoded.iter() {
                self.insert(name, value.clone());
            }
        }
    }

    /// Calls [`Self::append`] for each pre-encoded header, as cheaply as [`Self::insert_encoded`].
    #[inline]
    pub fn append_encoded(&mut self, encoded: &Arc<EncodedHeaders>) {
        if !self.try_attach_encoded(encoded) {
            for (name, value) in encoded.iter() {
                self.append(name, value.clone());
            }
        }
    }

    /// Attaches the block without copying. Returns `false` if one of its names is present or a
    /// block is already attached.
    #[inline]
    fn try_attach_encoded(&mut self, encoded: &Arc<EncodedHeaders>) -> bool {
        let is_present = |field: &Field| self.contains_key(&field.name);
        if self.encoded.is_some() || encoded.fields.iter().any(is_present) {
            return false;
        }
        self.encoded = Some(Arc::clone(encoded));
        self.filter |= encoded.filter;
        true
    }

    /// Removes all headers with this name, and returns the first value.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub fn remove(&mut self, name: impl AsHeaderName) -> Option<HeaderValue> {
        if self.may_contain(&name) { self.find_and_remove(&name) } else { None }
    }

    #[inline(never)]
    fn find_and_remove(&mut self, name: &impl AsHeaderName) -> Option<HeaderValue> {
        let first = self.expand_and_find(name)?;
        let value = self.fields.remove(first).value;
        self.remove_from_index(first, name);
        Some(value)
    }

    /// Retains only the headers for which `is_kept` returns `true`.
    #[inline]
    pub fn retain(&mut self, mut is_kept: impl FnMut(&HeaderName, &HeaderValue) -> bool) {
        // Fast path: usually all are kept, and nothing moves.
        let Some(first) = self.iter().position(|(name, value)| !is_kept(name, value)) else {
            return;
        };
        self.expand_encoded();
        let mut index = 0;
        self.fields.retain(|field| {
            index += 1;
            index <= first || (index > first + 1 && is_kept(&field.name, &field.value))
        });
    }

    /// Iterates over all headers in order.
    #[inline]
    pub fn iter(&self) -> Iter<'_> {
        Iter { fields: self.fields.iter(), encoded: self.encoded_fields().iter() }
    }

    /// Returns the ordinary headers and the pre-encoded block that follows them, for encoders that
    /// write the block at once.
    #[inline]
    pub fn split_encoded(&self) -> (Iter<'_>, Option<&EncodedHeaders>) {
        (Iter { fields: self.fields.iter(), ..Iter::default() }, self.encoded.as_deref())
    }

    /// Iterates over all names in order, including repeats.
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = &HeaderName> {
        self.iter().map(|(name, _)| name)
    }

    /// Iterates over all values in order.
    #[inline]
    pub fn values(&self) -> impl Iterator<Item = &HeaderValue> {
        self.iter().map(|(_, value)| value)
    }

    #[inline]
    fn encoded_fields(&self) -> &[Field] {
        self.encoded.as_ref().map_or(&[], |encoded| &encoded.fields)
    }

    /// Returns the first index of a name in `fields`, after moving any pre-encoded header of that
    /// name there.
    #[inline]
    fn expand_and_find(&mut self, name: &impl AsHeaderName) -> Option<usize> {
        self.expand_if_encoded(name);
        self.fields.iter().position(|field| name.equals_name(&field.name))
    }

    /// Copies the pre-encoded headers into `fields` if one of them has this name.
    #[inline(never)]
    fn expand_if_encoded(&mut self, name: &impl AsHeaderName) {
        if self.encoded_fields().iter().any(|field| name.equals_name(&field.name)) {
            self.expand_encoded();
        }
    }

    #[cold]
    fn expand_encoded(&mut self) {
        if let Some(encoded) = self.encoded.take() {
            self.fields.extend_from_slice(&encoded.fields);
        }
    }

    #[inline]
    fn remove_from_index(&mut self, start: usize, name: &impl AsHeaderName) {
        if self.fields[start..].iter().any(|field| name.equals_name(&field.name)) {
            let mut index = 0;
            self.fields.retain(|field| {
                index += 1;
                index <= start || !name.equals_name(&field.name)
            });
        }
    }
}

/// An iterator over the headers of a [`HeaderList`].
#[derive(Clone, Default)]
pub struct Iter<'a> {
    fields: std::slice::Iter<'a, Field>,
    encoded: std::slice::Iter<'a, Field>,
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a HeaderName, &'a HeaderValue);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let field = self.fields.next().or_else(|| self.encoded.next())?;
        Some((&field.name, &field.value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let length = self.fields.len() + self.encoded.len();
        (length, Some(length))
    }
}

impl ExactSizeIterator for Iter<'_> {}

#[cfg(test)]
mod tests;
