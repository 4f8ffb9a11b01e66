//! A summary of the active configuration, from which two nodes can tell where they differ.

use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::ConfigObjectKind;
use config::wire_format::section_pointer;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use twox_hash::XxHash64;

use super::{ExportedConfig, ExportedProviderConfig, encode_providers, explicit_defaults};
use crate::aggregate::ACME_PROVIDER;
use crate::local_ca_names;

/// For each object, a hash of each of its options. Other releases read it, and hash the same way.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ConfigInventory(BTreeMap<String, OptionHashes>);

/// By option name, such as `rule` or `basicAuth.users`.
type OptionHashes = BTreeMap<String, u64>;

/// How one object differs between two inventories.
#[derive(Clone, Debug, PartialEq)]
pub enum ObjectDifference {
    OnlyHere,
    OnlyThere,
    /// The names of the options that differ.
    Options(Vec<String>),
}

impl ConfigInventory {
    /// Summarizes a configuration and the files that it refers to. ACME certificates are left out,
    /// because the nodes replicate them.
    pub fn new(exported: &ExportedConfig) -> Self {
        let mut inventory = Self::default();
        let mut written = encode_providers(&exported.providers);
        explicit_defaults::normalize(&mut written);
        for (provider, written) in exported.providers.iter().zip(written) {
            if provider.provider != ACME_PROVIDER && provider.provider != local_ca_names::PROVIDER {
                inventory.add_provider(provider, &written);
            }
        }
        for (name, content) in &exported.files {
            let object = match name.strip_prefix("env:") {
                Some(variable) => format!("variable {variable}"),
                None => format!("file {name}"),
            };
            let hash = XxHash64::oneshot(0, content);
            inventory.0.insert(object, [("content".to_owned(), hash)].into());
        }
        inventory
    }

    fn add_provider(&mut self, exported: &ExportedProviderConfig, written: &Value) {
        let provider = &exported.provider;
        for kind in ConfigObjectKind::ALL {
            match written.pointer(&section_pointer(kind)) {
                Some(Value::Object(objects)) => {
                    for (name, object) in objects {
                        let mut options = option_hashes(object);
                        if exported.disabled.mentions(kind, name) {
                            options.insert("status".to_owned(), 0);
                        }
                        self.0.insert(format!("{kind} {name}@{provider}"), options);
                    }
                }
                Some(Value::Array(unnamed)) if !unnamed.is_empty() => {
                    let options = [("content".to_owned(), hash_in_any_order(unnamed))];
                    self.0.insert(format!("{kind}s of provider {provider}"), options.into());
                }
                _ => {}
            }
        }
    }

    /// Returns the objects that differ, by kind and name, such as `router app@file`.
    pub fn differences(&self, other: &Self) -> BTreeMap<String, ObjectDifference> {
        let compare = |object: &String| {
            let difference = match (self.0.get(object), other.0.get(object)) {
                (Some(here), Some(there)) => {
                    let options = differing_keys(here, there).into_iter().cloned();
                    ObjectDifference::Options(options.collect())
                }
                (Some(_), None) => ObjectDifference::OnlyHere,
                (None, _) => ObjectDifference::OnlyThere,
            };
            (object.clone(), difference)
        };
        differing_keys(&self.0, &other.0).into_iter().map(compare).collect()
    }
}

fn differing_keys<'a, V: PartialEq>(
    one: &'a BTreeMap<String, V>,
    other: &'a BTreeMap<String, V>,
) -> BTreeSet<&'a String> {
    one.keys().chain(other.keys()).filter(|key| one.get(*key) != other.get(*key)).collect()
}

/// Hashes the first two levels of options one by one.
fn option_hashes(object: &Value) -> OptionHashes {
    let mut hashes = OptionHashes::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        match value.as_object().filter(|section| !section.is_empty()) {
            Some(section) => hashes.extend(
                section
                    .iter()
                    .map(|(inner, value)| (format!("{name}.{inner}"), hash(inner, value))),
            ),
            None => _ = hashes.insert(name.clone(), hash(name, value)),
        }
    }
    hashes
}

fn hash(option: &str, value: &Value) -> u64 {
    match value {
        // Discovery and DNS return servers in any order.
        Value::Array(servers) if option == "servers" => hash_in_any_order(servers),
        value => XxHash64::oneshot(0, value.to_string().as_bytes()),
    }
}

fn hash_in_any_order(values: &[Value]) -> u64 {
    values.iter().fold(0, |sum, value| sum.wrapping_add(hash("", value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evaluate::evaluate_next;
    use crate::remote_configuration::export::group_by_provider;
    use crate::testing::{built_in_services, parse_static_config, provider_update};

    fn inventory(text: &str) -> ConfigInventory {
        let settings = parse_static_config("entryPoints: {web: {address: ':80'}}");
        let evaluated = evaluate_next(
            &settings,
            &[&provider_update("file", text)],
            &built_in_services(),
            None,
            None,
            1,
        );
        let providers = group_by_provider(&evaluated).into_values().collect();
        ConfigInventory::new(&ExportedConfig { providers, ..ExportedConfig::default() })
    }

    #[track_caller]
    fn check(here: &str, there: &str, expected: &[&str]) {
        let differences = inventory(here).differences(&inventory(there));
        let lines = differences.iter().map(|(object, how)| format!("{object}: {how:?}"));
        assert_eq!(lines.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn config_diff_lists_added_and_removed_objects_and_changed_options() {
        let site = |middlewares: &str, definitions: &str| {
            format!(
                "http: {{routers: {{app: {{rule: 'Path(`/`)', service: noop@internal, \
                 middlewares: [{middlewares}]}}}}, middlewares: {{{definitions}}}}}"
            )
        };
        let login = |user: &str| format!("login: {{basicAuth: {{users: ['{user}:{{SHA}}x']}}}}");
        let (ann, bob) = (site("login", &login("ann")), site("login", &login("bob")));
        check(&ann, &ann, &[]);
        check(&ann, &bob, &[r#"middleware login@file: Options(["basicAuth.users"])"#]);
        check(
            &site("", ""),
            &ann,
            &["middleware login@file: OnlyThere", r#"router app@file: Options(["middlewares"])"#],
        );
        check(
            &ann,
            &site("login", ""),
            &["middleware login@file: OnlyHere", r#"router app@file: Options(["status"])"#],
        );
    }

    #[test]
    fn config_diff_ignores_server_order_but_not_middleware_order() {
        let service = |one: u16, two: u16| {
            format!(
                "tcp: {{services: {{db: {{loadBalancer: {{servers: \
                 [{{address: '127.0.0.1:{one}'}}, {{address: '127.0.0.1:{two}'}}]}}}}}}}}"
            )
        };
        check(&service(1, 2), &service(2, 1), &[]);
        let servers = r#"TCP service db@file: Options(["loadBalancer.servers"])"#;
        check(&service(1, 2), &service(1, 3), &[servers]);
        let chain = |members: &str| {
            format!("http: {{middlewares: {{both: {{chain: {{middlewares: [{members}]}}}}}}}}")
        };
        let members = r#"middleware both@file: Options(["chain.middlewares"])"#;
        check(&chain("a, b"), &chain("b, a"), &[members]);
    }
}
