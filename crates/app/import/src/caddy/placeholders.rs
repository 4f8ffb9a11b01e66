//! Translates Caddy's placeholders: `{host}`, `{http.request.uri}`.

use crate::source_files::SourceFiles;
use crate::string_template::{RequestVariable, StringTemplate};

/// Parses a string with placeholders.
pub(super) fn parse_template(text: &str, files: &SourceFiles) -> StringTemplate {
    let mut value = StringTemplate::default();
    let mut rest = text;
    while let Some(start) = rest.find('{') {
        let Some(length) = rest[start..].find('}') else { break };
        let name = &rest[start + 1..start + length];
        let is_name = !name.is_empty()
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-*".contains(c));
        // A brace that starts no name is literal, as in JSON.
        let length = if is_name { length } else { 0 };
        value.push(StringTemplate::from_text(&rest[..start]));
        value.push(match is_name {
            true => translate_placeholder(name, files),
            false => StringTemplate::from_text("{"),
        });
        rest = &rest[start + length + 1..];
    }
    value.push(StringTemplate::from_text(rest));
    value
}

fn translate_placeholder(name: &str, files: &SourceFiles) -> StringTemplate {
    let name = name.strip_prefix("http.request.").unwrap_or(name);
    let variable = match name {
        "host" => RequestVariable::Host,
        "hostport" => RequestVariable::Authority,
        "port" => RequestVariable::Port,
        "scheme" => RequestVariable::Scheme,
        "method" => RequestVariable::Method,
        "path" | "uri.path" | "orig_uri.path" => RequestVariable::Path,
        "query" | "uri.query" | "orig_uri.query" => RequestVariable::Query,
        "uri" | "orig_uri" => RequestVariable::Uri,
        "remote_host" | "remote.host" => RequestVariable::Peer,
        "proto" => RequestVariable::Protocol,
        _ if name.starts_with("cookie.") => {
            RequestVariable::Cookie(name["cookie.".len()..].to_owned())
        }
        _ if name.starts_with("query.") => {
            RequestVariable::Parameter(name["query.".len()..].to_owned())
        }
        _ if name.starts_with("uri.query.") => {
            RequestVariable::Parameter(name["uri.query.".len()..].to_owned())
        }
        "client_ip" | "vars.client_ip" | "http.vars.client_ip" => RequestVariable::Client,
        _ => match name.strip_prefix("header.") {
            Some(header) => RequestVariable::RequestHeader(header.to_owned()),
            None => match name.strip_prefix("http.reverse_proxy.header.") {
                Some(header) => RequestVariable::ResponseHeader(header.to_owned()),
                None => {
                    let known = name.strip_prefix("env.").and_then(|name| files.env_var(name));
                    return known.map_or_else(
                        || StringTemplate::unsupported(&format!("{{{name}}}")),
                        StringTemplate::from_text,
                    );
                }
            },
        },
    };
    StringTemplate::from_variable(variable)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use super::*;

    #[test]
    fn caddy_placeholders_translate_to_header_template_variables() {
        let files = SourceFiles::new(Path::new("/"), BTreeMap::new());
        let check = |text: &str, expected: Option<&str>| {
            assert_eq!(
                parse_template(text, &files).to_header_template().as_deref(),
                expected,
                "{text}"
            );
        };
        check("https://{host}{uri}", Some("https://{host}{uri}"));
        check("{http.request.remote.host}", Some("{peer}"));
        check("{http.vars.client_ip}", Some("{client}"));
        check(
            "{header.X-A}-{http.request.header.X-B}",
            Some("{request.header.X-A}-{request.header.X-B}"),
        );
        check("{\"a\": 1}", Some("{\"a\": 1}"));
        check("{tls_cipher}", None);
        check("{", Some("{"));
    }
}
