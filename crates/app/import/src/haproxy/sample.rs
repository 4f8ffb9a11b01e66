//! Parses HAProxy's sample expressions, such as `req.hdr(host),lower`, and the log formats that
//! contain them.

use crate::haproxy::acl_match_args::AclComparison;
use crate::haproxy::bind::BindAddress;
use crate::haproxy::letter_case::LetterCase;
use crate::source_files::SourceFiles;
use crate::string_template::{RequestVariable, StringTemplate};

/// A sample fetch and its converters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SampleExpression {
    /// The name without `req.`: `hdr`, `path_beg`.
    pub(super) name: String,
    pub(super) argument: String,
    pub(super) converters: Vec<String>,
    /// Whether a header value is used whole instead of split at commas.
    pub(super) is_full_header: bool,
}

impl SampleExpression {
    pub(super) fn parse(text: &str) -> Self {
        let mut parts = split_top_level(text, ',').into_iter();
        let first = parts.next().unwrap_or_default();
        let (name, argument) = split_call(&first);
        let name = name.strip_prefix("req.").unwrap_or(name);
        let name = match name {
            // Legacy spellings.
            "req_ssl_sni" => "ssl_sni",
            "req_ssl_hello_type" => "ssl_hello_type",
            "req_ssl_ver" => "ssl_ver",
            "urlp" | "url_param" => "url_param",
            name => name.strip_prefix('f').filter(|it| it.starts_with("hdr")).unwrap_or(name),
        };
        let is_full_header = first.trim_start_matches("req.").starts_with("fhdr");
        let (name, argument) = (name.to_owned(), argument.to_owned());
        Self { name, argument, converters: parts.collect(), is_full_header }
    }

    /// Returns `true` if the sample fetches the `Host` header, regardless of converters.
    pub(super) fn is_host(&self) -> bool {
        let name = self.argument.split(',').next().unwrap_or_default();
        self.name.starts_with("hdr") && name.eq_ignore_ascii_case("host")
    }

    /// Returns `true` if a converter strips the port from the host.
    pub(super) fn drops_port(&self) -> bool {
        self.converters.iter().any(|converter| drops_port(converter))
    }

    /// Returns `true` if the converters only change case, strip the port or decode the path.
    pub(super) fn only_normalizes(&self) -> bool {
        self.converters.iter().all(|converter| {
            ["lower", "upper"].contains(&converter.as_str())
                || drops_port(converter) && (self.is_host() || self.name.contains("sni"))
                || self.name.starts_with("path") && is_path_decoder(converter)
        })
    }

    /// Returns `true` if the path is percent-decoded, including slashes.
    pub(super) fn is_decoded(&self) -> bool {
        self.converters.iter().any(|converter| split_call(converter).0 == "url_dec")
    }

    /// Returns the case of the final text, if a converter changes it.
    pub(super) fn letter_case(&self) -> Option<LetterCase> {
        self.converters.iter().fold(None, |case, converter| match split_call(converter).0 {
            "lower" => Some(LetterCase::Lower),
            "upper" => Some(LetterCase::Upper),
            "url_dec" => case.and(Some(LetterCase::Mixed)),
            _ => case,
        })
    }

    /// Returns the sample's value at a listen address, or `None` if Ferrovia has no such variable.
    fn to_template(&self, bind: &BindAddress) -> Option<StringTemplate> {
        let is_exact = self.converters.is_empty();
        let variable = match self.name.as_str() {
            "hdr" if self.is_host() && self.only_normalizes() => match self.drops_port() {
                true => RequestVariable::Host,
                false => RequestVariable::Authority,
            },
            "hdr" if is_exact => {
                match self.argument.split_once(',').unwrap_or((&self.argument, "-1")) {
                    (name, "-1") => RequestVariable::LastRequestHeader(name.to_owned()),
                    (name, _) => RequestVariable::RequestHeader(name.to_owned()),
                }
            }
            "src" if is_exact => RequestVariable::Client,
            "cook" | "cookie" if is_exact => RequestVariable::Cookie(self.argument.clone()),
            "url_param" | "urlp" if is_exact => RequestVariable::Parameter(self.argument.clone()),
            "path" if is_exact => RequestVariable::Path,
            "query" if is_exact => RequestVariable::Query,
            "pathq" | "url" | "capture.req.uri" if is_exact => RequestVariable::Uri,
            "method" | "capture.req.method" if is_exact => RequestVariable::Method,
            "dst_port" if is_exact => return Some(StringTemplate::from_text(bind.port.clone())),
            "ssl_fc_sni" if is_exact => RequestVariable::Host,
            "ssl_fc" if is_exact => {
                return Some(StringTemplate::from_text(if bind.is_tls { "1" } else { "0" }));
            }
            "ssl_fc" => {
                let [converter] = &self.converters[..] else { return None };
                let ("iif", values) = split_call(converter) else { return None };
                let (yes, no) = values.split_once(',')?;
                return Some(StringTemplate::from_text(if bind.is_tls { yes } else { no }));
            }
            _ => return None,
        };
        Some(StringTemplate::from_variable(variable))
    }
}

/// `url_dec(1)` also turns a plus into a space, which rules do not do in a path.
fn is_path_decoder(converter: &str) -> bool {
    matches!(split_call(converter), ("url_dec", "" | "0"))
}

fn drops_port(converter: &str) -> bool {
    let (name, argument) = split_call(converter);
    name == "host_only"
        || name == "regsub" && [":[0-9]+$,", r":\d+$,", ":.*$,", ":.*,"].contains(&argument)
        || ["word", "field"].contains(&name) && argument.starts_with("1,:")
}

/// Parses a log format: text with `%[sample]`, `%ci` and `%%`.
pub(super) fn parse_log_format(text: &str, bind: &BindAddress) -> StringTemplate {
    let mut value = StringTemplate::default();
    let mut rest = text;
    while let Some(start) = rest.find('%') {
        value.push(StringTemplate::from_text(&rest[..start]));
        rest = &rest[start + 1..];
        if let Some(after) = rest.strip_prefix('%') {
            value.push(StringTemplate::from_text("%"));
            rest = after;
        } else if let Some(inside) = rest.strip_prefix('[') {
            let end = find_closing_bracket(inside).unwrap_or(inside.len());
            let sample = &inside[..end];
            value.push(
                parse_constant(sample)
                    .or_else(|| SampleExpression::parse(sample).to_template(bind))
                    .unwrap_or_else(|| StringTemplate::unsupported(sample)),
            );
            rest = inside.get(end + 1..).unwrap_or_default();
        } else {
            let end = rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(rest.len());
            value.push(match &rest[..end] {
                "ci" => StringTemplate::from_variable(RequestVariable::Client),
                "fp" => StringTemplate::from_text(bind.port.clone()),
                "HP" => StringTemplate::from_variable(RequestVariable::Path),
                "HM" => StringTemplate::from_variable(RequestVariable::Method),
                other => StringTemplate::unsupported(&format!("%{other}")),
            });
            rest = &rest[end..];
        }
    }
    value.push(StringTemplate::from_text(rest));
    value
}

/// Replaces `%[env(NAME)]` in a log format, up to the first variable that is not set.
pub(super) fn expand_env(mut text: &str, files: &SourceFiles) -> String {
    let mut done = String::new();
    while let Some((before, inner)) = text.split_once("%[env(")
        && let Some((name, after)) = inner.split_once(")]")
        && let Some(value) = files.env_var(name)
    {
        done.extend([before, &value.replace('%', "%%")]);
        text = after;
    }
    done + text
}

/// Parses the constant sample `str(text)`.
fn parse_constant(sample: &str) -> Option<StringTemplate> {
    let inside = sample.strip_prefix("str(")?.strip_suffix(')')?;
    Some(StringTemplate::from_text(inside.trim_matches(['"', '\''])))
}

/// Splits `name(argument)`.
pub(super) fn split_call(text: &str) -> (&str, &str) {
    match text.split_once('(') {
        Some((name, rest)) => (name, rest.strip_suffix(')').unwrap_or(rest)),
        None => (text, ""),
    }
}

/// Splits at a character outside parentheses.
pub(super) fn split_top_level(text: &str, separator: char) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut depth = 0_usize;
    for c in text.chars() {
        match c {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if c == separator && depth == 0 {
            parts.push(String::new());
        } else if let Some(part) = parts.last_mut() {
            part.push(c);
        }
    }
    parts
}

/// Finds the bracket that closes a sample.
fn find_closing_bracket(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (index, c) in text.char_indices() {
        match c {
            '[' => depth += 1,
            ']' if depth == 0 => return Some(index),
            ']' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Returns `true` if a sample measures load, such as rates or connection counts.
pub(super) fn measures_load(sample: &SampleExpression, test: &AclComparison) -> bool {
    let (name, _) = split_call(&sample.name);
    // A missing or duplicate header is not load. Ferrovia itself rejects an ambiguous host or body
    // length.
    if name.ends_with("hdr_cnt") || name.ends_with("cook_cnt") {
        let is_alike = |count| {
            test.matches_number(count).is_some()
                && test.matches_number(count) == test.matches_number(0)
        };
        let is_framing = name.ends_with("hdr_cnt")
            && ["content-length", "transfer-encoding"].contains(&&*sample.argument.to_lowercase());
        return sample.is_host() || is_alike(1) && (is_framing || is_alike(2));
    }
    ["_rate", "_cur", "_cnt", "_conn", "_free", "_queue", "_size"]
        .iter()
        .any(|end| name.ends_with(end))
        || ["nbsrv", "queue", "avg_queue", "srv_is_up", "connslots", "rand"].contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_format_strings_become_header_templates() {
        let check = |text: &str, expected: Option<&str>| {
            let bind =
                BindAddress { port: "443".to_owned(), is_tls: true, ..BindAddress::default() };
            assert_eq!(
                parse_log_format(text, &bind).to_header_template().as_deref(),
                expected,
                "{text}"
            );
        };
        check("a%[src]b%%", Some("a{client}b%"));
        check("%[req.hdr(host),lower,word(1,:)]:%[dst_port]", Some("{host}:443"));
        check("%[req.hdr(X-A)]%ci", Some("{request.header.X-A}{client}"));
        check("%[path,regsub(^/a,/b)]", None);
        check("%[str(\"x\")]", Some("x"));
        check("%[capture.req.method]%[capture.req.uri]", Some("{method}{uri}"));
        check("%[", None);
    }
}
