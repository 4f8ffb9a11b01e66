use std::collections::BTreeSet;

use regex_syntax::hir::{Class, Hir, HirKind};

use crate::scan::ByteSet;

/// Literals and bytes that every match of a regex contains. A prefilter: false positives are
/// allowed, false negatives are not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Prefilter {
    /// A match contains at least one of these, in lowercase. Empty if none is known.
    pub(crate) literals: Vec<Vec<u8>>,
    /// A match contains a byte from each of these sets.
    pub(crate) required_bytes: Vec<ByteSet>,
}

impl Prefilter {
    pub(crate) fn from_hir(pattern: &Hir) -> Prefilter {
        let mut found = ExtractedLiterals::from_hir(pattern);
        found.make_inexact();
        let literals = found
            .most_selective_set()
            .filter(|set| min_literal_len(set) >= 2)
            .cloned()
            .unwrap_or_default();
        let mut required_bytes = found.required_bytes;
        required_bytes.extend(found.required_literals.iter().map(rarest_bytes));
        required_bytes.sort_by_key(total_frequency);
        required_bytes.dedup();
        required_bytes.retain(|set| total_frequency(set) < FREQUENCY_THRESHOLD);
        required_bytes.truncate(BYTE_SETS_MAX);
        Prefilter { literals: literals.into_iter().collect(), required_bytes }
    }
}

type LiteralSet = BTreeSet<Vec<u8>>;

/// The literals extracted from a subexpression.
#[derive(Default)]
struct ExtractedLiterals {
    /// All strings that the subexpression matches, if there are few.
    exact_literals: Option<LiteralSet>,
    /// Every match contains one string from each of these sets.
    required_literals: Vec<LiteralSet>,
    required_bytes: Vec<ByteSet>,
}

impl ExtractedLiterals {
    fn from_hir(pattern: &Hir) -> ExtractedLiterals {
        match pattern.kind() {
            HirKind::Empty | HirKind::Look(_) => ExtractedLiterals::from_exact([Vec::new()]),
            HirKind::Literal(literal) => {
                ExtractedLiterals::from_exact([literal.0.to_ascii_lowercase()])
            }
            HirKind::Class(class) => ExtractedLiterals::from_class(class),
            HirKind::Capture(capture) => ExtractedLiterals::from_hir(&capture.sub),
            HirKind::Repetition(repeated) => {
                let mut found = ExtractedLiterals::from_hir(&repeated.sub);
                match (repeated.min, repeated.max) {
                    (1, Some(1)) => found,
                    (0, Some(1)) => {
                        let with_nothing = found.exact_literals.map(|mut exact| {
                            exact.insert(Vec::new());
                            exact
                        });
                        ExtractedLiterals {
                            exact_literals: with_nothing,
                            ..ExtractedLiterals::default()
                        }
                    }
                    (0, _) => ExtractedLiterals::default(),
                    _ => {
                        found.make_inexact();
                        found
                    }
                }
            }
            HirKind::Concat(parts) => ExtractedLiterals::from_concat(parts),
            HirKind::Alternation(parts) => ExtractedLiterals::from_alternation(parts),
        }
    }

    fn from_exact(texts: impl IntoIterator<Item = Vec<u8>>) -> ExtractedLiterals {
        ExtractedLiterals {
            exact_literals: Some(texts.into_iter().collect()),
            ..ExtractedLiterals::default()
        }
    }

    fn from_class(class: &Class) -> ExtractedLiterals {
        let Some(bytes) = ByteSet::from_class(class) else { return ExtractedLiterals::default() };
        let texts: LiteralSet = bytes.iter().map(|byte| vec![byte.to_ascii_lowercase()]).collect();
        match texts.len() {
            0 => ExtractedLiterals::default(),
            1..=CLASS_SIZE_MAX => {
                ExtractedLiterals { exact_literals: Some(texts), ..ExtractedLiterals::default() }
            }
            _ => ExtractedLiterals { required_bytes: vec![bytes], ..ExtractedLiterals::default() },
        }
    }

    fn from_concat(parts: &[Hir]) -> ExtractedLiterals {
        let mut all = ExtractedLiterals::from_exact([Vec::new()]);
        let mut is_exact = true;
        for part in parts {
            let found = ExtractedLiterals::from_hir(part);
            all.required_literals.extend(found.required_literals);
            all.required_bytes.extend(found.required_bytes);
            let joined = all
                .exact_literals
                .as_ref()
                .zip(found.exact_literals.as_ref())
                .and_then(|(start, end)| cross_product(start, end));
            if joined.is_none() {
                is_exact = false;
                all.make_inexact();
                all.exact_literals =
                    Some(found.exact_literals.unwrap_or_else(|| LiteralSet::from([Vec::new()])));
            } else {
                all.exact_literals = joined;
            }
        }
        if !is_exact {
            all.make_inexact();
        }
        all
    }

    fn from_alternation(parts: &[Hir]) -> ExtractedLiterals {
        let mut found: Vec<ExtractedLiterals> =
            parts.iter().map(ExtractedLiterals::from_hir).collect();
        if found.iter().all(|part| part.exact_literals.is_some()) {
            let texts: LiteralSet = found
                .iter()
                .flat_map(|part| part.exact_literals.iter().flatten().cloned())
                .collect();
            if texts.len() <= ALTERNATIVES_MAX {
                return ExtractedLiterals {
                    exact_literals: Some(texts),
                    ..ExtractedLiterals::default()
                };
            }
        }
        found.iter_mut().for_each(ExtractedLiterals::make_inexact);
        let literals =
            found.iter().map(ExtractedLiterals::most_selective_set).collect::<Option<Vec<_>>>();
        let bytes =
            found.iter().map(ExtractedLiterals::rarest_byte_set).collect::<Option<Vec<_>>>();
        ExtractedLiterals {
            exact_literals: None,
            required_literals: literals
                .map(|sets| sets.into_iter().flatten().cloned().collect())
                .into_iter()
                .collect(),
            required_bytes: bytes
                .map(|sets| sets.into_iter().fold(ByteSet::default(), ByteSet::union))
                .into_iter()
                .collect(),
        }
    }

    /// Demotes the exact set to a set of required substrings.
    fn make_inexact(&mut self) {
        if let Some(exact) = self
            .exact_literals
            .take()
            .filter(|texts| !texts.is_empty() && min_literal_len(texts) > 0)
        {
            self.required_literals.push(exact);
        }
    }

    /// Returns the most selective set: the longest strings first, then the fewest.
    fn most_selective_set(&self) -> Option<&LiteralSet> {
        self.required_literals
            .iter()
            .max_by_key(|set| (min_literal_len(set).min(4), usize::MAX - set.len()))
    }

    fn rarest_byte_set(&self) -> Option<ByteSet> {
        self.required_bytes
            .iter()
            .copied()
            .chain(self.required_literals.iter().map(rarest_bytes))
            .min_by_key(total_frequency)
    }
}

/// Returns the cross product of two sets, unless it is too large.
fn cross_product(start: &LiteralSet, end: &LiteralSet) -> Option<LiteralSet> {
    if start.len() * end.len() > CROSS_PRODUCT_MAX {
        return None;
    }
    let longest = |set: &LiteralSet| set.iter().map(Vec::len).max().unwrap_or(0);
    if longest(start) + longest(end) > LITERAL_BYTES_MAX {
        return None;
    }
    Some(
        start
            .iter()
            .flat_map(|first| end.iter().map(|second| [first.as_slice(), second].concat()))
            .collect(),
    )
}

fn min_literal_len(set: &LiteralSet) -> usize {
    set.iter().map(Vec::len).min().unwrap_or(0)
}

/// Returns the rarest byte of each string, in both cases.
fn rarest_bytes(set: &LiteralSet) -> ByteSet {
    set.iter().filter_map(|text| text.iter().copied().min_by_key(|byte| frequency(*byte))).fold(
        ByteSet::default(),
        |all, byte| {
            all.union(ByteSet::from_bytes(&[byte.to_ascii_lowercase(), byte.to_ascii_uppercase()]))
        },
    )
}

fn total_frequency(set: &ByteSet) -> u32 {
    set.iter().map(frequency).sum()
}

/// Returns the approximate frequency of a byte in ordinary values.
pub(super) fn frequency(byte: u8) -> u32 {
    match byte {
        b'a'..=b'z' | b'0'..=b'9' => 20,
        b'A'..=b'Z' | b'-' | b'.' | b'/' | b'_' | b'=' => 8,
        b' ' | b',' | b';' | b':' | b'%' | b'+' => 6,
        b'(' | b')' | b'&' | b'"' | b'?' | b'*' => 3,
        _ => 1,
    }
}

const CLASS_SIZE_MAX: usize = 12;
const CROSS_PRODUCT_MAX: usize = 1000;
const ALTERNATIVES_MAX: usize = 4000;
const LITERAL_BYTES_MAX: usize = 24;
/// Byte sets that almost every value intersects filter nothing.
const FREQUENCY_THRESHOLD: u32 = 400;
const BYTE_SETS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn needs(pattern: &str) -> Prefilter {
        let parsed = regex_syntax::ParserBuilder::new()
            .utf8(false)
            .unicode(false)
            .build()
            .parse(pattern)
            .expect("a pattern");
        Prefilter::from_hir(&parsed)
    }

    #[track_caller]
    fn check(pattern: &str, literals: &[&str]) {
        let found: Vec<String> = needs(pattern)
            .literals
            .iter()
            .map(|text| String::from_utf8_lossy(text).into_owned())
            .collect();
        assert_eq!(found, literals, "{pattern}");
    }

    #[test]
    fn required_literals_are_extracted_from_regex() {
        check("(?i)se(?:lect|t)[^x]+FROM", &["from"]);
        check("a+(?:bcd|efg)?x*", &[]);
        check("(?:union|select.*)all", &["select", "union"]);
        check(r"\bfoo\b|bar$", &["bar", "foo"]);
    }

    #[test]
    fn regex_without_literal_substrings_is_prefiltered_by_required_bytes() {
        let found = needs(r"\{[a-z]*,[a-z]*\}");
        assert!(found.literals.is_empty());
        assert!(
            found.required_bytes.contains(&ByteSet::from_bytes(b"{"))
                && found.required_bytes.contains(&ByteSet::from_bytes(b","))
        );
    }
}
