//! HTTP dates in headers (RFC 9110, 5.6.7).

use std::time::SystemTime;

use header_list::HeaderList;
use http::{HeaderName, HeaderValue};

/// Parses a singleton date header. Returns `None` if it is missing, repeated or invalid.
pub(crate) fn parse_date_header(headers: &HeaderList, name: &HeaderName) -> Option<SystemTime> {
    let mut fields = headers.get_all(name);
    let field = fields.next()?;
    if fields.next().is_some() { None } else { parse_date(field) }
}

fn parse_date(field: &HeaderValue) -> Option<SystemTime> {
    let text = field.to_str().ok()?;
    let parse = |text: &str| httpdate::parse_http_date(text).ok();
    parse(text).or_else(|| {
        // Ignore an incorrect day name.
        let text = normalize_case(text);
        let rest = text.get(3..).filter(|rest| rest.starts_with([',', ' ']));
        let on_day = |day: &str| parse(&format!("{day}{}", rest?));
        parse(&text).or_else(|| DAYS.into_iter().find_map(on_day))
    })
}

const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// Normalizes the case of day and month names. Most caches accept `SUN, 06 nov 1994 08:49:37 gmt`.
fn normalize_case(text: &str) -> String {
    let mut is_inside = false;
    let letters = text.chars().take(DATE_LENGTH_MAX).map(|letter| {
        let was_inside = std::mem::replace(&mut is_inside, letter.is_ascii_alphabetic());
        if was_inside { letter.to_ascii_lowercase() } else { letter.to_ascii_uppercase() }
    });
    letters.collect::<String>().replace("Gmt", "GMT")
}

/// Length of the longest form, `Wednesday, 06-Nov-94 08:49:37 GMT`, plus a margin.
const DATE_LENGTH_MAX: usize = 40;

#[cfg(test)]
mod tests {
    use http::header::EXPIRES;

    use super::*;

    fn check(lines: &[&'static str], expected: Option<u64>) {
        let headers = lines.iter().map(|line| (EXPIRES, HeaderValue::from_static(line))).collect();
        let found = parse_date_header(&headers, &EXPIRES);
        let since = found.and_then(|date| date.duration_since(SystemTime::UNIX_EPOCH).ok());
        assert_eq!(since.map(|since| since.as_secs()), expected, "{lines:?}");
    }

    #[test]
    fn all_three_http_date_formats_parse_case_insensitively() {
        for text in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "SUN, 06 nov 1994 08:49:37 gmt",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
            "Mon Nov  6 08:49:37 1994",
        ] {
            check(&[text], Some(784_111_777));
        }
    }

    #[test]
    fn malformed_or_duplicate_http_dates_are_rejected() {
        for text in [
            "0",
            "Thu, 18 Aug 2050 02:01:18 UTC",
            "Thu, 18 Aug 50 02:01:18 GMT",
            "Thu 18 Aug 2050 02:01:18 GMT",
            "Thu, 18  Aug  2050 02:01:18 GMT",
            "Thu, 18-Aug-2050 02:01:18 GMT",
            "Thu, 18 Aug 2050 02.01.18 GMT",
            "Thu, 18 Aug 2050 2:01:18 GMT",
        ] {
            check(&[text], None);
        }
        check(&["Sun, 06 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:49:37 GMT"], None);
        check(&[], None);
    }
}
