//! Base64 and base32. As in sprig, invalid input yields Go's error message as the result.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::functions::{Outcome, table};

table! { pub(super) TABLE:
    "b64enc", 1..=1 => |arguments| Ok(STANDARD.encode(arguments.string(0)?).into());
    "b64dec", 1..=1 => |arguments| match BASE64.decode(arguments.string(0)?) {
        Ok(bytes) => arguments.decode_utf8(bytes),
        Err(corrupt) => corrupt.into_message_value("base64"),
    };
    "b32enc", 1..=1 => |arguments| {
        Ok(data_encoding::BASE32.encode(arguments.string(0)?.as_bytes()).into())
    };
    "b32dec", 1..=1 => |arguments| match BASE32.decode(arguments.string(0)?) {
        Ok(bytes) => arguments.decode_utf8(bytes),
        Err(corrupt) => corrupt.into_message_value("base32"),
    };
}

const BASE32_ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

const BASE64: Decoder = Decoder {
    alphabet: b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/",
    symbols_per_quantum: 4,
    bits_per_symbol: 6,
    rejects_trailing_data: true,
};

const BASE32: Decoder = Decoder {
    alphabet: BASE32_ALPHABET,
    symbols_per_quantum: 8,
    bits_per_symbol: 5,
    rejects_trailing_data: false,
};

/// The byte offset of a decoding error.
struct CorruptInputError(usize);

impl CorruptInputError {
    fn into_message_value(self, encoding: &str) -> Outcome {
        Ok(format!("illegal {encoding} data at input byte {}", self.0).into())
    }
}

/// Decodes standard encodings with padding; line breaks are skipped and spare bits ignored.
struct Decoder {
    alphabet: &'static [u8],
    /// Symbols per quantum.
    symbols_per_quantum: usize,
    /// Bits per symbol.
    bits_per_symbol: usize,
    /// Whether data after the padding is an error. Go's base32 does not check.
    rejects_trailing_data: bool,
}

impl Decoder {
    fn decode(&self, text: &str) -> Result<Vec<u8>, CorruptInputError> {
        let mut symbols =
            text.bytes().enumerate().filter(|(_, symbol)| !matches!(symbol, b'\r' | b'\n'));
        let mut bytes = Vec::with_capacity(text.len() * self.bits_per_symbol / 8);
        let (mut bits, mut held, mut filled) = (0u64, 0usize, 0usize);
        loop {
            let Some((at, symbol)) = symbols.next() else {
                return if filled == 0 {
                    Ok(bytes)
                } else {
                    Err(CorruptInputError(text.len() - filled))
                };
            };
            if symbol == b'=' {
                self.check_padding(at, filled, text.len(), &mut symbols)?;
                return Ok(bytes);
            }
            let digit = self
                .alphabet
                .iter()
                .position(|letter| *letter == symbol)
                .ok_or(CorruptInputError(at))?;
            bits = bits << self.bits_per_symbol | digit as u64;
            held += self.bits_per_symbol;
            filled = (filled + 1) % self.symbols_per_quantum;
            if held >= 8 {
                held -= 8;
                bytes.push((bits >> held) as u8);
            }
        }
    }

    fn check_padding(
        &self,
        at: usize,
        filled: usize,
        end: usize,
        rest: &mut impl Iterator<Item = (usize, u8)>,
    ) -> Result<(), CorruptInputError> {
        // Valid symbol counts before padding: 2 or 3 of 4 in base64, and 2, 4, 5 or 7 of 8 in
        // base32.
        let is_whole = filled >= 2 && (filled * self.bits_per_symbol) % 8 < self.bits_per_symbol;
        if !is_whole {
            return Err(CorruptInputError(at));
        }
        for _ in filled + 1..self.symbols_per_quantum {
            match rest.next() {
                Some((_, b'=')) => {}
                // Go reports the offset before the symbol that should be padding.
                Some((at, _)) => return Err(CorruptInputError(at - 1)),
                None => return Err(CorruptInputError(end)),
            }
        }
        match rest.next().filter(|_| self.rejects_trailing_data) {
            Some((at, _)) => Err(CorruptInputError(at)),
            None => Ok(()),
        }
    }
}
