//! What patterns can still match after HAProxy's converters `lower` and `upper`.

use regex::Regex;
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{Ast, RepetitionKind, RepetitionRange};

/// The case of a converted text. Both converters change only ASCII letters.
#[derive(Clone, Copy)]
pub(super) enum LetterCase {
    Lower,
    Upper,
    /// The text was decoded afterwards, so an escape can yield any letter.
    Mixed,
}

impl LetterCase {
    pub(super) fn excludes(self, letter: char) -> bool {
        match self {
            Self::Lower => letter.is_ascii_uppercase(),
            Self::Upper => letter.is_ascii_lowercase(),
            Self::Mixed => false,
        }
    }

    /// Returns `true` if a regex that ignores case matches in the original text exactly what it
    /// matched in the converted one. `[A-Z]` does not after `lower`, but `[a-zA-Z]` does.
    pub(super) fn fits_regex(self, pattern: &str) -> bool {
        // This also admits syntax that only Go's parser knows, such as a literal brace.
        !pattern.contains(|letter| self.excludes(letter))
            || pattern.starts_with("(?i)")
            || Parser::new().parse(pattern).is_ok_and(|regex| self.fits(&regex))
    }

    fn fits(self, regex: &Ast) -> bool {
        match regex {
            Ast::Literal(literal) => !self.excludes(literal.c),
            Ast::ClassBracketed(_) => self.fits_class(&regex.to_string()),
            Ast::Group(group) => self.fits(&group.ast),
            Ast::Repetition(repetition) => self.fits(&repetition.ast),
            Ast::Concat(parts) => parts.asts.iter().all(|it| self.fits(it)),
            Ast::Alternation(alternatives) => alternatives.asts.iter().all(|it| self.fits(it)),
            _ => true,
        }
    }

    fn fits_class(self, class: &str) -> bool {
        let (Ok(exact), Ok(caseless)) = (Regex::new(class), Regex::new(&format!("(?i){class}")))
        else {
            return false;
        };
        let letters = ('a'..='z').chain('A'..='Z').filter(|letter| !self.excludes(*letter));
        letters.map(String::from).all(|it| exact.is_match(&it) == caseless.is_match(&it))
    }

    /// Returns a regex without the parts that need an excluded letter, or `None` if it needs one as
    /// a whole. Classes stay as they are, and so does a regex that sets flags.
    pub(super) fn prune_regex(self, pattern: &str) -> Option<String> {
        let has_flags = pattern.replace("(?:", "").contains("(?");
        match Parser::new().parse(pattern) {
            Ok(mut regex) if !has_flags => self.prune(&mut regex).then(|| regex.to_string()),
            _ => Some(pattern.to_owned()),
        }
    }

    /// Returns `false` if nothing is left that could match.
    fn prune(self, regex: &mut Ast) -> bool {
        match regex {
            Ast::Literal(literal) => !self.excludes(literal.c),
            Ast::Group(group) => self.prune(&mut group.ast),
            Ast::Concat(parts) => parts.asts.iter_mut().all(|part| self.prune(part)),
            Ast::Alternation(alternatives) => {
                alternatives.asts.retain_mut(|alternative| self.prune(alternative));
                !alternatives.asts.is_empty()
            }
            Ast::Repetition(repetition) => {
                if self.prune(&mut repetition.ast) {
                    return true;
                }
                let is_optional = allows_none(&repetition.op.kind);
                *regex = Ast::empty(repetition.span);
                is_optional
            }
            _ => true,
        }
    }
}

fn allows_none(kind: &RepetitionKind) -> bool {
    use RepetitionRange::{AtLeast, Bounded, Exactly};
    matches!(
        kind,
        RepetitionKind::ZeroOrOne
            | RepetitionKind::ZeroOrMore
            | RepetitionKind::Range(Exactly(0) | AtLeast(0) | Bounded(0, _))
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use regex::Regex;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn pruned_regex_matches_in_any_case_what_the_original_matches_in_lowercase(
            pattern in r"\^?([abAB.][?*+]?|\([abAB]{1,2}\|[abAB]{0,2}\)[?+]?|\|){1,4}\$?",
            text in "[abAB]{0,4}",
        ) {
            let matches = |pattern: &str, text: &str| Regex::new(pattern).expect(pattern).is_match(text);
            let pruned = LetterCase::Lower.prune_regex(&pattern);
            prop_assert_eq!(
                pruned.is_some_and(|it| matches(&format!("(?i){it}"), &text)),
                matches(&pattern, &text.to_ascii_lowercase())
            );
        }
    }
}
