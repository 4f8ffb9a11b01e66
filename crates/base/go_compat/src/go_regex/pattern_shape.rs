//! Static analysis of the strings that a regex matches.

use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, Hir, HirKind, Look, Repetition};

use super::{GoRegex, NESTING_LIMIT};

/// The simplest equivalent of a pattern, assuming input without line breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SimplifiedRegex {
    /// Matches every string.
    Anything,
    /// Matches every non-empty string.
    Something,
    /// Matches exactly this string.
    Exactly(String),
    /// Matches exactly the strings with this prefix.
    Beginning(String),
    /// Has no simpler form. Every matching string starts with `prefix`.
    Other { prefix: String },
}

impl GoRegex {
    /// Classifies the pattern.
    pub fn simplify(&self) -> SimplifiedRegex {
        let Some(hir) = self.hir() else {
            return SimplifiedRegex::Other { prefix: String::new() };
        };
        let mut parts = Vec::new();
        flatten(&hir, &mut parts);
        let mut parts = parts.as_slice();
        let is_start = |part: &&Hir| matches!(part.kind(), HirKind::Look(Look::Start));
        let is_end = |part: &&Hir| matches!(part.kind(), HirKind::Look(Look::End));
        let is_anchored = parts.first().is_some_and(is_start);
        while parts.first().is_some_and(is_start) {
            parts = &parts[1..];
        }
        let has_end = parts.last().is_some_and(is_end);
        while parts.last().is_some_and(is_end) {
            parts = &parts[..parts.len() - 1];
        }
        let mut beginning = Vec::new();
        while let Some((HirKind::Literal(literal), rest)) =
            parts.split_first().map(|(first, rest)| (first.kind(), rest)).filter(|_| is_anchored)
        {
            beginning.extend_from_slice(&literal.0);
            parts = rest;
        }
        let beginning = String::from_utf8_lossy(&beginning).into_owned();
        // The minimum number of arbitrary characters after the literal prefix.
        let rest: Option<u32> = parts.iter().map(|part| wildcard_min_len(part)).sum();
        match rest {
            Some(0) if is_anchored && has_end && parts.is_empty() => {
                SimplifiedRegex::Exactly(beginning)
            }
            Some(0) if is_anchored && !beginning.is_empty() => {
                SimplifiedRegex::Beginning(beginning)
            }
            // A bare end anchor matches every string.
            Some(0) => SimplifiedRegex::Anything,
            Some(1) if beginning.is_empty() => SimplifiedRegex::Something,
            _ => SimplifiedRegex::Other { prefix: beginning },
        }
    }

    /// Returns `true` if the pattern has assertions that depend on context: `^`, `$` or `\b`.
    pub fn has_assertions(&self) -> bool {
        self.hir().is_none_or(|hir| !hir.properties().look_set().is_empty())
    }

    /// Returns `false` if no string of allowed characters can match. `true` may be a false
    /// positive.
    pub fn can_match(&self, is_allowed: impl Fn(char) -> bool) -> bool {
        self.hir().is_none_or(|hir| is_satisfiable(&hir, &is_allowed))
    }

    /// Generates strings of allowed characters that probably match. The caller must verify them.
    pub fn generate_examples(&self, is_allowed: impl Fn(char) -> bool) -> Vec<String> {
        let Some(hir) = self.hir() else { return Vec::new() };
        let mut examples = Vec::new();
        for variant in 0..EXAMPLE_COUNT {
            let mut text = String::new();
            let is_made = write_example(&hir, variant, &is_allowed, &mut text).is_some();
            if is_made && !examples.contains(&text) {
                examples.push(text);
            }
        }
        examples
    }

    /// Returns the syntax tree, in which flags and named classes are resolved.
    pub fn hir(&self) -> Option<Hir> {
        let mut parser = ParserBuilder::new().nest_limit(NESTING_LIMIT).build();
        parser.parse(self.engine().as_str()).ok()
    }
}

/// Flattens concatenations and groups into a sequence.
fn flatten<'a>(hir: &'a Hir, parts: &mut Vec<&'a Hir>) {
    match hir.kind() {
        HirKind::Empty => {}
        HirKind::Capture(group) => flatten(&group.sub, parts),
        HirKind::Concat(inside) => inside.iter().for_each(|part| flatten(part, parts)),
        _ => parts.push(hir),
    }
}

/// Returns the minimum length, if `part` matches any string of at least that length.
fn wildcard_min_len(part: &Hir) -> Option<u32> {
    match part.kind() {
        HirKind::Capture(group) => wildcard_min_len(&group.sub),
        HirKind::Repetition(Repetition { min, max: None, sub, .. }) => {
            let HirKind::Class(class) = sub.kind() else { return None };
            matches_any_char(class).then_some(*min)
        }
        _ => None,
    }
}

/// Returns `true` if a class contains every character, except possibly the newline.
fn matches_any_char(class: &Class) -> bool {
    let Class::Unicode(class) = class else { return false };
    let mut others = class.clone();
    others.negate();
    others.ranges().iter().all(|range| range.start() == '\n' && range.end() == '\n')
}

fn is_satisfiable(hir: &Hir, is_allowed: &impl Fn(char) -> bool) -> bool {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => true,
        HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0).chars().all(is_allowed),
        HirKind::Class(class) => pick_char(class, 0, is_allowed).is_some(),
        HirKind::Repetition(repetition) => {
            repetition.min == 0 || is_satisfiable(&repetition.sub, is_allowed)
        }
        HirKind::Capture(group) => is_satisfiable(&group.sub, is_allowed),
        HirKind::Concat(parts) => parts.iter().all(|part| is_satisfiable(part, is_allowed)),
        HirKind::Alternation(parts) => parts.iter().any(|part| is_satisfiable(part, is_allowed)),
    }
}

/// Appends a matching string. Returns `None` if there is none, or only a long one.
fn write_example(
    hir: &Hir,
    variant: usize,
    is_allowed: &impl Fn(char) -> bool,
    text: &mut String,
) -> Option<()> {
    if text.len() > EXAMPLE_BYTES_MAX {
        return None;
    }
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => {}
        HirKind::Literal(literal) => {
            let literal = std::str::from_utf8(&literal.0).ok()?;
            literal.chars().all(is_allowed).then_some(())?;
            text.push_str(literal);
        }
        HirKind::Class(class) => text.push(pick_char(class, variant, is_allowed)?),
        HirKind::Repetition(repetition) => {
            // The shortest match is rarely a representative example.
            let wanted = if variant.is_multiple_of(2) { 1 } else { 0 };
            let most = repetition.max.unwrap_or(u32::MAX);
            for _ in 0..repetition.min.max(wanted).min(most) {
                write_example(&repetition.sub, variant, is_allowed, text)?;
            }
        }
        HirKind::Capture(group) => write_example(&group.sub, variant, is_allowed, text)?,
        HirKind::Concat(parts) => {
            for part in parts {
                write_example(part, variant, is_allowed, text)?;
            }
        }
        HirKind::Alternation(parts) => {
            let possible: Vec<&Hir> =
                parts.iter().filter(|part| is_satisfiable(part, is_allowed)).collect();
            let chosen = possible.get(variant.checked_rem(possible.len())?)?;
            write_example(chosen, variant, is_allowed, text)?;
        }
    }
    Some(())
}

/// Picks a character of a class, preferring a readable one.
fn pick_char(class: &Class, variant: usize, is_allowed: &impl Fn(char) -> bool) -> Option<char> {
    let ranges: Vec<(char, char)> = match class {
        Class::Unicode(class) => class.iter().map(|range| (range.start(), range.end())).collect(),
        Class::Bytes(class) => {
            class.iter().map(|range| (char::from(range.start()), char::from(range.end()))).collect()
        }
    };
    let has = |wanted: char| ranges.iter().any(|(start, end)| (*start..=*end).contains(&wanted));
    let is_good = |wanted: &char| has(*wanted) && is_allowed(*wanted);
    let pleasant = PREFERRED_CHARS
        .chars()
        .cycle()
        .skip(variant % PREFERRED_CHARS.len())
        .take(PREFERRED_CHARS.len());
    pleasant.into_iter().find(is_good).or_else(|| {
        let ascii = ('\0'..='\x7f').find(is_good);
        // One non-ASCII character represents all of them.
        let others = || ranges.iter().map(|(start, end)| (*start).max('\u{a1}').min(*end));
        ascii.or_else(|| others().find(|other| !other.is_ascii() && is_allowed(*other)))
    })
}

/// Letters and digits for examples.
const PREFERRED_CHARS: &str = "ab1xyz20";
/// The number of examples to attempt.
const EXAMPLE_COUNT: usize = 6;
const EXAMPLE_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn regex(pattern: &str) -> GoRegex {
        GoRegex::new(pattern).expect("a good pattern")
    }

    fn check(pattern: &str, expected: SimplifiedRegex) {
        assert_eq!(regex(pattern).simplify(), expected, "form of {pattern}");
    }

    fn other(beginning: &str) -> SimplifiedRegex {
        SimplifiedRegex::Other { prefix: beginning.to_owned() }
    }

    #[test]
    fn literal_prefix_and_match_all_patterns_are_classified() {
        check("", SimplifiedRegex::Anything);
        check(".*", SimplifiedRegex::Anything);
        check("^.*$", SimplifiedRegex::Anything);
        check("$", SimplifiedRegex::Anything);
        check("^.+$", SimplifiedRegex::Something);
        check(".", other(""));
        check("^/api", SimplifiedRegex::Beginning("/api".to_owned()));
        check("^/api/.*", SimplifiedRegex::Beginning("/api/".to_owned()));
        check("^/api/(.*)$", SimplifiedRegex::Beginning("/api/".to_owned()));
        check(r"^a\.b$", SimplifiedRegex::Exactly("a.b".to_owned()));
        check("^$", SimplifiedRegex::Exactly(String::new()));
    }

    #[test]
    fn complex_patterns_report_their_literal_prefix() {
        check("^/api/[0-9]+$", other("/api/"));
        check("^/api/.+", other("/api/"));
        check("/api", other(""));
        check("^(a|b)", other(""));
        check("(?i)^/api", other("/"));
    }

    fn check_possible(pattern: &str, expected: bool) {
        let found = regex(pattern).can_match(|c| c.is_ascii_lowercase() || c == '.');
        assert_eq!(found, expected, "lower-case letters and dots for {pattern}");
    }

    #[test]
    fn patterns_that_no_text_can_match_are_found() {
        check_possible(r"^a\.b$", true);
        check_possible("[A-Z]*a", true);
        check_possible("[A-Z]+a", false);
        check_possible("{name:[a-z]+}.b", false);
        check_possible("(A|b)c", true);
        check_possible("(?i)ABC", true);
        check_possible("[^a-z.]", false);
    }

    #[test]
    fn generated_examples_match_their_regex() {
        for pattern in [r"^[a-z]+\.b$", "^/(a|b)/[0-9]{3}", "(?i)^X.+", r"^\w+-\d*$", "é[^a]"] {
            let regex = regex(pattern);
            let examples = regex.generate_examples(|_| true);
            assert!(!examples.is_empty(), "examples of {pattern}");
            for example in examples {
                assert!(regex.is_match(&example), "{example} for {pattern}");
            }
        }
    }
}
