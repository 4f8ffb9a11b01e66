//! The objects in which a control node's files and catalogs differ from the head.

use std::collections::BTreeMap;

use serde_json::Value;
use twox_hash::XxHash64;

use crate::revisions::checkout::{Checkout, Divergence, Order};
use crate::revisions::dependencies::Dependencies;
use crate::revisions::output::{
    ProviderOutput, SourceKind, describe, digest_key, is_derived, split_object_key,
};
use crate::revisions::tree::{ABSENT, ConfigObject, Revision};

/// A hash of an object's key.
pub(super) type ObjectId = u32;

pub(super) struct NodeDifferences {
    /// The name of the head.
    pub(super) revision: String,
    pub(super) objects: BTreeMap<ObjectId, ObjectDifference>,
}

pub(super) struct ObjectDifference {
    pub(super) name: String,
    /// A hash of this node's version.
    pub(super) value: u32,
    /// Whether it comes from a deployment that the cluster has replaced.
    pub(super) is_replaced: bool,
    /// Whether a version of it can deny requests.
    pub(super) decides_access: bool,
    pub(super) extent: Extent,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Extent {
    /// Both versions have the same options and users, and lists of the same length.
    Values,
    Structure,
    /// Only one side has the object.
    Existence,
}

impl NodeDifferences {
    pub(super) fn new(head: &Revision, checkout: &Checkout, output: &ProviderOutput) -> Self {
        let is_replaced = |key: &str| {
            checkout.divergences.get(key).is_some_and(|own| has_replaced(head, key, own))
        };
        let mut objects = BTreeMap::new();
        for (key, own) in &checkout.divergences {
            let (provider, section, name) = split_object_key(key);
            let is_replaced = match SourceKind::of(provider) {
                _ if is_derived(key) || name.is_empty() => continue,
                SourceKind::Deployed => is_replaced(key) || is_replaced(&digest_key(provider)),
                // Nodes may select different services, and a failing provider has its own alert.
                SourceKind::Catalog => false,
                _ => continue,
            };
            let versions =
                [output.objects.get(key), head.get(key).and_then(|entry| entry.object.as_ref())];
            let extent = match versions {
                [Some(own), Some(other)] if has_same_structure(own, other) => Extent::Values,
                [Some(_), Some(_)] => Extent::Structure,
                // The object that refers to the file differs too, and may be a container's.
                _ if section == ProviderOutput::FILES_SECTION => continue,
                _ => Extent::Existence,
            };
            let difference = ObjectDifference {
                name: describe(key),
                value: own.value as u32,
                is_replaced,
                decides_access: versions.iter().flatten().any(|object| decides_access(key, object)),
                extent,
            };
            objects.insert(XxHash64::oneshot(0, key.as_bytes()) as ObjectId, difference);
        }
        Self { revision: head.name(), objects }
    }
}

fn has_replaced(head: &Revision, key: &str, own: &Divergence) -> bool {
    // A history has neither the time before the object, nor its oldest versions.
    let is_behind = own.order == Order::Behind;
    let Some(entry) = head.get(key) else { return is_behind };
    let oldest = entry.lineage.history.first().map_or(0, |(version, _)| *version);
    entry.find_replaced(own.value, 0).is_some()
        || is_behind && (own.value == ABSENT || (1..oldest).contains(&own.version))
}

fn decides_access(key: &str, object: &ConfigObject) -> bool {
    let is_check =
        || Dependencies::of(key, |it| (it == key).then_some(object)).checks.contains(key);
    split_object_key(key).1 == ProviderOutput::FILES_SECTION
        || object.is_protected.unwrap_or_else(is_check)
}

fn has_same_structure(one: &ConfigObject, other: &ConfigObject) -> bool {
    one.is_protected == other.is_protected
        && user_names(one.content()).eq(user_names(other.content()))
        && without_values(parse(one)) == without_values(parse(other))
}

/// Returns the name in each `name:hash` line, as a users file has them.
fn user_names(text: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    let lines = text.split(|byte| *byte == b'\n');
    lines.map(|line| line.iter().position(|byte| *byte == b':').map(|end| &line[..end]))
}

fn without_values(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(without_values).collect(),
        Value::Object(options) => {
            let strip = |(name, value): (String, Value)| match value {
                Value::Array(users) if name == "users" => {
                    let names = users.iter().map(|it| Some(it.as_str()?.split_once(':')?.0));
                    (name, names.collect())
                }
                value => (name, without_values(value)),
            };
            options.into_iter().map(strip).collect()
        }
        _ => Value::Null,
    }
}

fn parse(object: &ConfigObject) -> Value {
    serde_json::from_slice(object.content()).unwrap_or_default()
}
