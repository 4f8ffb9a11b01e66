//! Parses the annotations in an option's doc comment.
//!
//! The comments are prose, but these sentences are also parsed: ``Example: `x`.`` (or
//! ``such as `x` ``), `Default: x.`, `Not in Traefik.`, `Not supported yet.`

/// A parsed doc comment.
#[derive(Debug, Default, PartialEq)]
pub(super) struct DocComment {
    /// The description, without annotations.
    pub(super) description: String,
    /// Between `Default:` and the end of the sentence.
    pub(super) default: Option<String>,
    pub(super) example: Option<String>,
    /// Traefik does not have the option.
    pub(super) is_ferrovia_only: bool,
    /// The option and its children are accepted but have no effect.
    pub(super) is_unsupported: bool,
}

impl DocComment {
    pub(super) fn parse(comment: &str) -> Self {
        let mut doc = Self::default();
        let mut description = Vec::new();
        for sentence in split_sentences(comment) {
            let text = sentence.strip_suffix('.').unwrap_or(sentence);
            if let Some(example) = text.strip_prefix("Example: ") {
                doc.example = Some(example.trim_matches('`').trim().to_owned());
                continue;
            }
            match text {
                "Not in Traefik" => doc.is_ferrovia_only = true,
                "Not supported yet" => doc.is_unsupported = true,
                _ => {
                    if let Some(default) = text.strip_prefix("Default: ") {
                        doc.default = Some(default.to_owned());
                    } else {
                        description.push(sentence);
                    }
                }
            }
        }
        doc.description = description.join(" ");
        if doc.example.is_none() {
            doc.example =
                doc.description.split_once("such as `").and_then(|(_, rest)| parse_code_span(rest));
        }
        doc
    }

    /// Returns the value marked as the default: `` `keep` (default) `` or `0 (default)`.
    pub(super) fn marked_default(&self) -> Option<&str> {
        let (before, _) = self.description.split_once(" (default")?;
        if let Some(before) = before.strip_suffix('`') {
            return before.rsplit_once('`').map(|(_, word)| word);
        }
        before.rsplit([' ', '.']).next()
    }
}

/// Returns the content of a code span, with single or double backticks.
fn parse_code_span(text: &str) -> Option<String> {
    match text.strip_prefix('`') {
        Some(text) => text.split_once("``").map(|(code, _)| code.trim().to_owned()),
        None => text.split_once('`').map(|(code, _)| code.to_owned()),
    }
}

/// Splits sentences at a period that precedes a space or the end, outside code spans.
fn split_sentences(text: &str) -> Vec<&str> {
    let mut sentences = Vec::new();
    let (mut start, mut is_code) = (0, false);
    for (index, letter) in text.char_indices() {
        is_code ^= letter == '`';
        let ends = letter == '.'
            && !is_code
            && matches!(text.as_bytes().get(index + 1), None | Some(b' '));
        if ends {
            sentences.push(text[start..=index].trim());
            start = index + 1;
        }
    }
    let rest = text[start..].trim();
    if !rest.is_empty() {
        sentences.push(rest);
    }
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(comment: &str, expected: DocComment) {
        assert_eq!(DocComment::parse(comment), expected, "{comment}");
    }

    #[test]
    fn default_example_and_support_markers_are_extracted() {
        check(
            "Waits. Default: 1.5s. Example: `2s`. Not in Traefik. Then `a. b` goes on",
            DocComment {
                description: "Waits. Then `a. b` goes on".to_owned(),
                default: Some("1.5s".to_owned()),
                example: Some("2s".to_owned()),
                is_ferrovia_only: true,
                is_unsupported: false,
            },
        );
        check(
            "The prefix, such as `/api`. Required. Not supported yet.",
            DocComment {
                description: "The prefix, such as `/api`. Required.".to_owned(),
                example: Some("/api".to_owned()),
                is_unsupported: true,
                ..DocComment::default()
            },
        );
    }

    #[test]
    fn inline_default_marker_is_parsed() {
        let marked = |comment| DocComment::parse(comment).marked_default().map(str::to_owned);
        assert_eq!(marked("`keep` (default) or `drop`.").as_deref(), Some("keep"));
        assert_eq!(marked("Bytes. 0 (default): no limit.").as_deref(), Some("0"));
        assert_eq!(marked("Bytes."), None);
    }
}
