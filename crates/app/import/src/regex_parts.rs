//! Splits the text of a regex into alternatives and atoms.

use go_compat::go_regex::GoRegex;
use regex_syntax::hir::Look;

/// Returns `true` if a valid regex contains an end anchor.
pub(crate) fn has_end_anchor(expression: &str) -> bool {
    let tree = GoRegex::new(expression).ok().and_then(|regex| regex.hir());
    tree.is_some_and(|tree| tree.properties().look_set().contains(Look::End))
}

/// Returns `true` if a regex contains a start anchor.
pub(crate) fn has_start_anchor(expression: &str) -> bool {
    expression.replace("[^", "").contains('^') || expression.contains(r"\A")
}

/// Splits a regex at each top-level `|`.
pub(crate) fn split_alternatives(expression: &str) -> Option<Vec<&str>> {
    let (mut found, mut start, mut at) = (Vec::new(), 0, 0);
    while at < expression.len() {
        if expression[at..].starts_with('|') {
            found.push(&expression[start..at]);
            at += 1;
            start = at;
        } else {
            at += atom_length(&expression[at..])?;
        }
    }
    found.push(&expression[start..]);
    Some(found)
}

/// Returns the byte length of the first character, class or group, or `None` if it cannot be
/// delimited.
pub(crate) fn atom_length(pieces: &str) -> Option<usize> {
    let mut letters = pieces.char_indices();
    let (_, first) = letters.next()?;
    match first {
        // `\x41`, `\pL` and similar escapes are longer than one character.
        '\\' => {
            let (at, c) = letters.next()?;
            (!"xpPQ0123456789".contains(c)).then_some(at + c.len_utf8())
        }
        '[' => {
            let mut is_escaped = false;
            for (at, c) in letters {
                match c {
                    _ if is_escaped => is_escaped = false,
                    '\\' => is_escaped = true,
                    // `[[:alpha:]]`, and a leading literal bracket.
                    '[' => return None,
                    ']' if at == 1 || &pieces[..at] == "[^" => return None,
                    ']' => return Some(at + 1),
                    _ => {}
                }
            }
            None
        }
        '(' => {
            let mut at = 1;
            while !pieces[at..].starts_with(')') {
                at += atom_length(&pieces[at..])?;
            }
            Some(at + 1)
        }
        c => Some(c.len_utf8()),
    }
}

/// Returns `true` if the rest of a regex starts by repeating the atom before it.
pub(crate) fn starts_with_quantifier(rest: &str) -> bool {
    rest.starts_with(['*', '+', '?', '{'])
}
