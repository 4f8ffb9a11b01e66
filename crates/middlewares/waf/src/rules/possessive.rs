//! Checks that possessive quantifiers can be compiled as greedy ones.
//!
//! Rules use them to save backtracking, which the `regex` crate never does. They change the result
//! only where the same byte could continue the repetition or what follows it.

use regex_syntax::hir::{Hir, HirKind, Look};
use util::pcre::TranslatedRegex;

use crate::{rules::regex_compile::parse, scan::ByteSet};

/// Returns `true` if the compiled regex may match values that PCRE does not match.
pub(super) fn may_overmatch_pcre(pcre: &str) -> bool {
    let TranslatedRegex { mut text, possessive_offsets } = TranslatedRegex::new(pcre);
    for end in possessive_offsets.iter().rev() {
        text.insert_str(*end, &format!("(?P<{MARKER_GROUP_PREFIX}{end}>)"));
    }
    !possessive_offsets.is_empty()
        && parse(&text).is_some_and(|it| is_ambiguous(&it, ByteSet::default(), false))
}

/// Returns `true` if, within a possessive repetition, the next byte does not decide every choice.
/// `next` has the bytes that may follow the subexpression.
fn is_ambiguous(hir: &Hir, mut next: ByteSet, is_possessive: bool) -> bool {
    match hir.kind() {
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) => false,
        HirKind::Capture(group) => is_ambiguous(&group.sub, next, is_possessive),
        HirKind::Repetition(it) => {
            let own = first_bytes(&it.sub, next);
            let is_open = it.max != Some(it.min) && (!it.greedy || own.intersects(&next));
            let next = if it.max == Some(1) { next } else { next.union(own) };
            is_possessive && is_open || is_ambiguous(&it.sub, next, is_possessive)
        }
        HirKind::Concat(parts) => (0..parts.len()).rev().any(|at| {
            let is_marked = parts.get(at + 1).is_some_and(is_marker);
            let found = is_ambiguous(&parts[at], next, is_possessive || is_marked);
            next = first_bytes(&parts[at], next);
            found
        }),
        HirKind::Alternation(branches) => {
            let mut seen = ByteSet::default();
            branches.iter().any(|branch| {
                let own = first_bytes(branch, ByteSet::ALL);
                let is_open = own.intersects(&seen);
                seen = seen.union(own);
                is_possessive && is_open || is_ambiguous(branch, next, is_possessive)
            })
        }
    }
}

/// Returns the bytes with which a subexpression can begin, if one of `next` follows it.
fn first_bytes(hir: &Hir, next: ByteSet) -> ByteSet {
    match hir.kind() {
        HirKind::Empty => next,
        HirKind::Literal(literal) => ByteSet::from_bytes(&literal.0[..1]),
        HirKind::Class(class) => ByteSet::from_class(class).unwrap_or(ByteSet::ALL),
        HirKind::Look(Look::End) => ByteSet::default(),
        HirKind::Look(Look::EndLF) => ByteSet::from_bytes(b"\n"),
        HirKind::Look(_) => ByteSet::ALL,
        HirKind::Capture(group) => first_bytes(&group.sub, next),
        HirKind::Repetition(it) if it.min == 0 => first_bytes(&it.sub, next).union(next),
        HirKind::Repetition(it) => first_bytes(&it.sub, next),
        HirKind::Concat(parts) => parts.iter().rfold(next, |next, part| first_bytes(part, next)),
        HirKind::Alternation(branches) => {
            branches.iter().fold(ByteSet::default(), |all, it| all.union(first_bytes(it, next)))
        }
    }
}

fn is_marker(hir: &Hir) -> bool {
    let HirKind::Capture(group) = hir.kind() else { return false };
    group.name.as_deref().is_some_and(|name| name.starts_with(MARKER_GROUP_PREFIX))
}

/// The name prefix of the empty groups that mark the quantifiers in the syntax tree.
const MARKER_GROUP_PREFIX: &str = "possessive_";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn possessive_quantifier_is_flagged_only_if_it_overlaps_next_token() {
        for same in
            ["a+a", r"^\d++$", r#""[^"]*+""#, "(?:ab|cd)?+e", "a++", r"\s*+(?:x|y)", "[++]a"]
        {
            assert!(!may_overmatch_pcre(same), "{same}");
        }
        for other in ["a++a", r"\w*+\d", "(?:a|ab)++c", "a?+b?a", "(?:a++b?)+a", ".{1,3}+x"] {
            assert!(may_overmatch_pcre(other), "{other}");
        }
    }
}
