//! Fuzzes the Huffman decoder. It must agree with an independent implementation.
#![no_main]

#[path = "../../crates/base/codec/src/field_section/huffman.rs"]
mod huffman;

use libfuzzer_sys::fuzz_target;

fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    huffman::decode(bytes, &mut vec![0; huffman::decoded_length_max(bytes)]).map(<[u8]>::to_vec)
}

fn encode(text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    httlib_huffman::encode(text, &mut bytes).expect("every byte has a code");
    bytes
}

fuzz_target!(|bytes: &[u8]| {
    assert_eq!(decode(&encode(bytes)).as_deref(), Some(bytes));
    // A string has only one valid encoding.
    if let Some(text) = decode(bytes) {
        assert_eq!(encode(&text), bytes);
    }
});
