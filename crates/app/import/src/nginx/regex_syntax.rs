//! Converts the wildcards and PCRE regexes of hostnames to Go's syntax.

use util::pcre::{Dialect, Token, TranslatedRegex, tokenize};

use crate::condition::escape_regex;

/// Returns an equivalent regex in Go's syntax, or `None` if there is none.
pub(super) fn to_go_regex(pattern: &str) -> Option<String> {
    to_go_syntax(&tokenize(pattern))
}

fn to_go_syntax(tokens: &[Token<'_>]) -> Option<String> {
    // A hostname has no line feed, so all end anchors are alike.
    let unify = |token| match token {
        Token::Escape(r"\z" | r"\Z") => END_ANCHOR,
        other => other,
    };
    let tokens: Vec<_> = tokens.iter().copied().map(unify).collect();
    let pattern = TranslatedRegex::from_tokens(&tokens, Dialect::Go).text;
    go_compat::go_regex::GoRegex::new(&pattern).ok().map(|_| pattern)
}

/// Makes a hostname regex accept a trailing dot, which nginx strips before matching.
pub(super) fn allow_trailing_dot(pattern: &str) -> String {
    let mut tokens = Vec::new();
    for token in tokenize(pattern) {
        if token == END_ANCHOR {
            tokens.extend([Token::Literal(b'.'), Token::Quantifier("?")]);
        }
        tokens.push(token);
    }
    TranslatedRegex::from_tokens(&tokens, Dialect::Go).text
}

/// Converts a wildcard name to a regex. A leading dot matches the domain and all its subdomains.
pub(super) fn wildcard_to_regex(name: &str) -> String {
    match (name.strip_prefix("*."), name.strip_suffix(".*"), name.strip_prefix('.')) {
        (Some(end), _, _) => format!(r"^.+\.{}\.?$", escape_regex(end)),
        (_, Some(start), _) => format!(r"^{}\..+$", escape_regex(start)),
        (_, _, Some(end)) => format!(r"^(.+\.)?{}\.?$", escape_regex(end)),
        _ => format!("^{}$", escape_regex(name)),
    }
}

/// Returns a portable regex that matches a superset of this one, if necessary by dropping
/// lookarounds or matching everything.
pub(super) fn superset_regex(pattern: &str) -> String {
    let wider = || to_go_syntax(&without_lookarounds(pattern).filter(|it| !it.is_empty())?);
    to_go_regex(pattern).or_else(wider).unwrap_or_else(|| "^".to_owned())
}

/// Removes lookarounds, which only narrow a match. Returns `None` if one is repeated or a condition.
fn without_lookarounds(pattern: &str) -> Option<Vec<Token<'_>>> {
    let (mut kept, mut depth) = (Vec::new(), 0_usize);
    let mut tokens = tokenize(pattern).into_iter().peekable();
    while let Some(token) = tokens.next() {
        match (token, depth) {
            (Token::GroupStart("(?"), 0) => return None,
            (Token::GroupStart("(?!" | "(?=" | "(?<!" | "(?<="), 0) => depth = 1,
            (_, 0) => kept.push(token),
            (Token::GroupStart(_), _) => depth += 1,
            (Token::GroupEnd, 1) if matches!(tokens.peek(), Some(Token::Quantifier(_))) => {
                return None;
            }
            (Token::GroupEnd, _) => depth -= 1,
            _ => {}
        }
    }
    (depth == 0).then_some(kept)
}

const END_ANCHOR: Token<'static> = Token::Operator("$");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_trailing_dot_is_added_before_end_anchor_but_not_literal_dollar() {
        let pattern = to_go_regex(r"^[]$]\Q$\E\z").expect("a portable regex");
        assert_eq!(allow_trailing_dot(&pattern), r"^[\]$]\$\.?$");
    }

    #[test]
    fn unsupported_regex_is_widened_by_dropping_lookarounds_or_to_match_all() {
        assert_eq!(superset_regex(r"^(?!(w)[])]\Q)\E)a$"), "^a$");
        assert_eq!(["a(?!b){2}", "a(?(?=b)i)", "a++", "a(?!b"].map(superset_regex), ["^"; 4]);
    }
}
