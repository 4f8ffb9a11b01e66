//! Writes PCRE tokens in the syntax of another engine.

use std::fmt::Write;

use super::tokenizer::{Token, tokenize};

/// The syntax of a regex engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// `regex::bytes` without Unicode. Possessive quantifiers become greedy.
    Linear,
    /// `fancy_regex` in its ASCII bytes mode.
    Backtracking,
    /// Go's `regexp`, for ASCII subjects.
    Go,
}

/// A regex in a [`Dialect`].
#[derive(Default)]
pub struct TranslatedRegex {
    pub text: String,
    /// The offsets in `text` at which a quantifier ends that is possessive only in PCRE.
    pub possessive_offsets: Vec<usize>,
}

impl TranslatedRegex {
    /// Translates a regex to [`Dialect::Linear`].
    pub fn new(pcre: &str) -> Self {
        Self::from_tokens(&tokenize(pcre), Dialect::Linear)
    }

    pub fn from_tokens(tokens: &[Token<'_>], dialect: Dialect) -> Self {
        let Self { mut text, mut possessive_offsets } = Self::default();
        let mut is_in_class = false;
        for (at, token) in tokens.iter().enumerate() {
            match *token {
                // A digit must not extend a backreference.
                Token::Literal(digit @ b'0'..=b'9')
                    if matches!(tokens[..at], [.., Token::Escape(_)]) =>
                {
                    write_hex(&mut text, digit);
                }
                Token::Literal(b'-')
                    if dialect == Dialect::Go && tokens.get(at + 1) == Some(&Token::ClassEnd) =>
                {
                    text.push('-');
                }
                Token::Literal(byte) => write_literal(&mut text, byte, is_in_class),
                Token::Escape(escape) => write_escape(&mut text, escape, is_in_class, dialect),
                Token::ClassStart(start) => {
                    is_in_class = true;
                    text += start;
                }
                Token::ClassEnd => {
                    is_in_class = false;
                    text.push(']');
                }
                // The other spelling of recursion, which no engine mistakes for a flag.
                Token::GroupStart("(?R") => text += "(?0",
                Token::GroupStart(start) if start.ends_with('>') => {
                    text += &start.replace("(?<", "(?P<");
                }
                Token::GroupEnd => text.push(')'),
                Token::Possessive if dialect == Dialect::Linear => {
                    possessive_offsets.push(text.len())
                }
                Token::Possessive => text.push('+'),
                Token::GroupStart(it) | Token::Quantifier(it) | Token::Operator(it) => text += it,
            }
        }
        Self { text, possessive_offsets }
    }
}

fn write_escape(out: &mut String, escape: &str, is_in_class: bool, dialect: Dialect) {
    let ranges: &[(u8, u8)] = match (escape, is_in_class, dialect) {
        (r"\h", ..) => &[(0x09, 0x09), (0x20, 0x20), (0xa0, 0xa0)],
        (r"\H", ..) => &[(0, 0x08), (0x0a, 0x1f), (0x21, 0x9f), (0xa1, 0xff)],
        (r"\v", ..) => &[(0x0a, 0x0d), (0x85, 0x85)],
        (r"\V", ..) => &[(0, 0x09), (0x0e, 0x84), (0x86, 0xff)],
        (r"\N", ..) => &[(0, 0x09), (0x0b, 0xff)],
        (r"\R", _, Dialect::Linear) => return out.push_str(r"(?:\r\n|[\n-\r\x85])"),
        (r"\Z", false, Dialect::Linear) => return out.push_str(r"(?:\n??\z)"),
        (r"\Z", false, Dialect::Backtracking) => return out.push_str(r"(?=\n?\z)"),
        _ => return out.push_str(escape),
    };
    out.extend((!is_in_class).then_some('['));
    for (first, last) in ranges {
        write_hex(out, *first);
        out.push('-');
        write_hex(out, *last);
    }
    out.extend((!is_in_class).then_some(']'));
}

fn write_literal(out: &mut String, byte: u8, is_in_class: bool) {
    if !byte.is_ascii_graphic() {
        return write_hex(out, byte);
    }
    let special = if is_in_class { r"\[]^#&~-" } else { r"\[]^#&~.$|(){}*+?" };
    out.extend(special.contains(char::from(byte)).then_some('\\'));
    out.push(char::from(byte));
}

fn write_hex(out: &mut String, byte: u8) {
    let _ = write!(out, r"\x{byte:02x}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(dialect: Dialect, pcre: &str, expected: &str) {
        assert_eq!(TranslatedRegex::from_tokens(&tokenize(pcre), dialect).text, expected);
    }

    #[test]
    fn pcre_anchors_and_possessive_quantifiers_are_translated_per_target_engine() {
        check(Dialect::Linear, r"\xe9+(?#c)+\Z", r"\xe9+(?:\n??\z)");
        check(Dialect::Backtracking, r"\xe9++\1\Q0", r"\xe9++\1\x30");
        check(Dialect::Go, r"(?<a>[a-z.-]+)\/\\/", r"(?P<a>[a-z.-]+)/\\/");
    }

    #[test]
    fn dash_in_character_class_is_literal_unless_it_forms_a_range() {
        check(Dialect::Linear, r"[\Qa-c\E-e-g][\w-.][\E]-]", r"[a\-c-e\-g][\w\-.][\]\-]");
    }

    #[test]
    fn x_flag_is_scoped_to_its_group_and_keeps_spaces_in_character_classes() {
        check(
            Dialect::Linear,
            "((?x) a[ ]#[\n) (?x: b(?-x) )",
            r"((?x)a[\x20])\x20(?x:b(?-x)\x20)",
        );
    }

    #[test]
    fn random_patterns_translate_to_ascii_and_escaped_literals_round_trip() {
        let pieces: Vec<&str> =
            r"\ [ ] ^ - { } 1 , x c Q E é ( (? ? # ) + : 0 b w k p P <".split(' ').collect();
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let text: String = (0..8).map(|_| pieces[random.usize(..pieces.len())]).collect();
            assert!(TranslatedRegex::new(&text).text.is_ascii(), "{text}");
            let literals: Vec<_> = text.bytes().map(Token::Literal).collect();
            let quoted = TranslatedRegex::from_tokens(&literals, Dialect::Linear).text;
            assert_eq!(tokenize(&quoted), literals);
        }
    }
}
