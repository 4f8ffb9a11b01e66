//! Minimal BER codec (X.690) for LDAP messages. Supports definite lengths only.

/// Sequential reader of BER elements.
#[derive(Clone, Copy, Debug)]
pub struct BerReader<'a>(&'a [u8]);

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const OCTET_STRING: u8 = 0x04;
pub const ENUMERATED: u8 = 0x0a;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

impl<'a> BerReader<'a> {
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Consumes the next element and returns its tag and contents.
    pub fn read_any(&mut self) -> Option<(u8, &'a [u8])> {
        let (tag, length, head) = parse_header(self.0)?;
        // Multi-byte tags do not occur in the structures parsed here.
        if tag & 0x1f == 0x1f {
            return None;
        }
        let content = self.0.get(head..head.checked_add(length)?)?;
        self.0 = &self.0[head + length..];
        Some((tag, content))
    }

    /// Consumes the next element if it has the given tag, and returns its contents.
    pub fn read_tagged(&mut self, tag: u8) -> Option<&'a [u8]> {
        let before = self.0;
        match self.read_any() {
            Some((found, content)) if found == tag => Some(content),
            _ => {
                self.0 = before;
                None
            }
        }
    }

    /// Consumes a constructed element and returns a reader over its children.
    pub fn read_constructed(&mut self, tag: u8) -> Option<BerReader<'a>> {
        self.read_tagged(tag).map(BerReader)
    }

    /// Consumes a non-negative integer.
    pub fn read_unsigned(&mut self, tag: u8) -> Option<u64> {
        let bytes = self.read_tagged(tag)?;
        if bytes.is_empty() || bytes.len() > 9 || bytes[0] & 0x80 != 0 {
            return None;
        }
        bytes.iter().try_fold(0_u64, |sum, byte| Some(sum.checked_mul(256)? | u64::from(*byte)))
    }
}

/// Parses an element header into tag, content length and header length. Returns `None` if the input
/// is too short or the length is not a definite length below 4 GiB.
#[must_use]
pub fn parse_header(bytes: &[u8]) -> Option<(u8, usize, usize)> {
    let (&tag, rest) = bytes.split_first()?;
    let (&first, rest) = rest.split_first()?;
    if first < 0x80 {
        return Some((tag, usize::from(first), 2));
    }
    let count = usize::from(first & 0x7f);
    if !(1..=4).contains(&count) {
        return None;
    }
    let length = rest.get(..count)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
    Some((tag, length, 2 + count))
}

/// Returns `true` if `bytes` is an incomplete prefix of a valid header.
#[must_use]
pub fn is_partial_header(bytes: &[u8]) -> bool {
    match bytes {
        [] | [_] => true,
        [_, first, rest @ ..] => {
            let count = usize::from(first & 0x7f);
            *first >= 0x80 && (1..=4).contains(&count) && rest.len() < count
        }
    }
}

/// Encodes an element.
#[must_use]
pub fn encode_element(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut element = Vec::with_capacity(content.len() + 6);
    element.push(tag);
    match u8::try_from(content.len()) {
        Ok(length) if length < 0x80 => element.push(length),
        _ => {
            let length = u32::try_from(content.len()).unwrap_or(u32::MAX).to_be_bytes();
            let zeros = length.iter().take_while(|byte| **byte == 0).count();
            element.push(0x80 | (4 - zeros) as u8);
            element.extend_from_slice(&length[zeros..]);
        }
    }
    element.extend_from_slice(content);
    element
}

/// Encodes a constructed element from its children.
#[must_use]
pub fn encode_constructed(tag: u8, elements: &[Vec<u8>]) -> Vec<u8> {
    encode_element(tag, &elements.concat())
}

/// Encodes a non-negative integer from its big-endian bytes.
#[must_use]
pub fn encode_unsigned(tag: u8, bytes: &[u8]) -> Vec<u8> {
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    let bytes = &bytes[zeros..];
    match bytes.first() {
        Some(first) if first & 0x80 == 0 => encode_element(tag, bytes),
        _ => encode_element(tag, &[&[0], bytes].concat()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn unsigned_integers_round_trip_and_negatives_are_rejected() {
        for (number, written) in [
            (0_u64, &[2, 1, 0][..]),
            (127, &[2, 1, 127]),
            (128, &[2, 2, 0, 128]),
            (65_536, &[2, 3, 1, 0, 0]),
        ] {
            assert_eq!(encode_unsigned(INTEGER, &number.to_be_bytes()), written);
            assert_eq!(BerReader::new(written).read_unsigned(INTEGER), Some(number));
        }
        assert_eq!(BerReader::new(&[2, 1, 0x80]).read_unsigned(INTEGER), None);
    }

    #[test]
    fn indefinite_and_oversized_lengths_are_rejected() {
        assert_eq!(BerReader::new(&[4, 0x80, 0, 0]).read_any(), None);
        assert_eq!(BerReader::new(&[4, 0x85, 0, 0, 0, 0, 1, 7]).read_any(), None);
        assert_eq!(BerReader::new(&[4, 0x84, 255, 255, 255, 255, 7]).read_any(), None);
        assert_eq!(BerReader::new(&[0x1f, 1, 0]).read_any(), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(300))]

        #[test]
        fn elements_round_trip(content in prop::collection::vec(any::<u8>(), 0..70_000)) {
            let written = encode_element(OCTET_STRING, &content);
            let mut reader = BerReader::new(&written);
            prop_assert_eq!(reader.read_tagged(SEQUENCE), None);
            prop_assert_eq!(reader.read_tagged(OCTET_STRING), Some(&content[..]));
            prop_assert!(reader.is_empty());
            prop_assert!(BerReader::new(&written[..written.len() - 1]).read_any().is_none());
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            let mut reader = BerReader::new(&bytes);
            while let Some((_, content)) = reader.read_any() {
                let _ = BerReader::new(content).read_unsigned(INTEGER);
            }
            prop_assert!(parse_header(&bytes).is_none() || !is_partial_header(&bytes));
        }
    }
}
