//! Reads a `modsecurity-snippet` as ModSecurity gets it from nginx.
//!
//! ingress-nginx pastes the snippet between single quotes, so nginx decodes its escapes first.

/// Splits a snippet into directives. What is malformed stays as written, for the WAF to reject.
pub(super) fn split_directives(snippet: &str) -> Vec<String> {
    let decoded = |line: String| unescape(&line).unwrap_or(line);
    let lines = logical_lines(snippet).into_iter().map(decoded);
    // Decoding can produce further lines.
    let lines = lines.flat_map(|line| logical_lines(&line));
    lines.filter(|line| !line.starts_with('#')).flat_map(|line| split_folded_line(&line)).collect()
}

/// Joins continuation lines, and drops empty lines and comments inside a directive.
fn logical_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut is_continued = false;
    for line in text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()) {
        let is_comment = line.starts_with('#');
        match lines.last_mut().filter(|_| is_continued) {
            Some(_) if is_comment => continue,
            Some(last) => last.extend(["\n", line]),
            None => lines.push(line.to_owned()),
        }
        is_continued = line.ends_with('\\') && !is_comment;
    }
    lines
}

/// Decodes nginx's escapes. Returns `None` for a line that nginx or ModSecurity would reject: it
/// was not written for them.
fn unescape(line: &str) -> Option<String> {
    let mut output = String::with_capacity(line.len());
    // Inside an argument: whether its opening quote was escaped.
    let mut opened_escaped: Option<bool> = None;
    let mut is_comment = false;
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        let is_escape = |next: &char| letter == '\\' && "\"'\\tnr".contains(*next);
        let escaped = letters.next_if(is_escape);
        let decoded = escaped.unwrap_or(letter);
        is_comment |= letter == '#' && opened_escaped.is_none() && ends_at_word_boundary(&output);
        match (escaped, opened_escaped) {
            // The WAF has no line breaks inside arguments, and a regex reads the escape alike.
            (Some(next @ ('n' | 'r')), Some(_)) => output.extend(['\\', next]),
            (Some('n' | 'r'), None) => {
                is_comment = false;
                output.push('\n');
            }
            (Some('t'), _) => output.push('\t'),
            _ if is_comment || decoded == '"' && ends_in_escape(&output) => output.push(decoded),
            // A bare quote would break the argument, so this one is a SecLang escape.
            (Some('"'), Some(false)) => output.push_str("\\\""),
            (None, _) if letter == '\'' && opened_escaped != Some(true) => return None,
            _ if decoded == '"' => {
                opened_escaped = opened_escaped.xor(Some(escaped.is_some()));
                output.push('"');
            }
            _ => output.push(decoded),
        }
    }
    opened_escaped.is_none().then_some(output)
}

fn ends_at_word_boundary(text: &str) -> bool {
    text.chars().next_back().is_none_or(char::is_whitespace)
}

fn ends_in_escape(text: &str) -> bool {
    text.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Separates the directives that the provider interprets from others on the same line. YAML's
/// folded scalars join lines.
fn split_folded_line(line: &str) -> Vec<String> {
    let mut cuts = vec![0];
    let mut words = split_words(line);
    while let Some((start, word)) = words.next() {
        if word.starts_with('#') {
            break;
        }
        // The variables, operator and actions of a rule can be any word.
        if word.eq_ignore_ascii_case("SecRule") {
            words.nth(1);
        } else if ["Include", "SecRuleEngine"].iter().any(|it| it.eq_ignore_ascii_case(word)) {
            let end = words.next().map_or(line.len(), |(start, value)| start + value.len());
            cuts.extend([start, end]);
        }
    }
    cuts.push(line.len());
    let pieces = cuts.windows(2).map(|range| line[range[0]..range[1]].trim());
    pieces
        .filter(|it| !matches!(*it, "" | "\\") && !it.starts_with('#'))
        .map(str::to_owned)
        .collect()
}

/// Returns the words of a line with their offsets. A quoted argument is one word.
fn split_words(line: &str) -> impl Iterator<Item = (usize, &str)> {
    let (mut is_quoted, mut is_escaped, mut offset) = (false, false, 0);
    let is_separator = move |letter: char| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        letter.is_ascii_whitespace() && !is_quoted
    };
    line.split(is_separator)
        .map(move |word| {
            offset += word.len() + 1;
            (offset - word.len() - 1, word)
        })
        .filter(|(_, word)| !matches!(*word, "" | "\\"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(snippet: &str, expected: &[&str]) {
        assert_eq!(split_directives(snippet), expected);
    }

    #[test]
    fn the_escapes_of_nginx_are_decoded() {
        check(r#"SecRule A \"\\d\" \"id:1,msg:\'a\'\""#, &[r#"SecRule A "\d" "id:1,msg:'a'""#]);
        check(r#"SecRule A "\\d\s" "id:1,msg:\'a\'""#, &[r#"SecRule A "\d\s" "id:1,msg:'a'""#]);
        check(r#"SecRule A "[\\\"\']" id:1"#, &[r#"SecRule A "[\"']" id:1"#]);
        check(r#"SecRule A \"a\\\"b\" id:1"#, &[r#"SecRule A "a\"b" id:1"#]);
        check(r#"SecRule A "\"a\"" id:1"#, &[r#"SecRule A "\"a\"" id:1"#]);
        check(r#"SecRule A "\\\\ \\n[\r\n]\t" id:1"#, &["SecRule A \"\\\\ \\n[\\r\\n]\t\" id:1"]);
    }

    #[test]
    fn escaped_line_breaks_end_directives_and_comments() {
        check(r"SecRuleEngine On\nSecAction\tid:1", &["SecRuleEngine On", "SecAction\tid:1"]);
        check(r#"# it's "on\nSecRuleEngine On"#, &["SecRuleEngine On"]);
    }

    #[test]
    fn rule_with_quoting_invalid_in_nginx_is_not_unescaped() {
        for line in [r#"SecRule A "\\d" "id:1,msg:'a'""#, r#"SecRule A "a\\" id:1"#] {
            check(line, &[line]);
        }
    }

    #[test]
    fn snippet_splits_into_one_directive_each_without_comments() {
        check("SecRule A \\\r\n# b\r\n  c id:1\r\n", &["SecRule A \\\nc id:1"]);
        let rule = r#"SecRule ARGS include "id:1,msg:' Include a'""#;
        let folded = format!("SecRuleEngine On {rule} Include a # Include b");
        check(&folded, &["SecRuleEngine On", rule, "Include a"]);
    }
}
