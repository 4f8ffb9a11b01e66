//! Converts a redirect target with variables and capture groups to a `redirectRegex`.

use go_compat::go_regex::GoRegex;

use crate::middleware_steps::{MiddlewareSpec, MiddlewareStep};
use crate::regex_parts::split_alternatives;
use crate::string_template::{
    CaptureGroup, MatchSubject, RequestVariable, StringTemplate, TemplatePart,
};

impl StringTemplate {
    /// Returns the regex and replacement of a `redirectRegex` that redirects any request to this
    /// target. `keeps_query` appends the request's query. Returns `None` if the target depends on
    /// more than the request URL.
    pub(crate) fn to_redirect_regex(&self, keeps_query: bool) -> Option<(String, String)> {
        let mut to = String::new();
        let mut groups: Vec<&CaptureGroup> = Vec::new();
        for part in &self.0 {
            match part {
                TemplatePart::Text(text) => to.push_str(&text.replace('$', "$$")),
                TemplatePart::Variable(RequestVariable::Scheme) => to.push_str("${scheme}"),
                TemplatePart::Variable(RequestVariable::Host) => to.push_str("${host}"),
                TemplatePart::Variable(RequestVariable::Authority) => to.push_str("${authority}"),
                TemplatePart::Variable(RequestVariable::Uri) => to.push_str("${uri}"),
                TemplatePart::Variable(RequestVariable::Path) => to.push_str("${path}"),
                TemplatePart::Variable(RequestVariable::Query) => to.push_str("${query}"),
                TemplatePart::Group(group) => {
                    let start = group_name_prefix(group.subject);
                    to.push_str(&format!("${{{start}{}}}", group.name.trim_start_matches('$')));
                    groups.push(group);
                }
                TemplatePart::Variable(_) | TemplatePart::Unknown(_) => return None,
            }
        }
        if keeps_query {
            to.push_str("${more}");
        }
        let uses = |name: &str| to.contains(&format!("${{{name}}}"));
        let group = |name: &str, inner: &str| match uses(name) {
            true => format!("(?P<{name}>{inner})"),
            false => inner.to_owned(),
        };
        let [host, path, uri] = [MatchSubject::Host, MatchSubject::Path, MatchSubject::Uri]
            .map(|subject| common_pattern(&groups, subject));
        let (host, path, uri) = (host?, path?, uri?);
        if uri.is_some() && (path.is_some() || ["path", "query", "more"].into_iter().any(uses)) {
            return None;
        }
        let has_parts = path.is_some() || ["path", "query", "more"].into_iter().any(uses);
        let rest = match uri {
            Some(uri) => uri,
            None if has_parts => {
                let query = match uses("more") {
                    true => r"(?P<more>\?.*)?".to_owned(),
                    false => format!(r"(?:\?{})?", group("query", ".*")),
                };
                let path = path.unwrap_or_else(|| "[^?]*".to_owned());
                format!("{}{query}", group("path", &path))
            }
            None => ".*".to_owned(),
        };
        let host = match host {
            Some(host) => format!(r"{}(?::\d+)?", group("host", &host)),
            None if uses("host") => r"(?P<host>[^/:]+)(?::\d+)?".to_owned(),
            None => "[^/]+".to_owned(),
        };
        let host = group("authority", &host);
        let regex = match to.contains("${") {
            true => format!("^{}://{host}{}$", group("scheme", "https?"), group("uri", &rest)),
            false => "^.*$".to_owned(),
        };
        let (regex, to) = number_groups(regex, to);
        GoRegex::new(&regex).ok().map(|_| (regex, to))
    }
}

impl MiddlewareStep {
    /// Makes a redirect answer even if its target is the current URL, which after a rewrite is no
    /// loop. The middlewares would pass such a request on. An empty fragment makes the target
    /// differ, and `Location` omits it.
    pub(crate) fn force_redirect(&self) -> Self {
        let Self::Other(MiddlewareSpec { desired_name, config, span, .. }) = self else {
            return self.clone();
        };
        let (regex, to, is_permanent) = match (&config.redirect_regex, &config.redirect_scheme) {
            (Some(it), _) if it.replacement.contains("://") && !it.replacement.contains('#') => {
                (it.regex.as_str(), format!("{}#", it.replacement), it.permanent)
            }
            (_, Some(it)) if it.port.is_empty() => {
                let regex = r"^https?://(\[[^/]+\]|[^/:]+)(?::\d+)?(.*)$";
                (regex, format!("{}://$1$2#", it.scheme), it.permanent)
            }
            _ => return self.clone(),
        };
        Self::redirect_regex(desired_name, regex, &to, is_permanent, span)
    }
}

/// Finds the regex whose groups are used. Returns `None` if the groups come from two different
/// regexes.
fn common_pattern(groups: &[&CaptureGroup], subject: MatchSubject) -> Option<Option<String>> {
    let mut patterns = groups.iter().filter(|it| it.subject == subject).map(|it| &it.pattern);
    let Some(first) = patterns.next() else { return Some(None) };
    match patterns.all(|other| other == first) {
        true => embed_in_url_regex(first, subject).map(Some),
        false => None,
    }
}

/// Embeds a regex for one URL component in a full-URL regex, and names its groups.
fn embed_in_url_regex(pattern: &str, subject: MatchSubject) -> Option<String> {
    let (is_caseless, inner) = match pattern.strip_prefix("(?i)") {
        Some(inner) => (true, inner),
        None => (subject == MatchSubject::Host, pattern),
    };
    if split_alternatives(inner)?.len() > 1 {
        return None;
    }
    // Wildcards must not match the delimiters that end the component.
    let (any, ends) = match subject {
        MatchSubject::Host => ("[^/:]", "/:"),
        MatchSubject::Path => ("[^?]", "?"),
        MatchSubject::Uri => (".", ""),
    };
    let (mut out, inner) = match inner.strip_prefix('^') {
        Some(inner) => (String::new(), inner),
        None => (format!("{any}*?"), inner),
    };
    let (inner, end) = match inner.strip_suffix('$').filter(|it| !it.ends_with('\\')) {
        Some(inner) => (inner, String::new()),
        None => (inner, format!("{any}*")),
    };
    let (mut number, mut is_in_class, mut is_escaped) = (0, false, false);
    let mut letters = inner.char_indices();
    while let Some((at, c)) = letters.next() {
        let rest = &inner[at + c.len_utf8()..];
        match c {
            'S' | 'D' | 'W' if is_escaped && !is_in_class => {
                out.pop();
                out.push_str(&format!(r"[^{ends}\{}]", c.to_ascii_lowercase()));
            }
            _ if is_escaped && "SDWbBAz".contains(c) => return None,
            _ if is_escaped => out.push(c),
            '[' if !is_in_class && rest.starts_with('^') => {
                letters.next();
                is_in_class = true;
                out.push_str(&format!("[^{ends}"));
            }
            '(' if !is_in_class && rest.starts_with("?P<") => {
                // Replace the group's own name with one based on the component.
                let name = rest.find('>')?;
                letters.by_ref().take(name + 1).for_each(drop);
                number += 1;
                out.push_str(&format!("(?P<{}{number}>", group_name_prefix(subject)));
            }
            '(' if !is_in_class && !rest.starts_with('?') => {
                number += 1;
                out.push_str(&format!("(?P<{}{number}>", group_name_prefix(subject)));
            }
            '.' if !is_in_class => out.push_str(any),
            '^' | '$' if !is_in_class && subject != MatchSubject::Uri => return None,
            c => out.push(c),
        }
        is_in_class = (is_in_class || c == '[' && !is_escaped) && (c != ']' || is_escaped);
        is_escaped = c == '\\' && !is_escaped;
    }
    out.push_str(&end);
    Some(if is_caseless { format!("(?i:{out})") } else { out })
}

fn group_name_prefix(subject: MatchSubject) -> char {
    match subject {
        MatchSubject::Host => 'h',
        MatchSubject::Path => 'p',
        MatchSubject::Uri => 'u',
    }
}

/// Replaces group names with numbers, for readability.
fn number_groups(mut regex: String, mut to: String) -> (String, String) {
    let mut number = 0;
    while let Some(start) = regex.find("(?P<") {
        let Some(length) = regex[start..].find('>') else { break };
        let name = regex[start + 4..start + length].to_owned();
        number += 1;
        regex.replace_range(start + 1..=start + length, "");
        to = to.replace(&format!("${{{name}}}"), &format!("${{{number}}}"));
    }
    // `$1` needs no braces unless a letter or digit follows.
    for number in 1..=number {
        let long = format!("${{{number}}}");
        while let Some(start) = to.find(&long) {
            let next = to[start + long.len()..].chars().next();
            if next.is_some_and(|c| c.is_alphanumeric() || c == '_') {
                to.replace_range(start..start + long.len(), &format!("${{\u{0}{number}}}"));
            } else {
                to.replace_range(start..start + long.len(), &format!("${number}"));
            }
        }
    }
    (regex, to.replace('\0', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> TemplatePart {
        TemplatePart::Text(text.to_owned())
    }

    fn check(parts: &[TemplatePart], regex: &str, to: &str) {
        let value = StringTemplate(parts.to_vec());
        assert_eq!(value.to_redirect_regex(false), Some((regex.to_owned(), to.to_owned())));
    }

    #[test]
    fn redirect_regex_captures_only_the_variables_in_the_target() {
        let variable = |variable| TemplatePart::Variable(variable);
        check(&[text("https://a.org/")], "^.*$", "https://a.org/");
        check(
            &[text("https://a.org"), variable(RequestVariable::Uri)],
            "^https?://[^/]+(.*)$",
            "https://a.org$1",
        );
        check(
            &[text("https://"), variable(RequestVariable::Host), variable(RequestVariable::Uri)],
            r"^https?://([^/:]+)(?::\d+)?(.*)$",
            "https://$1$2",
        );
        check(
            &[text("/new"), variable(RequestVariable::Path), text("x")],
            r"^https?://[^/]+([^?]*)(?:\?.*)?$",
            "/new${1}x",
        );
        assert_eq!(
            StringTemplate::from_variable(RequestVariable::Client).to_redirect_regex(false),
            None
        );
    }

    fn group(subject: MatchSubject, pattern: &str, name: &str) -> TemplatePart {
        TemplatePart::Group(CaptureGroup {
            subject,
            pattern: pattern.to_owned(),
            name: name.to_owned(),
        })
    }

    #[test]
    fn host_and_path_captures_are_substituted_in_the_redirect() {
        let lead = |parts: &[TemplatePart], from: &str| {
            let (regex, to) = StringTemplate(parts.to_vec()).to_redirect_regex(false)?;
            let regex = GoRegex::new(&regex).expect("an expression");
            regex.is_match(from).then(|| regex.replace_all(from, &to))
        };
        let check = |parts: &[TemplatePart], from: &str, expected: Option<&str>| {
            assert_eq!(lead(parts, from).as_deref(), expected, "{from}");
        };
        let name = group(MatchSubject::Host, r"^www\.(.*)$", "$1");
        let without_www = [text("https://"), name, TemplatePart::Variable(RequestVariable::Uri)];
        check(&without_www, "http://WWW.a.org:81/b?c", Some("https://a.org/b?c"));
        check(&without_www, "http://a.org/www.b", None);
        let page = [text("/"), group(MatchSubject::Uri, r"^/(.*)\.html(\?|$)", "$1")];
        check(&page, "https://a.org/x/y.html?z", Some("/x/y"));
        check(&page, "https://a.org/x/y.htm", None);
        let second = group(MatchSubject::Path, "^/([^/]+)/(.*)$", "$2");
        let first = group(MatchSubject::Path, "^/([^/]+)/(.*)$", "$1");
        check(&[text("/"), second, text("/"), first], "http://a/b/c?d/e", Some("/c/b"));
    }

    #[test]
    fn mixed_or_unsupported_capture_regexes_are_untranslatable() {
        let value =
            [group(MatchSubject::Path, "^/(a)", "$1"), group(MatchSubject::Path, "^/(b)", "$1")];
        assert_eq!(StringTemplate(value.to_vec()).to_redirect_regex(false), None);
        for pattern in [r"^/(\b.+)$", "^/(a)|b", "^/(a$|b)"] {
            let value = StringTemplate(vec![group(MatchSubject::Path, pattern, "$1")]);
            assert_eq!(value.to_redirect_regex(false), None, "{pattern}");
        }
    }
}
