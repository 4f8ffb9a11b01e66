//! hot path
//!
//! The clients that may get a cached response, among those with its cache key.

use std::hash::Hasher;

use exchange::ClientInput;
use header_list::HeaderList;

use crate::cacheability::RequestPrivacyFlags;
use crate::derived_values::DerivedValues;
use crate::vary::VaryKey;

/// A client that requests a response.
pub trait CacheClient {
    fn headers(&self) -> &HeaderList;

    fn privacy_flags(&self) -> RequestPrivacyFlags;

    /// Returns `true` if a header's name may be an alias, such as `X_Tenant`.
    fn has_header_aliases(&self) -> bool;

    /// Returns bytes that are equal for two clients only if the input is.
    fn input_value(&self, input: &ClientInput) -> Vec<u8>;
}

/// What a client must share with the one whose request fetched the response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Audience {
    vary_key: VaryKey,
    /// The inputs of the steps behind the cache, which `Vary` does not name. Usually empty.
    inputs: Box<[(ClientInput, Box<[u8]>)]>,
}

impl Audience {
    pub(crate) fn new(
        response: &HeaderList,
        inputs: Vec<ClientInput>,
        client: &impl CacheClient,
    ) -> Self {
        let with_value = |input| {
            let value = client.input_value(&input).into();
            (input, value)
        };
        Self {
            vary_key: VaryKey::new(response, client.headers()),
            inputs: inputs.into_iter().map(with_value).collect(),
        }
    }

    #[inline]
    pub(crate) fn includes(&self, client: &impl CacheClient, derived: &mut DerivedValues) -> bool {
        self.vary_key.matches(client.headers(), derived)
            && !(client.has_header_aliases() && self.vary_key.is_aliased_in(client.headers()))
            && self
                .inputs
                .iter()
                .all(|(input, value)| *derived.input_value(client, input) == **value)
    }

    /// Hashes what other clients must share with this one to get the same response.
    pub(crate) fn hash_client(&self, client: &impl CacheClient, hasher: &mut dyn Hasher) {
        self.vary_key.for_each_value(client.headers(), &mut |text| hasher.write(text));
        self.inputs().for_each(|input| hasher.write(&client.input_value(input)));
    }

    pub(crate) fn inputs(&self) -> impl Iterator<Item = &ClientInput> {
        self.inputs.iter().map(|(input, _)| input)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let inputs = self.inputs.iter().map(|it| size_of_val(it) + it.1.len());
        self.vary_key.size_bytes() + inputs.sum::<usize>()
    }
}
