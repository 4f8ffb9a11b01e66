//! `Last-Modified` dates of files.

use std::time::{Duration, SystemTime};

use http::HeaderValue;

/// Formats a modification time, unless it is meaningless: stores such as Nix date all files
/// to 1970.
pub(crate) fn format_header(modified: SystemTime) -> Option<HeaderValue> {
    let since = modified.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    if since <= Duration::from_secs(1) || since >= YEAR_10000 {
        return None;
    }
    HeaderValue::try_from(httpdate::fmt_http_date(modified)).ok()
}

const YEAR_10000: Duration = Duration::from_secs(253_402_300_800);

#[cfg(test)]
mod tests {
    use super::*;

    const DATE: &str = "Sun, 06 Nov 1994 08:49:37 GMT";

    #[test]
    fn epoch_and_out_of_range_mtimes_are_omitted() {
        let at = |seconds| format_header(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!(at(784_111_777).expect("a date"), DATE);
        assert_eq!([0, 1, 253_402_300_800].map(at), [None, None, None]);
        assert_eq!(format_header(SystemTime::UNIX_EPOCH - Duration::from_secs(9)), None);
    }
}
