//! Computes the derivative (left quotient) of a regex by a known prefix.
//!
//! A rewritten path has a prefix from the configuration and a suffix from the client. A condition
//! on it becomes a condition on the original path, which has the same suffix.

use std::collections::BTreeSet;

use go_compat::go_regex::GoRegex;

/// What a regex must still match after a prefix.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RegexDerivative {
    /// The regex has already matched, regardless of what follows.
    Found,
    /// One of these must follow immediately. An unanchored regex may also match later in the rest.
    Behind(BTreeSet<String>),
}

/// Returns what must follow `text` if a match may start anywhere in it, or `None` if that cannot be
/// computed.
pub(crate) fn unanchored_derivative(
    flags: &str,
    expression: &str,
    text: &str,
) -> Option<RegexDerivative> {
    let mut behind = BTreeSet::new();
    for (start, _) in text.char_indices() {
        match anchored_derivative(flags, expression, &text[start..], start == 0)? {
            RegexDerivative::Found => return Some(RegexDerivative::Found),
            RegexDerivative::Behind(found) => behind.extend(found),
        }
    }
    Some(RegexDerivative::Behind(behind))
}

/// Returns what must follow `text` if the match starts at its beginning, or `None` if that cannot
/// be computed.
pub(crate) fn anchored_derivative(
    flags: &str,
    expression: &str,
    text: &str,
    is_whole: bool,
) -> Option<RegexDerivative> {
    let mut left = BTreeSet::from([expression.to_owned()]);
    for (index, c) in text.chars().enumerate() {
        let reader = PrefixStripper { flags, is_start: is_whole && index == 0 };
        if left.iter().any(|it| reader.matches_empty(it)) {
            return Some(RegexDerivative::Found);
        }
        let mut next = BTreeSet::new();
        for expression in &left {
            next.extend(reader.strip_char(expression, c)?);
        }
        if next.len() > EXPRESSIONS_MAX || next.iter().any(|it| it.len() > BYTES_MAX) {
            return None;
        }
        left = next;
    }
    let reader = PrefixStripper { flags, is_start: false };
    let is_found = left.iter().any(|it| reader.matches_empty(it));
    Some(if is_found { RegexDerivative::Found } else { RegexDerivative::Behind(left) })
}

struct PrefixStripper<'a> {
    flags: &'a str,
    /// Whether the next character is the first of the string.
    is_start: bool,
}

impl PrefixStripper<'_> {
    /// Returns `true` if a regex matches the empty string here, regardless of what follows.
    fn matches_empty(&self, expression: &str) -> bool {
        let before = if self.is_start { "" } else { "\u{2}" };
        let probe = GoRegex::new(&format!("{}^{before}(?:{expression})\u{1}", self.flags));
        probe.is_ok_and(|it| it.is_match(&format!("{before}\u{1}")))
    }

    /// Removes one character from the start of a regex's matches. Returns the remaining regexes,
    /// possibly none.
    fn strip_char(&self, expression: &str, c: char) -> Option<Vec<String>> {
        let mut left = Vec::new();
        for alternative in split_alternatives(expression)? {
            self.strip_from_sequence(alternative, c, &mut left)?;
        }
        Some(left)
    }

    fn strip_from_sequence(
        &self,
        pieces: &str,
        c: char,
        remainders: &mut Vec<String>,
    ) -> Option<()> {
        if pieces.is_empty() {
            return Some(());
        }
        let (atom, after) = pieces.split_at(atom_length(pieces)?);
        let (quantifier, rest) = after.split_at(quantifier_length(after));
        let (is_optional, repeats) = match quantifier.trim_end_matches('?') {
            "" if quantifier.is_empty() => (false, false),
            "" => (true, false),
            "*" => (true, true),
            "+" => (false, true),
            _ => return None,
        };
        match atom {
            "^" | r"\A" if self.is_start => return self.strip_from_sequence(rest, c, remainders),
            "^" | r"\A" | "$" | r"\z" => return Some(()),
            r"\b" | r"\B" => return None,
            _ => {}
        }
        let again = if repeats { format!("{atom}*") } else { String::new() };
        match group_contents(atom) {
            Some(inner) => {
                for inner in self.strip_char(inner?, c)? {
                    let inner = match inner.as_str() {
                        "" => String::new(),
                        inner => format!("(?:{inner})"),
                    };
                    remainders.push(format!("{inner}{again}{rest}"));
                }
            }
            None => {
                let expression = GoRegex::new(&format!("{}^(?:{atom})$", self.flags)).ok()?;
                if expression.is_match(c.encode_utf8(&mut [0; 4])) {
                    remainders.push(format!("{again}{rest}"));
                }
            }
        }
        if is_optional || group_contents(atom).is_some() && self.matches_empty(atom) {
            self.strip_from_sequence(rest, c, remainders)?;
        }
        Some(())
    }
}

/// Returns the contents of a group. The inner `None` means a special group, such as one that sets
/// flags.
pub(crate) fn group_contents(atom: &str) -> Option<Option<&str>> {
    let inner = atom.strip_prefix('(')?.strip_suffix(')')?;
    let Some(special) = inner.strip_prefix('?') else { return Some(Some(inner)) };
    if let Some(inner) = special.strip_prefix(':') {
        return Some(Some(inner));
    }
    let named = special.strip_prefix("P<").and_then(|it| it.split_once('>'));
    Some(named.map(|(_, inner)| inner))
}

/// Returns `true` if a regex contains a start anchor.
pub(crate) fn has_start_anchor(expression: &str) -> bool {
    expression.replace("[^", "").contains('^') || expression.contains(r"\A")
}

/// Splits a regex at each top-level `|`.
pub(crate) fn split_alternatives(expression: &str) -> Option<Vec<&str>> {
    let (mut found, mut start, mut at) = (Vec::new(), 0, 0);
    while at < expression.len() {
        if expression[at..].starts_with('|') {
            found.push(&expression[start..at]);
            at += 1;
            start = at;
        } else {
            at += atom_length(&expression[at..])?;
        }
    }
    found.push(&expression[start..]);
    Some(found)
}

/// Returns the byte length of the first character, class or group, or `None` if it cannot be
/// delimited.
pub(crate) fn atom_length(pieces: &str) -> Option<usize> {
    let mut letters = pieces.char_indices();
    let (_, first) = letters.next()?;
    match first {
        // `\x41`, `\pL` and similar escapes are longer than one character.
        '\\' => {
            let (at, c) = letters.next()?;
            (!"xpPQ0123456789".contains(c)).then_some(at + c.len_utf8())
        }
        '[' => {
            let mut is_escaped = false;
            for (at, c) in letters {
                match c {
                    _ if is_escaped => is_escaped = false,
                    '\\' => is_escaped = true,
                    // `[[:alpha:]]`, and a leading literal bracket.
                    '[' => return None,
                    ']' if at == 1 || &pieces[..at] == "[^" => return None,
                    ']' => return Some(at + 1),
                    _ => {}
                }
            }
            None
        }
        '(' => {
            let mut at = 1;
            while !pieces[at..].starts_with(')') {
                at += atom_length(&pieces[at..])?;
            }
            Some(at + 1)
        }
        c => Some(c.len_utf8()),
    }
}

pub(crate) fn quantifier_length(after: &str) -> usize {
    let length = match after.as_bytes().first() {
        Some(b'*' | b'+' | b'?') => 1,
        Some(b'{') => after.find('}').map_or(0, |end| end + 1),
        _ => return 0,
    };
    length + usize::from(after[length..].starts_with('?'))
}

/// Limits on the derived regexes, which multiply with each repetition operator.
const EXPRESSIONS_MAX: usize = 50;
const BYTES_MAX: usize = 2000;

#[cfg(test)]
mod tests {
    use super::*;

    fn check(expression: &str, text: &str, expected: Option<&[&str]>) {
        let found = match anchored_derivative("", expression, text, true) {
            Some(RegexDerivative::Behind(found)) => Some(found.into_iter().collect::<Vec<_>>()),
            Some(RegexDerivative::Found) => Some(vec!["found".to_owned()]),
            None => None,
        };
        let expected = expected.map(|it| it.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(found, expected, "{expression} after {text}");
    }

    #[test]
    fn literal_prefix_is_stripped_from_an_anchored_regex() {
        check("^/staff/x$", "/staff/", Some(&["x$"]));
        check("^/staff", "/staff/", Some(&["found"]));
        check("^/(staff|pma)/", "/pma", Some(&["/"]));
        check("^/(staff|pma)/", "/new/", Some(&[]));
        check("^/[a-c]+/x", "/ab", Some(&["[a-c]*/x"]));
        check("^/a?b", "/", Some(&["a?b"]));
        check("^/a?b", "/b", Some(&["found"]));
        check("^/a{2}", "/a", None);
        check(r"^/\d\.", "/1", Some(&[r"\."]));
    }

    #[test]
    fn stripping_a_prefix_from_an_unanchored_regex_keeps_matches_that_start_in_it() {
        let check = |expression: &str, text: &str, expected| {
            assert_eq!(
                unanchored_derivative("", expression, text),
                expected,
                "{expression} in {text}"
            );
        };
        let behind = |left: &str| Some(RegexDerivative::Behind([left.to_owned()].into()));
        check(r"/\.git", "/x/", behind(r"\.git"));
        check(r"(^|/)\.git", "/x/", behind(r"\.git"));
        check("staff", "/staff/", Some(RegexDerivative::Found));
        assert_eq!(unanchored_derivative("(?i)", "STAFF", "/staff/"), Some(RegexDerivative::Found));
    }
}
