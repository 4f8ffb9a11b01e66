//! Parses the `expression` matcher: the subset of the Common Expression Language (CEL) that is
//! equivalent to other matchers.

use go_compat::go_regex::GoRegex;

use crate::caddy::matchers::NamedMatchers;
use crate::caddy::parse::Directive;
use crate::condition::{Condition, escape_regex};
use crate::source_files::SourceSpan;
use crate::source_word::SourceWord;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Name(String),
    /// A placeholder without its braces.
    Placeholder(String),
    Text(String),
    Sign(String),
}

/// Parses an expression. Returns `None` if it has no equivalent in matchers.
pub(super) fn parse(
    text: &str,
    span: &SourceSpan,
    matchers: &mut NamedMatchers,
) -> Option<Condition> {
    let mut reader = CelParser { tokens: tokenize(text)?, position: 0, depth: 0, span, matchers };
    let condition = reader.parse_or()?;
    (reader.position == reader.tokens.len()).then_some(condition)
}

struct CelParser<'a> {
    tokens: Vec<Token>,
    position: usize,
    depth: usize,
    span: &'a SourceSpan,
    matchers: &'a mut NamedMatchers,
}

impl CelParser<'_> {
    fn parse_or(&mut self) -> Option<Condition> {
        let mut all = vec![self.parse_and()?];
        while self.consume("||") {
            all.push(self.parse_and()?);
        }
        Some(Condition::any(all))
    }

    fn parse_and(&mut self) -> Option<Condition> {
        let mut all = vec![self.parse_unary()?];
        while self.consume("&&") {
            all.push(self.parse_unary()?);
        }
        Some(Condition::all(all))
    }

    fn parse_unary(&mut self) -> Option<Condition> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return None;
        }
        let condition = if self.consume("!") {
            self.parse_unary().map(Condition::negate)
        } else if self.consume("(") {
            let inner = self.parse_or()?;
            self.consume(")").then_some(inner)
        } else {
            match self.next_token()? {
                Token::Name(name) => self.parse_call(&name),
                Token::Placeholder(name) => self.parse_comparison(&name),
                Token::Text(text) => self.parse_contains_host(&text),
                Token::Sign(_) => None,
            }
        };
        self.depth -= 1;
        condition
    }

    /// Parses the arguments of `path('/a', '/b')` or `header({'A': 'b'})`. The functions are named
    /// after matchers.
    fn parse_call(&mut self, name: &str) -> Option<Condition> {
        if !self.consume("(") || !MATCHER_FUNCTIONS.contains(&name) {
            return None;
        }
        let mut arguments = Vec::new();
        if self.consume("{") {
            while !self.consume("}") {
                let key = self.parse_string()?;
                if !self.consume(":") {
                    return None;
                }
                for value in self.parse_string_list()? {
                    match name {
                        "query" => arguments.push(format!("{key}={value}")),
                        _ => arguments.extend([key.clone(), value]),
                    }
                }
                self.consume(",");
            }
        } else {
            while let Some(Token::Text(text)) = self.tokens.get(self.position).cloned() {
                self.position += 1;
                arguments.push(text);
                self.consume(",");
            }
        }
        if !self.consume(")") || arguments.is_empty() {
            return None;
        }
        let words = [name.to_owned()].into_iter().chain(arguments);
        let word = |text| SourceWord::new(text, self.span);
        let words = words.map(word).collect();
        let line = Directive { words, block: None, span: self.span.clone() };
        let condition = self.matchers.translate_definition(&[line]);
        condition.is_translatable().then_some(condition)
    }

    /// Parses `== 'GET'` or `in ['GET', 'HEAD']` after a placeholder.
    fn parse_comparison(&mut self, name: &str) -> Option<Condition> {
        let name = name.strip_prefix("http.request.").unwrap_or(name);
        if self.consume(".") {
            let Token::Name(method) = self.next_token()? else { return None };
            let text = self.consume("(").then(|| self.parse_string()).flatten()?;
            return self
                .consume(")")
                .then(|| translate_string_method(name, &method, &text))
                .flatten();
        }
        let is_other = self.consume("!=");
        let values = if is_other || self.consume("==") {
            vec![self.parse_string()?]
        } else if self.next_token()? == Token::Name("in".to_owned()) {
            self.parse_string_list()?
        } else {
            return None;
        };
        let conditions = values.iter().map(|value| match name {
            "method" => Some(Condition::from_matcher("Method", value.as_str())),
            "host" => Some(Condition::host(value)),
            "path" | "uri.path" if value.starts_with('/') => {
                Some(Condition::from_matcher("Path", value.as_str()))
            }
            "query" | "uri.query" if value.is_empty() => {
                Some(Condition::from_matcher("URIRegexp", r"\?.").negate())
            }
            // An empty string also matches a missing header.
            name if !value.is_empty() => Some(match placeholder_matcher(name)? {
                ("Header", field) => Condition::header(field, value),
                (matcher, field) => Condition::Is(matcher, vec![field.to_owned(), value.clone()]),
            }),
            _ => None,
        });
        let condition = Condition::any(conditions.collect::<Option<Vec<_>>>()?);
        Some(if is_other { condition.negate() } else { condition })
    }

    /// Parses `.contains({host})` after a string, which holds for every substring of it.
    fn parse_contains_host(&mut self, text: &str) -> Option<Condition> {
        let is_call = self.consume(".")
            && self.next_token()? == Token::Name("contains".to_owned())
            && self.consume("(")
            && matches!(self.next_token()?, Token::Placeholder(it) if it == "host" || it == "http.request.host")
            && self.consume(")");
        if !is_call {
            return None;
        }
        if !self.matchers.hosts.is_empty() {
            let hosts = self.matchers.hosts.iter().filter(|host| text.contains(host.as_str()));
            return Some(Condition::any(hosts.map(|host| Condition::host(host))));
        }
        if text.len() > SUBSTRINGS_BYTES_MAX {
            return None;
        }
        // The prefixes of each suffix: `a(b(c)?)?|b(c)?|c`.
        let prefixes = |it: &str| {
            let letters: Vec<String> = it.chars().map(|c| escape_regex(&c.to_string())).collect();
            letters.join("(") + &")?".repeat(letters.len() - 1)
        };
        let names = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-._".contains(c));
        let all: Vec<String> =
            names.flat_map(|it| (0..it.len()).map(move |at| prefixes(&it[at..]))).collect();
        let pattern = format!("^({})$", all.join("|"));
        GoRegex::new(&pattern).ok()?;
        let without_host = Condition::from_matcher("HostRegexp", ".").negate();
        Some(Condition::any([Condition::from_matcher("HostRegexp", pattern), without_host]))
    }

    fn parse_string_list(&mut self) -> Option<Vec<String>> {
        if !self.consume("[") {
            return Some(vec![self.parse_string()?]);
        }
        let mut texts = Vec::new();
        while !self.consume("]") {
            texts.push(self.parse_string()?);
            self.consume(",");
        }
        Some(texts)
    }

    fn parse_string(&mut self) -> Option<String> {
        match self.next_token()? {
            Token::Text(text) => Some(text),
            _ => None,
        }
    }

    fn next_token(&mut self) -> Option<Token> {
        let token = self.tokens.get(self.position).cloned();
        self.position += 1;
        token
    }

    fn consume(&mut self, symbol: &str) -> bool {
        let is_next =
            matches!(self.tokens.get(self.position), Some(Token::Sign(it)) if it == symbol);
        self.position += usize::from(is_next);
        is_next
    }
}

/// Translates string methods such as `{path}.startsWith('/a')`.
fn translate_string_method(name: &str, method: &str, text: &str) -> Option<Condition> {
    let is_path = matches!(name, "path" | "uri.path");
    if is_path && method == "startsWith" && text.starts_with('/') {
        return Some(Condition::from_matcher("PathPrefix", text));
    }
    let pattern = match method {
        "startsWith" => format!("^{}", escape_regex(text)),
        "endsWith" => format!("{}$", escape_regex(text)),
        "contains" => escape_regex(text),
        "matches" => text.to_owned(),
        _ => return None,
    };
    let regex = GoRegex::new(&pattern).ok()?;
    match name {
        _ if is_path => Some(Condition::from_matcher("PathRegexp", pattern)),
        // The placeholder of a missing header or parameter is empty, but no matcher matches it.
        _ if regex.is_match("") => None,
        // Hosts are compared in lowercase, and a regex cannot be lowercased safely.
        "host" if method != "matches" => {
            Some(Condition::from_matcher("HostRegexp", pattern.to_lowercase()))
        }
        _ => Some(match placeholder_matcher(name)? {
            ("Header", field) => Condition::header_regexp(field, &pattern),
            (_, field) => Condition::Is("QueryRegexp", vec![field.to_owned(), pattern]),
        }),
    }
}

/// Returns the matcher and name for a header or query parameter placeholder.
fn placeholder_matcher(name: &str) -> Option<(&'static str, &str)> {
    let header = name.strip_prefix("header.").filter(|it| !it.eq_ignore_ascii_case("host"));
    let query = || name.strip_prefix("query.").or_else(|| name.strip_prefix("uri.query."));
    header.map(|field| ("Header", field)).or_else(|| Some(("Query", query()?)))
}

fn tokenize(text: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let (token, length) = match first {
            '\'' | '"' | '`' => {
                let inner = &rest[1..];
                let end = inner.find(first)?;
                // Only `\\` is unescaped. Other escapes would be misinterpreted.
                if inner[..end].replace(r"\\", "").contains('\\') {
                    return None;
                }
                (Token::Text(inner[..end].replace(r"\\", r"\")), end + 2)
            }
            '{' if rest[1..].starts_with(|c: char| c.is_ascii_alphabetic()) => {
                let end = rest.find('}')?;
                (Token::Placeholder(rest[1..end].to_owned()), end + 1)
            }
            c if is_name(c) => {
                let end = rest.find(|c| !is_name(c)).unwrap_or(rest.len());
                (Token::Name(rest[..end].to_owned()), end)
            }
            _ => {
                let is_pair = rest.get(..2).is_some_and(|it| OPERATORS.contains(&it));
                let length = if is_pair { 2 } else { first.len_utf8() };
                (Token::Sign(rest[..length].to_owned()), length)
            }
        };
        tokens.push(token);
        rest = rest[length..].trim_start();
    }
    Some(tokens)
}

const OPERATORS: &[&str] = &["&&", "||", "==", "!="];
/// The regex for all substrings grows quadratically.
const SUBSTRINGS_BYTES_MAX: usize = 100;
const DEPTH_MAX: usize = 50;
/// CEL functions that are also matchers.
const MATCHER_FUNCTIONS: &[&str] = &[
    "path",
    "path_regexp",
    "host",
    "method",
    "header",
    "header_regexp",
    "query",
    "remote_ip",
    "client_ip",
    "protocol",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::condition::RuleProtocol;

    fn check(text: &str, expected: Option<&str>) {
        let span = SourceSpan::new(&"f".into(), 1, 1);
        let found = parse(text, &span, &mut NamedMatchers::default())
            .map(|it| it.to_rule(RuleProtocol::Http));
        assert_eq!(found.as_deref(), expected, "{text}");
    }

    #[test]
    fn cel_expressions_become_rule_matchers() {
        check(
            "path('/1*') && !method('GET', 'HEAD')",
            Some("PathPrefix(`/1`) && !(Method(`GET`) || Method(`HEAD`))"),
        );
        check(
            "header({'A': 'b', 'C': ['d', 'e']})",
            Some("Header(`A`, `b`) && (Header(`C`, `d`) || Header(`C`, `e`))"),
        );
        check("({method} == 'GET' || {host} in ['a.org']) && true", None);
        check(
            "{method} == 'GET' || {http.request.host} in ['a.org']",
            Some("Method(`GET`) || Host(`a.org`)"),
        );
        check("{path}.startsWith(\"/a\")", Some("PathPrefix(`/a`)"));
        check("{path}.matches('^/a\\\\.b')", Some(r"PathRegexp(`^/a\.b`)"));
        check("{header.X-A}.contains('b.')", Some(r"HeaderRegexp(`X-A`, `b\.`)"));
        check("{http.request.header.X-A} == 'b'", Some("Header(`X-A`, `b`)"));
        check("{query.a} in ['1', '2']", Some("Query(`a`, `1`) || Query(`a`, `2`)"));
        check("{query} != ''", Some(r"URIRegexp(`\?.`)"));
        check("{header.X-A} == ''", None);
        check("{header.Host} == 'a'", None);
        check("{path}.matches('(')", None);
        check("{http.request.tls.client.serial} == '1'", None);
        check("path('/1') path('/2')", None);
        check("file({'try_files': ['a']})", None);
        check("path('/a", None);
        check("(", None);
    }
}
