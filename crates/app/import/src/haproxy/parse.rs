//! haproxy.cfg parser: words, lines and sections. It interprets only the keywords that start a
//! section or take an address.

use std::sync::Arc;

use crate::directive_support::is_listed;
use crate::haproxy::conditional_blocks::ConditionalStack;
use crate::haproxy::environment::{
    apply_env_directive, handle_unset_variable, unset_variable_message,
};
use crate::invalid_utf8;
use crate::source_files::{ParseError, SourceFiles, SourceSpan};
use crate::source_word::SourceWord;

/// A section and its lines.
#[derive(Clone, Debug)]
pub(super) struct Section {
    /// The header line, such as `frontend` with its arguments.
    pub(super) header: Line,
    pub(super) lines: Vec<Line>,
}

/// The words of a line and its continuation lines.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) words: Vec<SourceWord>,
    pub(super) span: SourceSpan,
}

/// An outcome of a line that is known before the translation.
pub(super) enum LineNote {
    Unneeded,
    Approximated(String),
    Missing(String),
}

impl Section {
    pub(super) fn kind(&self) -> &str {
        self.header.consume_word(0)
    }

    pub(super) fn name(&self) -> &str {
        self.header.consume_word(1)
    }
}

impl Line {
    /// Consumes the word at `index`. Returns an empty string if there is none.
    pub(super) fn consume_word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", SourceWord::consume)
    }

    /// Like `consume_word`, but leaves the word for its reader.
    pub(super) fn peek(&self, index: usize) -> &str {
        self.words.get(index).map_or("", |word| &word.text)
    }

    /// Consumes the words from index `from` on.
    pub(super) fn consume_rest(&self, from: usize) -> Vec<&str> {
        self.words.iter().skip(from).map(SourceWord::consume).collect()
    }

    /// Like `consume_rest`, but leaves the words for their reader.
    pub(super) fn peek_rest(&self, from: usize) -> Vec<&str> {
        self.words.iter().skip(from).map(|word| word.text.as_str()).collect()
    }

    /// Consumes the first words if they are these.
    pub(super) fn consume_prefix(&self, words: &[&str]) -> bool {
        let is_match = words.iter().enumerate().all(|(index, word)| self.peek(index) == *word);
        if is_match {
            self.words.iter().take(words.len()).for_each(|word| _ = word.consume());
        }
        is_match
    }

    /// Consumes an option and returns its value.
    pub(super) fn consume_option(&self, option: &str) -> Option<&str> {
        self.words.get(self.consume_occurrences(option).next()? + 1).map(SourceWord::consume)
    }

    /// Consumes a flag, and returns whether it is present.
    pub(super) fn consume_flag(&self, flag: &str) -> bool {
        self.consume_occurrences(flag).count() > 0
    }

    /// Consumes the occurrences of an option before the condition, and yields their indexes.
    pub(super) fn consume_occurrences(&self, option: &str) -> impl Iterator<Item = usize> {
        let end = self.condition_start().unwrap_or(self.words.len());
        (1..end).filter(move |at| self.peek(*at) == option).inspect(|at| _ = self.consume_word(*at))
    }

    pub(super) fn is_server(&self) -> bool {
        ["server", "server-template"].contains(&self.peek(0))
    }

    /// Returns `true` if the line acts on HTTP requests or responses.
    pub(super) fn is_http_rule(&self) -> bool {
        let keywords =
            "http-request http-response http-after-response redirect block monitor-uri stats";
        is_listed(keywords, self.peek(0))
            || ["req", "rsp"].iter().any(|it| self.peek(0).starts_with(it))
    }

    /// Returns the index of `if` or `unless`.
    pub(super) fn condition_start(&self) -> Option<usize> {
        self.words.iter().position(|it| !it.is_quoted && (it.text == "if" || it.text == "unless"))
    }
}

/// Parses sections, continuing after errors. Also returns notes on conditional directives, the
/// lines that they disable, and unset variables.
pub(super) fn parse(
    file: &Arc<str>,
    text: &str,
    files: &mut SourceFiles,
    parse_errors: &mut Vec<ParseError>,
) -> (Vec<Section>, Vec<(SourceSpan, LineNote)>) {
    let (mut sections, mut notes) = (Vec::<Section>::new(), Vec::new());
    let mut reader = Parser {
        file,
        text,
        offset: 0,
        line: 1,
        line_start: 0,
        files,
        unset_variables: Vec::new(),
        parse_errors,
    };
    let mut branches = ConditionalStack::default();
    let mut known = reader.parse_errors.len();
    while let Some(mut line) = reader.parse_line() {
        let unset = std::mem::take(&mut reader.unset_variables);
        if !branches.is_active() && line.consume_word(0) != ".elif" {
            reader.parse_errors.truncate(known);
        }
        let is_branch = branches.process_line(&line, reader.files).unwrap_or_else(|parse_error| {
            reader.parse_errors.push(parse_error);
            true
        });
        known = reader.parse_errors.len();
        if line.words.is_empty() {
            continue;
        }
        if is_branch || !branches.is_active() || is_listed(".diag .notice .warning", line.peek(0)) {
            let unset =
                unset.first().filter(|_| is_branch).map(|(_, name)| unset_variable_message(name));
            let assumption = branches.build_assumption.take().or(unset);
            notes.push((line.span, assumption.map_or(LineNote::Unneeded, LineNote::Approximated)));
            continue;
        }
        for (span, name) in &unset {
            match handle_unset_variable(&mut line, span, name) {
                Ok(note) => notes.extend(note.map(|it| (line.span.clone(), it))),
                Err(error) => reader.parse_errors.push(error),
            }
        }
        // HAProxy stops reading options at an empty word.
        if is_listed("bind server server-template default-server", line.peek(0)) {
            let end = line.words.iter().position(|it| it.text.is_empty());
            line.words.truncate(end.unwrap_or(usize::MAX));
        }
        if sections.last().is_some_and(|it| it.kind() == "global") {
            apply_env_directive(&line, reader.files);
        }
        let line = reader.expand_address(normalize_legacy_keywords(line));
        if SECTIONS.contains(&line.consume_word(0)) && !line.words[0].is_quoted {
            sections.push(Section { header: line, lines: Vec::new() });
        } else if let Some(section) = sections.last_mut() {
            section.lines.push(line);
        } else if !line.consume_word(0).starts_with('.') {
            let message = format!("{:?} appears before the first section", line.consume_word(0));
            reader.parse_errors.push(ParseError::with_span(&line.span, message));
        }
        known = reader.parse_errors.len();
    }
    parse_errors.extend(branches.into_unclosed_errors());
    (sections, notes)
}

/// Splits `{NAME}` or `NAME` from the text after it.
fn split_variable_name(text: &str) -> Option<(&str, &str)> {
    if let Some(inner) = text.strip_prefix('{') {
        return inner.split_once('}');
    }
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    (end > 0).then(|| text.split_at(end))
}

/// Replaces legacy keywords with their current form.
fn normalize_legacy_keywords(mut line: Line) -> Line {
    let name = match line.consume_word(0) {
        "contimeout" => "connect",
        "clitimeout" => "client",
        "srvtimeout" => "server",
        _ => return line,
    };
    let word = |text: &str| SourceWord::new(text, &line.span);
    line.words.splice(..1, [word("timeout"), word(name)]);
    line
}

struct Parser<'a> {
    file: &'a Arc<str>,
    text: &'a str,
    /// The next byte offset, its line number, and the offset of that line.
    offset: usize,
    line: u32,
    line_start: usize,
    files: &'a mut SourceFiles,
    /// The variables of the current line that are not set.
    unset_variables: Vec<(SourceSpan, String)>,
    parse_errors: &'a mut Vec<ParseError>,
}

impl Parser<'_> {
    /// Parses a line and its continuation lines. Returns `None` at the end of the file.
    fn parse_line(&mut self) -> Option<Line> {
        if self.offset >= self.text.len() {
            return None;
        }
        let mut words = Vec::new();
        let first = self.span();
        let mut last_line = self.line;
        while let Some(c) = self.peek() {
            match c {
                '\n' => {
                    self.advance();
                    break;
                }
                '#' => self.skip_comment(),
                '\\' if self.text[self.offset + 1..].starts_with('\n') => {
                    self.advance();
                    self.advance();
                }
                c if c.is_whitespace() => self.advance(),
                _ => {
                    words.extend(self.parse_words());
                    last_line = self.line;
                }
            }
        }
        let mut span = words.first().map_or(first, |word: &SourceWord| word.span.clone());
        span.last_line = last_line.max(span.line);
        Some(Line { words, span })
    }

    /// Expands variables in an address, where they need no quotes.
    fn expand_address(&mut self, mut line: Line) -> Line {
        let at = match line.consume_word(0) {
            "bind" => 1,
            "server" | "nameserver" => 2,
            "server-template" => 3,
            _ => return line,
        };
        let Some(word) = line.words.get_mut(at) else { return line };
        let mut text = String::new();
        let mut rest = word.text.as_str();
        while let Some((before, inner)) = rest.split_once('$')
            && let Some((name, after)) = split_variable_name(inner)
        {
            text.push_str(before);
            match self.files.env_var(name) {
                Some(value) => text.push_str(value),
                None => self
                    .parse_errors
                    .push(ParseError::with_span(&word.span, unset_variable_message(name))),
            }
            rest = after;
        }
        text.push_str(rest);
        word.text = text;
        line
    }

    /// Parses a word, which `"${LIST[*]}"` expands to several.
    fn parse_words(&mut self) -> Vec<SourceWord> {
        let span = self.span();
        let mut text = String::new();
        let mut is_quoted = false;
        while let Some(c) = self.peek() {
            match c {
                '"' | '\'' => {
                    is_quoted = true;
                    self.parse_quoted(c, &span, &mut text);
                }
                '\\' if self.text[self.offset + 1..].starts_with('\n') => break,
                '\\' => self.parse_escape(&mut text),
                '#' => break,
                c if c.is_ascii_whitespace() => break,
                c => {
                    text.push(c);
                    self.advance();
                }
            }
        }
        let word = if is_quoted { SourceWord::new_quoted } else { SourceWord::new };
        text.split(WORD_BREAK).map(|text| word(text.to_owned(), &span)).collect()
    }

    fn parse_quoted(&mut self, quote: char, span: &SourceSpan, text: &mut String) {
        self.advance();
        while let Some(c) = self.peek() {
            match c {
                '\n' => break,
                c if c == quote => return self.advance(),
                '\\' if quote == '"' => self.parse_escape(text),
                '$' if quote == '"' => self.parse_variable(span, text),
                c => {
                    text.push(c);
                    self.advance();
                }
            }
        }
        self.parse_errors.push(ParseError::with_span(span, format!("unclosed quote {quote}")));
    }

    /// Parses a backslash escape.
    fn parse_escape(&mut self, text: &mut String) {
        // Consecutive escapes may form one UTF-8 character.
        let mut bytes = Vec::new();
        while let Some(digits) = self.text[self.offset..].strip_prefix("\\x")
            && let Some(&[byte @ 1..=u8::MAX]) =
                digits.get(..2).and_then(util::hex::decode).as_deref()
        {
            bytes.push(byte);
            self.offset += r"\xHH".len();
        }
        if !bytes.is_empty() {
            return text.push_str(&invalid_utf8::decode(&bytes));
        }
        self.advance();
        let Some(c) = self.peek() else { return };
        match c {
            'n' => text.push('\n'),
            'r' => text.push('\r'),
            't' => text.push('\t'),
            ' ' | '"' | '\'' | '#' | '\\' | '$' => text.push(c),
            '\n' => return,
            // Other escapes are preserved for regexes.
            c => text.extend(['\\', c]),
        }
        self.advance();
    }

    /// Parses `$NAME`, `${NAME}` and `${NAME-default}`.
    fn parse_variable(&mut self, span: &SourceSpan, text: &mut String) {
        let rest = &self.text[self.offset + 1..];
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let (inside, length) = match rest.strip_prefix('{') {
            Some(inner) => match inner.split_once('}') {
                Some((inner, _)) if !inner.contains('\n') => (inner, inner.len() + 2),
                _ => ("", 0),
            },
            None => {
                let end = rest.find(|c| !is_name(c)).unwrap_or(rest.len());
                (&rest[..end], end)
            }
        };
        let (name, default) = inside.split_once('-').map_or((inside, None), |(n, d)| (n, Some(d)));
        let is_list = name.ends_with("[*]");
        let name = name.trim_end_matches("[*]");
        if name.is_empty() || !name.chars().all(is_name) {
            text.push('$');
            return self.advance();
        }
        // HAProxy defines its log formats itself.
        let own = (name.starts_with("HAPROXY_") && name.ends_with("_FMT")).then_some("%r");
        match self.files.env_var(name).or(own).or(default) {
            Some(value) if is_list => {
                text.push_str(&value.split_whitespace().collect::<Vec<_>>().join(WORD_BREAK))
            }
            Some(value) => text.push_str(value),
            None => self.unset_variables.push((span.clone(), name.to_owned())),
        }
        for _ in 0..=inside.chars().count() + (length - inside.len()) {
            self.advance();
        }
    }

    fn skip_comment(&mut self) {
        while self.peek().is_some_and(|c| c != '\n') {
            self.advance();
        }
    }

    fn peek(&self) -> Option<char> {
        self.text[self.offset..].chars().next()
    }

    fn advance(&mut self) {
        let Some(c) = self.peek() else { return };
        self.offset += c.len_utf8();
        if c == '\n' {
            self.line += 1;
            self.line_start = self.offset;
        }
    }

    fn span(&self) -> SourceSpan {
        let column = self.text[self.line_start..self.offset].chars().count() + 1;
        SourceSpan::new(self.file, self.line, u32::try_from(column).unwrap_or(u32::MAX))
    }
}

const WORD_BREAK: &str = "\0";

const SECTIONS: &[&str] = &[
    "global",
    "defaults",
    "frontend",
    "backend",
    "listen",
    "userlist",
    "peers",
    "resolvers",
    "mailers",
    "cache",
    "program",
    "ring",
    "http-errors",
    "fcgi-app",
    "log-forward",
    "log-profile",
    "traces",
    "crt-store",
    "acme",
    "ruleset",
    "namespace_list",
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use proptest::prelude::*;

    use super::*;

    fn read(text: &str) -> (Vec<Section>, Vec<ParseError>) {
        let environment = BTreeMap::from([("PORT".into(), "80".into())]);
        let mut files = SourceFiles::new(Path::new("/"), environment);
        let mut parse_errors = Vec::new();
        let (sections, _) = parse(&"f".into(), text, &mut files, &mut parse_errors);
        (sections, parse_errors)
    }

    fn check(line: &str, expected: &[&str]) {
        let (sections, parse_errors) = read(&format!("global\n\t{line}"));
        assert_eq!(parse_errors, [], "{line}");
        assert_eq!(sections[0].lines[0].peek_rest(0), expected, "{line}");
    }

    #[test]
    fn quotes_escapes_and_variables_are_tokenized() {
        check("acl a path\\ b # end", &["acl", "a", "path b"]);
        check(r#"x "a \"b\" # c" 'd "e"'"#, &["x", "a \"b\" # c", "d \"e\""]);
        check(r"reg \.php$ \#x", &["reg", r"\.php$", "#x"]);
        check("bind \":${PORT}\" \"${NONE-9}\" '$PORT'", &["bind", ":80", "9", "$PORT"]);
        check("bind :${PORT}", &["bind", ":80"]);
        check("server a a${PORT}b:${PORT} ${PORT}", &["server", "a", "a80b:80", "${PORT}"]);
        check("server a \\\n  1.2.3.4:80 \\\n check", &["server", "a", "1.2.3.4:80", "check"]);
    }

    #[test]
    fn parse_errors_have_line_and_column() {
        let (sections, parse_errors) = read("x 1\nglobal\n a 'b\n c \"$NOTHING\"\nfrontend f\n");
        let places: Vec<String> = parse_errors.iter().map(ToString::to_string).collect();
        assert_eq!(places.len(), 3, "{places:?}");
        assert!(places[0].starts_with("f:1:1: "), "{places:?}");
        assert!(places[1].starts_with("f:3:4: "), "{places:?}");
        assert!(places[2].starts_with("f:4:4: "), "{places:?}");
        assert_eq!(sections[1].name(), "f");
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(text in "(global|[a-z]{1,3}|[ \t\n\\\\'\"#${}-]|\\PC){0,60}") {
            let _ = read(&text);
        }
    }
}
