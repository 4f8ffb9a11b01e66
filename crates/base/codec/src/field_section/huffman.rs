//! hot path: the Huffman decoder (RFC 7541, 5.2 and appendix B).
//!
//! The code is canonical: shorter codes come first, and codes of equal length are in symbol order,
//! so the lengths define it completely. There is no encoder: repeated response fields are indexed,
//! and the rest is hardly worth compressing.

/// Returns the room that [`decode`] needs. No code is shorter than five bits.
pub(crate) fn decoded_length_max(bytes: &[u8]) -> usize {
    bytes.len() * 8 / 5
}

/// Decodes a string into `out`. Returns `None` if it is invalid.
pub(crate) fn decode<'a>(bytes: &[u8], out: &'a mut [u8]) -> Option<&'a [u8]> {
    let (position, mut end) =
        if bytes.len() >= LONG_STRING_BYTES { decode_pairs(bytes, out) } else { (0, 0) };
    let mut rest = bytes[position / 8..].iter();
    let Some(first) = rest.next() else { return Some(&out[..end]) };
    // Unread bits, most significant first.
    let mut window = u64::from(*first) << (56 + position % 8);
    let mut bits = 8 - position as u32 % 8;
    loop {
        while bits <= 56
            && let Some(byte) = rest.next()
        {
            window |= u64::from(*byte) << (56 - bits);
            bits += 8;
        }
        let (length, byte) = DECODE_TABLE.short_codes[(window >> (64 - SHORT_CODE_BITS)) as usize];
        let (length, byte) = match length {
            0 => match decode_long(window) {
                Some(decoded) => decoded,
                None => break,
            },
            _ => (length, byte),
        };
        if u32::from(length) > bits {
            break;
        }
        out[end] = byte;
        end += 1;
        window <<= length;
        bits -= u32::from(length);
    }
    // The last byte is padded with ones, which form no code that short.
    (bits < 8 && window == !(u64::MAX >> bits)).then(|| &out[..end])
}

/// Decodes two symbols per lookup, up to the last bytes or an invalid code. Returns the number of
/// bits that it has consumed, and of bytes that it has written.
#[inline(never)]
fn decode_pairs(bytes: &[u8], out: &mut [u8]) -> (usize, usize) {
    let mut end = 0;
    let mut position = 0;
    while let Some(word) = bytes[position / 8..].first_chunk()
        && let Some(symbols) = out[end..].first_chunk_mut::<12>()
    {
        // At least 57 bits are valid, which is enough for four lookups.
        let mut window = u64::from_be_bytes(*word) << (position % 8);
        let mut count = 0;
        for _ in 0..4 {
            let index = (window >> (64 - PAIR_BITS)) as usize;
            let step = PAIR_TABLE.steps[index];
            symbols[count..count + 2].copy_from_slice(&PAIR_TABLE.symbols[index]);
            count += usize::from(step >> 6);
            window = window.wrapping_shl(step.into());
            position += usize::from(step & 63);
        }
        if count == 0 {
            let Some((length, byte)) = decode_long(window) else { break };
            symbols[0] = byte;
            count = 1;
            position += usize::from(length);
        }
        end += count;
    }
    (position, end)
}

/// Decodes a code that is longer than the lookup table covers.
#[cold]
fn decode_long(window: u64) -> Option<(u8, u8)> {
    (SHORT_CODE_BITS + 1..=LENGTH_MAX).find_map(|length| {
        let offset =
            (window >> (64 - length)).checked_sub(u64::from(DECODE_TABLE.first_codes[length]))?;
        let index = usize::from(DECODE_TABLE.symbol_offsets[length]) + offset as usize;
        let is_of_length = index < usize::from(DECODE_TABLE.symbol_offsets[length + 1]);
        is_of_length.then(|| (length as u8, DECODE_TABLE.symbols[index]))
    })
}

/// Codes up to this length take one lookup. They cover letters, digits and most punctuation.
const SHORT_CODE_BITS: usize = 10;
const LENGTH_MAX: usize = 30;

struct Code {
    /// Code length and symbol, indexed by the next bits. A length of 0 means a longer code.
    short_codes: [(u8, u8); 1 << SHORT_CODE_BITS],
    /// The symbols in code order.
    symbols: [u8; 256],
    /// Per length, the offset of its first symbol in `symbols`.
    symbol_offsets: [u16; LENGTH_MAX + 2],
    /// Per length, the first code.
    first_codes: [u32; LENGTH_MAX + 1],
}

static DECODE_TABLE: Code = Code::new();

impl Code {
    const fn new() -> Self {
        let mut code = Self {
            short_codes: [(0, 0); 1 << SHORT_CODE_BITS],
            symbols: [0; 256],
            symbol_offsets: [0; LENGTH_MAX + 2],
            first_codes: [0; LENGTH_MAX + 1],
        };
        let mut next = 0;
        let mut count = 0;
        let mut length = 1;
        while length <= LENGTH_MAX {
            next <<= 1;
            code.symbol_offsets[length] = count as u16;
            code.first_codes[length] = next;
            let mut byte = 0;
            while byte < 256 {
                if CODE_LENGTHS[byte] as usize == length {
                    code.symbols[count] = byte as u8;
                    count += 1;
                    if length <= SHORT_CODE_BITS {
                        code.add_short_code(next as usize, length, byte as u8);
                    }
                    next += 1;
                }
                byte += 1;
            }
            length += 1;
        }
        code.symbol_offsets[LENGTH_MAX + 1] = count as u16;
        code
    }

    /// Fills all table slots that have this code as a prefix.
    const fn add_short_code(&mut self, code: usize, length: usize, byte: u8) {
        let free_bits = SHORT_CODE_BITS - length;
        let mut suffix = 0;
        while suffix < 1 << free_bits {
            self.short_codes[(code << free_bits) + suffix] = (length as u8, byte);
            suffix += 1;
        }
    }
}

/// Tokens and cookies of this length repay the cache misses of the larger table.
const LONG_STRING_BYTES: usize = 128;
/// Covers nearly any two letters or digits.
const PAIR_BITS: usize = 14;

/// Up to two short codes, indexed by the next bits. Each lookup waits only for the previous step,
/// so the steps have their own array, which fits into the L1 cache.
struct PairTable {
    /// The number of symbols in the two high bits, and the length of their codes in the others.
    steps: [u8; 1 << PAIR_BITS],
    symbols: [[u8; 2]; 1 << PAIR_BITS],
}

static PAIR_TABLE: PairTable = PairTable::new(&DECODE_TABLE);

impl PairTable {
    const fn new(code: &Code) -> Self {
        let mut table = Self { steps: [0; 1 << PAIR_BITS], symbols: [[0; 2]; 1 << PAIR_BITS] };
        let mut index = 0;
        while index < 1 << PAIR_BITS {
            let (first_length, first) = code.short_codes[index >> (PAIR_BITS - SHORT_CODE_BITS)];
            let rest = (index << first_length) % (1 << PAIR_BITS);
            let (second_length, second) = code.short_codes[rest >> (PAIR_BITS - SHORT_CODE_BITS)];
            let both_lengths = first_length + second_length;
            table.symbols[index] = [first, second];
            if second_length > 0 && both_lengths as usize <= PAIR_BITS {
                table.steps[index] = (2 << 6) | both_lengths;
            } else if first_length > 0 {
                table.steps[index] = (1 << 6) | first_length;
            }
            index += 1;
        }
        table
    }
}

/// The length of each byte's code, in bits.
#[rustfmt::skip]
const CODE_LENGTHS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
    6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6,
    5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
    13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
    15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
    6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];

#[cfg(test)]
mod tests {
    use super::*;

    fn check(bytes: &[u8], expected: Option<&[u8]>) {
        let mut text = vec![0; decoded_length_max(bytes)];
        assert_eq!(decode(bytes, &mut text), expected, "{bytes:x?}");
    }

    /// Writes a string bit by bit.
    fn encode(text: &[u8]) -> Vec<u8> {
        let mut bits = Vec::new();
        for byte in text {
            let length = usize::from(CODE_LENGTHS[usize::from(*byte)]);
            let from = usize::from(DECODE_TABLE.symbol_offsets[length]);
            let place = DECODE_TABLE.symbols[from..]
                .iter()
                .position(|other| other == byte)
                .expect("a code");
            let code = DECODE_TABLE.first_codes[length] + place as u32;
            bits.extend((0..length).rev().map(|bit| code >> bit & 1 == 1));
        }
        while bits.len() % 8 != 0 {
            bits.push(true);
        }
        let byte = |bits: &[bool]| bits.iter().fold(0, |byte, bit| byte << 1 | u8::from(*bit));
        bits.chunks(8).map(byte).collect()
    }

    /// Strings of RFC 7541, C.4 and C.6.
    #[test]
    fn rfc_7541_examples_decode() {
        let www = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        check(&www, Some(b"www.example.com"));
        check(&[0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf], Some(b"no-cache"));
        check(&[0x64, 0x02], Some(b"302"));
        check(&[], Some(b""));
    }

    #[test]
    fn every_byte_round_trips_at_any_offset() {
        let all: Vec<u8> = (0..=255).collect();
        check(&encode(&all), Some(&all));
        for byte in 0..=255 {
            for before in 0..4 {
                let text = [&b"0000"[..before], &[byte, byte, b'a']].concat();
                check(&encode(&text), Some(&text));
            }
        }
    }

    #[test]
    fn random_long_strings_round_trip() {
        let mut random = fastrand::Rng::with_seed(1);
        for length in 0..600 {
            let binary_percent = [0, 5, 100][length % 3];
            let next_byte = || match random.u8(..100) < binary_percent {
                true => random.u8(..),
                false => random.alphanumeric() as u8,
            };
            let text: Vec<u8> = std::iter::repeat_with(next_byte).take(length).collect();
            let encoded = encode(&text);
            check(&encoded, Some(&text));
            // Excess padding, and the EOS code in the middle.
            check(&[&encoded[..], &[0xff]].concat(), None);
            check(&[&encoded[..], &[0xff; 4], &encoded].concat(), None);
        }
    }

    #[test]
    fn invalid_padding_and_eos_are_rejected() {
        // A whole byte too many, bits that are no ones, the end's own code (RFC 7541, 5.2).
        check(&[0x64, 0x02, 0xff], None);
        check(&[0b0000_0000], None);
        check(&[0b0000_0111], Some(b"0"));
        check(&[0b0000_0110], None);
        check(&[0xff], None);
        check(&[0xff, 0xff, 0xff, 0xff], None);
        check(&[0xff, 0xff, 0xff, 0xfc], None);
    }
}
