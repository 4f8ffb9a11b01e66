//! Lookahead and lookbehind in linear time.
//!
//! One pass per assertion marks the positions where it holds: backwards for a lookahead. In the
//! regex itself, each assertion becomes an empty group that matches only at those positions.

use std::ops::Range;

use regex_automata::meta;
use regex_automata::nfa::thompson::{NFA, WhichCaptures};
use regex_syntax::hir::{Capture, Hir, HirKind, Repetition};

use super::nfa_search::{NfaSearch, Slots, StepLimitError};
use super::tokenizer::{Token, tokenize};
use super::translation::{Dialect, TranslatedRegex};

/// A PCRE regex with lookaround, on bytes.
#[derive(Debug)]
pub struct LookaroundRegex {
    /// The regex without its assertions. It rules out most subjects much faster.
    prefilter: meta::Regex,
    nfa: NFA,
    assertions: Vec<Assertion>,
    /// By group number of `nfa`. `None` for the regex's own groups.
    group_kinds: Vec<Option<AssertionKind>>,
}

#[derive(Debug)]
struct Assertion {
    group: usize,
    kind: AssertionKind,
    /// Reversed for a lookahead.
    nfa: NFA,
    /// For a positive lookahead that contains groups.
    capturing_nfa: Option<NFA>,
}

#[derive(Clone, Copy, Debug)]
struct AssertionKind {
    is_ahead: bool,
    is_negated: bool,
}

impl LookaroundRegex {
    /// Returns `None` if the regex has no lookaround or is invalid, and for nested lookaround, groups
    /// in a positive lookbehind, backreferences, atomic groups and possessive quantifiers.
    pub fn new(pcre: &str) -> Option<Self> {
        let mut tokens = tokenize(pcre);
        let mut group_kinds = vec![None];
        for token in &mut tokens {
            match *token {
                Token::GroupStart(start @ ("(?=" | "(?!" | "(?<=" | "(?<!")) => {
                    let (is_ahead, is_negated) = (!start.contains('<'), start.ends_with('!'));
                    group_kinds.push(Some(AssertionKind { is_ahead, is_negated }));
                    *token = Token::GroupStart("(");
                }
                Token::GroupStart(start) if start.ends_with(['(', '>']) => group_kinds.push(None),
                Token::Possessive => return None,
                _ => {}
            }
        }
        if !(1..=ASSERTIONS_MAX).contains(&group_kinds.iter().flatten().count()) {
            return None;
        }
        let text = TranslatedRegex::from_tokens(&tokens, Dialect::Linear).text;
        let hir = regex_syntax::ParserBuilder::new()
            .utf8(false)
            .unicode(false)
            .build()
            .parse(&text)
            .ok()?;
        let mut assertions = Vec::new();
        let hir = extract_assertions(hir, &group_kinds, &mut assertions)?;
        let config = meta::Config::new()
            .utf8_empty(false)
            .which_captures(WhichCaptures::Implicit)
            .hybrid_cache_capacity(CACHE_BYTES_MAX);
        let prefilter = meta::Builder::new().configure(config).build_from_hir(&hir).ok()?;
        Some(Self { prefilter, nfa: compile(&hir, false)?, assertions, group_kinds })
    }

    /// Takes a few steps per byte and active state from `steps_left`.
    pub fn is_match(&self, subject: &[u8], steps_left: &mut u64) -> Result<bool, StepLimitError> {
        Ok(self.find(subject, 0, steps_left)?.is_some())
    }

    /// Returns the groups of the first match, starting with the whole match. Empty without a match.
    pub fn groups(
        &self,
        subject: &[u8],
        steps_left: &mut u64,
    ) -> Result<Vec<Option<Range<usize>>>, StepLimitError> {
        let slot_count = 2 * self.group_kinds.len();
        let Some(slots) = self.find(subject, slot_count, steps_left)? else {
            return Ok(Vec::new());
        };
        let mut slots = slots.to_vec();
        for assertion in &self.assertions {
            if let (Some(nfa), Some(start)) = (&assertion.capturing_nfa, slots[2 * assertion.group])
                && let Some(inner) = (NfaSearch { nfa, subject, conditions: &[] })
                    .find(start, slot_count, steps_left)?
            {
                slots
                    .iter_mut()
                    .zip(inner.iter())
                    .for_each(|(slot, inner)| *slot = slot.or(*inner));
            }
        }
        let own = slots.chunks(2).zip(&self.group_kinds).filter(|(_, kind)| kind.is_none());
        Ok(own.map(|(ends, _)| Some(ends[0]?..ends[1]?)).collect())
    }

    fn find(
        &self,
        subject: &[u8],
        slot_count: usize,
        steps_left: &mut u64,
    ) -> Result<Option<Slots>, StepLimitError> {
        if !self.prefilter.is_match(subject) {
            return Ok(None);
        }
        let reversed: Vec<u8> = subject.iter().rev().copied().collect();
        let mut conditions = Vec::new();
        for Assertion { group, kind, nfa, .. } in &self.assertions {
            // Charged in advance, so that the steps also bound the memory.
            *steps_left = steps_left.saturating_sub(subject.len() as u64);
            let subject = if kind.is_ahead { &reversed } else { subject };
            let mut holds = NfaSearch { nfa, subject, conditions: &[] }.match_ends(steps_left)?;
            if kind.is_ahead {
                holds.reverse();
            }
            holds.iter_mut().for_each(|it| *it ^= kind.is_negated);
            conditions.push((*group, holds));
        }
        NfaSearch { nfa: &self.nfa, subject, conditions: &conditions }
            .find(0, slot_count, steps_left)
    }
}

/// Moves the contents of the groups that stand for assertions into `assertions`.
fn extract_assertions(
    hir: Hir,
    group_kinds: &[Option<AssertionKind>],
    assertions: &mut Vec<Assertion>,
) -> Option<Hir> {
    if hir.properties().explicit_captures_len() == 0 {
        return Some(hir);
    }
    let outer_count = assertions.len();
    let mut extract = |hir| extract_assertions(hir, group_kinds, assertions);
    Some(match hir.into_kind() {
        HirKind::Concat(parts) => {
            Hir::concat(parts.into_iter().map(extract).collect::<Option<_>>()?)
        }
        HirKind::Alternation(parts) => {
            Hir::alternation(parts.into_iter().map(extract).collect::<Option<_>>()?)
        }
        HirKind::Repetition(it) => {
            Hir::repetition(Repetition { sub: Box::new(extract(*it.sub)?), ..it })
        }
        HirKind::Capture(Capture { index, sub, .. }) => {
            let (group, mut sub) = (index as usize, extract(*sub)?);
            if let Some(kind) = *group_kinds.get(group)? {
                let captures = !kind.is_negated && sub.properties().explicit_captures_len() > 0;
                if assertions.len() > outer_count || captures && !kind.is_ahead {
                    return None;
                }
                let capturing_nfa = if captures { Some(compile(&sub, false)?) } else { None };
                assertions.push(Assertion {
                    group,
                    kind,
                    nfa: compile(&sub, kind.is_ahead)?,
                    capturing_nfa,
                });
                sub = Hir::empty();
            }
            Hir::capture(Capture { index, name: None, sub: Box::new(sub) })
        }
        _ => return None,
    })
}

fn compile(hir: &Hir, is_reversed: bool) -> Option<NFA> {
    let captures = if is_reversed { WhichCaptures::None } else { WhichCaptures::All };
    let config = NFA::config()
        .utf8(false)
        .reverse(is_reversed)
        .which_captures(captures)
        .nfa_size_limit(Some(NFA_BYTES_MAX));
    NFA::compiler().configure(config).build_from_hir(hir).ok()
}

const ASSERTIONS_MAX: usize = 32;
const NFA_BYTES_MAX: usize = 1 << 20;
/// DFA cache size, per thread that has run the regex.
const CACHE_BYTES_MAX: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pcre: &str, subject: &str, expected: &[&str]) {
        let regex = LookaroundRegex::new(pcre).expect("a regex");
        let groups = regex.groups(subject.as_bytes(), &mut 1_000_000).expect("enough steps");
        let texts: Vec<&str> =
            groups.into_iter().map(|it| it.map_or("-", |it| &subject[it])).collect();
        assert_eq!(texts, expected);
    }

    #[test]
    fn lookahead_and_lookbehind_work_at_any_position() {
        check("^[0-9]+(?=,|$)", "12,x", &["12"]);
        check("^[0-9]+(?=,|$)", "12x", &[]);
        check("(?i)^(?!public)[a-z]+$", "PUBLIC", &[]);
        check(r"(?<![a-z])\d(?<=[5-9])", "a7 1 8", &["8"]);
        check("^(?:(?!ab).)*", "aaab", &["aa"]);
    }

    #[test]
    fn lookarounds_preserve_capture_group_numbering() {
        check("(a)(?!(x))(?=(b+))(?<last>.)", "abb", &["ab", "a", "-", "bb", "b"]);
    }

    #[test]
    fn matching_is_linear_and_has_a_step_limit() {
        check("^(a|aa(?=a))*(?!a|$)", &"a".repeat(10_000), &[]);
        let regex = LookaroundRegex::new("a(?!a)").expect("a regex");
        assert_eq!(regex.is_match(&[b'a'; 100], &mut 200), Err(StepLimitError));
    }

    #[test]
    fn nested_lookaround_and_backreferences_are_rejected() {
        for pcre in ["a", "(?=a(?!b))", "(?<=(a))b", r"(?=(a))\1", "(?=a)a++", "(?=a)(?>a)", "(?=a"]
        {
            assert!(LookaroundRegex::new(pcre).is_none(), "{pcre}");
        }
    }
}
