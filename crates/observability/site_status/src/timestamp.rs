//! Validates the timestamps in other nodes' reports.

use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// Returns the Unix time of an API timestamp: UTC, with or without milliseconds.
pub fn time_to_millis(text: &str) -> Option<u64> {
    let seconds = util::unix_seconds(util::rfc3339::parse(text)?);
    let canonical = util::rfc3339::format(seconds.cast_signed());
    let millis: u64 = match text.strip_prefix(canonical.strip_suffix('Z')?)?.strip_suffix('Z')? {
        "" => 0,
        rest => rest
            .strip_prefix('.')
            .filter(|it| it.len() == 3 && !it.starts_with('+'))?
            .parse()
            .ok()?,
    };
    Some(seconds * 1000 + millis)
}

/// Accepts only an API timestamp, because clients parse it.
pub fn parse_time<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    parse_optional_time(input)?.ok_or_else(|| D::Error::custom("missing time"))
}

pub fn parse_optional_time<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<String>, D::Error> {
    match Option::<String>::deserialize(input)? {
        Some(text) if time_to_millis(&text).is_none() => Err(D::Error::custom("invalid time")),
        time => Ok(time),
    }
}
