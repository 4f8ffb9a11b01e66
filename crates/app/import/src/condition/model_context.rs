//! Conditions in the context of the model: after middleware steps, and in object names.

use super::{Condition, UnknownCondition};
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
                if rewrites.iter().any(|it| matches!(it, QueryRewrite::Set(_))) =>
            {
                self.and(&Self::Unknown(UnknownCondition::Other))
            }
            Self::Is("URIRegexp", _) => Self::Unknown(UnknownCondition::Other),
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
