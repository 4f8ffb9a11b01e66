//! Normalizes access log lines by masking values that vary between runs.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::placeholders::Placeholders;
use crate::recording::RecordedExchange;

/// Returns one entry per log line. Multithreaded proxies write lines in no fixed order, so the
/// lines are sorted by content.
pub(crate) fn read_entries(
    path: &Path,
    placeholders: &Placeholders,
) -> Result<Vec<RecordedExchange>> {
    // The file may not exist if nothing was logged.
    let text = match path.exists() {
        true => fs::read_to_string(path).with_context(|| path.display().to_string())?,
        false => String::new(),
    };
    let mut lines: Vec<Value> = text
        .lines()
        .map(|line| placeholders.mask(&mask_line(line)))
        .map(|line| serde_json::from_str(&line).unwrap_or(Value::String(line)))
        .collect();
    lines.sort_by_cached_key(sort_key);
    let answer = |(number, log)| RecordedExchange {
        request: format!("(log {})", number + 1),
        log: Some(log),
        ..RecordedExchange::default()
    };
    Ok(lines.into_iter().enumerate().map(answer).collect())
}

/// Returns the sort key of a line, built from fields that are the same in every proxy.
fn sort_key(line: &Value) -> Vec<String> {
    let member = |name: &&str| line.get(*name).map(Value::to_string).unwrap_or_default();
    let mut place: Vec<String> = SORT_FIELDS.iter().map(member).collect();
    place.push(line.as_str().unwrap_or_default().to_owned());
    place
}

/// Replaces times, counters, client ports and the hostname with `*`.
fn mask_line(line: &str) -> String {
    if line.starts_with('{') {
        return VOLATILE_FIELDS
            .iter()
            .fold(line.to_owned(), |line, name| mask_json_field(&line, name));
    }
    let mut text = line.to_owned();
    if let (Some(start), Some(end)) = (text.find('['), text.find(']'))
        && end > start + 2
    {
        text.replace_range(start + 1..end, "*");
    }
    if let Some(rest) = text.strip_suffix("ms") {
        text = format!("{}*ms", rest.trim_end_matches(|last: char| last.is_ascii_digit()));
    }
    // The request counter is between the user agent and the router.
    let mut from = 0;
    while let Some(at) = text[from..].find("\" ").map(|at| from + at + 2) {
        let digits = text[at..].find(|next: char| !next.is_ascii_digit()).unwrap_or_default();
        if digits > 0 && text[at + digits..].starts_with(" \"") {
            text.replace_range(at..at + digits, "*");
        }
        from = at;
    }
    text
}

/// Masks the value of a JSON field. Edits the string directly to preserve the formatting of the
/// rest.
fn mask_json_field(line: &str, name: &str) -> String {
    let key = format!("\"{name}\":");
    let Some(start) = line.find(&key).map(|start| start + key.len()) else {
        return line.to_owned();
    };
    let rest = &line[start..];
    let length = match rest.strip_prefix('"') {
        Some(inside) => inside.find('"').map_or(rest.len(), |end| end + 2),
        None => rest.find([',', '}']).unwrap_or(rest.len()),
    };
    // A redacted field is the same in every run.
    if &rest[..length] == "\"REDACTED\"" {
        return line.to_owned();
    }
    format!("{}\"*\"{}", &line[..start], &rest[length..])
}

const SORT_FIELDS: [&str; 7] = [
    "RequestPath",
    "RequestMethod",
    "DownstreamStatus",
    "ClientUsername",
    "RequestProtocol",
    "ClientHost",
    "TLSClientSubject",
];

const VOLATILE_FIELDS: [&str; 13] = [
    "ClientAddr",
    "ClientPort",
    "Duration",
    "OriginDuration",
    "Overhead",
    "RequestCount",
    "StartLocal",
    "StartUTC",
    "downstream_Date",
    "origin_Date",
    "request_X-Forwarded-Server",
    "Tried",
    "time",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &str, expected: &str) {
        assert_eq!(mask_line(line), expected);
    }

    #[test]
    fn timestamps_and_durations_are_masked() {
        check(
            r#"{"Duration":123,"OriginDuration":0,"RequestPath":"/","time":"x","z":1}"#,
            r#"{"Duration":"*","OriginDuration":"*","RequestPath":"/","time":"*","z":1}"#,
        );
        check(r#"{"origin_Date":"REDACTED"}"#, r#"{"origin_Date":"REDACTED"}"#);
        check(
            r#"127.0.0.1 - - [21/Nov/2026:11:16:53 +0000] "GET / HTTP/1.1" 200 5 "-" "-" 1 "a" "b" 12ms"#,
            r#"127.0.0.1 - - [*] "GET / HTTP/1.1" 200 5 "-" "-" * "a" "b" *ms"#,
        );
        check("- - - [-] \"- - -\"", "- - - [-] \"- - -\"");
    }
}
