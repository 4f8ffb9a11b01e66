//! Boolean conditions over Ferrovia's rule matchers.

mod constraints;
mod headers;
mod model_context;
mod path_pattern;

use std::fmt::Write;

pub(crate) use self::constraints::{RequestConstraints, ValueConstraint};
pub(crate) use self::headers::is_forwarded_header;
use self::path_pattern::map_path_matcher;
use crate::path_rewrite::PathRewrite;

/// A condition on requests or connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Always,
    Never,
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Not(Box<Condition>),
    /// A matcher and its arguments.
    Is(&'static str, Vec<String>),
    /// A condition that no matcher can express.
    Unknown(UnknownCondition),
}

/// The kind of an untranslatable condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnknownCondition {
    /// A load measurement. Denials based on it are not access control.
    Load,
    Other,
}

/// The protocol of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum RuleProtocol {
    Http,
    Tcp,
}

impl Condition {
    pub(crate) fn from_matcher(matcher: &'static str, argument: impl Into<String>) -> Self {
        Self::Is(matcher, vec![argument.into()])
    }

    pub(crate) fn host(name: &str) -> Self {
        Self::from_matcher("Host", name.to_lowercase())
    }

    /// Returns the conjunction of the conditions.
    pub(crate) fn all(conditions: impl IntoIterator<Item = Condition>) -> Self {
        let mut kept: Vec<Condition> = Vec::new();
        for condition in conditions {
            match condition {
                Self::Always => {}
                Self::Never => return Self::Never,
                Self::All(inner) => inner.into_iter().for_each(|it| push_unique(&mut kept, it)),
                other => push_unique(&mut kept, other),
            }
        }
        // `^/api/(.*)$` is redundant for a path with the prefix `/api/`.
        let beginnings = kept.iter().filter_map(|it| match it {
            Self::Is("PathPrefix", arguments) => Some(format!("^{}", escape_regex(&arguments[0]))),
            _ => None,
        });
        let beginnings: Vec<String> = beginnings.collect();
        let is_known = |expression: &str| {
            let mut rests = beginnings.iter().filter_map(|it| expression.strip_prefix(&**it));
            rests.any(|rest| ["", "(.*)", "(.*)$"].contains(&rest))
        };
        kept.retain(|it| !matches!(it, Self::Is("PathRegexp", found) if is_known(&found[0])));
        let contradicts = |it: &Condition| match it {
            Self::Not(inner) => kept.contains(inner),
            _ => false,
        };
        if kept.iter().any(contradicts) {
            return Self::Never;
        }
        match kept.len() {
            0 => Self::Always,
            1 => kept.remove(0),
            _ => Self::All(kept),
        }
    }

    /// Returns the disjunction of the conditions.
    pub(crate) fn any(conditions: impl IntoIterator<Item = Condition>) -> Self {
        let mut kept: Vec<Condition> = Vec::new();
        for condition in conditions {
            match condition {
                Self::Never => {}
                Self::Always => return Self::Always,
                Self::Any(inner) => inner.into_iter().for_each(|it| push_unique(&mut kept, it)),
                other => push_unique(&mut kept, other),
            }
        }
        match kept.len() {
            0 => Self::Never,
            1 => kept.remove(0),
            _ => Self::Any(kept),
        }
    }

    #[must_use]
    pub(crate) fn negate(self) -> Self {
        match self {
            Self::Always => Self::Never,
            Self::Never => Self::Always,
            Self::Not(inner) => *inner,
            Self::Unknown(_) => self,
            other => Self::Not(Box::new(other)),
        }
    }

    pub(crate) fn and(&self, other: &Condition) -> Self {
        Self::all([self.clone(), other.clone()])
    }

    pub(crate) fn is_translatable(&self) -> bool {
        match self {
            Self::Unknown(_) => false,
            Self::All(inner) | Self::Any(inner) => inner.iter().all(Self::is_translatable),
            Self::Not(inner) => inner.is_translatable(),
            _ => true,
        }
    }

    /// Returns `true` if the condition contains one of these matchers.
    pub(crate) fn has_matcher(&self, names: &[&str]) -> bool {
        match self {
            Self::Is(name, _) => names.contains(name),
            Self::All(inner) | Self::Any(inner) => inner.iter().any(|it| it.has_matcher(names)),
            Self::Not(inner) => inner.has_matcher(names),
            _ => false,
        }
    }

    /// Returns an over-approximation, for deny rules: the narrowest known condition that holds
    /// whenever this one does. Load limits are treated as not reached.
    pub(crate) fn over_approximate(&self) -> Self {
        self.approximate(true)
    }

    /// Returns an under-approximation: the widest known condition that holds only if this one does.
    pub(crate) fn under_approximate(&self) -> Self {
        self.approximate(false)
    }

    /// Converts a condition on a rewritten path to a condition on the original path. It is unknown
    /// unless both the rewrite and the pattern have a form that `path_pattern.rs` lists.
    pub(crate) fn map_to_original_path(&self, rewrite: &PathRewrite) -> Self {
        match self {
            _ if *rewrite == PathRewrite::Same => self.clone(),
            Self::All(inner) => Self::all(inner.iter().map(|it| it.map_to_original_path(rewrite))),
            Self::Any(inner) => Self::any(inner.iter().map(|it| it.map_to_original_path(rewrite))),
            Self::Not(inner) => inner.map_to_original_path(rewrite).negate(),
            Self::Is(matcher, arguments) if matcher.starts_with("Path") => {
                map_path_matcher(matcher, &arguments[0], rewrite)
            }
            other => other.clone(),
        }
    }

    /// Returns `true` if this condition provably implies `other`.
    pub(crate) fn implies(&self, other: &Condition) -> bool {
        match (self, other) {
            (_, Self::Always) => true,
            (_, Self::All(all)) => all.iter().all(|it| self.implies(it)),
            (Self::All(all), _) => all.iter().any(|it| it.implies(other)),
            (Self::Is(..), Self::Any(any)) => any.iter().any(|it| self.implies(it)),
            (Self::Is("PathPrefix" | "Path", one), Self::Is("PathPrefix", other)) => {
                one[0].starts_with(&*other[0])
            }
            (Self::Is("PathRegexp", one), Self::Is("PathRegexp", other)) => {
                // `^/api/` implies `^/api`, provided that the shorter regex is a literal.
                let text = other[0].trim_start_matches("(?i)").strip_prefix('^');
                let is_text = text.is_some_and(|text| {
                    !text
                        .replace(r"\.", "")
                        .contains(['\\', '.', '*', '+', '?', '(', '[', '{', '|', '$'])
                });
                one == other
                    || is_text
                        && !one[0].contains('|')
                        && one[0]
                            .strip_prefix(&*other[0])
                            .is_some_and(|rest| !rest.starts_with(['*', '+', '?', '{']))
            }
            _ => self == other,
        }
    }

    fn approximate(&self, is_upper: bool) -> Self {
        match self {
            Self::Unknown(UnknownCondition::Load) => Self::Never,
            Self::Unknown(UnknownCondition::Other) if is_upper => Self::Always,
            Self::Unknown(UnknownCondition::Other) => Self::Never,
            Self::All(inner) => Self::all(inner.iter().map(|it| it.approximate(is_upper))),
            Self::Any(inner) => Self::any(inner.iter().map(|it| it.approximate(is_upper))),
            Self::Not(inner) if matches!(**inner, Self::Unknown(UnknownCondition::Load)) => {
                Self::Never
            }
            Self::Not(inner) => inner.approximate(!is_upper).negate(),
            other => other.clone(),
        }
    }

    /// Formats the condition as a router rule.
    pub(crate) fn to_rule(&self, protocol: RuleProtocol) -> String {
        match (self, protocol) {
            (Self::Always, RuleProtocol::Http) => "PathPrefix(`/`)".to_owned(),
            (Self::Always, RuleProtocol::Tcp) => "HostSNI(`*`)".to_owned(),
            _ => {
                let mut text = String::new();
                self.write_rule(&mut text, Nesting::Alone);
                text
            }
        }
    }

    fn write_rule(&self, text: &mut String, nesting: Nesting) {
        let (inner, operator) = match self {
            Self::Is(matcher, arguments) => {
                let arguments: Vec<String> =
                    arguments.iter().map(|it| go_string_literal(it)).collect();
                let _ = write!(text, "{matcher}({})", arguments.join(", "));
                return;
            }
            Self::Not(inner) => {
                text.push('!');
                return inner.write_rule(text, Nesting::Negated);
            }
            Self::All(inner) => (inner, " && "),
            Self::Any(inner) => (inner, " || "),
            Self::Always => return text.push_str("PathPrefix(`/`)"),
            Self::Never | Self::Unknown(_) => return text.push_str("!PathPrefix(`/`)"),
        };
        let needs_brackets = nesting == Nesting::Negated
            || nesting == Nesting::Among && matches!(self, Self::Any(_));
        if needs_brackets {
            text.push('(');
        }
        for (index, condition) in inner.iter().enumerate() {
            if index > 0 {
                text.push_str(operator);
            }
            condition.write_rule(text, Nesting::Among);
        }
        if needs_brackets {
            text.push(')');
        }
    }

    /// Returns `true` if provably no request can match both conditions.
    pub(crate) fn is_disjoint(&self, other: &Condition) -> bool {
        self.constraints().is_disjoint(&other.constraints())
    }
}

/// The syntactic context of a condition, which determines its parentheses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Nesting {
    Alone,
    Among,
    Negated,
}

fn push_unique(conditions: &mut Vec<Condition>, condition: Condition) {
    if !conditions.contains(&condition) {
        conditions.push(condition);
    }
}

/// Formats a Go string literal: in backticks, or in double quotes if it contains a backtick.
fn go_string_literal(text: &str) -> String {
    match text.contains('`') {
        false => format!("`{text}`"),
        true => format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"")),
    }
}

/// Escapes regex metacharacters.
pub(crate) fn escape_regex(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

#[cfg(test)]
mod tests;
