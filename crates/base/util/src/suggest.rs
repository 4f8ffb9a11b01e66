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

/// Returns `true` if at most `edits` turn one text into the other. It takes linear time.
pub fn is_within_edits(one: &str, other: &str, edits: usize) -> bool {
    let [mut one, mut other] = [one, other].map(|text| Vec::from_iter(text.chars()));
    // Removes the common end, and then the common start.
    for _ in 0..2 {
        while !one.is_empty() && one.last() == other.last() {
            one.pop();
            other.pop();
        }
        one.reverse();
        other.reverse();
    }
    let [one, other] = [one, other].map(String::from_iter);
    one.len().max(other.len()) <= WORD_LENGTH_MAX && strsim::osa_distance(&one, &other) <= edits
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
