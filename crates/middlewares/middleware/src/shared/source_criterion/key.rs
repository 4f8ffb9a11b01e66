//! Fixed-size key for a request source, regardless of client input.

use std::hash::{Hash, Hasher};

use aws_lc_rs::digest;
use util::hex;

/// Stores a source inline, or its SHA-256 if it is too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SourceKey {
    length: u8,
    bytes: [u8; INLINE_BYTES_MAX],
}

const INLINE_BYTES_MAX: usize = 47;
/// Length marker for a digest. No inline value has this length.
const DIGEST_MARKER: u8 = u8::MAX;

impl SourceKey {
    pub(crate) fn new(name: &[u8]) -> Self {
        let mut bytes = [0; INLINE_BYTES_MAX];
        if let Some(place) = bytes.get_mut(..name.len()) {
            place.copy_from_slice(name);
            return Self { length: name.len() as u8, bytes };
        }
        let digest = digest::digest(&digest::SHA256, name);
        bytes[..digest.as_ref().len()].copy_from_slice(digest.as_ref());
        Self { length: DIGEST_MARKER, bytes }
    }
}

impl SourceKey {
    /// Encodes the key as hex, for other nodes.
    pub(crate) fn to_hex(self) -> String {
        let written = self.bytes.get(..usize::from(self.length)).unwrap_or(&self.bytes);
        hex::encode(&[&[self.length], written].concat())
    }

    pub(crate) fn from_hex(text: &str) -> Option<Self> {
        let all = hex::decode(text)?;
        let (length, written) = all.split_first()?;
        let mut bytes = [0; INLINE_BYTES_MAX];
        bytes.get_mut(..written.len())?.copy_from_slice(written);
        let key = Self { length: *length, bytes };
        (key.to_hex() == text).then_some(key)
    }
}

impl Hash for SourceKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u8(self.length);
        let written = self.bytes.get(..usize::from(self.length)).unwrap_or(&self.bytes);
        state.write(written);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_any_length_are_distinct_and_round_trip() {
        let names: Vec<Vec<u8>> = (0..200).map(|length| vec![b'a'; length]).collect();
        let keys: Vec<SourceKey> = names.iter().map(|name| SourceKey::new(name)).collect();
        for (at, key) in keys.iter().enumerate() {
            assert_eq!(keys.iter().position(|other| other == key), Some(at));
        }
        for key in &keys {
            assert!(SourceKey::from_hex(&key.to_hex()).is_some_and(|read| read == *key));
        }
        for text in ["", "0", "zz", "05", "0161ff"] {
            assert!(SourceKey::from_hex(text).is_none(), "{text}");
        }
        let digest = digest::digest(&digest::SHA256, &names[100]);
        assert_ne!(keys[100], SourceKey::new(digest.as_ref()));
    }
}
