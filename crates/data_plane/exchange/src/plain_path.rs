//! hot path: the fast check for *plain* paths, which most paths are.
//!
//! A plain path has no escapes, no bytes that need escaping, and no segments that normalization
//! would remove. Decoding, escaping and normalization all leave it unchanged.

/// Returns `true` if a path is plain.
#[must_use]
pub fn is_plain(path: &[u8]) -> bool {
    let mut rest = path;
    while let Some(block) = rest.first_chunk() {
        if !is_plain_block(block) {
            return false;
        }
        // The last byte of a block serves only as lookahead.
        rest = &rest[BLOCK_BYTES..];
    }
    // Padding with letters does not affect the result.
    let mut last = [b'a'; BLOCK_BYTES + 1];
    last[..rest.len()].copy_from_slice(rest);
    path.starts_with(b"/") && is_plain_block(&last)
}

/// Returns `true` if all bytes but the last are plain and no slash is followed by a slash or a dot.
/// Written to compile to a few vector instructions.
#[inline]
fn is_plain_block(block: &[u8; BLOCK_BYTES + 1]) -> bool {
    let is_between = |byte: u8, first: u8, last: u8| byte.wrapping_sub(first) <= last - first;
    let mut is_special = [false; BLOCK_BYTES];
    for (at, is_special) in is_special.iter_mut().enumerate() {
        let (byte, next) = (block[at], block[at + 1]);
        let is_plain_byte = is_between(byte, b'+', b';')
            | is_between(byte, b'@', b'Z')
            | is_between(byte, b'a', b'z')
            | (byte == b'$')
            | (byte == b'&')
            | (byte == b'=')
            | (byte == b'_')
            | (byte == b'~');
        *is_special = !is_plain_byte | (byte == b'/') & ((next == b'/') | (next == b'.'));
    }
    is_special == [false; BLOCK_BYTES]
}

const BLOCK_BYTES: usize = 16;

#[cfg(test)]
mod tests {
    use go_compat::go_url_escaping::is_unescaped_byte;

    use super::*;

    #[test]
    fn bytes_needing_normalization_are_detected_at_any_offset() {
        let path = "/products/phones/cases/leather-brown_1";
        assert!((1..=path.len()).all(|length| is_plain(&path.as_bytes()[..length])));
        assert!(!is_plain(b""));
        for at in 0..path.len() {
            for byte in 0..128 {
                let changed = format!("{}{}{}", &path[..at], char::from(byte), &path[at + 1..]);
                let is_odd = !changed.bytes().all(is_unescaped_byte)
                    || !changed.starts_with('/')
                    || changed.contains("//")
                    || changed.contains("/.");
                assert_eq!(is_plain(changed.as_bytes()), !is_odd, "{changed:?}");
            }
        }
    }
}
