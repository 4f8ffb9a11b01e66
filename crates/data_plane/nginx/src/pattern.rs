//! PCRE regexes on bytes. Most run in linear time. Only lookaround, backreferences and possessive
//! quantifiers use a backtracking engine, which has a step limit. Beyond it, lookaround falls back
//! to an engine that is slower for short subjects, but linear.

use fancy_regex::BytesMode;
pub(crate) use util::pcre::StepLimitError;
use util::pcre::{Dialect, LookaroundRegex, Token, TranslatedRegex, tokenize};

/// A compiled regex.
pub(crate) struct Pattern {
    engine: Engine,
    /// The numbers of the named groups, and the variables that they set.
    pub(crate) group_variables: Vec<(usize, usize)>,
}

enum Engine {
    Linear(regex::bytes::Regex),
    Backtracking(Box<fancy_regex::Regex>, Option<Box<LookaroundRegex>>),
}

/// The start and end of each group.
pub(crate) type Groups = Vec<(usize, usize)>;

impl Pattern {
    /// Returns `None` if the regex is invalid or has unsupported syntax.
    pub(crate) fn new(text: &str) -> Option<Self> {
        let tokens = Some(tokenize(text)).filter(|it| it.iter().all(is_supported))?;
        let linear = TranslatedRegex::from_tokens(&tokens, Dialect::Linear);
        let engine = match regex::bytes::RegexBuilder::new(&linear.text).unicode(false).build() {
            Ok(regex) if linear.possessive_offsets.is_empty() => Engine::Linear(regex),
            _ => {
                let mut translated = TranslatedRegex::from_tokens(&tokens, Dialect::Backtracking);
                if is_implicitly_anchored(&tokens) {
                    translated.text.insert_str(0, "(?m:^)");
                }
                let mut builder = fancy_regex::RegexBuilder::new(&translated.text);
                builder.bytes_mode(BytesMode::Ascii);
                let regex = builder.backtrack_limit(STEPS_MAX).build().ok()?;
                Engine::Backtracking(Box::new(regex), LookaroundRegex::new(text).map(Box::new))
            }
        };
        Some(Self { engine, group_variables: Vec::new() })
    }

    /// Returns the name of each group, starting with the whole match.
    pub(crate) fn group_names(&self) -> Vec<Option<&str>> {
        match &self.engine {
            Engine::Linear(regex) => regex.capture_names().collect(),
            Engine::Backtracking(regex, _) => regex.capture_names().collect(),
        }
    }

    pub(crate) fn is_match(&self, subject: &[u8]) -> Result<bool, StepLimitError> {
        match &self.engine {
            Engine::Linear(regex) => Ok(regex.is_match(subject)),
            Engine::Backtracking(regex, fallback) => {
                regex.is_match(check_subject_length(subject)?).or_else(|_| {
                    let mut steps = LINEAR_STEPS_MAX;
                    fallback.as_ref().ok_or(StepLimitError)?.is_match(subject, &mut steps)
                })
            }
        }
    }

    /// Returns the groups of a subject that matches. This costs several times as much as
    /// [`Self::is_match`].
    pub(crate) fn groups(&self, subject: &[u8]) -> Option<Groups> {
        match &self.engine {
            Engine::Linear(regex) => {
                let span = |group: regex::bytes::Match<'_>| (group.start(), group.end());
                Some(regex.captures(subject)?.iter().map(|it| it.map_or((0, 0), span)).collect())
            }
            Engine::Backtracking(regex, fallback) => {
                let span = |it: fancy_regex::MatchBytes<'_>| (it.start(), it.end());
                if let Ok(found) = regex.captures(check_subject_length(subject).ok()?) {
                    return Some(found?.iter().map(|it| it.map_or((0, 0), span)).collect());
                }
                // Groups in a lookahead need another pass.
                let found = fallback
                    .as_ref()?
                    .groups(subject, &mut (4 * LINEAR_STEPS_MAX))
                    .ok()
                    .filter(|it| !it.is_empty())?;
                Some(
                    found
                        .into_iter()
                        .map(|it| it.map_or((0, 0), |it| (it.start, it.end)))
                        .collect(),
                )
            }
        }
    }
}

/// Returns `true` if the regex starts with `.*` or `.+`, so that the first match starts a line. Like
/// PCRE, the engine need not try other positions.
fn is_implicitly_anchored(tokens: &[Token<'_>]) -> bool {
    let flag = [Token::GroupStart("(?i"), Token::GroupEnd];
    let rest = if tokens.starts_with(&flag) { &tokens[flag.len()..] } else { tokens };
    matches!(rest, [Token::Operator("."), Token::Quantifier("*" | "+"), ..])
}

fn check_subject_length(subject: &[u8]) -> Result<&[u8], StepLimitError> {
    (subject.len() <= SUBJECT_BYTES_MAX).then_some(subject).ok_or(StepLimitError)
}

/// Returns `false` for syntax that an engine may accept with another meaning than PCRE's.
fn is_supported(token: &Token<'_>) -> bool {
    match token {
        Token::Escape(text) => {
            text[1..].starts_with(|it| "dDhHsSvVwWNbBAzZk123456789".contains(it))
        }
        Token::GroupStart(text) => {
            text.contains(['<', '=', '!', '>']) || text.chars().all(|it| "(?imsxU-:".contains(it))
        }
        // Releases of PCRE disagree on `{,2}`.
        Token::Quantifier(text) => !text[1..].starts_with([',', ' ']),
        _ => true,
    }
}

const STEPS_MAX: usize = 100_000;
const LINEAR_STEPS_MAX: u64 = 2_000_000;
/// One step may scan the subject. This is nginx's limit for a request line or a header.
const SUBJECT_BYTES_MAX: usize = 8192;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(pattern: &str, subject: &str, expected: Result<bool, StepLimitError>) {
        let found = Pattern::new(pattern).expect(pattern).is_match(subject.as_bytes());
        assert_eq!(found, expected, "{pattern} on {subject}");
    }

    #[test]
    fn escapes_classes_quantifiers_and_lookahead_match_as_in_pcre() {
        check(r"\<script\>", "<script>", Ok(true));
        check(r"\<script\>", "script", Ok(false));
        check(r"^[][a&&b]+{x}$", "][&{x}", Ok(true));
        check(r"^\Qa.(\E+[\w-.]+$", "a.((b-.", Ok(true));
        check(r"^\Qa.", "ab", Ok(false));
        check(r"^a++a", "aaa", Ok(false));
        check(r"^..$", "é", Ok(true));
        check(r"^(?!\w)é\.{2}[\.\-\]]$", "é..-", Ok(true));
        check(r"(?i)/\.(?!well-known)", "/.Well-Known", Ok(false));
        check(r"(?i)/\.(?!well-known)", "/.well-known/.git", Ok(true));
    }

    #[test]
    fn regex_escapes_classes_and_flags_match_as_in_pcre_with_or_without_lookahead() {
        for prefix in ["^", "^(?!!)"] {
            check(&format!(r"{prefix}\h[\H]\x{{41}}\101\Z"), "\taAA\n", Ok(true));
            check(&format!(r"{prefix}a\Z"), "a\n\n", Ok(false));
            check(&format!(r"{prefix}(?m)a\Z"), "a\nb", Ok(false));
            check(&format!(r"{prefix}(?x) a [ #] [a&&b] [+--] # ["), "a &,", Ok(true));
            check(&format!(r"{prefix}a{{1,2}}+a"), "aa", Ok(false));
            check(&format!("{prefix}((?i)a)b"), "AB", Ok(false));
            check(&format!(r"{prefix}(?i)[^\x7f-\xff]é[é]"), "kéé", Ok(true));
        }
    }

    #[test]
    fn unsupported_pcre_syntax_is_rejected() {
        for text in [r"a\Kb", r"\R", r"\pL", "a(?R)?", "(a)(?1)", "(?iu)a", "(?~a)", "a{,2}", "\\"]
        {
            assert!(Pattern::new(text).is_none(), "{text}");
        }
    }

    #[test]
    fn catastrophic_backtracking_returns_step_limit_error() {
        check(r"^(a|aa(?=a))*(?!a)b\1", &"a".repeat(100), Err(StepLimitError));
    }

    #[test]
    fn leading_wildcard_on_long_url_does_not_hit_step_limit() {
        let long = format!("/public?{}", "tag=news&".repeat(800));
        for start in [".*", "(.+)", "x|[^#]*"] {
            let pattern = format!(r"{start}/(?!public).*\.php");
            check(&pattern, &format!("{long}.php"), Ok(false));
            check(&pattern, &format!("{long}\n./a.php"), Ok(true));
        }
        check(r"(?i).*/(\w+)/\1/", &long, Ok(false));
        check(r"(?i).*/(\w+)/\1/", "a\nb/c/C/", Ok(true));
        check(r".*x|(a)\1", "baa", Ok(true));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn linear_lookaround_engine_captures_same_groups_as_backtracking_engine(
            text in r"([ab.][*+?]?|\(a\|b\)|\(\?[=!][ab.]\+?[ab$]\)|\(\?<[=!][ab]\)){1,5}",
            subject in "[ab/]{0,6}",
        ) {
            if let (Some(pattern), Some(linear)) = (Pattern::new(&text), LookaroundRegex::new(&text)) {
                let groups = linear.groups(subject.as_bytes(), &mut 10_000).expect("enough steps");
                let groups: Groups = groups.into_iter().flatten().map(|it| (it.start, it.end)).collect();
                prop_assert_eq!(pattern.groups(subject.as_bytes()).unwrap_or_default(), groups);
            }
        }

        #[test]
        fn plain_and_backtracking_regex_engines_match_same_inputs(
            text in r"([ab/é.*+?|$]|\\[.w/]|\[\^?[ab/.]{1,2}\]|\(a\|b?\)|\{2\}){1,5}",
            subject in "[ab/.é]{0,5}",
        ) {
            if let (Some(plain), Some(fancy)) =
                (Pattern::new(&text), Pattern::new(&format!("(?!x)(?:{text})(?!x)")))
                // PCRE rejects a count that follows another quantifier.
                && !["*{", "+{", "?{", "}{"].iter().any(|it| text.contains(it))
            {
                let subject = subject.as_bytes();
                prop_assert_eq!(plain.is_match(subject), fancy.is_match(subject));
            }
        }
    }
}
