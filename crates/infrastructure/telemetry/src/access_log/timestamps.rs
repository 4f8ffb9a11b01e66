//! hot path
//!
//! Timestamp formatting. The part that is constant within a second is cached between lines.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;

use super::UtcOffsetFn;
use super::json_primitives::{ASCII_ZEROS, TEN_POW_8, append_truncated, packed_digits};

/// Formats timestamps in UTC and local time.
pub(super) struct TimestampFormatter {
    local_offset: UtcOffsetFn,
    utc: FormattedSecond,
    local: FormattedSecond,
    /// Local end times, cached separately because a request may end in a later second.
    local_end: FormattedSecond,
}

/// A preformatted second.
#[derive(Default)]
struct FormattedSecond {
    unix_seconds: Option<i64>,
    /// `2026-11-21T11:16:17`.
    rfc3339: InlineString<32>,
    /// `Z` or `+01:00`.
    zone: InlineString<8>,
    /// `21/Nov/2026:11:16:17 +0100`.
    clf: InlineString<32>,
}

/// A short inline string.
#[derive(Clone, Copy)]
struct InlineString<const N: usize> {
    bytes: [u8; N],
    length: usize,
}

impl TimestampFormatter {
    pub(super) fn new(local_offset: UtcOffsetFn) -> Self {
        Self {
            local_offset,
            utc: FormattedSecond::default(),
            local: FormattedSecond::default(),
            local_end: FormattedSecond::default(),
        }
    }

    /// Writes Go's `RFC3339Nano` format in UTC.
    pub(super) fn write_utc(
        &mut self,
        out: &mut Vec<u8>,
        timestamp: Timestamp,
        fraction: &Fraction,
    ) {
        self.utc.get_or_format(timestamp, |_| 0).write(out, fraction);
    }

    /// Writes Go's `RFC3339Nano` format in local time.
    pub(super) fn write_local(
        &mut self,
        out: &mut Vec<u8>,
        timestamp: Timestamp,
        fraction: &Fraction,
    ) {
        self.local.get_or_format(timestamp, &*self.local_offset).write(out, fraction);
    }

    /// Writes a request's end in local time, with second precision.
    pub(super) fn write_end_time(&mut self, out: &mut Vec<u8>, timestamp: Timestamp) {
        self.local_end
            .get_or_format(timestamp, &*self.local_offset)
            .write(out, &Fraction::default());
    }

    /// Writes a Common Log Format timestamp in UTC.
    pub(super) fn write_utc_clf(&mut self, out: &mut Vec<u8>, timestamp: Timestamp) {
        self.utc.get_or_format(timestamp, |_| 0).clf.write(out);
    }

    /// Writes a Common Log Format timestamp in local time.
    pub(super) fn write_local_clf(&mut self, out: &mut Vec<u8>, timestamp: Timestamp) {
        self.local.get_or_format(timestamp, &*self.local_offset).clf.write(out);
    }
}

/// A timestamp, clamped to the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timestamp {
    /// Unix time.
    unix_seconds: i64,
    nanos: u32,
}

impl Timestamp {
    pub(super) fn from_system_time(time: SystemTime) -> Self {
        Self::new(time.duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    fn new(since_epoch: Duration) -> Self {
        let unix_seconds = i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX / 2);
        Self { unix_seconds, nanos: since_epoch.subsec_nanos() }
    }

    /// Returns the timestamp `duration` later.
    pub(super) fn add_duration(self, duration: Duration) -> Self {
        let second = u64::try_from(self.unix_seconds).unwrap_or_default();
        Self::new(Duration::new(second, self.nanos).saturating_add(duration))
    }
}

/// Fractional seconds in Go's format: a period and up to nine digits, or empty.
#[derive(Default)]
pub(super) struct Fraction(InlineString<16>);

impl Fraction {
    pub(super) fn from_timestamp(timestamp: Timestamp) -> Self {
        let mut text = InlineString::default();
        let (first, last) = (u64::from(timestamp.nanos / 10), (timestamp.nanos % 10) as u8);
        if timestamp.nanos > 0 && first < TEN_POW_8 {
            let first = packed_digits(first);
            text.bytes[0] = b'.';
            text.bytes[1..9].copy_from_slice(&(first | ASCII_ZEROS).to_le_bytes());
            text.bytes[9] = b'0' + last;
            // Trim trailing zeros.
            text.length =
                if last > 0 { 10 } else { 9 - (first.leading_zeros() / u8::BITS) as usize };
        }
        Self(text)
    }
}

impl<const N: usize> InlineString<N> {
    /// Copies a string, truncated to the capacity.
    fn new(text: &str) -> Self {
        let length = text.len().min(N);
        let mut bytes = [0; N];
        bytes[..length].copy_from_slice(&text.as_bytes()[..length]);
        Self { bytes, length }
    }

    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        append_truncated(out, self.bytes, self.length);
    }
}

impl<const N: usize> Default for InlineString<N> {
    fn default() -> Self {
        Self { bytes: [0; N], length: 0 }
    }
}

impl FormattedSecond {
    /// Returns the formatted second of a timestamp, reformatting it only if it changed.
    fn get_or_format(&mut self, timestamp: Timestamp, offset: impl FnOnce(i64) -> i32) -> &Self {
        let second = timestamp.unix_seconds;
        if self.unix_seconds != Some(second) {
            self.reformat(second, offset(second));
        }
        self
    }

    fn reformat(&mut self, second: i64, offset: i32) {
        self.unix_seconds = Some(second);
        let local_time = second.saturating_add(i64::from(offset));
        let local_time =
            OffsetDateTime::from_unix_timestamp(local_time).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let (year, month, day) = local_time.to_calendar_date();
        let (hour, minute, second) = local_time.to_hms();
        let (month_name, month) = (month.to_string(), u8::from(month));
        let sign = if offset < 0 { '-' } else { '+' };
        let (hours, minutes) = (offset.abs() / 3600, offset.abs() / 60 % 60);
        self.rfc3339 = InlineString::new(&format!(
            "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}"
        ));
        self.zone = match offset {
            0 => InlineString::new("Z"),
            _ => InlineString::new(&format!("{sign}{hours:02}:{minutes:02}")),
        };
        self.clf = InlineString::new(&format!(
            "{day:02}/{month_name:.3}/{year:04}:{hour:02}:{minute:02}:{second:02} {sign}{hours:02}{minutes:02}"
        ));
    }

    fn write(&self, out: &mut Vec<u8>, fraction: &Fraction) {
        self.rfc3339.write(out);
        fraction.0.write(out);
        self.zone.write(out);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn check(nanos: u64, offset: i32, expected: [&str; 4]) {
        let mut stamps = TimestampFormatter::new(Arc::new(move |_| offset));
        let time = Timestamp::from_system_time(UNIX_EPOCH + Duration::from_nanos(nanos));
        let fraction = Fraction::from_timestamp(time);
        let mut written: [Vec<u8>; 4] = Default::default();
        stamps.write_utc(&mut written[0], time, &fraction);
        stamps.write_local(&mut written[1], time, &fraction);
        stamps.write_end_time(&mut written[2], time);
        stamps.write_local_clf(&mut written[3], time);
        assert_eq!(written.map(|bytes| String::from_utf8(bytes).expect("text")), expected);
    }

    #[test]
    fn timestamp_formats_match_go() {
        check(
            1_795_231_007_599_991_280,
            0,
            [
                "2026-11-21T03:16:47.59999128Z",
                "2026-11-21T03:16:47.59999128Z",
                "2026-11-21T03:16:47Z",
                "21/Nov/2026:03:16:47 +0000",
            ],
        );
        check(
            1_709_251_200_000_000_007,
            -12_600,
            [
                "2024-03-01T00:00:00.000000007Z",
                "2024-02-29T20:30:00.000000007-03:30",
                "2024-02-29T20:30:00-03:30",
                "29/Feb/2024:20:30:00 -0330",
            ],
        );
        check(
            1_709_251_200_000_000_000,
            3600,
            [
                "2024-03-01T00:00:00Z",
                "2024-03-01T01:00:00+01:00",
                "2024-03-01T01:00:00+01:00",
                "01/Mar/2024:01:00:00 +0100",
            ],
        );
    }
}
