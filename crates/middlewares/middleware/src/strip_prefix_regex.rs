//! `stripPrefixRegex`: removes a prefix that matches a regex from the request path.

use bytes::Bytes;
use exchange::header_names::X_FORWARDED_PREFIX;
use exchange::{Exchange, Middleware, MiddlewareFlow, MiddlewarePhases, Preview, StageState};
use go_compat::go_expression::go_string::decode_lossy;
use go_compat::go_regex::GoRegex;
use go_compat::go_url_escaping;
use http::HeaderValue;

use crate::shared::go_path_escaping;
use crate::strip_prefix::{invalid_path_response, strip};

pub(crate) struct StripPrefixRegex {
    regexes: Vec<GoRegex>,
}

impl StripPrefixRegex {
    pub(crate) fn new(settings: &config::dynamic::StripPrefixRegex) -> Result<Self, String> {
        let expressions = settings.regex.iter().map(|regex| compile_regex(regex.trim()));
        Ok(Self { regexes: expressions.collect::<Result<_, _>>()? })
    }
}

/// Compiles a regex, anchored at the start where that does not change the result. This saves the
/// engine the reverse search for the start of a match.
fn compile_regex(text: &str) -> Result<GoRegex, String> {
    let regex = GoRegex::new(text)?;
    if regex.has_assertions() {
        return Ok(regex);
    }
    Ok(GoRegex::new(&format!("^(?:{text})")).unwrap_or(regex))
}

impl StripPrefixRegex {
    /// Returns the prefix to strip.
    fn find_prefix<'t>(&self, path: &'t str) -> Option<&'t str> {
        self.regexes.iter().find_map(|expression| {
            let matched = expression.find(path)?;
            // The match may be anywhere, as long as the path starts with the matched text.
            (!matched.is_empty() && path.starts_with(matched)).then_some(matched)
        })
    }
}

/// Returns the original byte length of a prefix of [`decode_lossy`] text, in which each non-UTF-8
/// byte became one character.
fn original_byte_len(prefix: &str, bytes: &[u8]) -> usize {
    prefix.chars().fold(0, |at, character| {
        let is_itself = bytes[at..].starts_with(character.encode_utf8(&mut [0; 4]).as_bytes());
        at + if is_itself { character.len_utf8() } else { 1 }
    })
}

impl Middleware for StripPrefixRegex {
    fn on_request(&self, exchange: &mut Exchange, _state: &mut StageState) -> MiddlewareFlow {
        exchange.request.apply_routing_target();
        let path = exchange.request.remaining_path();
        let (length, unescaped) = if go_path_escaping::has_escapes(&exchange.request) {
            let Ok(decoded) = go_url_escaping::decode(path) else {
                return MiddlewareFlow::Continue;
            };
            let text = decode_lossy(&decoded);
            let Some(prefix) = self.find_prefix(&text) else { return MiddlewareFlow::Continue };
            let prefix = &decoded[..original_byte_len(prefix, &decoded)];
            let rest = go_path_escaping::strip_decoded_prefix(path, prefix);
            (rest.map(|rest| path.len() - rest.len()), Some(Bytes::copy_from_slice(prefix)))
        } else {
            let Some(prefix) = self.find_prefix(path) else { return MiddlewareFlow::Continue };
            (Some(prefix.len()), None)
        };
        let prefix = length.and_then(|length| strip(&mut exchange.request, length));
        let forwarded_prefix = prefix.map(|prefix| unescaped.unwrap_or(prefix.into_bytes()));
        // A prefix with control characters is not a valid header value.
        let Some(Ok(forwarded_prefix)) = forwarded_prefix.map(HeaderValue::from_maybe_shared)
        else {
            return invalid_path_response();
        };
        exchange.request.headers.append(X_FORWARDED_PREFIX, forwarded_prefix);
        MiddlewareFlow::Continue
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        Preview::from_request_phase(self, scratch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    fn check(regex: &[&str], target: &str, expected: Result<&str, u16>) {
        let settings = config::dynamic::StripPrefixRegex {
            regex: regex.iter().map(|regex| (*regex).to_owned()).collect(),
        };
        let middleware = StripPrefixRegex::new(&settings).expect("valid expressions");
        let mut exchange = fixture::exchange("GET", &format!("http://h{target}"));
        let answer = fixture::run_request_phase(&middleware, &mut exchange);
        let sent = match &answer {
            None => Ok(exchange.request.target.as_str()),
            Some(response) => Err(response.status.as_u16()),
        };
        assert_eq!(sent, expected, "stripping {target}");
    }

    #[test]
    fn leading_regex_match_is_stripped() {
        check(&["/a[^/]*"], "/ab/c?q", Ok("/c?q"));
        check(&["/a[^/]*"], "/b/ab/c", Ok("/b/ab/c"));
        check(&["/none", " /api/v[0-9]+ "], "/api/v22/x%2Fy", Ok("/x%2Fy"));
        check(&["/a/?"], "/a", Ok("/"));
        check(&["/a|/b"], "/b/x", Ok("/x"));
        check(&["/a$"], "/a/a", Ok("/a"));
    }

    #[test]
    fn dot_segment_after_stripping_returns_400() {
        check(&["/a"], "/a../x", Err(400));
    }

    #[test]
    fn invalid_regex_is_rejected() {
        let settings = config::dynamic::StripPrefixRegex { regex: vec!["(a".to_owned()] };
        let error = StripPrefixRegex::new(&settings).err();
        assert_eq!(error.as_deref(), Some("error parsing regexp: missing closing ): `(a`"));
    }
}
