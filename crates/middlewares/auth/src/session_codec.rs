//! Compact length-prefixed encoding with optional compression, so that a session fits in cookies.

use std::io::{Read, Write};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;

/// Encoder for a sequence of values.
#[derive(Default)]
pub(crate) struct SessionEncoder(Vec<u8>);

/// Decoder for the output of `SessionEncoder`.
pub(crate) struct SessionDecoder(Vec<u8>, usize);

const FORMAT_PLAIN: u8 = 0;
const FORMAT_DEFLATED: u8 = 1;
/// Shorter payloads do not benefit from compression.
const COMPRESSION_BYTES_MIN: usize = 400;
/// Decompression limit, so that a session encrypted by another party cannot exhaust memory.
const DECOMPRESSED_BYTES_MAX: u64 = 256 << 10;

const TAG_OPAQUE: u8 = 0;
const TAG_JWT: u8 = 1;

impl SessionEncoder {
    pub(crate) fn put_bytes(&mut self, bytes: &[u8]) -> &mut Self {
        let mut length = bytes.len();
        while length >= 0x80 {
            self.0.push(0x80 | (length & 0x7f) as u8);
            length >>= 7;
        }
        self.0.push(length as u8);
        self.0.extend_from_slice(bytes);
        self
    }

    pub(crate) fn put_u64(&mut self, number: u64) -> &mut Self {
        let bytes = number.to_be_bytes();
        self.put_bytes(&bytes[(number.leading_zeros() / 8) as usize..])
    }

    pub(crate) fn put_strings(&mut self, strings: &[String]) -> &mut Self {
        self.put_u64(strings.len() as u64);
        strings.iter().fold(self, |encoder, text| encoder.put_bytes(text.as_bytes()))
    }

    /// Appends a token. The segments of a JWT are base64-decoded first, because the decoded form
    /// compresses better.
    pub(crate) fn put_token(&mut self, token: &str) -> &mut Self {
        let parts: Option<Vec<Vec<u8>>> =
            token.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).ok()).collect();
        match parts.filter(|parts| parts.len() == 3) {
            Some(parts) => {
                self.0.push(TAG_JWT);
                for part in &parts {
                    self.put_bytes(part);
                }
                self
            }
            None => {
                self.0.push(TAG_OPAQUE);
                self.put_bytes(token.as_bytes())
            }
        }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        if self.0.len() >= COMPRESSION_BYTES_MIN {
            let mut encoder = DeflateEncoder::new(vec![FORMAT_DEFLATED], Compression::new(6));
            if encoder.write_all(&self.0).is_ok()
                && let Ok(packed) = encoder.finish()
                && packed.len() < self.0.len()
            {
                return packed;
            }
        }
        [&[FORMAT_PLAIN], &self.0[..]].concat()
    }
}

impl SessionDecoder {
    pub(crate) fn new(packed: &[u8]) -> Option<Self> {
        let (kind, packed) = packed.split_first()?;
        match *kind {
            FORMAT_PLAIN => Some(Self(packed.to_vec(), 0)),
            FORMAT_DEFLATED => {
                let mut plain = Vec::with_capacity(4 * packed.len());
                DeflateDecoder::new(packed)
                    .take(DECOMPRESSED_BYTES_MAX)
                    .read_to_end(&mut plain)
                    .ok()?;
                Some(Self(plain, 0))
            }
            _ => None,
        }
    }

    pub(crate) fn read_bytes(&mut self) -> Option<&[u8]> {
        let mut length = 0_usize;
        for shift in [0, 7, 14, 21] {
            let byte = self.read_byte()?;
            length |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                let start = self.1;
                self.1 = start.checked_add(length)?;
                return self.0.get(start..self.1);
            }
        }
        None
    }

    pub(crate) fn read_string(&mut self) -> Option<String> {
        self.read_bytes().and_then(|bytes| String::from_utf8(bytes.to_vec()).ok())
    }

    pub(crate) fn read_u64(&mut self) -> Option<u64> {
        let bytes = self.read_bytes()?;
        (bytes.len() <= 8).then(|| bytes.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    pub(crate) fn read_strings(&mut self) -> Option<Vec<String>> {
        let count = self.read_u64()?;
        (0..count).map(|_| self.read_string()).collect()
    }

    pub(crate) fn read_token(&mut self) -> Option<String> {
        if self.read_byte()? == TAG_OPAQUE {
            return self.read_string();
        }
        let mut token = String::new();
        for part in 0..3 {
            if part > 0 {
                token.push('.');
            }
            URL_SAFE_NO_PAD.encode_string(self.read_bytes()?, &mut token);
        }
        Some(token)
    }

    fn read_byte(&mut self) -> Option<u8> {
        let byte = self.0.get(self.1).copied();
        self.1 += 1;
        byte
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn encoded_values_round_trip(
            bytes in prop::collection::vec(any::<u8>(), 0..1000),
            number: u64,
            token in "[a-zA-Z0-9_.-]{0,20}",
        ) {
            let mut packer = SessionEncoder::default();
            packer.put_bytes(&bytes).put_u64(number).put_token(&token);
            let mut unpacker = SessionDecoder::new(&packer.finish()).expect("packed");
            prop_assert_eq!(unpacker.read_bytes(), Some(&bytes[..]));
            prop_assert_eq!(unpacker.read_u64(), Some(number));
            prop_assert_eq!(unpacker.read_token(), Some(token));
            prop_assert_eq!(unpacker.read_bytes(), None);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            if let Some(mut unpacker) = SessionDecoder::new(&bytes) {
                let _ = (unpacker.read_token(), unpacker.read_u64(), unpacker.read_string());
            }
        }
    }

    #[test]
    fn long_tokens_are_compressed() {
        let claims = format!("{{\"groups\": [{}]}}", "\"department-of-names-\",".repeat(250));
        let token = format!("e30.{}.AAAA", URL_SAFE_NO_PAD.encode(claims));
        let mut packer = SessionEncoder::default();
        packer.put_token(&token);
        let packed = packer.finish();
        assert!(packed.len() < 200, "{} bytes", packed.len());
        assert_eq!(SessionDecoder::new(&packed).and_then(|mut it| it.read_token()), Some(token));
    }
}
