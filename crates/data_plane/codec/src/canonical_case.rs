//! hot path: field names in Go's canonical case, which is what upstreams behind Traefik see.

use bytes::BytesMut;
use http::HeaderName;

/// Appends `name` in the canonical case of Go's `net/textproto`.
///
/// The first letter and each letter after a hyphen are upper case, all else is lower case: `Etag`,
/// `Te`, `Www-Authenticate`, `X-Xss-Protection`, `Sec-Websocket-Accept`.
pub fn put_canonical_name(out: &mut BytesMut, name: &HeaderName) {
    let name = name.as_str().as_bytes();
    let start = out.len();
    out.resize(start + name.len(), 0);
    write_canonical(name, &mut out[start..]);
}

/// Like [`put_canonical_name`], but writes into a slice of the same length and capitalizes the S in
/// the five WebSocket fields of RFC 6455. Traefik does the same toward upstreams, because some
/// compare these names case-sensitively.
#[inline]
pub(crate) fn write_for_upstream(name: &[u8], out: &mut [u8]) {
    write_canonical(name, out);
    if let Some(field) = name.strip_prefix(b"sec-websocket-")
        && matches!(field, b"key" | b"version" | b"protocol" | b"extensions" | b"accept")
    {
        out[7] = b'S';
    }
}

/// Like [`put_canonical_name`], but writes into a slice of the same length.
#[inline(always)]
pub(crate) fn write_canonical(name: &[u8], out: &mut [u8]) {
    match name.len() {
        9..=17 => write_canonical_swar(name, out),
        18..=33 => write_canonical_simd(name, out),
        _ => {
            let mut previous = b'-';
            for (out, &byte) in out.iter_mut().zip(name) {
                *out = if previous == b'-' { byte.to_ascii_uppercase() } else { byte };
                previous = byte;
            }
        }
    }
}

/// Writes a name of 9 to 17 bytes, the common case, as its first byte and two words that may
/// overlap.
#[inline(always)]
fn write_canonical_swar(name: &[u8], out: &mut [u8]) {
    if let (Some(start), Some(end)) = (name.first_chunk(), name.last_chunk())
        && let Some([first, out_start @ ..]) = out.first_chunk_mut::<9>()
    {
        *first = start[0].to_ascii_uppercase();
        *out_start = capitalize_tail(start);
        if let Some(out_end) = out.last_chunk_mut() {
            *out_end = capitalize_tail(end);
        }
    }
}

/// Returns all bytes but the first, with letters after hyphens in uppercase.
#[inline(always)]
fn capitalize_tail(bytes: &[u8; 9]) -> [u8; 8] {
    const LOW_BITS: u64 = u64::from_le_bytes([1; 8]);
    const HIGH_BITS: u64 = LOW_BITS * 0x80;
    let ([previous @ .., _], [_, word @ ..]) = (bytes, bytes);
    let (previous, word) = (u64::from_le_bytes(*previous), u64::from_le_bytes(*word));
    // Each mask sets the high bit of the bytes that match. Names are ASCII, so no sum carries into
    // the next byte.
    let is_after_hyphen = HIGH_BITS - (previous ^ (LOW_BITS * b'-' as u64));
    let is_from_a = word + LOW_BITS * (0x80 - b'a' as u64);
    let is_to_z = HIGH_BITS + LOW_BITS * b'z' as u64 - word;
    (word ^ ((is_after_hyphen & is_from_a & is_to_z & HIGH_BITS) >> 2)).to_le_bytes()
}

/// Writes a name of 18 to 33 bytes the same way, in blocks that compile to a few vector
/// instructions. An 18-byte name such as `X-Forwarded-Server` costs half as much as with words.
#[inline]
fn write_canonical_simd(name: &[u8], out: &mut [u8]) {
    const BLOCK_BYTES: usize = 16;
    out[0] = name[0].to_ascii_uppercase();
    for at in [1, name.len() - BLOCK_BYTES] {
        if let Some(previous) = name[at - 1..].first_chunk::<BLOCK_BYTES>()
            && let Some(block) = name[at..].first_chunk::<BLOCK_BYTES>()
            && let Some(out) = out[at..].first_chunk_mut::<BLOCK_BYTES>()
        {
            for index in 0..BLOCK_BYTES {
                let is_first = (previous[index] == b'-') & block[index].is_ascii_lowercase();
                out[index] = block[index] ^ (u8::from(is_first) << 5);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_as(write: fn(&[u8], &mut [u8]), name: &str, expected: &str) {
        let name = name.to_ascii_lowercase();
        let mut out = vec![0; name.len()];
        write(name.as_bytes(), &mut out);
        assert_eq!(String::from_utf8_lossy(&out), expected);
    }

    #[track_caller]
    fn check(name: &str, expected: &str) {
        check_as(write_canonical, name, expected);
        check_as(write_for_upstream, name, expected);
    }

    #[test]
    fn header_names_are_title_cased() {
        check("host", "Host");
        check("CONTENT-LENGTH", "Content-Length");
        check("etag", "Etag");
        check("te", "Te");
        check("www-authenticate", "Www-Authenticate");
        check("x-xss-protection", "X-Xss-Protection");
        check("x-real-ip", "X-Real-Ip");
        check("dnt", "Dnt");
        check("x_under_score", "X_under_score");
        check("a--b", "A--B");
        check("-a-", "-A-");
        check("1a-2b", "1a-2b");
        check("abcdefg-hijklmno-pqr", "Abcdefg-Hijklmno-Pqr");
        check("abcdefgh-ijklmno-", "Abcdefgh-Ijklmno-");
        check("~|^_`!#$-zz-aa--", "~|^_`!#$-Zz-Aa--");
        check("abcdefgh-ijklmnop-qrstuvw-xyz-0123", "Abcdefgh-Ijklmnop-Qrstuvw-Xyz-0123");
    }

    #[test]
    fn only_first_letter_and_letters_after_hyphens_are_uppercased() {
        for length in 1..40 {
            for byte in (0x21..0x7f).filter(|byte: &u8| !byte.is_ascii_uppercase()) {
                let name = vec![byte, b'-'].into_iter().cycle().take(length).collect::<Vec<_>>();
                let mut out = vec![0; length];
                write_canonical(&name, &mut out);
                assert_eq!(out, name.to_ascii_uppercase(), "{length} of {:?}", char::from(byte));
                let name = vec![byte; length];
                write_canonical(&name, &mut out);
                let is_changed = |at: usize| at == 0 || byte == b'-';
                let expected = (0..length).map(|at| match is_changed(at) {
                    true => byte.to_ascii_uppercase(),
                    false => byte,
                });
                assert!(out.iter().copied().eq(expected), "{length} times {:?}", char::from(byte));
            }
        }
    }

    #[test]
    fn websocket_headers_use_rfc_casing_only_upstream() {
        for field in ["Key", "Version", "Protocol", "Extensions", "Accept"] {
            let (here, there) =
                (format!("Sec-Websocket-{field}"), format!("Sec-WebSocket-{field}"));
            check_as(write_canonical, &here, &here);
            check_as(write_for_upstream, &here, &there);
        }
        check("sec-websocket-other", "Sec-Websocket-Other");
    }
}
