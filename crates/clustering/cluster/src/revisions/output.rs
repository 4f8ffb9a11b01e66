//! What a control node's providers deliver. A key is `provider/section/name`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;
use twox_hash::XxHash64;

use super::tree::{ConfigObject, fingerprint};

/// One read of all providers of a control node.
#[derive(Default)]
pub struct ProviderOutput {
    pub(super) objects: HashMap<String, ConfigObject>,
    pub(super) digests: ProviderDigests,
    /// The providers that fail, or may lack a source. Their objects may be outdated.
    pub failing_providers: BTreeSet<String>,
    /// The ACME challenges that a node with these objects can respond to.
    pub ready_challenges: Value,
}

/// Objects that decide access, by key.
pub type AccessRules = BTreeMap<String, ConfigObject>;

/// A hash of the objects of each provider.
pub(super) type ProviderDigests = BTreeMap<String, u64>;

impl ProviderOutput {
    /// The provider of the objects that come from the static configuration.
    pub const INTERNAL: &str = "internal";
    /// The section of the object whose history lists a provider's earlier outputs. Data nodes
    /// ignore it.
    pub const DIGEST_SECTION: &str = "digest";

    pub fn new(mut objects: HashMap<String, ConfigObject>) -> Self {
        let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
        for (key, object) in &objects {
            let sum = sums.entry(split_object_key(key).0).or_default();
            *sum = sum.wrapping_add(XxHash64::oneshot(fingerprint(Some(object)), key.as_bytes()));
        }
        let digests: ProviderDigests = sums.into_iter().map(|it| (it.0.to_owned(), it.1)).collect();
        for (provider, digest) in digests.iter().filter(|it| is_deployed(it.0)) {
            objects.insert(digest_key(provider), ConfigObject::new(digest.to_string().into()));
        }
        Self { objects, digests, ..Self::default() }
    }

    pub fn objects(&self) -> &HashMap<String, ConfigObject> {
        &self.objects
    }
}

/// Returns the provider, section and name.
pub fn split_object_key(key: &str) -> (&str, &str, &str) {
    let (provider, rest) = key.split_once('/').unwrap_or_default();
    let (section, name) = rest.split_once('/').unwrap_or_default();
    (provider, section, name)
}

pub(super) fn digest_key(provider: &str) -> String {
    format!("{provider}/{}/", ProviderOutput::DIGEST_SECTION)
}

/// Returns `true` for objects that only describe others.
pub(super) fn is_derived(key: &str) -> bool {
    let section = split_object_key(key).1;
    [ProviderOutput::DIGEST_SECTION, "order"].contains(&section) || section.starts_with("disabled.")
}

/// Returns `true` if each node gets its own copy of the provider's input, which can be stale even
/// when it is reread. The other providers query the present state of a service.
pub(super) fn is_deployed(provider: &str) -> bool {
    matches!(provider, "file" | "http" | "rest")
}

/// Names an object as in `http.routers app@file`.
pub(super) fn describe(key: &str) -> String {
    let (provider, section, name) = split_object_key(key);
    format!("{section} {name}@{provider}")
}
