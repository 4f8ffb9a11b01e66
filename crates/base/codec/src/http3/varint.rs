//! hot path: QUIC variable-length integers (RFC 9000, 16).

use bytes::BytesMut;

/// Decodes an integer. Returns `None` if it is incomplete.
#[inline]
pub(super) fn decode(input: &mut &[u8]) -> Option<u64> {
    let first = *input.first()?;
    let (number, rest) = input.split_at_checked(1 << (first >> 6))?;
    *input = rest;
    let start = u64::from(first & 0x3f);
    Some(number[1..].iter().fold(start, |value, byte| value << 8 | u64::from(*byte)))
}

/// Encodes an integer below 2^62 in its shortest form.
#[inline]
pub(super) fn encode(out: &mut BytesMut, value: u64) {
    debug_assert!(value < 1 << 62, "varint exceeds 62 bits");
    match value {
        0..0x40 => out.extend_from_slice(&[value as u8]),
        0x40..0x4000 => out.extend_from_slice(&(value as u16 | 1 << 14).to_be_bytes()),
        0x4000..0x4000_0000 => out.extend_from_slice(&(value as u32 | 2 << 30).to_be_bytes()),
        _ => out.extend_from_slice(&(value | 3 << 62).to_be_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples of RFC 9000, A.1, and the edges.
    #[test]
    fn varints_round_trip() {
        let examples: [(u64, &[u8]); 4] = [
            (151_288_809_941_952_652, &[0xc2, 0x19, 0x7c, 0x5e, 0xff, 0x14, 0xe8, 0x8c]),
            (494_878_333, &[0x9d, 0x7f, 0x3e, 0x7d]),
            (15_293, &[0x7b, 0xbd]),
            (37, &[0x25]),
        ];
        for (value, bytes) in examples {
            let mut out = BytesMut::new();
            encode(&mut out, value);
            assert_eq!(&out[..], bytes);
        }
        for value in [0, 0x3f, 0x40, 0x3fff, 0x4000, 0x3fff_ffff, 0x4000_0000, (1 << 62) - 1] {
            let mut out = BytesMut::new();
            encode(&mut out, value);
            let mut input = &out[..];
            assert_eq!((decode(&mut input), input.len()), (Some(value), 0));
            assert_eq!(decode(&mut &out[..out.len() - 1]), None);
        }
        // Longer than it need be (RFC 9000, A.1).
        assert_eq!(decode(&mut &[0x40, 0x25][..]), Some(37));
    }
}
