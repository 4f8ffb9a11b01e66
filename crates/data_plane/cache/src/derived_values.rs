//! hot path
//!
//! The values that one lookup has derived from its request.

use exchange::ClientInput;
use header_list::HeaderList;
use http::HeaderName;

use crate::audience::CacheClient;
use crate::vary::normalize_values;

/// Derives each value once, however many variants a URL has. Allocates: only if a variant needs
/// more than a comparison of raw headers.
#[derive(Default)]
pub(crate) struct DerivedValues {
    headers: Vec<(HeaderName, Vec<u8>)>,
    inputs: Vec<(ClientInput, Vec<u8>)>,
}

impl DerivedValues {
    pub(crate) fn normalized_header(&mut self, request: &HeaderList, name: &HeaderName) -> &[u8] {
        find_or_derive(&mut self.headers, name, || normalize_values(request, name))
    }

    pub(crate) fn input_value(&mut self, client: &impl CacheClient, input: &ClientInput) -> &[u8] {
        find_or_derive(&mut self.inputs, input, || client.input_value(input))
    }
}

fn find_or_derive<'a, K: Clone + PartialEq>(
    values: &'a mut Vec<(K, Vec<u8>)>,
    key: &K,
    derive: impl FnOnce() -> Vec<u8>,
) -> &'a [u8] {
    let index = values.iter().position(|(known, _)| known == key).unwrap_or_else(|| {
        values.push((key.clone(), derive()));
        values.len() - 1
    });
    &values[index].1
}
