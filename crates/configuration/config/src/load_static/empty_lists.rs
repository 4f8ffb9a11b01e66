//! Ignores a section that is written as `[]` if enabling it would make the configuration invalid.

use super::LoadedStaticConfig;
use crate::decode::decode;
use crate::decode::empty_lists::ignored_warning;
use crate::located_tree::{ConfigTreeNode, MappingKey};
use crate::static_config::StaticConfiguration;

/// Loads a tree. If it is valid only without its empty lists, enables those that keep it valid.
pub(super) fn load_without_unusable(
    root: &ConfigTreeNode,
    load: impl Fn(&ConfigTreeNode) -> LoadedStaticConfig,
) -> LoadedStaticConfig {
    let as_written = load(root);
    if find_problem(&as_written).is_none() {
        return as_written;
    }
    let sections = decode::<StaticConfiguration>(root, None, "").empty_lists;
    let load_without = |keys: &[&MappingKey]| {
        let mut rest = root.clone();
        turn_off(&mut rest, keys);
        load(&rest)
    };
    let mut ignored: Vec<&MappingKey> = sections.iter().map(|(_, key)| key).collect();
    let mut loaded = load_without(&ignored);
    if find_problem(&loaded).is_some() {
        return as_written;
    }
    let mut warnings = Vec::new();
    for (path, key) in &sections {
        let others: Vec<_> = ignored.iter().copied().filter(|other| *other != key).collect();
        let trial = load_without(&others);
        match find_problem(&trial) {
            Some(problem) => {
                let warning = ignored_warning(path, problem);
                warnings.push(warning.with_location(Some(key.location.clone())));
            }
            None => (loaded, ignored) = (trial, others),
        }
    }
    loaded.diagnostics.extend(warnings);
    loaded
}

/// Returns what prevents startup, or disables a certificate resolver.
fn find_problem(loaded: &LoadedStaticConfig) -> Option<&str> {
    let Some(configuration) = &loaded.configuration else {
        return loaded.diagnostics.iter().find(|it| it.is_error()).map(|it| it.message.as_str());
    };
    let resolvers = configuration.certificates_resolvers.values();
    let mut challenges = resolvers.filter_map(|it| it.acme.as_ref()?.http_challenge.as_ref());
    // In a cluster, data nodes respond on their own entry points.
    (configuration.cluster.is_none() && challenges.any(|it| it.entry_point.is_empty()))
        .then_some("it needs an entryPoint")
}

/// Sets sections to `false`. Removing one could leave its parent empty, which is an error.
fn turn_off(node: &mut ConfigTreeNode, keys: &[&MappingKey]) {
    for (key, child) in node.entries_mut() {
        if keys.contains(&&*key) {
            *child = ConfigTreeNode::from_text("false", child.location.clone());
        } else {
            turn_off(child, keys);
        }
    }
}
