//! nginx configuration parser: words, directives and blocks. It interprets no directives, except
//! that it skips Lua blocks.

use std::sync::Arc;

use config::source_span::{ConfigToken, ParseError, SourceSpan};

/// A directive with its arguments and block.
#[derive(Clone, Debug)]
pub struct Directive {
    pub words: Vec<ConfigToken>,
    pub block: Option<Vec<Directive>>,
    pub span: SourceSpan,
}

impl Directive {
    /// Creates a synthetic directive attributed to `span`.
    pub fn new(words: &[&str], block: Option<Vec<Directive>>, span: &SourceSpan) -> Self {
        let word = |text: &&str| ConfigToken {
            text: (*text).to_owned(),
            span: span.clone(),
            is_quoted: false,
        };
        Self { words: words.iter().map(word).collect(), block, span: span.clone() }
    }

    pub fn name(&self) -> &str {
        self.word(0)
    }

    /// Returns the word at `index`, or an empty string.
    pub fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", |word| &word.text)
    }

    /// Returns the words after the name.
    pub fn arguments(&self) -> Vec<&str> {
        self.words.iter().skip(1).map(|word| word.text.as_str()).collect()
    }

    /// Returns the name and the arguments, quoted where necessary.
    pub fn text(&self) -> String {
        let words = self.words.iter().map(|word| quote(&word.text));
        words.collect::<Vec<_>>().join(" ")
    }

    /// Returns the directives of the block, if any.
    pub fn children(&self) -> &[Directive] {
        self.block.as_deref().unwrap_or_default()
    }

    /// Returns the value of an argument such as `weight=5`.
    pub fn named_argument(&self, name: &str) -> Option<&str> {
        let start = format!("{name}=");
        self.words.iter().find_map(|word| word.text.strip_prefix(&start))
    }

    pub fn has_argument(&self, argument: &str) -> bool {
        self.words.iter().skip(1).any(|word| word.text == argument)
    }
}

/// Parses a file, continuing after errors.
pub fn parse(file: &Arc<str>, text: &str, parse_errors: &mut Vec<ParseError>) -> Vec<Directive> {
    let mut reader = Parser { file, text, offset: 0, line: 1, line_start: 0, parse_errors };
    let mut directives = reader.parse_block(None, 0);
    while reader.offset < text.len() {
        let span = reader.span();
        reader.parse_errors.push(ParseError::with_span(&span, "unexpected closing brace"));
        directives.extend(reader.parse_block(None, 0));
    }
    directives
}

/// Formats directives so that [`parse`] reads the same words.
pub fn print(directives: &[Directive]) -> String {
    let mut text = String::new();
    for directive in directives {
        text.push_str(&directive.text());
        let Some(block) = &directive.block else {
            text.push_str(";\n");
            continue;
        };
        text.push_str(" {\n");
        print(block).lines().for_each(|line| text.extend(["  ", line, "\n"]));
        text.push_str("}\n");
    }
    text
}

fn quote(word: &str) -> String {
    let mut text = String::new();
    let mut characters = word.chars().peekable();
    while let Some(c) = characters.next() {
        match c {
            '\\' if characters.peek().is_none_or(|next| "\"'\\trn\t\r\n".contains(*next)) => {
                text.push_str(r"\\");
            }
            '"' | '\t' | '\r' | '\n' => text.extend(c.escape_default()),
            c => text.push(c),
        }
    }
    match word.is_empty() || word.contains(|c: char| c.is_whitespace() || ";{}#\"'".contains(c)) {
        true => format!("\"{text}\""),
        false => text,
    }
}

struct Parser<'a> {
    file: &'a Arc<str>,
    text: &'a str,
    /// The next byte offset, its line number, and the offset of that line.
    offset: usize,
    line: u32,
    line_start: usize,
    parse_errors: &'a mut Vec<ParseError>,
}

enum Token {
    Word(ConfigToken),
    End,
    Open,
    Close,
}

impl Parser<'_> {
    /// Parses directives up to the closing brace or the end of the file.
    fn parse_block(&mut self, open_span: Option<&SourceSpan>, depth: usize) -> Vec<Directive> {
        let mut directives = Vec::new();
        let mut words: Vec<ConfigToken> = Vec::new();
        loop {
            let before = self.span();
            let Some(token) = self.next_token() else {
                self.report_missing_semicolon(&words);
                if let Some(span) = open_span {
                    self.parse_errors.push(ParseError::with_span(span, "unclosed block"));
                }
                return directives;
            };
            match token {
                Token::Word(word) => words.push(word),
                Token::End if words.is_empty() => {
                    self.parse_errors.push(ParseError::with_span(&before, STRAY_SEMICOLON));
                }
                Token::End => {
                    directives.push(self.build_directive(std::mem::take(&mut words), None))
                }
                Token::Open if words.is_empty() && depth < DEPTH_MAX => {
                    self.parse_errors
                        .push(ParseError::with_span(&before, "missing directive before {"));
                    self.parse_block(Some(&before), depth + 1);
                }
                Token::Open if depth >= DEPTH_MAX => {
                    self.parse_errors
                        .push(ParseError::with_span(&before, "blocks are nested too deeply"));
                    self.offset = self.text.len();
                    return directives;
                }
                Token::Open => {
                    let words = std::mem::take(&mut words);
                    let block = match words[0].text.ends_with("_by_lua_block") {
                        true => self.skip_lua_block(&words[0].span),
                        false => self.parse_block(Some(&words[0].span), depth + 1),
                    };
                    directives.push(self.build_directive(words, Some(block)));
                }
                Token::Close => {
                    self.report_missing_semicolon(&words);
                    if open_span.is_none() {
                        self.offset -= 1;
                        let span = self.span();
                        self.advance();
                        self.parse_errors
                            .push(ParseError::with_span(&span, "unexpected closing brace"));
                        words.clear();
                        continue;
                    }
                    return directives;
                }
            }
        }
    }

    fn build_directive(&self, words: Vec<ConfigToken>, block: Option<Vec<Directive>>) -> Directive {
        let mut span = words[0].span.clone();
        span.last_line = words.last().map_or(span.line, |last| last.span.last_line);
        Directive { words, block, span }
    }

    fn report_missing_semicolon(&mut self, words: &[ConfigToken]) {
        if let Some(first) = words.first() {
            let message = format!("missing ; after the directive {:?}", first.text);
            self.parse_errors.push(ParseError::with_span(&first.span, message));
        }
    }

    /// Skips a Lua block, which has its own braces. It becomes one directive, so that its lines get
    /// an outcome.
    fn skip_lua_block(&mut self, open_span: &SourceSpan) -> Vec<Directive> {
        let first = self.line;
        let mut depth = 1_usize;
        while let Some(c) = self.peek() {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                _ => {}
            }
            let last = self.line;
            self.advance();
            if depth == 0 {
                let span = SourceSpan { line: first, last_line: last, ..open_span.clone() };
                let word =
                    ConfigToken { text: "lua".to_owned(), span: span.clone(), is_quoted: true };
                return vec![Directive { words: vec![word], block: None, span }];
            }
        }
        self.parse_errors.push(ParseError::with_span(open_span, "unclosed block"));
        Vec::new()
    }

    fn next_token(&mut self) -> Option<Token> {
        loop {
            let c = self.peek()?;
            match c {
                '#' => {
                    while self.peek().is_some_and(|c| c != '\n') {
                        self.advance();
                    }
                }
                c if c.is_whitespace() => self.advance(),
                ';' | '{' | '}' => {
                    self.advance();
                    return Some(match c {
                        ';' => Token::End,
                        '{' => Token::Open,
                        _ => Token::Close,
                    });
                }
                '"' | '\'' => return Some(Token::Word(self.parse_quoted(c))),
                _ => return Some(Token::Word(self.parse_word())),
            }
        }
    }

    fn parse_quoted(&mut self, quote: char) -> ConfigToken {
        let mut span = self.span();
        let mut text = String::new();
        self.advance();
        loop {
            match self.peek() {
                None => {
                    let message = format!("unclosed quote {quote}");
                    self.parse_errors.push(ParseError::with_span(&span, message));
                    break;
                }
                Some('\\') => self.parse_escape(&mut text),
                Some(c) => {
                    self.advance();
                    if c == quote {
                        break;
                    }
                    text.push(c);
                }
            }
        }
        span.last_line = self.line;
        ConfigToken { text, span, is_quoted: true }
    }

    fn parse_word(&mut self) -> ConfigToken {
        let span = self.span();
        let mut text = String::new();
        while let Some(c) = self.peek() {
            match c {
                '\\' => self.parse_escape(&mut text),
                '{' if text.ends_with('$') => {
                    text.push(c);
                    self.advance();
                }
                ';' | '{' => break,
                c if c.is_whitespace() => break,
                c => {
                    text.push(c);
                    self.advance();
                }
            }
        }
        ConfigToken { text, span, is_quoted: false }
    }

    /// Parses a backslash escape. Unknown escapes are preserved for regexes.
    fn parse_escape(&mut self, text: &mut String) {
        self.advance();
        let Some(c) = self.peek() else { return text.push('\\') };
        match c {
            '"' | '\'' | '\\' => text.push(c),
            't' => text.push('\t'),
            'r' => text.push('\r'),
            'n' => text.push('\n'),
            c => text.extend(['\\', c]),
        }
        self.advance();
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

pub(crate) const STRAY_SEMICOLON: &str = "missing directive before ;";
const DEPTH_MAX: usize = 50;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(text: &str) -> (Vec<Directive>, Vec<ParseError>) {
        let mut parse_errors = Vec::new();
        let directives = parse(&"f".into(), text, &mut parse_errors);
        (directives, parse_errors)
    }

    fn shown(directives: &[Directive]) -> String {
        let show = |it: &Directive| {
            let words: Vec<&str> = it.words.iter().map(|word| word.text.as_str()).collect();
            let block =
                it.block.as_ref().map_or(String::new(), |block| format!("[{}]", shown(block)));
            format!("{}{block}", words.join("|"))
        };
        directives.iter().map(show).collect::<Vec<_>>().join("; ")
    }

    fn check(text: &str, expected: &str) {
        let (directives, parse_errors) = read(text);
        assert_eq!(parse_errors, [], "{text}");
        assert_eq!(shown(&directives), expected, "{text}");
    }

    #[test]
    fn directives_parse_into_arguments_and_nested_blocks() {
        check("a b 'c d' \"e\\\"f\"; # x", "a|b|c d|e\"f");
        check("s{l /{r 404;}}", "s[l|/[r|404]]");
        check(r"location ~ \.php$ { x ${a}b; }", r"location|~|\.php$[x|${a}b]");
        check(r#"if ($a ~ "^\d{2}$") { return 403; }"#, r"if|($a|~|^\d{2}$|)[return|403]");
        check("log 'a'\n  'b';", "log|a|b");
        check("content_by_lua_block { x = { 1 } }", "content_by_lua_block[lua]");
    }

    #[test]
    fn syntax_errors_have_line_and_column() {
        let check = |text: &str, start: &str| {
            let (_, parse_errors) = read(text);
            let found = parse_errors.first().map(ToString::to_string).unwrap_or_default();
            assert!(found.starts_with(start), "{text}: {found}");
        };
        check("a;\nb {\n c;\n", "f:2:1: unclosed block");
        check("a\n}", "f:1:1: missing ; after the directive \"a\"");
        check("a;\n}\nb;", "f:2:1: unexpected closing brace");
        check("a 'b", "f:1:3: unclosed quote");
        check(";", "f:1:1: ");
    }

    proptest! {
        #[test]
        fn printed_directives_round_trip(word in "[antr \\t\\r\\n\\\\'\"#${};]{0,8}") {
            let line = Directive::new(&["a", &word], None, &SourceSpan::new(&"f".into(), 1, 1));
            check(&print(&[line]), &format!("a|{word}"));
        }

        #[test]
        fn arbitrary_input_does_not_panic(text in "([a-z]{1,3}|[ \\t\\n\\\\'\"#${};]|_by_lua_block|\\PC){0,60}") {
            let _ = read(&text);
        }
    }
}
