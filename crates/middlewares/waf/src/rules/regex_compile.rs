//! Compiles regexes. Matching takes linear time, so backreferences are rejected.

use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::{ast, hir::Hir};
use util::pcre::{LookaroundRegex, TranslatedRegex};

use crate::scan::Prefilter;

/// Compiles a regex. It matches bytes, and `$` matches only at the very end, as the Core Rule Set
/// expects.
pub(crate) fn compile_regex(text: &str) -> Result<Regex, String> {
    if has_macro(text) {
        return Err(MACROS_UNSUPPORTED_MESSAGE.into());
    }
    RegexBuilder::new(&TranslatedRegex::new(text).text)
        .unicode(false)
        .dot_matches_new_line(true)
        .size_limit(COMPILED_REGEX_BYTES_MAX)
        .dfa_size_limit(CACHE_BYTES_MAX)
        .build()
        .map_err(|error| {
            let error = error.to_string();
            let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            unsupported_syntax_error(text)
                .map_or_else(|| format!("invalid regex: {reason}"), String::from)
        })
}

/// Compiles a regex that has look-around, with the same flags as [`compile_regex`].
pub(super) fn compile_lookaround(text: &str) -> Option<LookaroundRegex> {
    let is_candidate = ["(?=", "(?!", "(?<"].iter().any(|start| text.contains(start));
    (is_candidate && !has_macro(text)).then(|| LookaroundRegex::new(&format!("(?s){text}")))?
}

/// Returns the error for a regex that needs PCRE or macros.
pub(super) fn unsupported_syntax_error(text: &str) -> Option<&'static str> {
    if has_macro(text) {
        return Some(MACROS_UNSUPPORTED_MESSAGE);
    }
    let error = ast::parse::Parser::new().parse(&TranslatedRegex::new(text).text).err()?;
    match error.kind() {
        ast::ErrorKind::UnsupportedLookAround => {
            Some("this use of look-around is not implemented; use a chained rule")
        }
        ast::ErrorKind::UnsupportedBackreference => Some("backreferences are not implemented"),
        ast::ErrorKind::FlagUnrecognized => Some("a group or flag of the regex is not implemented"),
        ast::ErrorKind::EscapeUnrecognized => Some("an escape in the regex is not implemented"),
        _ => None,
    }
}

fn has_macro(text: &str) -> bool {
    text.split("%{").skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_alphabetic()))
}

/// Extracts the prefilter of a regex.
pub(super) fn extract_prefilter(text: &str) -> Prefilter {
    parse(&TranslatedRegex::new(text).text).map(|it| Prefilter::from_hir(&it)).unwrap_or_default()
}

/// Parses a translated regex.
pub(super) fn parse(text: &str) -> Option<Hir> {
    let mut parser = regex_syntax::ParserBuilder::new();
    parser.utf8(false).unicode(false).dot_matches_new_line(true).build().parse(text).ok()
}

const MACROS_UNSUPPORTED_MESSAGE: &str = "macros in a regex are not implemented";
/// The largest regex of the Core Rule Set takes 4 MiB.
const COMPILED_REGEX_BYTES_MAX: usize = 16 << 20;
/// DFA cache size. Each regex has one cache per worker that has run it.
const CACHE_BYTES_MAX: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, matching: &[u8], other: &[u8]) {
        let pattern = compile_regex(text).expect("a pattern");
        assert_eq!((pattern.is_match(matching), pattern.is_match(other)), (true, false), "{text}");
    }

    #[test]
    fn regexes_match_bytes_not_characters() {
        check(r"^\x{e2}[\x80-\x{0bf}]$", b"\xe2\xa0", b"\xe2");
        check("^[é]{2}é+$", b"\xa9\xc3\xc3\xa9\xa9", "ééé".as_bytes());
        check("^a.$", b"a\n", b"ab\n");
    }

    #[test]
    fn regex_braces_brackets_and_dashes_without_special_meaning_in_pcre_are_literal() {
        check(r"^\\x\{e2$", b"\\x{e2", b"\xe2");
        check(r"^\<a\>$", b"<a>", b"a");
        check(r"^\${jndi:{{a{2}}}$", b"${jndi:{{aa}}", b"${jndi:{{a}}");
        check("^[a&&b][a~~b][+--][--9]$", b"&~,.", b"&~..");
        check("^[[a]b][]a][[:digit:]]$", b"[b]]1", b"[b]]a");
        check(r"^[\w-.][+-\d][a-c-e][a-]$", b"----", b"--d-");
        check(r"^\Qa.*\E+(?#comment)b(?-i)c$", b"a.**bc", b"aXbc");
    }

    #[test]
    fn escapes_have_their_pcre_meaning() {
        check(r"^\0\012\101\x9\cA\e[\b]$", b"\0\nA\t\x01\x1b\x08", b"0");
        check(r"^\h[\v]\R\N\Z", b"\xa0\r\r\na\n", b"\xa0\r\r\na\n\n");
    }

    #[test]
    fn possessive_plus_is_not_parsed_as_one_or_more_quantifier() {
        check("^a?+b{2}+c++$", b"abbcc", b"aabbc");
        check("^b{2}+$", b"bb", b"bbbb");
    }

    #[test]
    fn syntax_that_needs_backtracking_is_rejected() {
        for text in
            ["%{tx.a}", "a(?!b)", "(?<=a)b", r"(a)\1", "(?>a)", "a(?R)b", r"a\Kb", "a\\", "[a"]
        {
            assert!(compile_regex(text).is_err(), "{text}");
        }
    }
}
