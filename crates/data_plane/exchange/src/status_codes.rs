//! Go's status texts, and configured status code ranges.

use std::fmt;

use http::StatusCode;

/// Returns Go's text for a status, or an empty string if Go has none.
pub fn status_text(status: StatusCode) -> &'static str {
    match status.as_u16() {
        413 => "Request Entity Too Large",
        416 => "Requested Range Not Satisfiable",
        425 => "Too Early",
        499 => "Client Closed Request",
        _ => status.canonical_reason().unwrap_or_default(),
    }
}

/// Converts a configured code to a final (non-1xx) status.
pub fn to_final_status(code: i64) -> Option<StatusCode> {
    let status = StatusCode::from_u16(u16::try_from(code).ok()?).ok()?;
    (!status.is_informational()).then_some(status)
}

/// Statuses and ranges of them, such as `404` and `500-599`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusRanges(Vec<(u16, u16)>);

impl StatusRanges {
    /// Parses codes and inclusive ranges.
    ///
    /// # Errors
    /// Go's message if a code is not a number.
    pub fn parse<S: AsRef<str>>(ranges: &[S]) -> Result<Self, String> {
        let mut parsed = Vec::with_capacity(ranges.len());
        for range in ranges {
            let range = range.as_ref();
            // Traefik: anything after a second dash is ignored.
            let mut ends = range.split('-');
            let low = ends.next().unwrap_or_default();
            let high = ends.next().unwrap_or(low);
            parsed.push((parse_code(low)?, parse_code(high)?));
        }
        Ok(Self(parsed))
    }

    /// Returns `true` if a status is in one of the ranges.
    pub fn contains(&self, status: StatusCode) -> bool {
        let code = status.as_u16();
        self.0.iter().any(|(low, high)| (*low..=*high).contains(&code))
    }

    /// Iterates over all statuses in the ranges.
    pub fn iter(&self) -> impl Iterator<Item = StatusCode> {
        let all = (100..1000).filter_map(|code| StatusCode::from_u16(code).ok());
        all.filter(|status| self.contains(*status))
    }

    /// Returns `true` if there are no ranges.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Formats the ranges in configuration syntax: `404, 500-599`.
impl fmt::Display for StatusRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (low, high)) in self.0.iter().enumerate() {
            f.write_str(if index == 0 { "" } else { ", " })?;
            match low == high {
                true => write!(f, "{low}")?,
                false => write!(f, "{low}-{high}")?,
            }
        }
        Ok(())
    }
}

fn parse_code(text: &str) -> Result<u16, String> {
    text.parse().map_err(|_| format!("strconv.Atoi: parsing {text:?}: invalid syntax"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_ranges_are_inclusive_and_allow_single_codes() {
        let ranges = StatusRanges::parse(&["404", "500-502"]).expect("valid ranges");
        let inside: Vec<u16> = (400..600)
            .filter(|code| ranges.contains(StatusCode::from_u16(*code).expect("valid code")))
            .collect();
        assert_eq!(inside, [404, 500, 501, 502]);
        assert_eq!(ranges.to_string(), "404, 500-502");
        assert!(StatusRanges::parse(&["5xx"]).is_err());
        let ranges = StatusRanges::parse(&["400-450-499"]).expect("a valid range");
        assert!(ranges.contains(StatusCode::NOT_FOUND));
    }
}
