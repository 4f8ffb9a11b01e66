//! Expands `${NAME}` in the values of the static file, if it sets `global.expandEnv`.
//!
//! Expansion runs on the parsed tree and in one pass. So a variable's value is always the text of
//! one scalar: it cannot add keys, and it is not expanded again.

use crate::decode::scalar::parse_bool;
use crate::decode::schema::OptionTree;
use crate::diagnostic::{Diagnostic, SourceLocation};
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue};

/// The result of expanding a tree.
#[derive(Default)]
pub(super) struct Expansion {
    pub(super) errors: Vec<Diagnostic>,
    is_enabled: bool,
    variable_uses: Vec<VariableUse>,
}

/// A variable whose value is in the tree.
struct VariableUse {
    name: String,
    value: String,
    /// The locations of the scalar and of the collection around it.
    locations: [SourceLocation; 2],
}

impl Expansion {
    /// Expands all sections of `schema`. Other top-level keys hold only notes and anchors.
    pub(super) fn apply(
        root: &mut ConfigTreeNode,
        schema: &OptionTree,
        variables: &[(String, String)],
    ) -> Self {
        let is_enabled = match root.get_path(EXPAND_ENV_OPTION).map(|node| &node.value) {
            Some(ConfigTreeValue::Scalar(scalar)) => parse_bool(&scalar.text) == Some(true),
            _ => false,
        };
        let mut expansion = Self { is_enabled, ..Self::default() };
        for (key, section) in root.entries_mut() {
            if is_enabled && schema.child(&key.text).is_some() {
                expansion.expand_node(section, &key.location, variables);
            }
        }
        expansion
    }

    /// Replaces the values of variables in a diagnostic with their names, because they may be
    /// secrets. Without expansion, suggests it for an invalid value that looks like a variable.
    pub(super) fn redact_and_hint(&self, root: &ConfigTreeNode, diagnostic: &mut Diagnostic) {
        let is_unexpanded = match diagnostic.unknown_key() {
            Some(unknown) => unknown.key.contains("${"),
            None => root.get_indexed_path(diagnostic.key_path()).is_some_and(has_reference),
        };
        if !self.is_enabled && is_unexpanded {
            diagnostic.hint =
                Some(format!("to expand environment variables, set {EXPAND_ENV_OPTION}: true"));
        }
        let Some(place) = &diagnostic.place else { return };
        for used in self.variable_uses.iter().filter(|used| used.locations.contains(place)) {
            diagnostic.message = used.redact_message(diagnostic);
            if used.value.trim() != used.value {
                let name = &used.name;
                diagnostic.hint = Some(format!("{name} starts or ends with a space or line break"));
            }
        }
    }

    fn expand_node(
        &mut self,
        node: &mut ConfigTreeNode,
        parent: &SourceLocation,
        variables: &[(String, String)],
    ) {
        let ConfigTreeNode { value, location } = node;
        match value {
            ConfigTreeValue::Null => {}
            ConfigTreeValue::Sequence(items) => {
                items.iter_mut().for_each(|item| self.expand_node(item, location, variables));
            }
            ConfigTreeValue::Mapping(entries) => {
                for (key, child) in entries {
                    if key.text.contains("${") {
                        self.record_error(&ExpandError::InKey, &key.location);
                    }
                    self.expand_node(child, location, variables);
                }
            }
            ConfigTreeValue::Scalar(scalar) => {
                let expanded = expand(&scalar.text, |name| {
                    let (name, value) = variables.iter().find(|(key, _)| key == name)?.clone();
                    let locations = [location.clone(), parent.clone()];
                    self.variable_uses.push(VariableUse { name, value: value.clone(), locations });
                    Some(value)
                });
                match expanded {
                    Ok(text) => scalar.text = text,
                    Err(error) => self.record_error(&error, location),
                }
            }
        }
    }

    fn record_error(&mut self, error: &ExpandError, location: &SourceLocation) {
        let diagnostic = Diagnostic::error(CODE, error.to_string()).with_hint(error.hint());
        let diagnostic = diagnostic.with_location(Some(location.clone()));
        // Aliases repeat a value at the same location.
        if !self.errors.contains(&diagnostic) {
            self.errors.push(diagnostic);
        }
    }
}

/// Returns `true` if a value or one of its items looks like a reference to a variable.
fn has_reference(node: &ConfigTreeNode) -> bool {
    match &node.value {
        ConfigTreeValue::Scalar(scalar) => scalar.text.contains("${"),
        ConfigTreeValue::Sequence(items) => items.iter().any(has_reference),
        ConfigTreeValue::Null | ConfigTreeValue::Mapping(_) => false,
    }
}

impl VariableUse {
    /// Replaces the value, and its items if it is a list, in the part of a message that follows the
    /// option's path.
    fn redact_message(&self, diagnostic: &Diagnostic) -> String {
        let (path, text) = diagnostic.split_message();
        let reference = format!("${{{}}}", self.name);
        let mut text = text.to_owned();
        let items = self.value.split(',').map(str::trim);
        for part in std::iter::once(self.value.as_str()).chain(items) {
            let quoted = format!("{part:?}");
            let escaped = &quoted[1..quoted.len() - 1];
            // A short value also occurs in the message's own words.
            if part.len() >= UNQUOTED_BYTES_MIN && !reference.contains(part) {
                text = text.replace(escaped, &reference).replace(part, &reference);
            } else if !part.is_empty() {
                text = text.replace(&quoted, &format!("\"{reference}\""));
            }
        }
        format!("{path}{text}")
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum ExpandError {
    #[error("environment variable {0} is not set")]
    Unset(String),
    #[error("environment variable {0} is empty")]
    Empty(String),
    // The text is not quoted, because it may be a password.
    #[error("invalid reference to an environment variable")]
    Syntax,
    #[error("environment variables are not expanded in keys")]
    InKey,
}

impl ExpandError {
    fn hint(&self) -> String {
        match self {
            Self::Unset(name) => format!("set it, or give a default: ${{{name}:-value}}"),
            Self::Empty(name) => format!("set it, or allow an empty value: ${{{name}:-}}"),
            Self::Syntax => "write ${NAME}, ${NAME:-default}, or $${ for a literal ${".to_owned(),
            Self::InKey => "use a fixed name".to_owned(),
        }
    }
}

/// Expands `${NAME}` and `${NAME:-default}`, and turns `$${` into `${`. Any other `$` is literal.
fn expand(
    text: &str,
    mut lookup: impl FnMut(&str) -> Option<String>,
) -> Result<String, ExpandError> {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        expanded.push_str(before);
        if before.ends_with('$') {
            expanded.push('{');
            rest = after;
            continue;
        }
        let (reference, after) = after.split_once('}').ok_or(ExpandError::Syntax)?;
        let (name, default) = match reference.split_once(":-") {
            Some((name, default)) => (name, Some(default)),
            None => (reference, None),
        };
        if !is_variable_name(name) || reference.contains("${") {
            return Err(ExpandError::Syntax);
        }
        // Compose passes an unset variable on as an empty one, and an empty token or allowlist
        // would turn a protection off.
        match (lookup(name), default) {
            (Some(value), _) if !value.is_empty() => expanded.push_str(&value),
            (_, Some(default)) => expanded.push_str(default),
            (Some(_), None) => return Err(ExpandError::Empty(name.to_owned())),
            (None, None) => return Err(ExpandError::Unset(name.to_owned())),
        }
        rest = after;
    }
    expanded.push_str(rest);
    Ok(expanded)
}

fn is_variable_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

pub(super) const EXPAND_ENV_OPTION: &str = "global.expandEnv";
pub(super) const CODE: &str = "environment-variable";
/// The length from which a value is also replaced outside quotes.
const UNQUOTED_BYTES_MIN: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(name: &str) -> Option<String> {
        let known = [("A", "a"), ("EMPTY", ""), ("NESTED", "${A}$")];
        known.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
    }

    fn check(text: &str, expected: Result<&str, ExpandError>) {
        assert_eq!(expand(text, lookup), expected.map(str::to_owned), "{text}");
    }

    #[test]
    fn env_vars_expand_with_defaults_and_escapes_but_not_recursively() {
        check("x${A}${A}y", Ok("xaay"));
        check("${NESTED}{A}${A}", Ok("${A}${A}a"));
        check("${B:-:80}/${EMPTY:-b}/${A:-c}/${B:-}", Ok(":80/b/a/"));
        check("$${A} $A $$ $2y$05$ {A} $", Ok("${A} $A $$ $2y$05$ {A} $"));
    }

    #[test]
    fn unset_empty_or_malformed_env_var_reference_is_an_error() {
        check("${B}", Err(ExpandError::Unset("B".to_owned())));
        check("${EMPTY}", Err(ExpandError::Empty("EMPTY".to_owned())));
        for text in ["${A", "${}", "${1}", "${ A }", "${A-b}", "${A:?b}", "${B:-${A}}", "${é}"] {
            check(text, Err(ExpandError::Syntax));
        }
    }

    #[test]
    fn random_text_survives_escaping_and_expansion() {
        let pieces = ["$", "{", "}", "${", ":-", "A", "B", "é", " ", "\n", "\"", ","];
        for seed in 0..5_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let count = random.usize(1..12);
            let text: String = (0..count).map(|_| pieces[random.usize(..pieces.len())]).collect();
            let escaped = text.replace("${", "$${");
            assert_eq!(expand(&escaped, |_| None), Ok(text.clone()), "seed {seed}");
            let as_value = expand("<${A}>", |_| Some(text.clone()));
            assert_eq!(as_value, Ok(format!("<{text}>")), "seed {seed}");
            // Without variables, only escapes and defaults remain, which shorten the text.
            if let Ok(expanded) = expand(&text, |_| None) {
                assert_eq!(expanded.len() < text.len(), text.contains("${"), "seed {seed}");
            }
        }
    }
}
