//! hot path: string literals (RFC 7541, 5.2; RFC 9204, 4.1.2).

use bytes::BytesMut;

use super::{DecodeError, huffman, integer};

/// Decodes a string whose length has a prefix of `prefix_bits` bits and passes it to `convert`. The
/// preceding bit is the Huffman flag.
pub(crate) fn decode<T>(
    block: &mut &[u8],
    prefix_bits: u32,
    convert: impl FnOnce(&[u8]) -> T,
) -> Result<T, DecodeError> {
    let is_huffman = block.first().ok_or(DecodeError)? & 1 << prefix_bits != 0;
    let length = integer::decode(block, prefix_bits).ok_or(DecodeError)?;
    let (string, rest) = block.split_at_checked(length).ok_or(DecodeError)?;
    *block = rest;
    if !is_huffman {
        return Ok(convert(string));
    }
    let room = huffman::decoded_length_max(string);
    let out: &mut [u8] = match room <= STACK_BYTES {
        true => &mut [0; STACK_BYTES],
        false => &mut vec![0; room],
    };
    huffman::decode(string, out).map(convert).ok_or(DecodeError)
}

/// Enough for most paths, which then need no temporary allocation.
const STACK_BYTES: usize = 192;

/// Encodes a string without Huffman coding. `flags` supplies the other bits of the first byte.
pub(crate) fn encode(out: &mut BytesMut, flags: u8, prefix_bits: u32, string: &[u8]) {
    integer::encode(out, flags, prefix_bits, string.len());
    out.extend_from_slice(string);
}
