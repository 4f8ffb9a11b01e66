//! Time-based one-time passwords (RFC 6238) with six digits.

use aws_lc_rs::hmac;
use data_encoding::BASE32;

/// The length of a time step.
pub const STEP_SECONDS: u64 = 30;

/// Returns the code for a time step.
pub fn code(secret: &[u8], step: u64) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret);
    let tag = hmac::sign(&key, &step.to_be_bytes());
    let tag = tag.as_ref();
    // RFC 4226, 5.3.
    let at = usize::from(tag[tag.len() - 1] & 15);
    let number = u32::from_be_bytes([tag[at] & 127, tag[at + 1], tag[at + 2], tag[at + 3]]);
    format!("{:06}", number % 1_000_000)
}

/// Decodes a base32 secret as authenticator apps do: case, spaces, padding and spare bits are
/// ignored.
pub fn decode_secret(text: &str) -> Option<Vec<u8>> {
    let mut symbols = text.replace([' ', '='], "").to_ascii_uppercase().into_bytes();
    let length = symbols.len() * 5 / 8;
    symbols.resize(symbols.len().next_multiple_of(8), b'A');
    Some(BASE32.decode(&symbols).ok()?[..length].to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_match_rfc_6238() {
        let secret = decode_secret("GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ").expect("base32");
        assert_eq!(code(&secret, 59 / STEP_SECONDS), "287082");
        assert_eq!(code(&secret, 1_111_111_109 / STEP_SECONDS), "081804");
    }

    #[test]
    fn base32_secret_ignores_case_spaces_and_padding() {
        assert_eq!(decode_secret("gezd gn=="), Some(b"123".to_vec()));
        assert_eq!(decode_secret("GEZ1"), None);
    }
}
