//! "Did you mean" suggestions for unknown names.

/// Returns the candidate closest to `word`, ignoring case, if it is within the edit distance limit:
/// one edit for short words, up to three for long ones.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let length = word.chars().count();
    if length == 0 || length > WORD_LENGTH_MAX {
        return None;
    }
    // Reject a match that needs every letter changed.
    let threshold = (length / 3).clamp(1, 3).min(length - 1);
    let scored = candidates
        .into_iter()
        .map(|it| (it.to_lowercase(), it))
        .filter(|(lower, _)| lower.chars().count().abs_diff(length) <= threshold)
        .map(|(lower, it)| (strsim::osa_distance(&word, &lower), it));
    scored.min_by_key(|(edits, _)| *edits).filter(|(edits, _)| *edits <= threshold).map(|it| it.1)
}

/// Returns `true` if two words of at least three letters differ by at most one edit.
pub fn is_one_edit_apart(one: &str, other: &str) -> bool {
    [one, other].iter().all(|word| (3..=WORD_LENGTH_MAX).contains(&word.len()))
        && strsim::osa_distance(one, other) <= 1
}

/// Longer words are not misspelled keys, and are expensive to compare.
const WORD_LENGTH_MAX: usize = 80;

#[cfg(test)]
mod tests {
    use super::*;

    fn check(word: &str, expected: Option<&str>) {
        let known =
            ["rule", "service", "middlewares", "entryPoints", "tls", "priority", "loadBalancer"];
        assert_eq!(nearest(word, known), expected, "word {word:?}");
    }

    #[test]
    fn typos_suggest_the_closest_key() {
        check("rul", Some("rule"));
        check("RULE", Some("rule"));
        check("sevrice", Some("service"));
        check("entrypoint", Some("entryPoints"));
        check("entry_points", Some("entryPoints"));
        check("loadbalancers", Some("loadBalancer"));
        check("tsl", Some("tls"));
    }

    #[test]
    fn unrelated_words_get_no_suggestion() {
        check("compress", None);
        check("x", None);
        check("", None);
        check(&"a".repeat(5000), None);
    }
}
