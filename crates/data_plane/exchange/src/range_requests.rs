//! Range requests (RFC 9110, 14).

use std::ops::Range;

/// A parsed `Range` header.
#[derive(Debug, PartialEq, Eq)]
pub enum RangeRequest {
    /// The header is invalid or excessive, and is ignored.
    Whole,
    Parts(Vec<Range<u64>>),
    /// 416: no range is satisfiable.
    Nothing,
}

/// Maximum number of ranges per response.
const RANGES_MAX: usize = 16;

impl RangeRequest {
    /// Parses the header for a representation of `length` bytes.
    #[must_use]
    pub fn parse(text: &[u8], length: u64) -> Self {
        let text = std::str::from_utf8(text).unwrap_or_default().trim();
        let Some((unit, list)) = text.split_once('=') else { return Self::Whole };
        if !unit.trim().eq_ignore_ascii_case("bytes") {
            return Self::Whole;
        }
        let mut parts = Vec::new();
        for item in list.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            match parse_range(item, length) {
                None => return Self::Whole,
                Some(part) if part.is_empty() => {}
                Some(_) if parts.len() == RANGES_MAX => return Self::Whole,
                Some(part) => parts.push(part),
            }
        }
        let total = parts.iter().map(|part| part.end - part.start).fold(0, u64::saturating_add);
        match parts.len() {
            0 if list.trim().is_empty() => Self::Whole,
            0 => Self::Nothing,
            1 => Self::Parts(parts),
            // Overlapping ranges would make the response longer than the file (section 14.2).
            _ if total > length => Self::Whole,
            _ => Self::Parts(parts),
        }
    }
}

/// Parses `0-99`, `100-` or `-100`. Returns an empty range if it is unsatisfiable, and `None` if it
/// is invalid.
fn parse_range(text: &str, length: u64) -> Option<Range<u64>> {
    let number = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        // A value that overflows exceeds any file length.
        is_number.then(|| text.parse().unwrap_or(u64::MAX))
    };
    let (first, last) = text.split_once('-')?;
    let (first, last) = (first.trim(), last.trim());
    if first.is_empty() {
        return Some(length.saturating_sub(number(last)?)..length);
    }
    let first = number(first)?;
    let end = match last {
        "" => length,
        last => number(last).filter(|last| *last >= first)?.saturating_add(1).min(length),
    };
    Some(first.min(end)..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: RangeRequest) {
        assert_eq!(RangeRequest::parse(text.as_bytes(), 100), expected, "{text}");
    }

    fn parts(parts: &[(u64, u64)]) -> RangeRequest {
        RangeRequest::Parts(parts.iter().map(|(start, end)| *start..*end).collect())
    }

    #[test]
    fn closed_open_and_suffix_ranges_are_parsed() {
        check("bytes=0-9", parts(&[(0, 10)]));
        check("bytes=90-", parts(&[(90, 100)]));
        check("bytes=-10", parts(&[(90, 100)]));
        check("bytes=-1000", parts(&[(0, 100)]));
        check("bytes=50-1000", parts(&[(50, 100)]));
        check("Bytes = 0-0 , 99-99,,", parts(&[(0, 1), (99, 100)]));
        check("bytes=0-1, 200-300", parts(&[(0, 2)]));
        check("bytes=0-99999999999999999999999", parts(&[(0, 100)]));
    }

    #[test]
    fn range_beyond_end_of_file_is_unsatisfiable() {
        check("bytes=100-", RangeRequest::Nothing);
        check("bytes=100-200, 300-", RangeRequest::Nothing);
        check("bytes=-0", RangeRequest::Nothing);
        assert_eq!(RangeRequest::parse(b"bytes=0-", 0), RangeRequest::Nothing);
    }

    #[test]
    fn invalid_or_excessive_ranges_get_the_whole_file() {
        for text in
            ["", "bytes", "bytes=", "lines=1-2", "bytes=9-0", "bytes=a-b", "bytes=1", "bytes=--1"]
        {
            check(text, RangeRequest::Whole);
        }
        check("bytes=0-99, 0-99", RangeRequest::Whole);
        check(&format!("bytes={}", "0-0,".repeat(17)), RangeRequest::Whole);
    }
}
