//! Converts conditions on a rewritten path to conditions on the original path.

use super::{Condition, UnknownCondition, escape_regex};
use crate::path_rewrite::PathRewrite;
use crate::regex_strip_prefix::{
    RegexDerivative, anchored_derivative, has_start_anchor, split_alternatives,
    unanchored_derivative,
};
use crate::regex_strip_suffix::{SuffixQuotient, alternatives_before_suffix, right_quotient};

impl PathRewrite {
    /// Splits the removal of a prefix into the paths that have a slash after it, and the rewrite
    /// of all others, which Ferrovia gives one. Returns `None` for other rewrites.
    pub(crate) fn split_by_leading_slash(&self) -> Option<(Condition, PathRewrite)> {
        let mut others = self.clone();
        let (Self::Swapped { from, to } | Self::SwappedAnyCase { from, to }) = &mut others else {
            return None;
        };
        if from.is_empty() || !to.is_empty() {
            return None;
        }
        to.push('/');
        let ignores_case =
            matches!(self, Self::SwappedAnyCase { .. }) && from.contains(char::is_alphabetic);
        let has_slash = match ignores_case {
            true => Condition::from_matcher("PathRegexp", format!("(?i)^{}/", escape_regex(from))),
            false => Condition::from_matcher("PathPrefix", format!("{from}/")),
        };
        Some((has_slash, others))
    }
}

/// Converts a matcher on the rewritten path to a condition on the original path.
pub(super) fn map_path_matcher(
    matcher: &'static str,
    path: &str,
    rewrite: &PathRewrite,
) -> Condition {
    let certain = |holds: bool| if holds { Condition::Always } else { Condition::Never };
    match (rewrite, matcher) {
        (PathRewrite::Fixed(fixed), "Path") => certain(fixed == path),
        (PathRewrite::Fixed(fixed), "PathPrefix") => certain(fixed.starts_with(path)),
        (PathRewrite::Fixed(fixed), _) => match go_compat::go_regex::GoRegex::new(path) {
            Ok(expression) => certain(expression.is_match(fixed)),
            Err(_) => Condition::Unknown(UnknownCondition::Other),
        },
        (
            PathRewrite::Swapped { from, to } | PathRewrite::SwappedAnyCase { from, to },
            "Path" | "PathPrefix",
        ) => {
            match path.strip_prefix(&**to) {
                // Every path starts with a slash.
                Some("") if from.is_empty() => certain(matcher == "PathPrefix"),
                Some(rest) if is_case_insensitive(rewrite) => {
                    let end = if matcher == "Path" { "$" } else { "" };
                    Condition::from_matcher(
                        "PathRegexp",
                        format!("^(?i:{}){}{end}", escape_regex(from), escape_regex(rest)),
                    )
                }
                Some(rest) => Condition::from_matcher(matcher, format!("{from}{rest}")),
                None => certain(matcher == "PathPrefix" && to.starts_with(path)),
            }
        }
        (PathRewrite::Swapped { from, to } | PathRewrite::SwappedAnyCase { from, to }, _) => {
            let (flags, expression) = match path.strip_prefix("(?i)") {
                Some(expression) => ("(?i)", expression),
                None => ("", path),
            };
            let Some(all) = split_alternatives(expression) else {
                return Condition::Unknown(UnknownCondition::Other);
            };
            let any_case = is_case_insensitive(rewrite) && flags.is_empty();
            let seen = |it| map_path_regex(flags, it, (from, any_case), to);
            let seen = all
                .into_iter()
                .map(|it| seen(it).unwrap_or(Condition::Unknown(UnknownCondition::Other)));
            Condition::any(seen)
        }
        (PathRewrite::Shortened(end), "Path") => {
            Condition::from_matcher("Path", format!("{path}{end}"))
        }
        (PathRewrite::Shortened(end), "PathPrefix") => {
            // The removed suffix may overlap the prefix.
            let ends = (0..end.len()).filter_map(|from| end.get(from + 1..));
            let gone = ends.map(|rest| format!("{path}{rest}")).filter(|it| it.ends_with(end));
            let gone = gone.map(|path| Condition::from_matcher("Path", path).negate());
            Condition::all([Condition::from_matcher("PathPrefix", path)].into_iter().chain(gone))
        }
        (PathRewrite::Shortened(end), _) => {
            let end = escape_regex(end);
            match path.strip_suffix('$') {
                Some(start) if !start.contains(['$', '|', '\\']) => {
                    Condition::from_matcher("PathRegexp", format!("{start}{end}$"))
                }
                None if !path.contains(['$', '|']) && !path.contains(r"\b") => {
                    Condition::from_matcher("PathRegexp", format!("{path}.*{end}$"))
                }
                _ => Condition::Unknown(UnknownCondition::Other),
            }
        }
        (PathRewrite::Lengthened(end), "Path") => match path.strip_suffix(&**end) {
            Some(path) if !path.is_empty() => Condition::from_matcher("Path", path),
            _ => Condition::Never,
        },
        (PathRewrite::Lengthened(end), "PathPrefix") => {
            // The appended suffix may complete the prefix.
            let into = (1..=end.len()).filter_map(|length| path.strip_suffix(end.get(..length)?));
            let into =
                into.filter(|it| !it.is_empty()).map(|it| Condition::from_matcher("Path", it));
            Condition::any([Condition::from_matcher("PathPrefix", path)].into_iter().chain(into))
        }
        (PathRewrite::Lengthened(end), _) => {
            map_suffixed_regex(path, end).unwrap_or(Condition::Unknown(UnknownCondition::Other))
        }

        (PathRewrite::Same | PathRewrite::Unknown, _) => {
            Condition::Unknown(UnknownCondition::Other)
        }
    }
}

/// Returns `true` if the original prefix is matched case-insensitively.
fn is_case_insensitive(rewrite: &PathRewrite) -> bool {
    matches!(rewrite, PathRewrite::SwappedAnyCase { from, .. } if from.contains(char::is_alphabetic))
}

/// Converts a regex on the rewritten path to a condition on the original path. Returns `None` if
/// that is not possible.
fn map_path_regex(
    flags: &str,
    expression: &str,
    (from, any_case): (&str, bool),
    to: &str,
) -> Option<Condition> {
    let old = if any_case { format!("(?i:{})", escape_regex(from)) } else { escape_regex(from) };
    let regexp = |text: String| Condition::from_matcher("PathRegexp", format!("{flags}{text}"));
    let rest = expression.strip_prefix(&format!("^{}", escape_regex(to)));
    if let Some(rest) = rest.filter(|rest| !rest.starts_with(['?', '*', '+', '{'])) {
        return Some(regexp(format!("^{old}{rest}")));
    }
    if let Some(anchored) = expression.strip_prefix('^') {
        return Some(match anchored_derivative(flags, anchored, to, true)? {
            RegexDerivative::Found => Condition::Always,
            RegexDerivative::Behind(all) => {
                Condition::any(all.iter().map(|rest| regexp(format!("^{old}{rest}"))))
            }
        });
    }
    if to.is_empty() && has_start_anchor(expression) {
        return None;
    }
    let behind = unanchored_derivative(flags, expression, to)?;
    // The regex matches the same strings after either prefix.
    if !any_case
        && behind != RegexDerivative::Found
        && unanchored_derivative(flags, expression, from).as_ref() == Some(&behind)
    {
        return Some(regexp(expression.to_owned()));
    }
    Some(match behind {
        RegexDerivative::Found => Condition::Always,
        RegexDerivative::Behind(all) => {
            let behind = all.iter().map(|rest| regexp(format!("^{old}{rest}")));
            Condition::any(behind.chain([regexp(format!("^{old}.*(?:{expression})"))]))
        }
    })
}

/// Converts a regex to a condition on the path before `suffix` is appended. Returns `None` if that
/// is not possible.
fn map_suffixed_regex(written: &str, suffix: &str) -> Option<Condition> {
    let (flags, expression) = match written.strip_prefix("(?i)") {
        Some(expression) => ("(?i)", expression),
        None => ("", written),
    };
    let reaching = match right_quotient(flags, expression, suffix)? {
        SuffixQuotient::Nothing => return Some(Condition::Always),
        SuffixQuotient::One(all) => all,
    };
    let regexp = |text: String| Condition::from_matcher("PathRegexp", format!("{flags}{text}"));
    let earlier = alternatives_before_suffix(expression)?;
    let earlier = (!earlier.is_empty()).then(|| regexp(earlier.join("|")));
    // `^/a/(.*)$` matches with and without the suffix.
    let same = expression.replace("(?:", "(");
    let same = same.trim_end_matches('$');
    let reaching = reaching.into_iter().map(|it| match it.contains('|') {
        _ if it.replace("(?:", "(") == same => Condition::from_matcher("PathRegexp", written),
        true => regexp(format!("(?:{it})$")),
        false => regexp(format!("{it}$")),
    });
    Some(Condition::any(earlier.into_iter().chain(reaching)))
}
