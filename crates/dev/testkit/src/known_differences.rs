//! Known differences from Traefik, line by line: `[[differs]]` in a scenario.
//!
//! An entry lists diff lines as `replay` prints them, and only those lines are removed from the
//! diff. A listed line that no longer occurs is an error, so the list cannot go stale.

use std::collections::BTreeSet;

use serde::Deserialize;

/// Intentional diff lines and the reason for them.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownDifference {
    /// The reason, a sentence.
    pub reason: String,
    /// The labels of the requests it applies to, with `*` as a wildcard. Empty for the whole
    /// scenario.
    #[serde(default)]
    pub at: Vec<String>,
    /// The diff lines, separated by newlines, with `*` as a wildcard.
    pub lines: String,
    /// Whether the lines occur only in some runs, so that their absence is not an error.
    #[serde(default)]
    pub sometimes: bool,
}

/// Tracks which known differences of one scenario have occurred.
#[derive(Debug)]
pub struct DifferenceTracker<'a> {
    known_differences: &'a [KnownDifference],
    lines_seen: BTreeSet<(usize, &'a str)>,
    labels_seen: BTreeSet<(usize, &'a str)>,
}

impl KnownDifference {
    /// Returns `true` if the reason is a missing feature rather than a deliberate difference.
    pub fn is_missing_feature(&self) -> bool {
        self.reason.starts_with("not supported yet")
    }

    /// Returns the listed diff lines.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines.lines().map(str::trim).filter(|line| !line.is_empty())
    }
}

impl<'a> DifferenceTracker<'a> {
    /// Creates a tracker with no matches yet.
    pub fn new(known_differences: &'a [KnownDifference]) -> Self {
        Self { known_differences, lines_seen: BTreeSet::new(), labels_seen: BTreeSet::new() }
    }

    /// Returns the diff without the known differences.
    pub fn filter_known(&mut self, label: &str, mut diff_lines: Vec<String>) -> Vec<String> {
        diff_lines.retain(|line| !self.record_match(label, line));
        diff_lines
    }

    /// Returns the entries that matched no diff line.
    pub fn stale_entries(&self) -> Vec<String> {
        let mut stale = Vec::new();
        for (number, mark) in
            self.known_differences.iter().enumerate().filter(|(_, mark)| !mark.sometimes)
        {
            let unseen = mark.lines().filter(|line| !self.lines_seen.contains(&(number, *line)));
            stale.extend(unseen.map(|line| format!("no longer differs ({}): {line}", mark.reason)));
            let at = mark.at.iter().map(String::as_str);
            let unseen = at.filter(|label| !self.labels_seen.contains(&(number, *label)));
            stale
                .extend(unseen.map(|at| format!("no longer differs ({}): at {at:?}", mark.reason)));
        }
        stale
    }

    fn record_match(&mut self, label: &str, diff_line: &str) -> bool {
        let mut is_marked = false;
        for (number, mark) in self.known_differences.iter().enumerate() {
            let at = mark.at.iter().find(|at| matches_glob(at, label));
            if at.is_none() && !mark.at.is_empty() {
                continue;
            }
            for line in mark.lines().filter(|line| matches_glob(line, diff_line)) {
                is_marked = true;
                self.lines_seen.insert((number, line));
                self.labels_seen.extend(at.map(|at| (number, at.as_str())));
            }
        }
        is_marked
    }
}

/// Returns `true` if `text` matches `pattern`, where `*` is a wildcard.
fn matches_glob(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(start) else { return false };
    let mut pieces: Vec<&str> = rest.split('*').collect();
    let end = pieces.pop().unwrap_or_default();
    for piece in pieces {
        let Some(place) = text.find(piece) else { return false };
        text = &text[place + piece.len()..];
    }
    text.ends_with(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(at: &[&str], lines: &str) -> KnownDifference {
        let at = at.iter().map(|&label| label.to_owned()).collect();
        KnownDifference { reason: "so".to_owned(), at, lines: lines.to_owned(), sometimes: false }
    }

    #[track_caller]
    fn check(
        marks: &[KnownDifference],
        given: &[(&str, &str)],
        remaining: &[&str],
        stale: &[&str],
    ) {
        let mut marks = DifferenceTracker::new(marks);
        let mut left = Vec::new();
        for (label, line) in given {
            left.extend(marks.filter_known(label, vec![(*line).to_owned()]));
        }
        assert_eq!(left, remaining);
        assert_eq!(marks.stale_entries(), stale);
    }

    #[test]
    fn only_known_differences_are_filtered_out() {
        let marks = [mark(&["one"], "\n+ a: \"1\"\n- a: \"2\"\n")];
        let both = [("one", "+ a: \"1\""), ("one", "- a: \"2\"")];
        check(&marks, &both, &[], &[]);
        let other = [both[0], both[1], ("one", "+ b"), ("two", "+ a: \"1\"")];
        check(&marks, &other, &["+ b", "+ a: \"1\""], &[]);
    }

    #[test]
    fn stale_known_differences_are_reported() {
        let marks = [mark(&["one", "two"], "+ a\n+ b")];
        let given = [("one", "+ a")];
        let stale = ["no longer differs (so): + b", "no longer differs (so): at \"two\""];
        check(&marks, &given, &[], &stale);
        let sometimes = [KnownDifference { sometimes: true, ..marks[0].clone() }];
        check(&sometimes, &given, &[], &[]);
    }

    #[test]
    fn known_difference_without_response_labels_is_ignored_in_every_response() {
        check(&[mark(&[], "+ a")], &[("one", "+ a"), ("two", "+ a")], &[], &[]);
    }

    #[test]
    fn labels_support_wildcards() {
        check(&[mark(&["o*"], "+ a")], &[("one", "+ a"), ("two", "+ a")], &["+ a"], &[]);
    }

    #[test]
    fn glob_wildcard_matches_any_substring() {
        let fitting = [("a*c", "abc"), ("a*", "a"), ("*: \"x*\"", "b: \"xy\""), ("a*b*c", "a-b-c")];
        assert!(fitting.iter().all(|(pattern, text)| matches_glob(pattern, text)));
        let other = [("a*c", "abd"), ("a*b*c", "acb"), ("aa*aa", "aaa"), ("a", "ab")];
        assert!(!other.iter().any(|(pattern, text)| matches_glob(pattern, text)));
    }
}
