//! Content coding negotiation from `Accept-Encoding`.

use header_list::HeaderList;
use http::header::{ACCEPT_ENCODING, HeaderValue};

use super::EncodingChoice;
use super::encoder::Encoding;

pub(super) struct Negotiation {
    /// In the configured order of preference.
    encodings: Vec<Encoding>,
    /// For requests without `Accept-Encoding`.
    default_encoding: Option<Encoding>,
    /// For `Accept-Encoding: *`.
    wildcard_encoding: Encoding,
    /// Precomputed results for common header values.
    precomputed_choices: Vec<(HeaderValue, Option<EncodingChoice>)>,
}

/// Values that common libraries and browsers send. Parsing one costs as much as everything else
/// that `compress` does for a short response.
const COMMON_VALUES: [&str; 5] =
    ["gzip", "gzip, deflate", "deflate, gzip", "gzip, deflate, br", "gzip, deflate, br, zstd"];

#[derive(Clone, Copy, PartialEq)]
enum Coding {
    Known(Encoding),
    Identity,
    Any,
}

impl Negotiation {
    pub(super) fn new(encodings: &[String], default: &str) -> Result<Self, String> {
        let mut known = Vec::with_capacity(encodings.len());
        for name in encodings {
            let encoding = Encoding::from_name(name);
            known.push(encoding.ok_or_else(|| format!("unsupported encoding: {name}"))?);
        }
        let Some(first) = known.first().copied() else {
            return Err("at least one encoding must be specified".to_owned());
        };
        let chosen = Encoding::from_name(default).filter(|default| known.contains(default));
        if !default.is_empty() && chosen.is_none() {
            return Err(format!("unsupported default encoding: {default}"));
        }
        let mut negotiation = Self {
            encodings: known,
            default_encoding: chosen,
            wildcard_encoding: chosen.unwrap_or(first),
            precomputed_choices: Vec::new(),
        };
        for text in COMMON_VALUES {
            let mut headers = HeaderList::new();
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(text));
            let chosen = negotiation.negotiate(&headers);
            negotiation.precomputed_choices.push((HeaderValue::from_static(text), chosen));
        }
        Ok(negotiation)
    }

    /// Chooses by q-value, then by configured order. Returns `None` to leave the response
    /// unchanged.
    pub(super) fn choose(&self, headers: &HeaderList) -> Option<EncodingChoice> {
        let mut values = headers.get_all(ACCEPT_ENCODING);
        if let (Some(only), None) = (values.next(), values.next())
            && let Some((_, chosen)) =
                self.precomputed_choices.iter().find(|(usual, _)| usual == only)
        {
            return *chosen;
        }
        self.negotiate(headers)
    }

    fn negotiate(&self, headers: &HeaderList) -> Option<EncodingChoice> {
        if headers.has_oversized_accept_encoding() {
            return Some(EncodingChoice { encoding: None, fallbacks: [None; 3] });
        }
        let mut values = headers.get_all(ACCEPT_ENCODING);
        let first = values.next();
        let encoding = match first {
            None => self.default_encoding?,
            Some(value) if value.is_empty() && values.next().is_none() => return None,
            Some(_) => match self.best_coding(headers)? {
                Coding::Known(encoding) => encoding,
                Coding::Any => self.wildcard_encoding,
                Coding::Identity => return None,
            },
        };
        // Traefik: negotiates gzip a second time with a parser that reads only the first header
        // line and ignores `*` and a missing header. If that fails, only `Vary` is set.
        let is_named = |it: &Encoding| first.is_some_and(|line| accepts_by_name(line, it.name()));
        let mut named = self.encodings.iter().copied().filter(is_named);
        let fallbacks = std::array::from_fn(|_| named.next());
        let is_declined = encoding == Encoding::Gzip && !is_named(&encoding);
        Some(EncodingChoice { encoding: (!is_declined).then_some(encoding), fallbacks })
    }

    fn best_coding(&self, headers: &HeaderList) -> Option<Coding> {
        let mut best: Option<(f64, usize, Coding)> = None;
        for item in headers.list_elements(ACCEPT_ENCODING) {
            let (name, parameter) = item.split_once(';').unwrap_or((item, ""));
            let Some((rank, coding)) = self.rank(name.trim_end()) else { continue };
            let weight = match q_value(parameter.trim_start()) {
                None => 1.0,
                // An unparsable q-value counts as zero: not acceptable.
                Some(weight) => weight.trim().parse().unwrap_or(0.0),
            };
            if weight == 0.0 {
                continue;
            }
            let is_better = best.is_none_or(|(best_weight, best_rank, _)| {
                weight > best_weight || (weight == best_weight && rank < best_rank)
            });
            if is_better {
                best = Some((weight, rank, coding));
            }
        }
        best.map(|(_, _, coding)| coding)
    }

    /// Ranks a coding among those of equal weight: `*` first, `identity` last.
    fn rank(&self, name: &str) -> Option<(usize, Coding)> {
        match name {
            "*" => Some((0, Coding::Any)),
            _ if name.eq_ignore_ascii_case("identity") => {
                Some((self.encodings.len() + 1, Coding::Identity))
            }
            name => {
                // The last duplicate wins, as in a map.
                let at = self
                    .encodings
                    .iter()
                    .rposition(|known| known.name().eq_ignore_ascii_case(name))?;
                Some((at + 1, Coding::Known(self.encodings[at])))
            }
        }
    }
}

fn q_value(parameter: &str) -> Option<&str> {
    parameter.strip_prefix(['q', 'Q'])?.strip_prefix('=')
}

fn accepts_by_name(field: &HeaderValue, encoding: &str) -> bool {
    let Ok(text) = field.to_str() else { return false };
    let item = text.split(',').find(|item| {
        let name = item.split(';').next().unwrap_or_default();
        name.trim().eq_ignore_ascii_case(encoding)
    });
    let Some(item) = item else { return false };
    // The last parameter decides. If it is not a q-value, the weight is 1.
    match item.split(';').skip(1).last().map(str::trim).and_then(q_value) {
        None => true,
        Some(weight) => weight.parse::<f64>().unwrap_or(0.0) > 0.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    fn told(encodings: &[&str], default: &str, fields: &[&str]) -> &'static str {
        let encodings: Vec<String> = encodings.iter().map(|name| (*name).to_owned()).collect();
        let negotiation = Negotiation::new(&encodings, default).expect("valid settings");
        let fields: Vec<_> = fields.iter().map(|value| ("Accept-Encoding", *value)).collect();
        let headers = fixture::headers(&fields);
        match negotiation.choose(&headers) {
            None => "none",
            Some(EncodingChoice { encoding: None, .. }) => "vary",
            Some(EncodingChoice { encoding: Some(encoding), .. }) => encoding.name(),
        }
    }

    fn check(fields: &[&str], expected: &str) {
        assert_eq!(told(&["gzip", "br", "zstd"], "", fields), expected, "{fields:?}");
    }

    #[test]
    fn oversized_accept_encoding_is_not_negotiated() {
        check(&["gzip", &"a".repeat(1020)], "gzip");
        check(&["gzip", &"a".repeat(1021)], "vary");
    }

    #[test]
    fn highest_q_value_wins_then_configured_order() {
        check(&["br, gzip, zstd"], "gzip");
        check(&["br;q=0.9, gzip;q=0.8"], "br");
        check(&["gzip;q=0, br;q=0.5, zstd;q=0.4"], "br");
        check(&["gzip; q=0.5 , br;q=0.5"], "gzip");
        check(&["deflate", "zstd"], "zstd");
        assert_eq!(told(&["zstd", "br"], "", &["br, gzip, zstd"]), "zstd");
    }

    #[test]
    fn identity_and_unknown_codings_leave_the_response_alone() {
        check(&[], "none");
        check(&[""], "none");
        check(&["deflate"], "none");
        check(&["identity, br;q=0.9"], "none");
        check(&["identity;q=0.5, br"], "br");
        check(&["gzip;q=junk"], "none");
    }

    #[test]
    fn names_are_case_insensitive() {
        check(&["GZIP"], "gzip");
        check(&["gzip;Q=0, Br"], "br");
        check(&["Identity, br;Q=0.5"], "none");
    }

    #[test]
    fn wildcard_selects_default_or_first_encoding() {
        check(&["*"], "vary");
        check(&["*, gzip"], "gzip");
        assert_eq!(told(&["br", "gzip"], "", &["*"]), "br");
        assert_eq!(told(&["br", "zstd"], "zstd", &["*;q=0.1"]), "zstd");
    }

    #[test]
    fn default_encoding_applies_without_accept_encoding() {
        assert_eq!(told(&["gzip", "br"], "br", &[]), "br");
        assert_eq!(told(&["gzip", "br"], "gzip", &[]), "vary");
        assert_eq!(told(&["gzip", "br"], "br", &[""]), "none");
    }

    #[test]
    fn gzip_is_used_only_from_first_accept_encoding_header() {
        check(&["deflate", "gzip"], "vary");
    }

    #[test]
    fn fallbacks_are_the_configured_encodings_that_the_client_names() {
        let encodings = ["br", "zstd", "gzip"].map(str::to_owned);
        let negotiation = Negotiation::new(&encodings, "").expect("valid settings");
        let check = |accepted, expected: &[&str]| {
            let choice = negotiation.choose(&fixture::headers(&[("Accept-Encoding", accepted)]));
            let fallbacks = choice.expect("an encoding").fallbacks.into_iter().flatten();
            assert_eq!(fallbacks.map(Encoding::name).collect::<Vec<_>>(), expected);
        };
        check("gzip, deflate, br, zstd", &["br", "zstd", "gzip"]);
        check("br, ZSTD;q=0.1, gzip;q=0", &["br", "zstd"]);
        check("*", &[]);
    }

    fn check_error(encodings: &[&str], default: &str, expected: &str) {
        let encodings: Vec<String> = encodings.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(Negotiation::new(&encodings, default).err().as_deref(), Some(expected));
    }

    #[test]
    fn invalid_settings_get_traefik_error_messages() {
        check_error(&[], "", "at least one encoding must be specified");
        check_error(&["gzip", "foo"], "", "unsupported encoding: foo");
        check_error(&["gzip"], "br", "unsupported default encoding: br");
    }
}
