//! Detects upstreams whose protocol does not match their URL scheme.

/// Detects a protocol mismatch from the first response bytes: an HTTP/2 SETTINGS frame or a TLS
/// alert.
pub(crate) fn detect_mismatch(input: &[u8]) -> Option<&'static str> {
    match input {
        [0, 0, _, 4, _, 0, 0, 0, 0, ..] => Some("the server speaks HTTP/2: its URL needs h2c://"),
        [0x15, 3, ..] => Some("the server speaks TLS: its URL needs https://"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(first: &[u8], expected: Option<&str>) {
        assert_eq!(detect_mismatch(first).and_then(|told| told.split(':').next()), expected);
    }

    #[test]
    fn http2_or_tls_bytes_from_http1_upstream_are_reported_as_protocol_mismatch() {
        check(b"\0\0\x12\x04\0\0\0\0\0\0\x03", Some("the server speaks HTTP/2"));
        check(b"\x15\x03\x01\0\x02\x02\x0a", Some("the server speaks TLS"));
        check(b"HTTP/1.1 200 OK\r\n", None);
        check(b"\0\0\x12", None);
    }
}
