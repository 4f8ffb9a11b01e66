//! What patterns can still match after HAProxy's converters `lower` and `upper`.

use go_compat::go_regex::GoRegex;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Look, Repetition};

use crate::condition::escape_regex;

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

    /// Returns a regex that, ignoring case, matches in the original text what `pattern` matches in
    /// the converted one. Returns `None` if that is nothing. An invalid regex stays as it is.
    pub(super) fn adapt_regex(self, pattern: &str) -> Option<String> {
        let parse = |pattern: &str| GoRegex::new(pattern).ok()?.hir();
        let (Self::Lower | Self::Upper, Some(exact), Some(caseless)) =
            (self, parse(pattern), parse(&format!("(?i){pattern}")))
        else {
            return Some(pattern.to_owned());
        };
        let adapted = self.write(&exact)?;
        let may_clear_flags = pattern.contains("(?") && pattern.contains('-');
        let fits_as_written = !may_clear_flags && self.write(&caseless).as_ref() == Some(&adapted);
        Some(if fits_as_written { pattern.to_owned() } else { adapted })
    }

    /// Writes a regex in Go's syntax, without the excluded letters. Returns `None` if it needs one.
    fn write(self, regex: &Hir) -> Option<String> {
        match regex.kind() {
            HirKind::Empty => Some(String::new()),
            HirKind::Literal(literal) => (String::from_utf8_lossy(&literal.0).chars())
                .map(|it| (!self.excludes(it)).then(|| write_character(it)))
                .collect(),
            HirKind::Class(Class::Unicode(class)) => self.write_class(class),
            HirKind::Class(Class::Bytes(class)) => self.write_class(&class.to_unicode_class()?),
            HirKind::Look(look) => Some(write_assertion(*look).to_owned()),
            HirKind::Capture(group) => Some(format!("({})", self.write(&group.sub)?)),
            HirKind::Repetition(repetition) => self.write_repetition(repetition),
            HirKind::Concat(parts) => (parts.iter())
                .map(|part| match part.kind() {
                    HirKind::Alternation(_) => Some(format!("(?:{})", self.write(part)?)),
                    _ => self.write(part),
                })
                .collect(),
            HirKind::Alternation(alternatives) => {
                let possible = Vec::from_iter(alternatives.iter().filter_map(|it| self.write(it)));
                (!possible.is_empty()).then(|| possible.join("|"))
            }
        }
    }

    fn write_repetition(self, Repetition { min, max, sub, .. }: &Repetition) -> Option<String> {
        let Some(repeated) = self.write(sub) else { return (*min == 0).then(String::new) };
        let quantifier = match (min, max) {
            (0, Some(1)) => "?".to_owned(),
            (0, None) => "*".to_owned(),
            (1, None) => "+".to_owned(),
            (min, None) => format!("{{{min},}}"),
            (min, Some(max)) => format!("{{{min},{max}}}"),
        };
        let is_atom = matches!(sub.kind(), HirKind::Class(_) | HirKind::Capture(_))
            || repeated.chars().count() == 1;
        Some(if is_atom { repeated + &quantifier } else { format!("(?:{repeated}){quantifier}") })
    }

    /// Lists what a class has, or for one such as `[^/]` what it lacks. Ignoring case then gives each
    /// excluded letter the verdict of the letter that it is converted to.
    fn write_class(self, class: &ClassUnicode) -> Option<String> {
        let is_negated = class.ranges().last()?.end() == char::MAX;
        let mut listed = class.clone();
        if is_negated {
            listed.negate();
        }
        let excluded = ('A'..='z').filter(|it| self.excludes(*it)).chain(FOLDED_TO_ASCII);
        listed.difference(&ClassUnicode::new(excluded.map(|it| ClassUnicodeRange::new(it, it))));
        let members: String = listed.iter().map(write_range).collect();
        match (is_negated, listed.ranges()) {
            (false, []) => None,
            (false, [only]) if only.len() == 1 => Some(write_character(only.start())),
            (false, _) => Some(format!("[{members}]")),
            (true, []) => Some("(?s:.)".to_owned()),
            (true, [only]) if *only == ClassUnicodeRange::new('\n', '\n') => Some(".".to_owned()),
            (true, _) => Some(format!("[^{members}]")),
        }
    }
}

/// The long s and the Kelvin sign, which Go takes for `s` and `k` when it ignores case.
const FOLDED_TO_ASCII: [char; 2] = ['\u{17f}', '\u{212a}'];

fn write_range(range: &ClassUnicodeRange) -> String {
    let write = |member| if member == '-' { r"\-".to_owned() } else { write_character(member) };
    let members = range.start()..=range.end();
    // `encoded_patterns` must see a `%`.
    if range.len() < 3 || (members.contains(&'%') && range.end().is_ascii()) {
        return members.map(write).collect();
    }
    format!("{}-{}", write(range.start()), write(range.end()))
}

fn write_character(character: char) -> String {
    match character.is_control() {
        true => format!(r"\x{:02x}", u32::from(character)),
        false => escape_regex(&character.to_string()),
    }
}

fn write_assertion(look: Look) -> &'static str {
    match look {
        Look::Start => "^",
        Look::End => "$",
        Look::StartLF => "(?m:^)",
        Look::EndLF => "(?m:$)",
        Look::WordAscii => r"\b",
        // Go has no other assertion.
        _ => r"\B",
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn pattern() -> impl Strategy<Value = String> {
        let atoms = r"a k A K . - \b \B ^ $ \w \S \x41 \QA.\E (?i:K) (?-i:a) (?s:.) [a-k] [A-K1] [^k]
            [^A-Z] [^a-zA] [[:upper:]] [^[:lower:]] [#-/] [-1\]] \p{Lu}";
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

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn adapted_regex_matches_in_any_case_what_the_original_matches_after_the_converter(
            pattern in pattern(),
            texts in prop::collection::vec("[akAK1.%-]{0,4}", 40),
        ) {
            let compile = |pattern: &str| GoRegex::new(pattern).expect(pattern);
            let original = compile(&pattern);
            let [lower, upper] = [LetterCase::Lower, LetterCase::Upper]
                .map(|case| case.adapt_regex(&pattern).map(|it| compile(&format!("(?i){it}"))));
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
