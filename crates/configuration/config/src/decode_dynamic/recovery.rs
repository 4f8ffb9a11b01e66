//! Error recovery: decodes a source without its invalid values, so that all errors are reported in
//! one pass.

use std::collections::HashSet;
use std::sync::Arc;

use rule_language::SyntaxTree;
use serde::de::DeserializeOwned;

use super::section_decoder::with_named;
use super::source_index::Origin;
use super::{ConfigObjectKind, DecodedConfig, RejectedObject, WrittenAccess, decode_dynamic};
use crate::decode;
use crate::diagnostic::{Diagnostic, SourceLocation};
use crate::diagnostic_cause::Cause;
use crate::dynamic::{Configuration, Router};
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue};
use crate::suggest;
use crate::unknown_key::is_near_miss;

impl DecodedConfig {
    /// Decodes again without the invalid values, so that the rest of their objects can be checked.
    /// The result has only the new diagnostics. Returns `None` if no object has an invalid value.
    pub fn without_invalid_values(&self) -> Option<Self> {
        let mut wrong = invalid_value_locations(&self.diagnostics);
        if wrong.is_empty() {
            return None;
        }
        let mut root = self.origin.tree(&self.file)?;
        let mut news: Vec<Diagnostic> = Vec::new();
        // A set, because each of many objects may have a diagnostic.
        let mut known: HashSet<String> = self.diagnostics.iter().map(ToString::to_string).collect();
        let mut mended = Self::default();
        let mut emptied = HashSet::new();
        for _ in 0..ROUNDS_MAX {
            remove_values(&mut root, &wrong, &mut emptied);
            mended = decode_dynamic(root.clone());
            mended.is_from_proxy_container = self.is_from_proxy_container;
            wrong = invalid_value_locations(&mended.diagnostics);
            let is_new =
                |it: &&Diagnostic| !is_from_recovery(it, &emptied) && known.insert(it.to_string());
            news.extend(mended.diagnostics.iter().filter(is_new).cloned());
            if wrong.is_empty() {
                break;
            }
        }
        mended.diagnostics = news;
        Some(mended)
    }

    /// Decodes again, and reads each misspelled section as the one that it resembles.
    pub fn with_corrected_sections(&self) -> Option<Self> {
        let mut root = self.origin.tree(&self.file)?;
        correct_keys(&mut root, &ConfigObjectKind::ALL.map(|kind| kind.section()[0]));
        for (_, protocol) in root.entries_mut() {
            correct_keys(protocol, &ConfigObjectKind::ALL.map(|kind| kind.section()[1]));
        }
        Some(decode_dynamic(root))
    }
}

/// Describes an object that failed to decode.
pub(super) fn recover_object(
    kind: ConfigObjectKind,
    name: &str,
    node: &ConfigTreeNode,
) -> RejectedObject {
    let mut node = node.clone();
    // A router that fails closed must match the requests that it was meant to.
    let is_router = matches!(kind, ConfigObjectKind::Router | ConfigObjectKind::TcpRouter);
    let [has_misspelled_match, has_misspelled_rule, _] = [
        &["tls", "entryPoints", "parentRefs"][..],
        &["rule"],
        &["priority", "ruleSyntax", "service"],
    ]
    .map(|keys| is_router && correct_keys(&mut node, keys));
    let (mut valid_part, mut errors) = (Configuration::default(), Vec::new());
    with_named!(kind, &mut valid_part, objects => {
        objects.extend(decode_valid_part(&node, &mut errors).map(|it| (name.to_owned(), it)));
    });
    if asks_for_tls(&node) {
        if let Some(router) = valid_part.http.routers.get_mut(name) {
            Arc::make_mut(router).tls.get_or_insert_default();
        }
        if let Some(router) = valid_part.tcp.routers.get_mut(name) {
            router.tls.get_or_insert_default();
        }
    }
    let access = match has_misspelled_match {
        true => WrittenAccess::Invalid,
        false => WrittenAccess::new(kind, name, &node, valid_part.clone(), &errors),
    };
    let is_invalid = |key: &str| {
        let is_at_key = |error: &&Diagnostic| error.key_path().eq_ignore_ascii_case(key);
        is_router && errors.iter().filter(is_at_key).any(|error| error.unknown_key().is_none())
    };
    let has_lost_priority = is_invalid("priority");
    if has_lost_priority {
        replace_lost_priority(&mut valid_part, name, &node);
    }
    // An unknown key, such as `certresolver`, may be all that is left of a `tls` section.
    let has_unknown_key = errors.iter().any(|error| error.unknown_key().is_some());
    let has_doubtful_scheme =
        is_invalid("tls") || is_router && has_unknown_key && !asks_for_tls(&node);
    RejectedObject {
        access,
        has_misspelled_rule,
        has_lost_priority,
        has_lost_guards: is_router && errors.iter().any(is_in_choice_of_guards),
        has_doubtful_scheme,
        ..RejectedObject::with_valid_part(kind, name, valid_part)
    }
}

/// Returns `true` if a router's error is at or below a key such as `middlewares` or `options`.
fn is_in_choice_of_guards(error: &Diagnostic) -> bool {
    let unknown = error.unknown_key().map(|unknown| &*unknown.key);
    let mut keys = error.key_path().split(['.', '[']).chain(unknown);
    keys.any(|key| is_near_miss(key, "middlewares") || is_near_miss(key, "options"))
}

fn replace_lost_priority(objects: &mut Configuration, name: &str, router: &ConfigTreeNode) {
    let lists_checks =
        ["middlewares", "tls.options"].iter().any(|it| router.get_path(it).is_some());
    if let Some(router) = objects.http.routers.get_mut(name) {
        let router = Arc::make_mut(router);
        router.priority = lost_priority(&router.rule, lists_checks);
    }
    if let Some(router) = objects.tcp.routers.get_mut(name) {
        router.priority = lost_priority(&router.rule, lists_checks);
    }
}

/// Returns the priority of a closed router whose own is unreadable. `lists_checks` says whether its
/// text lists a middleware or TLS options.
///
/// The highest one closes all that the router may have taken. But a catch-all for error pages, or a
/// site's plain router, has a priority in order to lose, and would close every site above it.
pub fn lost_priority(rule: &str, lists_checks: bool) -> i64 {
    let is_meant_to_lose = SyntaxTree::parse(rule).is_some_and(|rule| {
        rule.matches_everything() || rule.tests_only_hostnames() && !lists_checks
    });
    if is_meant_to_lose { -Router::PRIORITY_MAX } else { Router::PRIORITY_MAX }
}

/// Replaces each key of a mapping that resembles one of `known`, unless that one is there too.
/// Returns `true` if it has replaced any.
fn correct_keys(node: &mut ConfigTreeNode, known: &[&str]) -> bool {
    let mut is_corrected = false;
    let absent = Vec::from_iter(known.iter().copied().filter(|key| node.child(key).is_none()));
    for (key, _) in node.entries_mut() {
        let nearest = suggest::nearest(&key.text, known.iter().copied());
        if let Some(nearest) = nearest.filter(|it| absent.contains(it)) {
            nearest.clone_into(&mut key.text);
            is_corrected = true;
        }
    }
    is_corrected
}

/// `errors` receives the errors of the values that are left out.
fn decode_valid_part<T: DeserializeOwned>(
    node: &ConfigTreeNode,
    errors: &mut Vec<Diagnostic>,
) -> Option<T> {
    let decode = |node: &ConfigTreeNode| decode::decode::<T>(node, Some(&"it".into()), "");
    let (mut node, mut emptied) = (node.clone(), HashSet::new());
    for _ in 0..ROUNDS_MAX {
        let decoded = decode(&node);
        let wrong = invalid_value_locations(&decoded.diagnostics);
        if wrong.is_empty() {
            return decoded.value;
        }
        let found = decoded.diagnostics.into_iter();
        errors.extend(found.filter(|it| it.is_error() && !is_from_recovery(it, &emptied)));
        remove_values(&mut node, &wrong, &mut emptied);
    }
    // A mapping in the place of another type cannot be told from its first key by its location.
    let ConfigTreeValue::Mapping(mut entries) =
        std::mem::replace(&mut node.value, ConfigTreeValue::Null)
    else {
        return None;
    };
    entries.retain(|entry| {
        node.value = ConfigTreeValue::Mapping(vec![entry.clone()]);
        let decoded = decode(&node);
        let is_valid = !decoded.has_errors();
        let found = decoded.diagnostics.into_iter();
        errors.extend(found.filter(|it| it.is_error() && !is_from_recovery(it, &emptied)));
        is_valid
    });
    node.value = ConfigTreeValue::Mapping(entries);
    decode(&node).value
}

/// Returns `true` if a router has a `tls` section, valid or not. It is a part of the router's match.
fn asks_for_tls(router: &ConfigTreeNode) -> bool {
    let ConfigTreeValue::Mapping(entries) = &router.value else { return false };
    let mut sections = entries.iter().filter(|(key, _)| key.text.eq_ignore_ascii_case("tls"));
    sections.any(|(_, section)| match &section.value {
        ConfigTreeValue::Null => false,
        ConfigTreeValue::Scalar(scalar) => !["false", "f", "no", "off", "0", ""]
            .iter()
            .any(|word| scalar.text.eq_ignore_ascii_case(word)),
        ConfigTreeValue::Mapping(_) | ConfigTreeValue::Sequence(_) => true,
    })
}

/// A section that recovery has emptied is not an error in the source.
fn is_from_recovery(error: &Diagnostic, emptied: &HashSet<SourceLocation>) -> bool {
    error.place.as_ref().is_some_and(|place| emptied.contains(place))
        && error.cause() == Some(&Cause::Empty)
}

/// Returns the locations of invalid values in objects.
fn invalid_value_locations(diagnostics: &[Diagnostic]) -> HashSet<SourceLocation> {
    let errors = diagnostics.iter().filter(|it| it.is_error() && it.object.is_some());
    errors.filter_map(|it| it.place.clone()).collect()
}

/// Removes the values at `invalid`. `emptied` receives the locations of mappings that become empty.
fn remove_values(
    node: &mut ConfigTreeNode,
    invalid: &HashSet<SourceLocation>,
    emptied: &mut HashSet<SourceLocation>,
) {
    match &mut node.value {
        ConfigTreeValue::Mapping(entries) => {
            // A mapping has the same location as its first key.
            let is_wrong = |value: &ConfigTreeNode| {
                !matches!(value.value, ConfigTreeValue::Mapping(_))
                    && invalid.contains(&value.location)
            };
            let had_any = !entries.is_empty();
            entries.retain(|(key, value)| !invalid.contains(&key.location) && !is_wrong(value));
            if had_any && entries.is_empty() {
                emptied.insert(node.location.clone());
            }
            entries.iter_mut().for_each(|(_, value)| remove_values(value, invalid, emptied));
        }
        ConfigTreeValue::Sequence(items) => {
            items.retain(|item| !invalid.contains(&item.location));
            items.iter_mut().for_each(|item| remove_values(item, invalid, emptied));
        }
        ConfigTreeValue::Null | ConfigTreeValue::Scalar(_) => {}
    }
}

impl Origin {
    fn tree(&self, file: &std::sync::Arc<str>) -> Option<ConfigTreeNode> {
        match self {
            Self::Nothing => None,
            Self::Tree(root) => Some(root.clone()),
            Self::Text(text) => Some(text.parsed_tree(file).clone()),
        }
    }
}

/// Bounds recovery if removing a value does not remove its error.
const ROUNDS_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use crate::decode_dynamic::decode_text;
    use crate::parse::FileFormat;

    #[test]
    fn all_errors_of_an_object_are_reported() {
        let text = "http:\n  routers:\n    a:\n      ruel: x\n      priority: hi\n      rule: Path(`/`)\n      \
                    service: s\n      tls: {optons: x}\n";
        let decoded = decode_text(text.into(), "a.yml", FileFormat::Yaml, None).expect("YAML");
        assert!(decoded.configuration.http.routers.is_empty());
        let mended = decoded.without_invalid_values().expect("there are some");
        assert_eq!(mended.configuration.http.routers["a"].service, "s");
        let all = decoded.diagnostics.iter().chain(&mended.diagnostics);
        let mut lines: Vec<u32> = all.map(|it| it.place.as_ref().expect("a place").line).collect();
        lines.sort_unstable();
        lines.dedup();
        assert_eq!(lines, [4, 5, 8]);
        let text = "http: {middlewares: {a: {basicAuth: {usres: [x]}}}}";
        let decoded = decode_text(text.into(), "a.yml", FileFormat::Yaml, None).expect("YAML");
        assert_eq!(decoded.without_invalid_values().expect("there is one").diagnostics, []);
        let good = decode_text("http: {}".into(), "a.yml", FileFormat::Yaml, None).expect("YAML");
        assert!(good.without_invalid_values().is_none());
    }
}
