//! The path conditions that are known after a rewrite, because routers see only the original path.
//!
//! This is an allowlist. The rewrite must replace a literal at one end of the path, and only the
//! literal start of a pattern is compared with it. If the rest of a regex would have to match text
//! that the rewrite wrote, the condition is unknown and its requests fail closed.

use go_compat::go_regex::GoRegex;

use super::{Condition, UnknownCondition, escape_regex};
use crate::path_rewrite::PathRewrite;
use crate::regex_parts::{
    atom_length, has_start_anchor, split_alternatives, starts_with_quantifier,
};

/// Converts a matcher on the rewritten path to a condition on the original path.
pub(super) fn map_path_matcher(matcher: &str, argument: &str, rewrite: &PathRewrite) -> Condition {
    match (matcher, rewrite) {
        ("Path", _) => PathPattern::from_literal(argument, Tail::End).before(rewrite),
        ("PathPrefix", _) => PathPattern::from_literal(argument, Tail::Anything).before(rewrite),
        (_, PathRewrite::Fixed(path)) => {
            GoRegex::new(argument).map_or(UNKNOWN, |regex| constant(regex.is_match(path)))
        }
        _ => {
            let (flags, regex) = split_flags(argument);
            map_regex(flags, regex, rewrite, EXPANDED_GROUPS_MAX)
        }
    }
}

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

impl Condition {
    /// Returns `true` if the condition tests more of the path than a literal prefix.
    pub(crate) fn tests_path_end(&self) -> bool {
        match self {
            Self::All(inner) | Self::Any(inner) => inner.iter().any(Self::tests_path_end),
            Self::Not(inner) => inner.tests_path_end(),
            Self::Is("PathRegexp", arguments) => {
                let (flags, regex) = split_flags(&arguments[0]);
                let pattern = PathPattern::parse(flags, regex).filter(|_| !regex.contains('|'));
                !pattern.is_some_and(|it| it.is_anchored && it.tail == Tail::Anything)
            }
            Self::Is(matcher, _) => *matcher == "Path",
            Self::Always | Self::Never | Self::Unknown(_) => false,
        }
    }
}

/// Maps each alternative of a regex. `^/(a|b)/` is known because `^/a/` and `^/b/` are.
fn map_regex(flags: &str, regex: &str, rewrite: &PathRewrite, groups_left: usize) -> Condition {
    // A flag in the middle would also apply to the later alternatives.
    let Some(alternatives) = split_alternatives(regex).filter(|_| !sets_flags(regex)) else {
        return UNKNOWN;
    };
    Condition::any(alternatives.into_iter().map(|alternative| {
        let mapped =
            PathPattern::parse(flags, alternative).map_or(UNKNOWN, |it| it.before(rewrite));
        if mapped.is_translatable() || groups_left == 0 {
            return mapped;
        }
        expand_first_group(alternative)
            .map_or(mapped, |expanded| map_regex(flags, &expanded, rewrite, groups_left - 1))
    }))
}

/// A literal, and what must follow it.
#[derive(Clone)]
struct PathPattern<'a> {
    /// `(?i)` or empty for a regex, and `None` for `Path` and `PathPrefix`.
    flags: Option<&'a str>,
    /// Whether the literal must be at the start of the path.
    is_anchored: bool,
    literal: String,
    tail: Tail<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tail<'a> {
    Anything,
    End,
    Regex(&'a str),
}

impl<'a> PathPattern<'a> {
    fn from_literal(path: &str, tail: Tail<'a>) -> Self {
        Self { flags: None, is_anchored: true, literal: path.to_owned(), tail }
    }

    /// Parses a regex without alternatives. Returns `None` if it looks at the text before a match,
    /// which the rewrite may have changed.
    fn parse(flags: &'a str, regex: &'a str) -> Option<Self> {
        let mut rest = regex.strip_prefix('^').unwrap_or(regex);
        if has_start_anchor(rest) || rest.contains(r"\b") || rest.contains(r"\B") {
            return None;
        }
        let mut literal = String::new();
        // Only ASCII is compared without case here.
        while let Some((character, after)) = split_literal_character(rest)
            && (character.is_ascii() || flags.is_empty())
        {
            literal.push(character);
            rest = after;
        }
        let tail = match rest {
            "" | ".*" | ".*$" | "(.*)" | "(.*)$" => Tail::Anything,
            "$" => Tail::End,
            regex => Tail::Regex(regex),
        };
        Some(Self { flags: Some(flags), is_anchored: regex.starts_with('^'), literal, tail })
    }

    /// Returns the condition on a path that matches once it is rewritten.
    fn before(&self, rewrite: &PathRewrite) -> Condition {
        match rewrite {
            PathRewrite::Same => self.to_condition(),
            PathRewrite::Swapped { from, to } => self.before_prefix(OldPrefix::exact(from), to),
            PathRewrite::SwappedAnyCase { from, to } => {
                self.before_prefix(OldPrefix::any_case(from), to)
            }
            PathRewrite::Unknown => UNKNOWN,
            // The literal alone rules out most paths.
            _ if matches!(self.tail, Tail::Regex(_)) => {
                Self { tail: Tail::Anything, ..self.clone() }.before(rewrite).and(&UNKNOWN)
            }
            PathRewrite::Shortened(suffix) => self.before_removed_suffix(suffix),
            PathRewrite::Lengthened(suffix) => self.before_added_suffix(suffix),
            // `map_path_matcher` runs a regex on a fixed path itself.
            PathRewrite::Fixed(path) => constant(match self.tail {
                Tail::End => *path == self.literal,
                _ => path.starts_with(&self.literal),
            }),
        }
    }

    fn before_prefix(&self, old: OldPrefix<'_>, new: &str) -> Condition {
        if self.is_anchored {
            return self.starting_in_prefix(old, new);
        }
        let in_prefix = new.char_indices().map(|(at, _)| self.starting_in_prefix(old, &new[at..]));
        let after_prefix = match old.text {
            "" => self.to_condition(),
            _ => self.regex_condition(&format!("^{}{ANY_TEXT}", self.prefix_regex(old)), ""),
        };
        Condition::any(in_prefix.chain([after_prefix]))
    }

    /// Returns the condition for a match that starts at `written`, the end of the new prefix.
    fn starting_in_prefix(&self, old: OldPrefix<'_>, written: &str) -> Condition {
        let Some(rest) = self.strip_prefix(&self.literal, written) else {
            return match (self.strip_prefix(written, &self.literal), self.tail) {
                (None, _) | (Some(_), Tail::End) => Condition::Never,
                (Some(_), Tail::Anything) => Condition::Always,
                (Some(_), Tail::Regex(_)) => UNKNOWN,
            };
        };
        if old.ignores_case {
            let start = format!("^{}", self.prefix_regex(old));
            return Self { literal: rest.to_owned(), ..self.clone() }.regex_condition(&start, "");
        }
        let literal = format!("{}{rest}", old.text);
        Self { is_anchored: true, literal, ..self.clone() }.to_condition()
    }

    fn before_removed_suffix(&self, suffix: &str) -> Condition {
        if self.tail == Tail::End {
            let literal = format!("{}{suffix}", self.literal);
            return Self { literal, ..self.clone() }.to_condition();
        }
        self.regex_condition(self.anchor(), &format!("{ANY_TEXT}{}$", escape_regex(suffix)))
    }

    fn before_added_suffix(&self, suffix: &str) -> Condition {
        let is_complete = |rest: &str| rest.is_empty() || self.tail == Tail::Anything;
        // The path ends with the start of the literal, and the suffix supplies the rest.
        let across = self.literal.char_indices().filter_map(|(at, _)| {
            let (start, end) = self.literal.split_at(at);
            self.strip_prefix(suffix, end).filter(|rest| is_complete(rest))?;
            Some(Self { literal: start.to_owned(), tail: Tail::End, ..self.clone() }.to_condition())
        });
        let is_in_suffix = !self.is_anchored
            && (0..=suffix.len())
                .filter_map(|at| self.strip_prefix(suffix.get(at..)?, &self.literal))
                .any(is_complete);
        let in_path = (self.tail == Tail::Anything).then(|| self.to_condition());
        Condition::any(in_path.into_iter().chain(across).chain([constant(is_in_suffix)]))
    }

    fn to_condition(&self) -> Condition {
        // Every path starts with a slash.
        let is_impossible = self.is_anchored && !self.literal.starts_with('/');
        match (self.flags, self.tail) {
            (_, Tail::Anything) if self.literal.is_empty() => Condition::Always,
            (_, Tail::End) if self.literal.is_empty() => constant(!self.is_anchored),
            _ if is_impossible && !self.literal.is_empty() => Condition::Never,
            (None, Tail::Anything) => Condition::from_matcher("PathPrefix", &self.literal),
            (None, _) => Condition::from_matcher("Path", &self.literal),
            (Some(_), _) => self.regex_condition(self.anchor(), ""),
        }
    }

    /// Returns the pattern as a regex, between two other regexes.
    fn regex_condition(&self, before: &str, after: &str) -> Condition {
        let tail = match self.tail {
            Tail::Anything => "",
            Tail::End => "$",
            Tail::Regex(regex) => regex,
        };
        let (flags, literal) = (self.flags.unwrap_or_default(), escape_regex(&self.literal));
        Condition::from_matcher("PathRegexp", format!("{flags}{before}{literal}{tail}{after}"))
    }

    fn prefix_regex(&self, old: OldPrefix<'_>) -> String {
        match old.ignores_case && !self.ignores_case() {
            true => format!("(?i:{})", escape_regex(old.text)),
            false => escape_regex(old.text),
        }
    }

    /// Like `str::strip_prefix`, but ignores case if the pattern does.
    fn strip_prefix<'t>(&self, text: &'t str, prefix: &str) -> Option<&'t str> {
        let (start, rest) = text.split_at_checked(prefix.len())?;
        let is_equal = start == prefix || self.ignores_case() && start.eq_ignore_ascii_case(prefix);
        is_equal.then_some(rest)
    }

    fn ignores_case(&self) -> bool {
        self.flags == Some(IGNORE_CASE)
    }

    fn anchor(&self) -> &'static str {
        if self.is_anchored { "^" } else { "" }
    }
}

/// The prefix that a rewrite has replaced.
#[derive(Clone, Copy)]
struct OldPrefix<'a> {
    text: &'a str,
    ignores_case: bool,
}

impl<'a> OldPrefix<'a> {
    fn exact(text: &'a str) -> Self {
        Self { text, ignores_case: false }
    }

    fn any_case(text: &'a str) -> Self {
        Self { text, ignores_case: text.contains(char::is_alphabetic) }
    }
}

fn split_flags(regex: &str) -> (&str, &str) {
    regex.strip_prefix(IGNORE_CASE).map_or(("", regex), |rest| (IGNORE_CASE, rest))
}

/// Returns `true` if a regex has a group such as `(?i)`.
fn sets_flags(regex: &str) -> bool {
    let is_flag = |c: char| c.is_ascii_alphabetic() || c == '-';
    regex.split("(?").skip(1).any(|rest| rest.trim_start_matches(is_flag).starts_with(')'))
}

/// Returns the first character of a regex and the rest, if it matches itself exactly once.
fn split_literal_character(regex: &str) -> Option<(char, &str)> {
    let mut characters = regex.chars();
    let character = match characters.next()? {
        '\\' => characters.next().filter(char::is_ascii_punctuation)?,
        '.' | '$' | '(' | '[' | '*' | '+' | '?' | '{' => return None,
        character => character,
    };
    let rest = characters.as_str();
    (!starts_with_quantifier(rest)).then_some((character, rest))
}

/// Turns `a(b|c)d` into `abd|acd`. Returns `None` unless the first group is plain and not repeated.
fn expand_first_group(regex: &str) -> Option<String> {
    let mut start = 0;
    while !regex[start..].starts_with('(') {
        start += atom_length(&regex[start..])?;
    }
    let end = start + atom_length(&regex[start..])?;
    let (before, inner, after) = (&regex[..start], &regex[start + 1..end - 1], &regex[end..]);
    let inner = inner.strip_prefix("?:").unwrap_or(inner);
    if inner.starts_with('?') || starts_with_quantifier(after) {
        return None;
    }
    let choices = split_alternatives(inner)?.into_iter();
    Some(choices.map(|choice| format!("{before}{choice}{after}")).collect::<Vec<_>>().join("|"))
}

fn constant(holds: bool) -> Condition {
    if holds { Condition::Always } else { Condition::Never }
}

const UNKNOWN: Condition = Condition::Unknown(UnknownCondition::Other);
const IGNORE_CASE: &str = "(?i)";
/// A plain `.*` would stop at a decoded `%0A`.
const ANY_TEXT: &str = "(?s:.*)";
/// Each group multiplies the alternatives. HAProxy's `path_dir` has two.
const EXPANDED_GROUPS_MAX: usize = 2;
