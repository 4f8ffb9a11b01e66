//! A raw plugin configuration section and its findings.

use std::sync::Arc;

use config::decode::{DecodeOutput, decode_options};
use config::located_tree::{ConfigTreeNode, ConfigTreeValue, MappingKey};
use config::static_config::unsupported::CODE_NOT_SUPPORTED_YET;
use exchange::MiddlewareDiagnostic;
use serde::de::DeserializeOwned;

/// A plugin section and its path within the middleware.
pub(crate) struct PluginSection {
    pub(crate) path: String,
    /// The entry of `authSources` that completes this section.
    pub(crate) auth_source: Option<String>,
    node: ConfigTreeNode,
    /// Top-level options that were empty.
    empty_options: Vec<MappingKey>,
    findings: Vec<MiddlewareDiagnostic>,
}

impl PluginSection {
    /// Creates a section from JSON. As in Traefik, an empty subsection counts as absent.
    pub(crate) fn new(json: &serde_json::Value, path: String) -> Self {
        let mut node = ConfigTreeNode::from_json(json, &path);
        let is_empty = |node: &ConfigTreeNode| matches!(&node.value, ConfigTreeValue::Mapping(it) if it.is_empty());
        let empty = node.entries().iter().filter(|(_, node)| is_empty(node));
        let empty_options = empty.map(|(key, _)| key.clone()).collect();
        remove_empty(&mut node);
        Self { path, auth_source: None, node, empty_options, findings: Vec::new() }
    }

    /// Decodes the section as the options of a built-in middleware. Unknown options are reported;
    /// Traefik drops them silently.
    ///
    /// # Errors
    /// Fails if an option has an invalid value, or is a misspelled restriction.
    pub(crate) fn decode<T: DeserializeOwned>(
        &mut self,
    ) -> Result<Option<Arc<T>>, MiddlewareDiagnostic> {
        let DecodeOutput { value, diagnostics, .. } = decode_options::<T>(&self.node, &self.path);
        for found in diagnostics {
            let finding = MiddlewareDiagnostic {
                code: found.code,
                field: found.place.map(|place| place.file.to_string()).unwrap_or_default(),
                message: found.message,
                hint: found.hint,
            };
            match finding.code {
                "unknown-key" if is_misspelled_restriction(&finding) => return Err(finding),
                "unknown-key" | "duplicate-key" | "empty-key" => self.findings.push(finding),
                _ => return Err(finding),
            }
        }
        Ok(value.map(Arc::new))
    }

    /// Like [`Self::decode`], for a section in which an unknown option could restrict access.
    ///
    /// # Errors
    /// Also fails if an option is unknown or set twice.
    pub(crate) fn decode_strictly<T: DeserializeOwned>(
        &mut self,
    ) -> Result<Option<Arc<T>>, MiddlewareDiagnostic> {
        let settings = self.decode()?;
        match self.findings.iter().find(|it| matches!(it.code, "unknown-key" | "duplicate-key")) {
            Some(finding) => Err(finding.clone()),
            None => Ok(settings),
        }
    }

    /// Returns the option at a dotted path, if it is a single value.
    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        match &self.node.get_path(path)?.value {
            ConfigTreeValue::Scalar(scalar) => Some(&scalar.text),
            _ => None,
        }
    }

    /// Warns about an unsupported option that is safe to ignore.
    pub(crate) fn warn_unsupported(&mut self, option: &str, hint: &str) {
        let finding = self.unsupported_option_error(option, hint);
        self.findings.push(MiddlewareDiagnostic { code: CODE_NOT_SUPPORTED_YET, ..finding });
    }

    /// Rejects the section because an option is missing or invalid.
    pub(crate) fn invalid_option_error(
        &self,
        option: &str,
        message: &str,
        hint: &str,
    ) -> MiddlewareDiagnostic {
        MiddlewareDiagnostic {
            code: "invalid-value",
            field: format!("{}.{option}", self.path),
            message: message.to_owned(),
            hint: Some(hint.to_owned()),
        }
    }

    /// Returns `true` if the option at a dotted path has a value.
    pub(crate) fn has_option(&self, path: &str) -> bool {
        self.node.get_path(path).is_some_and(|node| match &node.value {
            ConfigTreeValue::Null => false,
            ConfigTreeValue::Scalar(scalar) => !scalar.text.is_empty(),
            ConfigTreeValue::Sequence(items) => !items.is_empty(),
            ConfigTreeValue::Mapping(_) => true,
        })
    }

    /// Rejects the section because of an unsupported option that would be unsafe to ignore.
    pub(crate) fn unsupported_option_error(
        &self,
        option: &str,
        hint: &str,
    ) -> MiddlewareDiagnostic {
        MiddlewareDiagnostic {
            code: "unknown-plugin",
            field: format!("{}.{option}", self.path),
            message: format!("{option} is not supported"),
            hint: Some(hint.to_owned()),
        }
    }

    /// Renames an option to the built-in middleware's name for it.
    pub(crate) fn rename_option(&mut self, from: &str, to: &str) {
        for (key, _) in self.entries_mut() {
            if key.text.eq_ignore_ascii_case(from) {
                to.clone_into(&mut key.text);
            }
        }
    }

    /// Removes an option that has no effect in Ferrovia.
    pub(crate) fn remove_option(&mut self, name: &str) {
        if let ConfigTreeValue::Mapping(entries) = &mut self.node.value {
            entries.retain(|(key, _)| !key.text.eq_ignore_ascii_case(name));
        }
    }

    /// Restores an empty subsection that is one of several alternatives, if no other is set.
    pub(crate) fn restore_empty_alternative(&mut self, names: &[&str]) {
        if names.iter().any(|name| self.node.child(name).is_some()) {
            return;
        }
        let is_it =
            |key: &&MappingKey| names.iter().any(|name| key.text.eq_ignore_ascii_case(name));
        if let Some(key) = self.empty_options.iter().find(is_it).cloned()
            && let ConfigTreeValue::Mapping(entries) = &mut self.node.value
        {
            let node = ConfigTreeNode {
                value: ConfigTreeValue::Mapping(Vec::new()),
                location: key.location.clone(),
            };
            entries.push((key, node));
        }
    }

    /// Adds an option unless it is already set.
    pub(crate) fn set_default(&mut self, name: &str, json: &serde_json::Value) {
        if self.node.child(name).is_none()
            && let ConfigTreeValue::Mapping(entries) = &mut self.node.value
        {
            let key = MappingKey { text: name.to_owned(), location: self.node.location.clone() };
            entries.push((key, ConfigTreeNode::from_json(json, &self.path)));
        }
    }

    /// Joins each list in a mapping into one string, with one line per item.
    pub(crate) fn join_list_values(&mut self, name: &str) {
        let Some(ConfigTreeNode { value: ConfigTreeValue::Mapping(entries), .. }) =
            self.node.child_mut(name)
        else {
            return;
        };
        for (_, node) in entries {
            let ConfigTreeValue::Sequence(items) = &node.value else { continue };
            let line = |item: &ConfigTreeNode| match &item.value {
                ConfigTreeValue::Scalar(scalar) => Some(scalar.text.clone()),
                _ => None,
            };
            if let Some(lines) = items.iter().map(line).collect::<Option<Vec<_>>>() {
                *node = ConfigTreeNode::from_text(lines.join("\n"), node.location.clone());
            }
        }
    }

    pub(crate) fn into_findings(self) -> Vec<MiddlewareDiagnostic> {
        self.findings
    }

    fn entries_mut(&mut self) -> &mut [(MappingKey, ConfigTreeNode)] {
        match &mut self.node.value {
            ConfigTreeValue::Mapping(entries) => entries,
            _ => &mut [],
        }
    }
}

/// Returns `true` if the suggestion for an unknown option is one that limits who may log in.
fn is_misspelled_restriction(finding: &MiddlewareDiagnostic) -> bool {
    let suggestion = finding.hint.as_deref().and_then(|hint| hint.split('"').nth(1));
    suggestion.is_some_and(|name| RESTRICTIONS.iter().any(|it| it.eq_ignore_ascii_case(name)))
}

/// Options of login plugins that admit more users when they are absent.
const RESTRICTIONS: [&str; 16] = [
    "allOf",
    "allowedGroups",
    "allowedRolesAndGroups",
    "allowedUserDomains",
    "allowedUsers",
    "anyOf",
    "assertClaims",
    "aud",
    "audience",
    "authorization",
    "claims",
    "enforcedHeaders",
    "iss",
    "payloadFields",
    "require",
    "searchFilter",
];

fn remove_empty(node: &mut ConfigTreeNode) {
    match &mut node.value {
        ConfigTreeValue::Mapping(entries) => {
            entries.iter_mut().for_each(|(_, node)| remove_empty(node));
            entries.retain(
                |(_, node)| !matches!(&node.value, ConfigTreeValue::Mapping(it) if it.is_empty()),
            );
        }
        ConfigTreeValue::Sequence(items) => items.iter_mut().for_each(remove_empty),
        ConfigTreeValue::Null | ConfigTreeValue::Scalar(_) => {}
    }
}
