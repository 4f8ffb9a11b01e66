//! What patterns can still match after HAProxy's converters `lower` and `upper`.

use go_compat::go_regex::GoRegex;
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{Ast, Flag, Flags, RepetitionKind, RepetitionRange};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// The case of a converted text. Both converters change only ASCII letters.
#[derive(Clone, Copy)]
pub(super) enum LetterCase {
    Lower,
    Upper,
    /// The text was decoded afterwards, so an escape can yield any letter.
    Mixed,
}

/// What becomes of a regex behind a converter.
#[derive(Debug)]
pub(super) enum AdaptedRegex {
    Exact(String),
    /// It needs an excluded letter.
    Never,
    Unsupported,
}

impl LetterCase {
    pub(super) fn excludes(self, letter: char) -> bool {
        match self {
            Self::Lower => letter.is_ascii_uppercase(),
            Self::Upper => letter.is_ascii_lowercase(),
            Self::Mixed => false,
        }
    }

    /// Returns a regex that, ignoring case, matches in the original text what `pattern` matches in
    /// the converted one. All other parts keep their spelling, because later steps read it.
    pub(super) fn adapt_regex(self, pattern: &str) -> AdaptedRegex {
        let Ok(mut regex) = Parser::new().parse(pattern) else {
            // Go knows more syntax, such as a literal brace.
            return match pattern.contains(|letter| self.excludes(letter)) {
                true => AdaptedRegex::Unsupported,
                false => AdaptedRegex::Exact(pattern.to_owned()),
            };
        };
        let mut pruning = Pruning { case: self, ignores_case: false, is_supported: true };
        let can_match = matches!(self, Self::Mixed) || pruning.prune(&mut regex);
        match (pruning.is_supported, can_match) {
            (false, _) => AdaptedRegex::Unsupported,
            (true, false) => AdaptedRegex::Never,
            (true, true) => AdaptedRegex::Exact(regex.to_string()),
        }
    }

    fn adapt_class(self, class: &str) -> AdaptedRegex {
        let members = |class: &str| match GoRegex::new(class).ok()?.hir()?.into_kind() {
            HirKind::Class(Class::Unicode(members)) => Some(members),
            HirKind::Literal(only) => Some(class_of(std::str::from_utf8(&only.0).ok()?.chars())),
            _ => None,
        };
        let [exact, caseless] =
            [class, &format!("(?i){class}")].map(|it| members(it).map(|it| self.write_class(it)));
        match exact {
            None => AdaptedRegex::Unsupported,
            Some(None) => AdaptedRegex::Never,
            _ if exact == caseless => AdaptedRegex::Exact(class.to_owned()),
            Some(Some(adapted)) => AdaptedRegex::Exact(adapted),
        }
    }

    /// Lists what a class has, or for one such as `[^/]` what it lacks. Ignoring case then gives each
    /// excluded letter the verdict of the letter that it is converted to.
    fn write_class(self, mut class: ClassUnicode) -> Option<String> {
        let is_negated = class.ranges().last()?.end() == char::MAX;
        if is_negated {
            class.negate();
        }
        let excluded = ('A'..='z').filter(|letter| self.excludes(*letter));
        class.difference(&class_of(excluded.chain(FOLDED_TO_ASCII)));
        let members: String = class.iter().map(write_range).collect();
        match (is_negated, members.is_empty()) {
            (false, true) => None,
            (false, false) => Some(format!("[{members}]")),
            (true, true) => Some("(?s:.)".to_owned()),
            (true, false) => Some(format!("[^{members}]")),
        }
    }
}

/// Removes the parts of a regex that need an excluded letter.
struct Pruning {
    case: LetterCase,
    /// Whether the flag `i` applies to the next part.
    ignores_case: bool,
    is_supported: bool,
}

impl Pruning {
    /// Returns `false` if nothing is left that could match.
    fn prune(&mut self, regex: &mut Ast) -> bool {
        match regex {
            Ast::Flags(setting) => {
                self.apply(&setting.flags);
                true
            }
            Ast::Literal(literal) => self.ignores_case || !self.case.excludes(literal.c),
            Ast::ClassBracketed(_) | Ast::ClassUnicode(_) if !self.ignores_case => {
                self.prune_class(regex)
            }
            Ast::Group(group) => {
                let ignores_case_outside = self.ignores_case;
                group.flags().into_iter().for_each(|flags| self.apply(flags));
                let can_match = self.prune(&mut group.ast);
                self.ignores_case = ignores_case_outside;
                can_match
            }
            Ast::Concat(parts) => {
                // Each part is read, because its flags also apply to later alternatives.
                let count = parts.asts.len();
                parts.asts.retain_mut(|part| self.prune(part));
                parts.asts.len() == count
            }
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

    fn prune_class(&mut self, class: &mut Ast) -> bool {
        let adapted = match self.case.adapt_class(&class.to_string()) {
            AdaptedRegex::Never => return false,
            AdaptedRegex::Exact(adapted) => Parser::new().parse(&adapted).ok(),
            AdaptedRegex::Unsupported => None,
        };
        match adapted {
            Some(adapted) => *class = adapted,
            None => self.is_supported = false,
        }
        true
    }

    fn apply(&mut self, flags: &Flags) {
        match flags.flag_state(Flag::CaseInsensitive) {
            Some(true) => self.ignores_case = true,
            // The result must ignore case throughout.
            Some(false) => self.is_supported = false,
            None => {}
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

fn class_of(members: impl Iterator<Item = char>) -> ClassUnicode {
    ClassUnicode::new(members.map(|member| ClassUnicodeRange::new(member, member)))
}

/// The long s and the Kelvin sign, which Go takes for `s` and `k` when it ignores case.
const FOLDED_TO_ASCII: [char; 2] = ['\u{17f}', '\u{212a}'];

fn write_range(range: &ClassUnicodeRange) -> String {
    let write = |member: char| match member.is_control() {
        true => format!(r"\x{:02x}", u32::from(member)),
        false => regex::escape(&member.to_string()),
    };
    let members = range.start()..=range.end();
    // `encoded_patterns` must see a `%`.
    if range.len() < 3 || (members.contains(&'%') && range.end().is_ascii()) {
        return members.map(write).collect();
    }
    format!("{}-{}", write(range.start()), write(range.end()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn pattern() -> impl Strategy<Value = String> {
        let atoms = r"a k A K . - \b \B ^ $ \w \S \x41 (?i:K) (?:a(?i)K) (?s:.) [a-k] [A-K1] [^k]
            [^A-Z] [^a-zA] [[:upper:]] [^[:lower:]] [#-A] [^\WA-Z] [-A\]] \p{Lu}";
        let atom = select(Vec::from_iter(atoms.split_whitespace())).prop_map(str::to_owned);
        let regex = atom.prop_recursive(3, 12, 3, |inner| {
            let quantifier = select(["?", "*", "+", "{2}", "{2,}", "{0,2}"].as_slice());
            prop_oneof![
                prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| parts.concat()),
                (inner.clone(), inner.clone()).prop_map(|(one, other)| format!("({one}|{other})")),
                (inner, quantifier).prop_map(|(it, quantifier)| format!("(?:{it}){quantifier}")),
            ]
        });
        let start = select(["", "^", "^(?i)", "(?m)^"].as_slice());
        (start, regex, r"\$?").prop_map(|(start, regex, end)| format!("{start}{regex}{end}"))
    }

    #[test]
    fn regex_that_needs_no_change_keeps_its_spelling() {
        for pattern in ["^java$|^jakarta$", "^/(?:wp-admin|x)/[ -~]+", r"[[:print:]]\d[^/]", "a{b"]
        {
            let adapted = LetterCase::Lower.adapt_regex(pattern);
            assert!(matches!(&adapted, AdaptedRegex::Exact(it) if it == pattern), "{adapted:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn adapted_regex_matches_in_any_case_what_the_original_matches_after_the_converter(
            pattern in pattern(),
            texts in prop::collection::vec("[akAK1.%-]{0,4}", 40),
        ) {
            let compile = |pattern: &str| GoRegex::new(pattern).expect(pattern);
            let original = compile(&pattern);
            let adapt = |case: LetterCase| match case.adapt_regex(&pattern) {
                AdaptedRegex::Exact(adapted) => Some(compile(&format!("(?i){adapted}"))),
                AdaptedRegex::Never => None,
                AdaptedRegex::Unsupported => panic!("{pattern} is not supported"),
            };
            let (lower, upper) = (adapt(LetterCase::Lower), adapt(LetterCase::Upper));
            for text in &texts {
                for (adapted, converted) in
                    [(&lower, text.to_ascii_lowercase()), (&upper, text.to_ascii_uppercase())]
                {
                    let matches = adapted.as_ref().is_some_and(|it| it.is_match(text));
                    prop_assert_eq!(matches, original.is_match(&converted), "{:?} {}", adapted, text);
                }
            }
        }
    }
}
