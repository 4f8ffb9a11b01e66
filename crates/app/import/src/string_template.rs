//! String templates with request variables, such as header values.

use crate::condition::escape_regex;
use crate::path_rewrite::PathRewrite;

/// A string with parts that depend on the request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StringTemplate(pub(crate) Vec<TemplatePart>);

/// One part of a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TemplatePart {
    Text(String),
    Variable(RequestVariable),
    /// A regex capture group.
    Group(CaptureGroup),
    /// An unsupported variable, with its name in the source proxy.
    Unknown(String),
}

/// A capture group, such as `$1` after `if ($host ~ ^www\.(.*)$)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CaptureGroup {
    pub(crate) subject: MatchSubject,
    pub(crate) pattern: String,
    /// Its number, with a leading `$`.
    pub(crate) name: String,
}

/// The part of the request that a regex was matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchSubject {
    Host,
    Path,
    /// Path and query.
    Uri,
}

/// The request variables that Ferrovia supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequestVariable {
    Client,
    /// The direct peer, which may be a proxy.
    Peer,
    /// Without a port.
    Host,
    /// The `Host` header, with its port if it has one.
    Authority,
    /// The port that the client connected to.
    Port,
    Scheme,
    Method,
    Path,
    Query,
    /// Path and query.
    Uri,
    /// Such as `HTTP/1.1`.
    Protocol,
    /// The first cookie with this name.
    Cookie(String),
    Parameter(String),
    RequestHeader(String),
    /// The last value of a header. Ferrovia reads the first, unless a step added a later one.
    LastRequestHeader(String),
    ResponseHeader(String),
}

impl StringTemplate {
    pub(crate) fn from_text(text: impl Into<String>) -> Self {
        let text = text.into();
        if text.is_empty() { Self::default() } else { Self(vec![TemplatePart::Text(text)]) }
    }

    pub(crate) fn from_variable(variable: RequestVariable) -> Self {
        Self(vec![TemplatePart::Variable(variable)])
    }

    pub(crate) fn unsupported(name: &str) -> Self {
        Self(vec![TemplatePart::Unknown(name.to_owned())])
    }

    /// Replaces one variable with another.
    #[must_use]
    pub(crate) fn replace_variable(self, old: &RequestVariable, new: &RequestVariable) -> Self {
        let part = |part| match part {
            TemplatePart::Variable(variable) if variable == *old => {
                TemplatePart::Variable(new.clone())
            }
            part => part,
        };
        Self(self.0.into_iter().map(part).collect())
    }

    /// Appends another value, merging adjacent literals.
    pub(crate) fn push(&mut self, other: StringTemplate) {
        for part in other.0 {
            match (self.0.last_mut(), part) {
                (Some(TemplatePart::Text(last)), TemplatePart::Text(text)) => last.push_str(&text),
                (_, part) => self.0.push(part),
            }
        }
    }

    /// Returns the string if it is constant.
    pub(crate) fn as_constant(&self) -> Option<&str> {
        match &self.0[..] {
            [] => Some(""),
            [TemplatePart::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// Returns `true` if the value is exactly this variable.
    pub(crate) fn is_variable(&self, variable: &RequestVariable) -> bool {
        matches!(&self.0[..], [TemplatePart::Variable(only)] if only == variable)
    }

    /// Returns `true` if the value is the requested host, with or without its port.
    pub(crate) fn is_host(&self) -> bool {
        self.is_variable(&RequestVariable::Host) || self.is_variable(&RequestVariable::Authority)
    }

    pub(crate) fn unsupported_part(&self) -> Option<&str> {
        self.0.iter().find_map(|part| match part {
            TemplatePart::Unknown(name) => Some(name.as_str()),
            TemplatePart::Group(group) => Some(group.name.as_str()),
            _ => None,
        })
    }

    /// Formats the value for `headers.setRequestHeaders` and similar options. Returns `None` if a
    /// part is unsupported.
    pub(crate) fn to_header_template(&self) -> Option<String> {
        let parts: Option<Vec<String>> =
            self.0.iter().map(TemplatePart::to_header_template).collect();
        parts.map(|parts| parts.concat())
    }
}

impl TemplatePart {
    fn to_header_template(&self) -> Option<String> {
        let variable = match self {
            Self::Text(text) => return Some(text.clone()),
            Self::Unknown(_) | Self::Group(_) => return None,
            Self::Variable(variable) => variable,
        };
        Some(match variable {
            RequestVariable::Client => "{client}".to_owned(),
            RequestVariable::Peer => "{peer}".to_owned(),
            RequestVariable::Host => "{host}".to_owned(),
            RequestVariable::Authority => "{request.header.Host}".to_owned(),
            RequestVariable::Port => "{port}".to_owned(),
            RequestVariable::Scheme => "{scheme}".to_owned(),
            RequestVariable::Method => "{method}".to_owned(),
            RequestVariable::Path => "{path}".to_owned(),
            RequestVariable::Query => "{query}".to_owned(),
            RequestVariable::Uri => "{uri}".to_owned(),
            RequestVariable::Protocol => "{protocol}".to_owned(),
            RequestVariable::Cookie(name) => format!("{{request.cookie.{name}}}"),
            RequestVariable::Parameter(name) => format!("{{request.query.{name}}}"),
            RequestVariable::RequestHeader(name) | RequestVariable::LastRequestHeader(name) => {
                format!("{{request.header.{name}}}")
            }
            RequestVariable::ResponseHeader(name) => format!("{{response.header.{name}}}"),
        })
    }
}

/// Classifies a `replacePathRegex`, so that later conditions can be mapped to the original path.
pub(crate) fn classify_rewrite(regex: &str, replacement: &str) -> PathRewrite {
    if regex == "^.*$" || regex == "^.*" {
        return PathRewrite::Fixed(replacement.replace("$$", "$"));
    }
    let start =
        regex.strip_prefix('^').and_then(|it| it.strip_suffix("(.*)").or(it.strip_suffix("(.*)$")));
    let is_plain = |text: &str| {
        !text.replace(r"\.", "").contains(['\\', '.', '*', '(', '[', '?', '+', '|', '$'])
    };
    let end = regex.strip_prefix("^(.*)").and_then(|it| it.strip_suffix('$'));
    if let Some(end) = end.filter(|end| is_plain(end) && ["$1", "${1}"].contains(&replacement)) {
        return PathRewrite::Shortened(end.replace('\\', ""));
    }
    match (start, replacement.strip_suffix("$1").or(replacement.strip_suffix("${1}"))) {
        (Some(from), Some(to)) if is_plain(from) && is_plain(to) => {
            PathRewrite::Swapped { from: from.replace('\\', ""), to: to.to_owned() }
        }
        _ => PathRewrite::Unknown,
    }
}

/// Builds a regex that matches a path prefix and captures the rest.
pub(crate) fn path_prefix_regex(prefix: &str) -> String {
    format!("^{}(.*)", escape_regex(prefix))
}
