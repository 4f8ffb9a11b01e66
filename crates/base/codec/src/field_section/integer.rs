//! hot path: prefixed integers (RFC 7541, 5.1; RFC 9204, 4.1.1).

use bytes::BytesMut;

/// No table, string or index is this large; a larger value is an error or an attack.
const MAX: usize = 1 << 24;

/// Decodes an integer with a prefix of `prefix_bits` bits. Returns `None` if it is too large or
/// truncated.
#[inline]
pub(crate) fn decode(input: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let (first, mut rest) = input.split_first()?;
    let mask = (1 << prefix_bits) - 1;
    let mut value = usize::from(*first) & mask;
    if value == mask {
        let mut shift = 0;
        loop {
            let (byte, more) = rest.split_first()?;
            rest = more;
            value += usize::from(byte & 0x7f) << shift;
            if value > MAX || shift > 21 {
                return None;
            }
            if byte & 0x80 == 0 {
                break;
            }
            shift += 7;
        }
    }
    *input = rest;
    Some(value)
}

/// Encodes an integer with a prefix of `prefix_bits` bits. `flags` supplies the other bits of the
/// first byte.
#[inline(always)]
pub(crate) fn encode(out: &mut BytesMut, flags: u8, prefix_bits: u32, value: usize) {
    let mask = (1 << prefix_bits) - 1;
    if value < mask {
        return out.extend_from_slice(&[flags | value as u8]);
    }
    out.extend_from_slice(&[flags | mask as u8]);
    encode_continuation(out, value - mask);
}

#[inline(never)]
fn encode_continuation(out: &mut BytesMut, mut rest: usize) {
    while rest >= 0x80 {
        out.extend_from_slice(&[rest as u8 | 0x80]);
        rest >>= 7;
    }
    out.extend_from_slice(&[rest as u8]);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples of RFC 7541, C.1, and the edges.
    #[test]
    fn prefixed_integers_round_trip() {
        for (value, bits, bytes) in
            [(10, 5, &[0x0a][..]), (1337, 5, &[0x1f, 0x9a, 0x0a]), (42, 8, &[0x2a])]
        {
            let mut out = BytesMut::new();
            encode(&mut out, 0, bits, value);
            assert_eq!(&out[..], bytes);
        }
        for bits in 4..=7 {
            for value in (0..600).chain([MAX - 1, MAX]) {
                let mut out = BytesMut::new();
                encode(&mut out, 0x80, bits, value);
                let mut input = &out[..];
                assert_eq!(decode(&mut input, bits), Some(value));
                assert!(input.is_empty());
            }
        }
    }

    #[test]
    fn oversized_or_truncated_integers_are_rejected() {
        for bytes in [
            &[][..],
            &[0x7f],
            &[0x7f, 0x80],
            &[0x7f, 0xff, 0xff, 0xff, 0xff, 0x0f],
            &[0x7f, 0x80, 0x80, 0x80, 0x80, 0x00],
            &[0x7f, 0xff, 0xff, 0xff, 0x7f],
        ] {
            assert_eq!(decode(&mut &bytes[..], 7), None, "{bytes:?}");
        }
    }
}
