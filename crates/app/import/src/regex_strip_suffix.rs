//! Computes the right quotient of a regex by a known suffix.
//!
//! nginx appends the index file to a directory path, and Caddy an extension such as `.html`. A
//! condition on the new path becomes a condition on the original path, which is its prefix.

use std::collections::BTreeSet;

use go_compat::go_regex::GoRegex;

use crate::regex_strip_prefix::{
    atom_length, group_contents, quantifier_length, split_alternatives,
};

/// What must precede a suffix for a regex match to extend into it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SuffixQuotient {
    /// Nothing: the regex matches within the suffix.
    Nothing,
    /// The preceding text must end with a match of one of these. Empty if no match extends into the
    /// suffix.
    One(BTreeSet<String>),
}

/// Returns what must precede `suffix` for a match to extend into it, or `None` if that cannot be
/// computed.
pub(crate) fn right_quotient(
    flags: &str,
    expression: &str,
    suffix: &str,
) -> Option<SuffixQuotient> {
    if matches_empty(flags, expression, true) {
        return Some(SuffixQuotient::Nothing);
    }
    let mut all = BTreeSet::new();
    for length in 1..=suffix.len() {
        let mut left = BTreeSet::from([expression.to_owned()]);
        for (index, c) in suffix.get(..length)?.chars().rev().enumerate() {
            let reader = SuffixStripper { flags, is_end: index == 0 && length == suffix.len() };
            let mut next = BTreeSet::new();
            for expression in &left {
                next.extend(reader.strip_char(expression, c)?);
            }
            if next.len() > EXPRESSIONS_MAX || next.iter().any(|it| it.len() > BYTES_MAX) {
                return None;
            }
            if next.iter().any(|it| matches_empty(flags, it, false)) {
                return Some(SuffixQuotient::Nothing);
            }
            left = next;
        }
        all.extend(left);
    }
    Some(SuffixQuotient::One(all))
}

/// Returns the alternatives that can match entirely before the suffix, or `None` if that cannot be
/// computed.
pub(crate) fn alternatives_before_suffix(expression: &str) -> Option<Vec<&str>> {
    let all = split_alternatives(expression)?;
    let ends = |it: &&str| it.ends_with('$') && !it.ends_with(r"\$") || it.ends_with(r"\z");
    let kept: Vec<&str> = all.into_iter().filter(|it| !ends(it)).collect();
    (!kept.iter().any(|it| has_end_anchor(it))).then_some(kept)
}

struct SuffixStripper<'a> {
    flags: &'a str,
    /// Whether the next character to remove is the last of the string.
    is_end: bool,
}

impl SuffixStripper<'_> {
    /// Removes one character from the end of a regex's matches. Returns the remaining regexes,
    /// possibly none.
    fn strip_char(&self, expression: &str, c: char) -> Option<Vec<String>> {
        let mut left = Vec::new();
        for alternative in split_alternatives(expression)? {
            self.strip_from_sequence(&split_atoms(alternative)?, c, &mut left)?;
        }
        Some(left)
    }

    fn strip_from_sequence(
        &self,
        pieces: &[(&str, &str)],
        c: char,
        remainders: &mut Vec<String>,
    ) -> Option<()> {
        let Some(((atom, quantifier), before)) = pieces.split_last() else { return Some(()) };
        let (is_optional, repeats) = match quantifier.trim_end_matches('?') {
            "" if quantifier.is_empty() => (false, false),
            "" => (true, false),
            "*" => (true, true),
            "+" => (false, true),
            _ => return None,
        };
        match *atom {
            "$" | r"\z" if self.is_end => return self.strip_from_sequence(before, c, remainders),
            "^" | r"\A" | "$" | r"\z" => return Some(()),
            r"\b" | r"\B" => return None,
            _ => {}
        }
        let again = if repeats { format!("{atom}*") } else { String::new() };
        let text: String =
            before.iter().flat_map(|(atom, quantifier)| [*atom, *quantifier]).collect();
        // An end anchor in the middle never matches.
        let is_dead = has_end_anchor(&text) || repeats && has_end_anchor(atom);
        match group_contents(atom) {
            Some(inner) => {
                for inner in self.strip_char(inner?, c)? {
                    if is_dead {
                        return None;
                    }
                    let inner = match inner.as_str() {
                        "" => String::new(),
                        inner => format!("(?:{inner})"),
                    };
                    remainders.push(format!("{text}{again}{inner}"));
                }
            }
            None => {
                let expression = GoRegex::new(&format!("{}^(?:{atom})$", self.flags)).ok()?;
                if expression.is_match(c.encode_utf8(&mut [0; 4])) {
                    if is_dead {
                        return None;
                    }
                    remainders.push(format!("{text}{again}"));
                }
            }
        }
        if is_optional
            || group_contents(atom).is_some() && matches_empty(self.flags, atom, self.is_end)
        {
            self.strip_from_sequence(before, c, remainders)?;
        }
        Some(())
    }
}

/// Splits a regex without alternation into atoms and their quantifiers.
fn split_atoms(mut expression: &str) -> Option<Vec<(&str, &str)>> {
    let mut all = Vec::new();
    while !expression.is_empty() {
        let (atom, after) = expression.split_at(atom_length(expression)?);
        let (quantifier, rest) = after.split_at(quantifier_length(after));
        all.push((atom, quantifier));
        expression = rest;
    }
    Some(all)
}

/// Returns `true` if a regex matches the empty string after a character.
fn matches_empty(flags: &str, expression: &str, is_end: bool) -> bool {
    let behind = if is_end { "" } else { "\u{1}" };
    let end = if is_end { "$" } else { behind };
    let probe = GoRegex::new(&format!("{flags}^\u{2}(?:{expression}){end}"));
    probe.is_ok_and(|it| it.is_match(&format!("\u{2}{behind}")))
}

/// Returns `true` if a regex contains an end anchor.
fn has_end_anchor(expression: &str) -> bool {
    expression.replace(r"\$", "").contains('$') || expression.contains(r"\z")
}

/// Limits on the derived regexes, which multiply with each repetition operator.
const EXPRESSIONS_MAX: usize = 50;
const BYTES_MAX: usize = 2000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_suffix_is_stripped_from_a_regex() {
        let check = |expression: &str, expected: Option<&[&str]>| {
            let found = match right_quotient("", expression, "index.html") {
                Some(SuffixQuotient::One(found)) => Some(found.into_iter().collect::<Vec<_>>()),
                Some(SuffixQuotient::Nothing) => Some(vec!["nothing".to_owned()]),
                None => None,
            };
            let expected =
                expected.map(|it| it.iter().map(ToString::to_string).collect::<Vec<_>>());
            assert_eq!(found, expected, "{expression}");
        };
        check(r"\.html$", Some(&["nothing"]));
        check(r"\.(php|html)$", Some(&["nothing"]));
        check(r"/\.ht", Some(&[]));
        check(r"\.php$", Some(&[]));
        check(r"^/staff/index\.html$", Some(&["^/staff/"]));
        check(r"^/staff/.*\.html$", Some(&["^/staff/.*"]));
        check(r"^/(a|b)/i", Some(&["^/(a|b)/"]));
        check(r"^/a/[a-z]+$", Some(&[]));
        check(r"^/a/i.{2}", None);
    }
}
