//! Parses `tcp-check expect` and `http-check expect`. `None` means that there is no translation.

use config::dynamic::HealthCheckMatch;
use regex::bytes::{Regex, RegexBuilder};
use util::pcre::{Dialect, Token, TranslatedRegex, tokenize};

pub(super) enum Expectation {
    /// The HTTP statuses that pass.
    Statuses(Vec<u16>),
    Data(HealthCheckMatch),
}

impl Expectation {
    pub(super) fn parse(mut words: &[&str]) -> Option<Self> {
        let (mut data, mut statuses, mut min_recv) = (HealthCheckMatch::default(), None, None);
        while let [word, rest @ ..] = words {
            let keyword = word.trim_start_matches('!');
            data.negate ^= (word.len() - keyword.len()) % 2 == 1;
            words = rest;
            if keyword.is_empty() {
                continue;
            }
            let value = *words.split_off_first()?;
            match keyword {
                "status" => statuses = Some(parse_statuses(value)?),
                "rstatus" => {
                    let regex = translate_regex(value)?;
                    let is_match = |status: &u16| regex.is_match(status.to_string().as_bytes());
                    statuses = Some((100..600).filter(is_match).collect());
                }
                "string" => data.string = literal(value)?,
                "string-lf" => data.string = parse_log_format(value)?,
                "binary" | "binary-lf" => data.hex = util::hex::encode(&util::hex::decode(value)?),
                "rstring" => data.regex = translate_regex(value)?.to_string(),
                "rbinary" => data.hex_regex = translate_regex(value)?.to_string(),
                "hdr" | "fhdr" if value == "name" => {
                    (data.header, data.regex) = parse_header(&mut words, keyword == "hdr")?;
                }
                "min-recv" if value == "-1" => {}
                "min-recv" => min_recv = Some(value.parse::<usize>().ok()?),
                // That status drains the server. The others only appear in logs.
                "ok-status" | "error-status" if !value.eq_ignore_ascii_case("L7OKC") => {}
                "tout-status" | "comment" | "on-success" | "on-error" | "status-code" => {}
                _ => return None,
            }
        }
        if let Some(listed) = statuses {
            let passes = |status: &u16| listed.contains(status) != data.negate;
            return Some(Self::Statuses((100..600).filter(passes).collect()));
        }
        if let Some(count) = min_recv {
            let length = data.string.len() + data.hex.len() / 2;
            data.min_bytes = count.max(length).max(1).try_into().ok()?;
        }
        let patterns = [&data.string, &data.hex, &data.regex, &data.hex_regex];
        let count = patterns.iter().filter(|it| !it.is_empty()).count();
        (count == 1 || count == 0 && !data.header.is_empty()).then_some(Self::Data(data))
    }
}

/// Parses `<name> [value [-m <method>] <pattern>]` to the name and a regex.
fn parse_header(words: &mut &[&str], is_list: bool) -> Option<(String, String)> {
    let ("str", name) = take_pattern(words)? else { return None };
    if words.first() != Some(&"value") {
        return Some((name.to_owned(), String::new()));
    }
    words.split_off_first();
    let (method, pattern) = take_pattern(words)?;
    let (start, end) = if is_list { (r"(^|,)\s*", r"\s*(,|$)") } else { ("^", "$") };
    let text = regex::escape(pattern);
    let regex = match method {
        _ if is_list && pattern.contains(',') => return None,
        "str" => format!("{start}{text}{end}"),
        "beg" => format!("{start}{text}"),
        "end" => format!("{text}{end}"),
        "sub" => text,
        "reg" if !is_list => translate_regex(pattern)?.to_string(),
        _ => return None,
    };
    Some((name.to_owned(), regex))
}

/// Takes a pattern and its match method.
fn take_pattern<'a>(words: &mut &[&'a str]) -> Option<(&'a str, &'a str)> {
    match *words.split_off_first()? {
        "-m" => Some((*words.split_off_first()?, *words.split_off_first()?)),
        pattern => Some(("str", pattern)),
    }
}

/// Parses a list such as `200,300-310`.
fn parse_statuses(text: &str) -> Option<Vec<u16>> {
    let mut statuses = Vec::new();
    for range in text.split(',') {
        let (low, high) = range.split_once('-').unwrap_or((range, range));
        statuses.extend(low.parse::<u16>().ok()?..=high.parse().ok()?);
    }
    Some(statuses)
}

/// Formats ascending statuses as codes and ranges.
pub(super) fn format_statuses(statuses: &[u16]) -> Vec<String> {
    let format_run = |run: &[u16]| match run {
        [low, .., high] => format!("{low}-{high}"),
        _ => run[0].to_string(),
    };
    statuses.chunk_by(|one, next| one + 1 == *next).map(format_run).collect()
}

fn translate_regex(pcre: &str) -> Option<Regex> {
    let mut tokens = tokenize(pcre);
    let sets_multiline = |token: &Token<'_>| matches!(token, Token::GroupStart(it) if it.contains('m') && !it.ends_with('>'));
    if !tokens.iter().any(sets_multiline) {
        // In PCRE, `$` also matches before a final newline.
        let ends = tokens.iter_mut().filter(|it| **it == Token::Operator("$"));
        ends.for_each(|it| *it = Token::Operator(r"\n?$"));
    }
    let regex = TranslatedRegex::from_tokens(&tokens, Dialect::Linear);
    let compiled = RegexBuilder::new(&regex.text).unicode(false).build().ok();
    compiled.filter(|_| regex.possessive_offsets.is_empty())
}

/// Rejects the escapes of bytes outside ASCII, which the parser leaves in a word.
pub(super) fn literal(word: &str) -> Option<String> {
    (!word.contains(r"\x")).then(|| word.to_owned())
}

/// Parses a log format that has no variables.
pub(super) fn parse_log_format(word: &str) -> Option<String> {
    literal(&word.replace("%%", "%")).filter(|_| !word.replace("%%", "").contains('%'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn status_code_list_round_trips_through_format_and_parse(set in prop::collection::btree_set(200..230_u16, 1..20)) {
            let statuses = Vec::from_iter(set);
            prop_assert_eq!(parse_statuses(&format_statuses(&statuses).join(",")), Some(statuses));
        }

        #[test]
        fn parsed_expect_rule_never_has_an_empty_pattern(
            line in "((!|!?r?string|binary|f?hdr name|value|-m|beg|min-recv|0a|7|\\(|) ){0,6}"
        ) {
            let words: Vec<_> = line.split_terminator(' ').collect();
            if let Some(Expectation::Data(it)) = Expectation::parse(&words) {
                prop_assert_ne!([it.header, it.string, it.hex, it.regex].concat(), "");
            }
        }
    }
}
