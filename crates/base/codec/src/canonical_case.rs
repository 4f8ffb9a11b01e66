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
    out.resize(start + name.len() + BLOCK_BYTES, 0);
    write_canonical(name, &mut out[start..]);
    out.truncate(start + name.len());
}

/// Names are converted in blocks of this size, so the output needs that much room after a name.
pub(crate) const BLOCK_BYTES: usize = 16;

/// Like [`write_canonical`], but capitalizes the S in the five WebSocket fields of RFC 6455. Traefik
/// does the same toward upstreams, because some compare these names case-sensitively.
#[inline(always)]
pub(crate) fn write_for_upstream(name: &[u8], out: &mut [u8]) {
    write_canonical(name, out);
    if let Some(field) = name.strip_prefix(b"sec-websocket-")
        && matches!(field, b"key" | b"version" | b"protocol" | b"extensions" | b"accept")
    {
        out[7] = b'S';
    }
}

/// Like [`put_canonical_name`], but writes into a slice. The [`BLOCK_BYTES`] after the name may change.
#[inline(always)]
pub(crate) fn write_canonical(name: &[u8], out: &mut [u8]) {
    out[..name.len()].copy_from_slice(name);
    let mut start = 0;
    while start + 1 < name.len()
        && let Some(block) = out[start..].first_chunk_mut()
    {
        capitalize_after_hyphens(block);
        start += BLOCK_BYTES;
    }
    out[0].make_ascii_uppercase();
}

/// Compiles to a few vector instructions.
#[inline(always)]
fn capitalize_after_hyphens(block: &mut [u8; BLOCK_BYTES + 1]) {
    let [previous @ .., _] = *block;
    let [_, mut bytes @ ..] = *block;
    for (byte, previous) in bytes.iter_mut().zip(previous) {
        *byte ^= u8::from((previous == b'-') & byte.is_ascii_lowercase()) << 5;
    }
    block[1..].copy_from_slice(&bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_as(write: fn(&[u8], &mut [u8]), name: &str, expected: &str) {
        let name = name.to_ascii_lowercase();
        let mut out = vec![0; name.len() + BLOCK_BYTES];
        write(name.as_bytes(), &mut out);
        assert_eq!(String::from_utf8_lossy(&out[..name.len()]), expected);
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
                let mut out = vec![0; length + BLOCK_BYTES];
                write_canonical(&name, &mut out);
                assert_eq!(
                    out[..length],
                    name.to_ascii_uppercase(),
                    "{length} of {:?}",
                    char::from(byte)
                );
                let name = vec![byte; length];
                write_canonical(&name, &mut out);
                let is_changed = |at: usize| at == 0 || byte == b'-';
                let expected = (0..length).map(|at| match is_changed(at) {
                    true => byte.to_ascii_uppercase(),
                    false => byte,
                });
                assert!(
                    out[..length].iter().copied().eq(expected),
                    "{length} times {:?}",
                    char::from(byte)
                );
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
