//! Key validation, and the mapping between keys and file names.

use util::percent;

use super::StoreError;

/// Leaves room for suffixes within the 255-byte name limit of most file systems.
const SEGMENT_BYTES_MAX: usize = 200;

/// Checks that a key can be stored by every implementation.
pub(super) fn validate(key: &str) -> Result<(), StoreError> {
    let fail = |reason| Err(StoreError::Key { key: key.to_owned(), reason });
    if key.split('/').any(str::is_empty) {
        return fail("it has an empty segment");
    }
    if key.split('/').any(|segment| to_file_name(segment).len() > SEGMENT_BYTES_MAX) {
        return fail("a segment is too long");
    }
    Ok(())
}

/// Encodes a key segment as a file name. Escapes uppercase letters, because file systems may be
/// case-insensitive, and a leading dot, which is reserved for the store.
pub(super) fn to_file_name(segment: &str) -> String {
    let mut name = String::with_capacity(segment.len());
    for (position, byte) in segment.bytes().enumerate() {
        match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => name.push(char::from(byte)),
            b'.' if position > 0 => name.push('.'),
            _ => name.push_str(&format!("%{byte:02x}")),
        }
    }
    name
}

/// Decodes a file name. Returns `None` if the store cannot have written it.
pub(super) fn from_file_name(name: &str) -> Option<String> {
    let segment = String::from_utf8(percent::decode(name.as_bytes()).into_owned()).ok()?;
    (to_file_name(&segment) == name).then_some(segment)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_name(segment: &str, expected: &str) {
        assert_eq!(to_file_name(segment), expected);
        assert_eq!(from_file_name(expected).as_deref(), Some(segment));
    }

    #[test]
    fn keys_map_one_to_one_to_escaped_file_names() {
        check_name("example.com", "example.com");
        check_name("*.example.com", "%2a.example.com");
        check_name("..", "%2e.");
        check_name("Übung A", "%c3%9cbung%20%41");
        for foreign in ["A", "%", "%4", "%zz", "%61", ".hidden", "a b"] {
            assert_eq!(from_file_name(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn empty_segments_and_overlong_keys_are_rejected() {
        assert!(validate("certificates/a.example").is_ok());
        for key in ["", "/a", "a//b", "a/"] {
            assert!(validate(key).is_err(), "{key:?}");
        }
        assert!(validate(&"a".repeat(201)).is_err());
    }
}
