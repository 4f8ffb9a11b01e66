//! The format of the state that a binary upgrade hands over. Other releases also read it.
//!
//! The first line is `ferrovia-handover 1`. Each section follows as a line `<name> <length>`, and
//! that many bytes of JSON. Readers skip unknown sections and fields. A section whose meaning
//! changes gets a new name; the version changes only with this framing.

use anyhow::Context;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Named sections of runtime state, in encoded form.
pub struct Handover {
    bytes: Vec<u8>,
}

impl Handover {
    /// Reads a handover. If it is truncated, its complete sections remain usable.
    ///
    /// # Errors
    /// If it has another version.
    pub fn from_bytes(bytes: Vec<u8>) -> anyhow::Result<Self> {
        bytes.starts_with(HEADER).then_some(Self { bytes }).context("unknown format")
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Adds a section, unless the handover would exceed [`BYTES_MAX`].
    pub fn insert_section(&mut self, name: &str, content: &impl Serialize) {
        let content = match serde_json::to_vec(content) {
            Ok(content) => content,
            Err(error) => return tracing::warn!(%error, name, "failed to export runtime state"),
        };
        let line = format!("{name} {}\n", content.len());
        if self.bytes.len() + line.len() + content.len() > BYTES_MAX {
            return tracing::warn!(name, "runtime state is too large to hand over");
        }
        self.bytes.extend_from_slice(line.as_bytes());
        self.bytes.extend_from_slice(&content);
    }

    /// Returns a section, or `None` if it is missing or invalid.
    pub fn section<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let (_, content) = self.sections().find(|(found, _)| *found == name)?;
        // The error's text could quote a URL with a password.
        let report = |error: &serde_json::Error| {
            tracing::warn!(name, column = error.column(), "skipping invalid runtime state");
        };
        serde_json::from_slice(content).inspect_err(report).ok()
    }

    fn sections(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let mut rest = &self.bytes[HEADER.len()..];
        std::iter::from_fn(move || {
            let end = rest.iter().position(|byte| *byte == b'\n')?;
            let (name, length) = std::str::from_utf8(&rest[..end]).ok()?.rsplit_once(' ')?;
            let (content, next) = rest[end + 1..].split_at_checked(length.parse().ok()?)?;
            rest = next;
            Some((name, content))
        })
    }
}

impl Default for Handover {
    fn default() -> Self {
        Self { bytes: HEADER.to_vec() }
    }
}

/// The section with a [`crate::ServedInventory`].
pub const INVENTORY_SECTION: &str = "served";
/// The size limit of a handover.
pub const BYTES_MAX: usize = 128 << 20;
const HEADER: &[u8] = b"ferrovia-handover 1\n";

#[cfg(test)]
mod tests {
    use super::*;

    fn check(sections: &str, expected: Option<u32>) {
        let bytes = format!("ferrovia-handover 1\n{sections}").into_bytes();
        assert_eq!(Handover::from_bytes(bytes).expect("version 1").section("a"), expected);
    }

    #[test]
    fn handover_section_serializes_as_name_length_and_json() {
        let mut handover = Handover::default();
        handover.insert_section("a", &12);
        handover.insert_section("b", &[1]);
        assert_eq!(handover.as_bytes(), b"ferrovia-handover 1\na 2\n12b 3\n[1]");
    }

    #[test]
    fn unknown_sections_are_skipped() {
        check("later 4\n\0\n\0\na 2\n12", Some(12));
        check("later 1\n1", None);
    }

    #[test]
    fn a_damaged_section_does_not_affect_earlier_ones() {
        check("a 2\n12b 99\n[", Some(12));
        check("a 3\n12", None);
        check("a 2\n[]", None);
        check("a x\n12", None);
    }

    #[test]
    fn unknown_handover_format_version_is_rejected() {
        assert!(Handover::from_bytes(b"ferrovia-handover 2\na 1\n1".to_vec()).is_err());
    }
}
