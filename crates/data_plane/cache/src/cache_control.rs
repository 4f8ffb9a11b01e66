//! `Cache-Control` (RFC 9111, 5.2).

use std::borrow::Cow;

use header_list::HeaderList;
use http::HeaderName;
use http::header::{CACHE_CONTROL, PRAGMA};

use crate::structured_fields::{self, Value};

/// The cache directives of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResponseDirectives {
    pub no_store: bool,
    /// The response must be revalidated before every use.
    pub no_cache: bool,
    pub is_private: bool,
    pub is_public: bool,
    pub must_revalidate: bool,
    pub proxy_revalidate: bool,
    pub must_understand: bool,
    /// In seconds, like the following fields.
    pub max_age: Option<u64>,
    pub s_maxage: Option<u64>,
    pub stale_while_revalidate: Option<u64>,
    pub stale_if_error: Option<u64>,
    /// Headers that must not be stored: `no-cache="X-User"`.
    pub excluded_headers: Vec<HeaderName>,
    /// The directives come from a targeted header, which overrides `Expires`.
    pub has_targeted_header: bool,
    /// The upstream forbids other caches to store the response, so heuristic freshness does not
    /// apply.
    pub forbids_heuristics: bool,
}

/// The cache directives of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestDirectives {
    pub no_store: bool,
    pub no_cache: bool,
    pub only_if_cached: bool,
    /// In seconds, like the following fields.
    pub max_age: Option<u64>,
    pub min_fresh: Option<u64>,
    /// `u64::MAX` accepts any staleness.
    pub max_stale: Option<u64>,
}

/// `CDN-Cache-Control` targets caches like this one and takes precedence over `Cache-Control` (RFC
/// 9213).
const CDN_CACHE_CONTROL: HeaderName = HeaderName::from_static("cdn-cache-control");
/// Intended for Varnish and Fastly. Only its restrictions apply here.
const SURROGATE_CONTROL: HeaderName = HeaderName::from_static("surrogate-control");
/// Maximum number of header names in a directive.
const EXCLUDED_HEADERS_MAX: usize = 32;

impl ResponseDirectives {
    /// Parses the directives of a response. The first of repeated directives wins (RFC 9111,
    /// 4.2.1). Directives that forbid storing apply even if malformed, because a cache may always
    /// store less.
    #[must_use]
    pub fn parse(headers: &HeaderList) -> Self {
        let targeted = join_values(headers, &CDN_CACHE_CONTROL);
        let mut directives = match Self::parse_targeted(&targeted) {
            Some(mut directives) => {
                let mut others = Self::default();
                others.apply_restrictions(&join_values(headers, &CACHE_CONTROL));
                directives.forbids_heuristics =
                    others.is_private || others.no_store || others.no_cache;
                directives
            }
            None => Self::parse_cache_control(&join_values(headers, &CACHE_CONTROL)),
        };
        directives.apply_restrictions(&targeted);
        directives.apply_restrictions(&join_values(headers, &SURROGATE_CONTROL));
        // RFC 9111, 5.4: `Pragma` has no meaning in a response, but its sender does not want
        // heuristic caching.
        directives.forbids_heuristics |=
            join_values(headers, &PRAGMA).to_ascii_lowercase().contains("no-cache");
        directives
    }

    /// Parses a targeted header. Returns `None` if it is empty or invalid; it is then treated as
    /// absent (RFC 9213, 2.1).
    fn parse_targeted(text: &str) -> Option<Self> {
        let members = structured_fields::parse_dictionary(text.as_bytes())
            .filter(|members| !members.is_empty())?;
        let mut directives = Self { has_targeted_header: true, ..Self::default() };
        for (directive, value) in members {
            let seconds = match value {
                Value::Number(seconds) => Some(seconds),
                _ => None,
            };
            match (directive, &value) {
                ("no-store", Value::True) => directives.no_store = true,
                ("private", Value::True | Value::Text(_)) => directives.is_private = true,
                ("no-cache", Value::True) => directives.no_cache = true,
                ("no-cache", Value::Text(names)) => directives.exclude_headers(names),
                ("public", Value::True) => directives.is_public = true,
                ("must-revalidate", Value::True) => directives.must_revalidate = true,
                ("proxy-revalidate", Value::True) => directives.proxy_revalidate = true,
                ("must-understand", Value::True) => directives.must_understand = true,
                ("max-age", Value::Number(_)) => directives.max_age = seconds,
                ("s-maxage", Value::Number(_)) => directives.s_maxage = seconds,
                ("stale-while-revalidate", Value::True) => {
                    directives.stale_while_revalidate = Some(u64::MAX);
                }
                ("stale-while-revalidate", Value::Number(_)) => {
                    directives.stale_while_revalidate = seconds;
                }
                ("stale-if-error", Value::Number(_)) => directives.stale_if_error = seconds,
                // A value of the wrong type invalidates the whole header.
                (
                    "no-store"
                    | "private"
                    | "no-cache"
                    | "public"
                    | "must-revalidate"
                    | "proxy-revalidate"
                    | "must-understand"
                    | "max-age"
                    | "s-maxage"
                    | "stale-while-revalidate"
                    | "stale-if-error",
                    _,
                ) => return None,
                _ => {}
            }
        }
        Some(directives)
    }

    fn parse_cache_control(text: &str) -> Self {
        let mut directives = Self::default();
        for_each_directive(text, |directive, argument| {
            // An invalid lifetime is treated as expired.
            let seconds = || Some(parse_delta_seconds(argument).unwrap_or(0));
            match directive {
                "no-cache" => match argument {
                    Some(names) if !names.is_empty() => directives.exclude_headers(names),
                    _ => {}
                },
                "public" => directives.is_public = true,
                "must-revalidate" => directives.must_revalidate = true,
                "proxy-revalidate" => directives.proxy_revalidate = true,
                "must-understand" => directives.must_understand = true,
                "max-age" => directives.max_age = directives.max_age.or_else(seconds),
                "s-maxage" => directives.s_maxage = directives.s_maxage.or_else(seconds),
                // Some frameworks omit the value to mean no limit.
                "stale-while-revalidate" if argument.is_none() => {
                    directives.stale_while_revalidate.get_or_insert(u64::MAX);
                }
                "stale-while-revalidate" => {
                    directives.stale_while_revalidate =
                        directives.stale_while_revalidate.or_else(seconds);
                }
                "stale-if-error" => {
                    directives.stale_if_error = directives.stale_if_error.or_else(seconds)
                }
                _ => {}
            }
        });
        let is_lifetime = |word: &str| {
            word.eq_ignore_ascii_case("max-age") || word.eq_ignore_ascii_case("s-maxage")
        };
        if directives.max_age.or(directives.s_maxage).is_none()
            && split_tokens(text).any(|it| is_lifetime(it.0))
        {
            directives.max_age = Some(0);
        }
        directives.apply_restrictions(text);
        directives
    }

    /// Applies directives that forbid storing or reusing a response wherever they appear, even
    /// after a semicolon or in quotes. nginx matches them the same way.
    fn apply_restrictions(&mut self, text: &str) {
        for (word, after) in split_tokens(text) {
            // `no-cache="X-User"` applies only to the listed headers. See `exclude_headers`.
            let lists_fields =
                || after.strip_prefix('=').is_some_and(|it| quoted_length(it) > Some(2));
            self.no_store |= word.eq_ignore_ascii_case("no-store");
            self.is_private |= word.eq_ignore_ascii_case("private");
            self.no_cache |= word.eq_ignore_ascii_case("no-cache") && !lists_fields();
        }
    }

    /// Records headers that must not be stored. If a name is invalid or there are too many, the
    /// whole response is private.
    fn exclude_headers(&mut self, names: &str) {
        for name in names.split(',') {
            match HeaderName::try_from(name.trim()) {
                Ok(name) if self.excluded_headers.len() < EXCLUDED_HEADERS_MAX => {
                    self.excluded_headers.push(name)
                }
                _ => self.is_private = true,
            }
        }
    }
}

impl RequestDirectives {
    /// Parses the directives of a request.
    #[must_use]
    pub fn parse(headers: &HeaderList) -> Self {
        let mut directives = Self::default();
        if !headers.contains_key(CACHE_CONTROL) {
            // RFC 9111, 5.4: legacy clients send only `Pragma`.
            let pragma = join_values(headers, &PRAGMA);
            for_each_directive(&pragma, |directive, _| {
                directives.no_cache |= directive == "no-cache"
            });
            return directives;
        }
        for_each_directive(&join_values(headers, &CACHE_CONTROL), |directive, argument| {
            match directive {
                "no-store" => directives.no_store = true,
                "no-cache" => directives.no_cache = true,
                "only-if-cached" => directives.only_if_cached = true,
                "max-age" => {
                    directives.max_age = directives.max_age.or(parse_delta_seconds(argument))
                }
                "min-fresh" => {
                    directives.min_fresh = directives.min_fresh.or(parse_delta_seconds(argument))
                }
                "max-stale" if argument.is_none() => directives.max_stale = Some(u64::MAX),
                "max-stale" => {
                    directives.max_stale = directives.max_stale.or(parse_delta_seconds(argument))
                }
                _ => {}
            }
        });
        directives
    }
}

/// Parses delta-seconds, saturating on overflow (RFC 9111, 1.2.2).
pub(crate) fn parse_delta_seconds(text: Option<&str>) -> Option<u64> {
    let text = text?;
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

/// Joins all values of a header. Non-ASCII characters are decoded lossily and never become part of
/// a token.
fn join_values<'a>(headers: &'a HeaderList, name: &HeaderName) -> Cow<'a, str> {
    let mut fields = headers.get_all(name);
    let first =
        fields.next().map_or(Cow::Borrowed(""), |it| String::from_utf8_lossy(it.as_bytes()));
    fields.fold(first, |mut text, field| {
        text.to_mut().push_str(", ");
        text.to_mut().push_str(&String::from_utf8_lossy(field.as_bytes()));
        text
    })
}

/// Yields each token with the text that follows it.
fn split_tokens(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut rest = text;
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(|letter: char| !is_token_char(letter));
        let end = rest.find(|letter: char| !is_token_char(letter)).unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        rest = after;
        (!word.is_empty()).then_some((word, after))
    })
}

fn is_token_char(character: char) -> bool {
    u8::try_from(character).is_ok_and(util::is_token_byte)
}

/// Returns the length of a leading quoted string, including both quotes.
fn quoted_length(text: &str) -> Option<usize> {
    let inside = text.strip_prefix('"')?;
    let mut is_escaped = false;
    let end = inside.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    Some(end? + 2)
}

/// Calls `visit` with each lowercased directive and its unquoted argument.
fn for_each_directive(text: &str, mut visit: impl FnMut(&str, Option<&str>)) {
    let mut lowered = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        let mut end = 0;
        while let Some(next) = rest.as_bytes().get(end).filter(|byte| **byte != b',') {
            end += match next {
                // An unterminated quote extends to the end.
                b'"' => quoted_length(&rest[end..]).unwrap_or(rest.len() - end),
                _ => 1,
            };
        }
        let item = &rest[..end];
        rest = rest.get(end + 1..).unwrap_or_default();
        let (directive, argument) = match item.split_once('=') {
            // Spaces around the equals sign make it an unknown directive.
            Some((directive, argument)) => (directive.trim_start(), Some(argument.trim_end())),
            None => (item.trim(), None),
        };
        let argument = argument.map(|argument| match quoted_length(argument) {
            Some(length) if length == argument.len() => &argument[1..length - 1],
            _ => argument,
        });
        lowered.clear();
        lowered.push_str(directive);
        lowered.make_ascii_lowercase();
        visit(&lowered, argument);
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    fn headers(lines: &[&'static str]) -> HeaderList {
        lines.iter().map(|line| (CACHE_CONTROL, HeaderValue::from_static(line))).collect()
    }

    fn check(lines: &[&'static str], expected: ResponseDirectives) {
        assert_eq!(ResponseDirectives::parse(&headers(lines)), expected, "{lines:?}");
    }

    #[test]
    fn directives_parse_case_insensitively_across_headers() {
        let expected = ResponseDirectives {
            is_public: true,
            max_age: Some(3600),
            s_maxage: Some(5),
            stale_if_error: Some(60),
            ..ResponseDirectives::default()
        };
        check(&["PuBlic, MaX-AgE=003600,,x", "s-maxage=\"5\",stale-if-error=60"], expected);
    }

    #[test]
    fn first_max_age_wins_and_invalid_max_age_is_zero() {
        let aged = |max_age| ResponseDirectives { max_age, ..ResponseDirectives::default() };
        check(&["max-age=1, max-age=100"], aged(Some(1)));
        check(&["max-age=99999999999999999999999"], aged(Some(u64::MAX)));
        for text in
            ["max-age=-1", "max-age='36'", "max-age=1.5", "max-age=", "max-age", "max-age= 3"]
        {
            check(&[text], aged(Some(0)));
        }
        check(&["max-age =3600"], aged(Some(0)));
        check(&["x; s-maxage=3600"], aged(Some(0)));
    }

    #[test]
    fn directives_inside_quoted_strings_are_ignored() {
        let expected = ResponseDirectives { max_age: Some(1), ..ResponseDirectives::default() };
        check(&["x=\"a, max-age=3600, b\", max-age=1"], expected);
    }

    #[test]
    fn qualified_no_cache_excludes_listed_headers() {
        let excluded_headers =
            vec![HeaderName::from_static("x-user"), HeaderName::from_static("x-id")];
        check(
            &["no-cache=\"X-User, X-Id\""],
            ResponseDirectives { excluded_headers, ..ResponseDirectives::default() },
        );
        check(&["private"], ResponseDirectives { is_private: true, ..Default::default() });
    }

    /// Says whether a response may be used by all, and for how long.
    fn check_fields(lines: &[(&'static str, &[u8])], expected: Option<u64>) {
        let value = |text: &[u8]| HeaderValue::from_bytes(text).expect("a value");
        let fields = lines.iter().map(|(name, text)| (HeaderName::from_static(name), value(text)));
        let directives = ResponseDirectives::parse(&fields.collect());
        let is_for_all = !directives.is_private && !directives.no_store && !directives.no_cache;
        let texts: Vec<_> = lines.iter().map(|it| String::from_utf8_lossy(it.1)).collect();
        assert_eq!(directives.max_age.filter(|_| is_for_all), expected, "{texts:?}");
    }

    #[test]
    fn private_and_no_store_apply_even_if_malformed() {
        for text in [
            &b"max-age=9; private"[..],
            b"private;max-age=9",
            b"max-age=9 private",
            b"max-age=9, private=1",
            b"max-age=9, Private =x",
            b"max-age=9, private=\"\"",
            b"max-age=9, private=\"X-User\"",
            b"max-age=9, no-cache=\"X User\"",
            b"max-age=9, no-cache=\",\"",
            b"max-age=9, x=\"a, private\"",
            b"max-age=9, x=\"private",
            b"max-age=9, x=\"a\\\"\", private, y=\"\"",
            b"max-age=9, x=\"a\\\\\", private, y=\"\"",
            b"max-age=9, \xe9, private",
            b"max-age=9, NO-STORE",
            b"max-age=9 no-cache",
        ] {
            check_fields(&[("cache-control", text)], None);
        }
        let many = format!("max-age=9, no-cache=\"{}\"", ["x"; EXCLUDED_HEADERS_MAX + 1].join(","));
        check_fields(&[("cache-control", many.as_bytes())], None);
        check_fields(&[("cache-control", b"max-age=9, no-store-x, x-private")], Some(9));
        let aged = ("cache-control", &b"max-age=9"[..]);
        check_fields(&[aged, ("surrogate-control", b"no-store, content=\"ESI/1.0\"")], None);
    }

    #[test]
    fn valid_cdn_cache_control_overrides_cache_control() {
        let own = ("cache-control", &b"private, no-store, max-age=5"[..]);
        let targeted = |text| ("cdn-cache-control", text);
        for text in [&b"max-age=9"[..], b"x, max-age=9;y=1", b"max-age=1, max-age=9"] {
            check_fields(&[own, targeted(text)], Some(9));
        }
        for text in [
            &b""[..],
            b"Max-Age=9",
            b"max-age=9,",
            b"max-age=9, &&&",
            b"max-age=\"9\"",
            b"max-age=9.0",
            b"max-age=9, no-store=?0",
            b"max-age=9; private",
            b"max-age=9, private",
        ] {
            check_fields(&[own, targeted(text)], None);
        }
        // Of several fields, one that is wrong spoils all.
        check_fields(&[own, targeted(b"max-age=9"), targeted(b"Max-Age=9")], None);
        let aged = ("cache-control", &b"max-age=5"[..]);
        check_fields(&[aged, targeted(b"Max-Age=9")], Some(5));
        check_fields(&[aged, targeted(b"No-Store")], None);
    }

    #[test]
    fn request_directives_and_pragma_are_parsed() {
        let read = |line| RequestDirectives::parse(&headers(&[line]));
        let nothing = RequestDirectives::default();
        assert_eq!(read("max-stale"), RequestDirectives { max_stale: Some(u64::MAX), ..nothing });
        assert_eq!(
            read("max-age=0, min-fresh=5, only-if-cached"),
            RequestDirectives {
                max_age: Some(0),
                min_fresh: Some(5),
                only_if_cached: true,
                ..nothing
            }
        );
        let old = |pragma| [(PRAGMA, HeaderValue::from_static(pragma))].into_iter().collect();
        assert!(RequestDirectives::parse(&old("No-Cache")).no_cache);
        assert_eq!(RequestDirectives::parse(&old("foo")), nothing);
    }

    proptest! {
        #[test]
        fn arbitrary_directives_do_not_hide_max_age(text in "[ -~]{0,60}", age in any::<u32>()) {
            let line = |text: String| {
                let value = HeaderValue::try_from(text).expect("visible text");
                [(CACHE_CONTROL, value)].into_iter().collect::<HeaderList>()
            };
            let _ = RequestDirectives::parse(&line(text.clone()));
            // What stands before does not matter, unless it opens quotes or says so itself.
            let is_apart = !text.contains('"') && !text.to_lowercase().contains("max-age");
            let read = ResponseDirectives::parse(&line(format!("{text}, max-age={age}")));
            prop_assert!(!is_apart || read.max_age == Some(u64::from(age)));
        }
    }
}
