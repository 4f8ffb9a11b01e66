//! Conditions in the context of the model: after middleware steps, in guarded rules, and in object
//! names.

use super::{Condition, UnknownCondition, escape_regex};
use crate::middleware_steps::{HeaderState, MiddlewareStep, header_state_after};
use crate::path_rewrite::QueryRewrite;

impl Condition {
    /// Evaluates the condition against the headers that `steps` have already changed.
    pub(crate) fn evaluate_after_steps(&self, steps: &[MiddlewareStep]) -> Self {
        match self {
            Self::All(inner) => Self::all(inner.iter().map(|it| it.evaluate_after_steps(steps))),
            Self::Any(inner) => Self::any(inner.iter().map(|it| it.evaluate_after_steps(steps))),
            Self::Not(inner) => inner.evaluate_after_steps(steps).negate(),
            Self::Is(
                matcher @ ("Header" | "HeaderRegexp" | "Host" | "HostRegexp" | "AuthorityRegexp"),
                arguments,
            ) => {
                let host = ["Host".to_owned(), arguments[0].clone()];
                let operands =
                    if matcher.starts_with("Header") { &arguments[..] } else { &host[..] };
                let [name, wanted] = operands else {
                    return Self::Unknown(UnknownCondition::Other);
                };
                let text = match header_state_after(steps, name) {
                    HeaderState::Untouched => return self.clone(),
                    HeaderState::Nothing => return Self::Unknown(UnknownCondition::Other),
                    HeaderState::Text(text) => text,
                };
                let is_met = |text: &String| match matcher.ends_with("Regexp") {
                    true => go_compat::go_regex::GoRegex::new(wanted)
                        .is_ok_and(|expression| expression.is_match(text)),
                    false => text == wanted,
                };
                if text.is_some_and(|text| is_met(&text)) { Self::Always } else { Self::Never }
            }
            other => other.clone(),
        }
    }

    /// Makes the tests of a rewritten query unknown, because rules see only the client's query.
    pub(crate) fn after_query_rewrites(&self, rewrites: &[QueryRewrite]) -> Self {
        let after = |it: &Self| it.after_query_rewrites(rewrites);
        match self {
            _ if rewrites.is_empty() => self.clone(),
            Self::All(inner) => Self::all(inner.iter().map(after)),
            Self::Any(inner) => Self::any(inner.iter().map(after)),
            Self::Not(inner) => inner.after_query_rewrites(rewrites).negate(),
            Self::Is("Query" | "QueryRegexp", arguments)
                if rewrites.iter().any(|it| it.changes(&arguments[0])) =>
            {
                Self::Unknown(UnknownCondition::Other)
            }
            // A parameter that the client did not send is still absent.
            Self::Is("Query" | "QueryRegexp", _)
                if rewrites
                    .iter()
                    .any(|it| matches!(it, QueryRewrite::Set(_) | QueryRewrite::Removed)) =>
            {
                self.and(&Self::Unknown(UnknownCondition::Other))
            }
            // Only HAProxy removes a query, and its reader rejects tests of a rewritten URL itself.
            Self::Is("URIRegexp", _) if rewrites.iter().any(|it| *it != QueryRewrite::Removed) => {
                Self::Unknown(UnknownCondition::Other)
            }
            other => other.clone(),
        }
    }

    /// Writes literal paths as regexes. In a guarded rule, ``Path(`/api`)`` would also cover `/API`
    /// and `/api/`, which the source proxy served.
    pub(crate) fn with_regex_paths(&self) -> Self {
        let regex = |text: String| Self::from_matcher("PathRegexp", text);
        match self {
            Self::All(inner) => Self::All(inner.iter().map(Self::with_regex_paths).collect()),
            Self::Any(inner) => Self::Any(inner.iter().map(Self::with_regex_paths).collect()),
            Self::Not(inner) => inner.with_regex_paths().negate(),
            Self::Is("Path", path) => regex(format!("^{}$", escape_regex(&path[0]))),
            Self::Is("PathPrefix", path) => regex(format!("^{}", escape_regex(&path[0]))),
            other => other.clone(),
        }
    }

    /// Does the same for negated paths only, which exclude their other spellings from any rule.
    pub(crate) fn with_negated_regex_paths(&self) -> Self {
        let each = |inner: &[Self]| inner.iter().map(Self::with_negated_regex_paths).collect();
        match self {
            Self::All(inner) => Self::All(each(inner)),
            Self::Any(inner) => Self::Any(each(inner)),
            Self::Not(_) => self.with_regex_paths(),
            other => other.clone(),
        }
    }

    /// Returns the path that the condition tests, for use in an object name.
    pub(crate) fn tested_path(&self) -> Option<String> {
        match self {
            Self::All(inner) => inner.iter().find_map(Self::tested_path),
            Self::Is(matcher, arguments) if matcher.starts_with("Path") => {
                let text = arguments[0].trim_start_matches("(?i)").replace('\\', "");
                let name = crate::model::sanitize_name(&text);
                (name != "default").then_some(name)
            }
            _ => None,
        }
    }
}
