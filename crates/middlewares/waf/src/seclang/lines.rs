use crate::seclang::is_directive;

/// A directive with its arguments, possibly joined from several lines.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DirectiveLine {
    /// The one-based line on which it starts.
    pub(crate) number: usize,
    pub(crate) directive: String,
    pub(crate) arguments: Vec<String>,
}

impl DirectiveLine {
    /// Returns the number of leading arguments that can be neither a comment nor another directive.
    pub(crate) fn fixed_argument_count(&self) -> usize {
        if self.directive.eq_ignore_ascii_case("SecRule") { 3 } else { 1 }
    }
}

/// Splits SecLang text into directives. Each error has its line number.
pub(crate) fn parse_lines(text: &str) -> Vec<Result<DirectiveLine, (usize, String)>> {
    let mut logical: Vec<(usize, String)> = Vec::new();
    let mut is_open = false;
    let text = text.replace("\r\n", "\n");
    for (index, line) in text.split(['\n', '\r']).enumerate() {
        // Files that were concatenated have a byte order mark on later lines too.
        let line = line.trim_start_matches('\u{feff}').trim();
        if line.starts_with('#') {
            continue;
        }
        let content = line.strip_suffix('\\').unwrap_or(line);
        match logical.last_mut() {
            Some((_, last)) if is_open => last.push_str(content),
            // ModSecurity 3 needs no backslash before the quoted actions of a rule.
            Some((_, last)) if line.starts_with('"') && lacks_actions(last) => {
                last.extend([" ", content])
            }
            _ if line.is_empty() => {}
            _ => logical.push((index + 1, content.into())),
        }
        is_open = content.len() < line.len();
    }
    logical.retain(|(_, text)| !text.is_empty());
    logical.iter().flat_map(|(number, text)| split_directives(text, *number)).collect()
}

fn lacks_actions(text: &str) -> bool {
    split_words(text)
        .is_ok_and(|words| words.len() == 3 && words[0].eq_ignore_ascii_case("SecRule"))
}

/// Splits one logical line. It can hold several directives, as in ModSecurity 3: YAML's folded
/// scalars join lines.
fn split_directives(text: &str, number: usize) -> Vec<Result<DirectiveLine, (usize, String)>> {
    let words = match split_words(text) {
        Ok(words) if words.is_empty() => return vec![Err((number, "empty directive".into()))],
        Ok(words) => words,
        Err(error) => return vec![Err((number, error))],
    };
    let (mut lines, mut is_comment) = (Vec::<DirectiveLine>::new(), false);
    for word in words {
        match lines.last_mut() {
            Some(line) if line.arguments.len() < line.fixed_argument_count() => {
                line.arguments.push(word)
            }
            Some(line) if is_comment || !is_directive(&word) => {
                is_comment |= word.starts_with('#');
                line.arguments.push(word);
            }
            _ => lines.push(DirectiveLine { number, directive: word, arguments: Vec::new() }),
        }
    }
    lines.into_iter().map(Ok).collect()
}

/// Splits a line into words. Inside quotes, only `\"` is unescaped: other backslashes belong to
/// regexes.
fn split_words(text: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let quote = (first == '"' || first == '\'').then_some(first);
        let mut word = String::new();
        let mut end = None;
        let mut letters = rest.char_indices().skip(usize::from(quote.is_some())).peekable();
        while let Some((at, letter)) = letters.next() {
            match letter {
                '\\' if quote.is_some() && letters.peek().map(|next| next.1) == quote => {
                    word.extend(letters.next().map(|next| next.1));
                }
                '\\' if quote.is_some() => {
                    word.push('\\');
                    word.extend(letters.next().map(|next| next.1));
                }
                _ if Some(letter) == quote => {
                    end = Some(at + letter.len_utf8());
                    break;
                }
                _ if quote.is_none() && letter.is_whitespace() => {
                    end = Some(at);
                    break;
                }
                _ => word.push(letter),
            }
        }
        let end = match (end, quote) {
            (Some(end), _) => end,
            (None, None) => rest.len(),
            (None, Some(quote)) => return Err(format!("missing closing {quote}")),
        };
        words.push(word);
        rest = rest[end..].trim_start();
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &[&[&str]]) {
        let read: Vec<Vec<String>> = parse_lines(text)
            .into_iter()
            .map(|line| line.expect("it can be read"))
            .map(|line| std::iter::once(line.directive).chain(line.arguments).collect())
            .collect();
        assert_eq!(read, expected);
    }

    #[test]
    fn backslash_continues_directive_on_next_line() {
        check(
            "# first\nSecRule ARGS \"@rx \\\"\\d\" \\\n    \"id:1,\\\n    pass\"\n\nSecMarker END",
            &[&["SecRule", "ARGS", "@rx \"\\d", "id:1,pass"], &["SecMarker", "END"]],
        );
    }

    #[test]
    fn action_list_on_next_line_joins_rule_without_backslash() {
        check(
            "SecRule ARGS \"a\"\n  \"id:1,\\\n  deny\"\n\"other\"",
            &[&["SecRule", "ARGS", "a", "id:1,deny"], &["other"]],
        );
    }

    #[test]
    fn an_open_quote_is_an_error() {
        assert!(parse_lines("SecRule \"ARGS").remove(0).is_err());
    }
}
