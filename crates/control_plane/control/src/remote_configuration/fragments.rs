//! Objects that travel one by one.
//!
//! A fragment is the JSON of a provider with one object. Its key is `provider/section/name`, such as
//! `file/http.routers/app`. Merging the fragments of a provider gives its whole JSON.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use config::dynamic::Configuration;
use serde_json::Value;
use util::CompactSort;

use super::{ExportedProviderConfig, ProviderListError, WireFormatVersion, decode_providers};

/// The contents of fragments, by key.
pub type FragmentContents<'a> = BTreeMap<&'a str, &'a Bytes>;

/// Decodes fragments, and reuses the objects of those that have not changed.
#[derive(Default)]
pub struct FragmentDecoder {
    context: Option<(WireFormatVersion, Option<String>)>,
    decoded: HashMap<String, (Parts, Vec<ExportedProviderConfig>)>,
}

/// A fragment, and for a disabled router the fragment that says so.
type Parts = [Option<Bytes>; 2];

impl FragmentDecoder {
    /// Works like [`decode_providers`].
    ///
    /// # Errors
    /// If a fragment does not have the shape of a provider.
    pub fn decode(
        &mut self,
        fragments: &FragmentContents<'_>,
        format: WireFormatVersion,
        missing_feature: Option<&str>,
    ) -> Result<Vec<ExportedProviderConfig>, ProviderListError> {
        let context = Some((format, missing_feature.map(str::to_owned)));
        let mut before = std::mem::take(&mut self.decoded);
        if self.context != context {
            before.clear();
            self.context = context;
        }
        self.decoded.reserve(fragments.len());
        let mut providers: BTreeMap<String, ExportedProviderConfig> = BTreeMap::new();
        for (key, parts) in in_order(fragments) {
            let (key, decoded) = match before.remove_entry(key) {
                Some((key, (known, decoded))) if known == parts => (key, decoded),
                _ => {
                    let list = Value::Array(vec![parse(&parts)]);
                    (key.to_owned(), decode_providers(list, format, missing_feature)?)
                }
            };
            for part in &decoded {
                append(providers.entry(part.provider.clone()).or_default(), part.clone());
            }
            self.decoded.insert(key, (parts, decoded));
        }
        Ok(providers.into_values().collect())
    }
}

/// Returns the whole JSON of each provider.
#[cfg(test)]
pub(super) fn assemble_providers(fragments: &FragmentContents<'_>) -> Vec<Value> {
    let mut providers: BTreeMap<&str, Value> = BTreeMap::new();
    for (key, parts) in in_order(fragments) {
        merge_json(providers.entry(split_key(key).0).or_default(), parse(&parts));
    }
    providers.into_values().collect()
}

/// Merges maps by key, and concatenates lists.
pub fn merge_json(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge_json(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(into), Value::Array(from)) => into.extend(from),
        (into, from) => *into = from,
    }
}

fn parse(parts: &Parts) -> Value {
    let mut provider = Value::Null;
    for part in parts.iter().flatten() {
        // The decoder would take `null` for an empty provider.
        merge_json(&mut provider, serde_json::from_slice(part).unwrap_or(Value::Bool(false)));
    }
    provider
}

/// Lists the objects by key, and then the certificates in their configured order.
fn in_order<'a>(fragments: &FragmentContents<'a>) -> Vec<(&'a str, Parts)> {
    let (mut positions, mut markers, mut objects) = (HashMap::new(), HashMap::new(), Vec::new());
    for (&key, &content) in fragments {
        let (provider, section, name) = split_key(key);
        if section == ORDER_SECTION {
            for (position, prefix) in content.chunks(ORDER_PREFIX_BYTES).enumerate() {
                positions.entry((provider, prefix)).or_insert(position + 1);
            }
        } else if let Some(section) = section.strip_prefix(DISABLED_PREFIX) {
            markers.insert((provider, section, name), content.clone());
        } else {
            objects.push((key, content));
        }
    }
    objects.compact_sort_by_key(|&(key, _)| match split_key(key) {
        (provider, CERTIFICATES_SECTION, name) => {
            let prefix = name.as_bytes().get(..ORDER_PREFIX_BYTES).unwrap_or_default();
            positions.get(&(provider, prefix)).copied().unwrap_or(usize::MAX)
        }
        _ => 0,
    });
    objects
        .into_iter()
        .map(|(key, content)| (key, [Some(content.clone()), markers.get(&split_key(key)).cloned()]))
        .collect()
}

fn split_key(key: &str) -> (&str, &str, &str) {
    let (provider, rest) = key.split_once('/').unwrap_or_default();
    let (section, name) = rest.split_once('/').unwrap_or_default();
    (provider, section, name)
}

fn append(into: &mut ExportedProviderConfig, part: ExportedProviderConfig) {
    into.provider = part.provider;
    into.reuses_addresses |= part.reuses_addresses;
    into.disabled.http.extend(part.disabled.http);
    into.disabled.tcp.extend(part.disabled.tcp);
    into.disabled.udp.extend(part.disabled.udp);
    into.unsupported.extend(part.unsupported);
    for diagnostic in part.diagnostics {
        if into.diagnostics.last() != Some(&diagnostic) {
            into.diagnostics.push(diagnostic);
        }
    }
    let Configuration { http, tcp, udp, tls } = part.configuration;
    let all = &mut into.configuration;
    all.http.routers.extend(http.routers);
    all.http.services.extend(http.services);
    all.http.middlewares.extend(http.middlewares);
    all.http.servers_transports.extend(http.servers_transports);
    all.tcp.routers.extend(tcp.routers);
    all.tcp.services.extend(tcp.services);
    all.tcp.middlewares.extend(tcp.middlewares);
    all.tcp.servers_transports.extend(tcp.servers_transports);
    all.udp.routers.extend(udp.routers);
    all.udp.services.extend(udp.services);
    all.tls.certificates.extend(tls.certificates);
    all.tls.options.extend(tls.options);
    all.tls.stores.extend(tls.stores);
}

pub(super) const CERTIFICATES_SECTION: &str = "tls.certificates";
/// Has no JSON, but the start of the name of each certificate.
pub(super) const ORDER_SECTION: &str = "order";
pub(super) const ORDER_PREFIX_BYTES: usize = 8;
/// Followed by the section of a router that the control node could not build. It is no part of the
/// router, which would otherwise change with its service.
pub(super) const DISABLED_PREFIX: &str = "disabled.";
