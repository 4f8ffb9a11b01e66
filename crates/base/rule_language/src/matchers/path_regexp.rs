//! hot path
//!
//! `PathRegexp`: matches an unanchored regex against the routing path.

use go_compat::go_regex::GoRegex;

use crate::index_key::{IndexKey, PathKey};
use crate::matchers::{Definition, HttpMatcher, MatcherCondition, compile_regex};
use crate::symbolic_condition::Term;

pub(super) const DEFINITION: Definition =
    Definition { name: "PathRegexp", argument_counts: &[1], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    // Traefik: the message names the other matcher.
    let regex = compile_regex(&arguments[0])
        .map_err(|reason| format!("compiling PathPrefix matcher: {reason}"))?;
    Ok(HttpMatcher::PathRegexp(Box::new(PathRegexp { regex })))
}

pub struct PathRegexp {
    regex: GoRegex,
}

impl PathRegexp {
    #[inline]
    pub fn matches(&self, routing_path: &str) -> bool {
        self.regex.is_match(routing_path)
    }
}

impl MatcherCondition for PathRegexp {
    fn index_keys(&self) -> Vec<IndexKey> {
        let prefix = literal_prefix(self.regex.as_str());
        if prefix.is_empty() {
            return vec![IndexKey::default()];
        }
        vec![IndexKey::from_path(PathKey::Prefix(prefix.as_bytes().into())).into_prefilter()]
    }

    fn terms(&self) -> Vec<Term<'_>> {
        vec![Term::from_path_regex(&self.regex)]
    }
}

/// Returns the literal prefix of every match, for regexes that start with `^` and have no
/// alternation.
fn literal_prefix(pattern: &str) -> String {
    let mut prefix = String::new();
    let Some(rest) = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')) else {
        return prefix;
    };
    let mut characters = rest.chars().peekable();
    while let Some(c) = characters.next() {
        let literal = match c {
            '\\' => characters.next().filter(char::is_ascii_punctuation),
            '^' | '$' | '.' | '*' | '+' | '?' | '(' | ')' | '[' | ']' | '{' | '}' => None,
            // This character also represents invalid UTF-8 bytes.
            char::REPLACEMENT_CHARACTER => None,
            c => Some(c),
        };
        let Some(literal) = literal else { break };
        match characters.peek() {
            Some('*' | '?' | '{') => break,
            Some('+') => {
                prefix.push(literal);
                // The regex compiler rejects `a+*`, and `a+?` has the same prefix as `a+`.
                break;
            }
            _ => prefix.push(literal),
        }
    }
    prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pattern: &str, prefix: &str) {
        assert_eq!(literal_prefix(pattern), prefix, "prefix of {pattern}");
    }

    #[test]
    fn literal_prefix_is_extracted_from_anchored_regex() {
        check("^/api/v1", "/api/v1");
        check("^/api/[0-9]+$", "/api/");
        check(r"^/a\.b\d", "/a.b");
        check("^/ab*", "/a");
        check("^/ab?c", "/a");
        check("^/ab{0}c", "/a");
        check("^/ab+c", "/ab");
        check("^/a(b)", "/a");
        check("/api", "");
        check("^/a|^/b", "");
        check("^(?i)/a", "");
        check(r"^\Q/a\E", "");
        check("^/é*", "/");
    }
}
