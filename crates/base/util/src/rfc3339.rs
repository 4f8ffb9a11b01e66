//! RFC 3339 timestamps with whole seconds.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::format_description::well_known::Rfc3339;
use time::{Date, Month, OffsetDateTime, Time};

/// Formats Unix seconds as RFC 3339. Certificates have no years after 9999.
pub fn format(seconds: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    time.format(&Rfc3339).unwrap_or_default()
}

/// Parses a time after 1970, such as `2026-12-11T10:58:38Z`. Fractional seconds are ignored.
pub fn parse(text: &str) -> Option<SystemTime> {
    let (date, time) = text.trim().split_once(['T', 't', ' '])?;
    let mut date = date.splitn(3, '-').map(str::parse::<i32>);
    let (year, month, day) = (date.next()?.ok()?, date.next()?.ok()?, date.next()?.ok()?);
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let date = Date::from_calendar_date(year, month, u8::try_from(day).ok()?).ok()?;
    let (time, zone) = time.split_at(time.find(['Z', 'z', '+', '-'])?);
    let clock = |text: &str| {
        let mut parts = text.split(':').map(|part| part.split('.').next()?.parse::<u8>().ok());
        Time::from_hms(parts.next()??, parts.next()??, parts.next().flatten().unwrap_or(0)).ok()
    };
    let seconds = date.with_time(clock(time)?).assume_utc().unix_timestamp();
    let east = match zone.split_at(1) {
        ("+", offset) => (clock(offset)? - Time::MIDNIGHT).whole_seconds(),
        ("-", offset) => -(clock(offset)? - Time::MIDNIGHT).whole_seconds(),
        _ => 0,
    };
    Some(UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds - east).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_time(seconds: i64, expected: &str) {
        assert_eq!(format(seconds), expected);
    }

    #[test]
    fn timestamps_with_offset_and_fraction_are_parsed() {
        let check = |text: &str, expected: Option<u64>| {
            let expected = expected.map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds));
            assert_eq!(parse(text), expected, "{text}");
        };
        check("2026-12-11T10:58:38Z", Some(1_796_986_718));
        check("2026-12-11T12:58:38.25+02:00", Some(1_796_986_718));
        check("2000-02-30T00:00:00Z", None);
        check("soon", None);
    }

    #[test]
    fn unix_times_are_formatted_as_rfc_3339() {
        check_time(0, "1970-01-01T00:00:00Z");
        check_time(951_782_399, "2000-02-28T23:59:59Z");
        check_time(951_782_400, "2000-02-29T00:00:00Z");
        check_time(1_796_986_718, "2026-12-11T10:58:38Z");
        check_time(253_402_300_799, "9999-12-31T23:59:59Z");
        check_time(-1, "1969-12-31T23:59:59Z");
    }
}
