//! Go's `time.Time` as a template value.

use go_compat::go_time::{MONTHS, Time, WEEKDAYS, Zone};
use gtmpl_ng::{FuncError, Value};

use crate::value::{self, int, int64};

pub(crate) fn from_value(value: &Value) -> Option<Time> {
    let Value::Object(entries) = value else { return None };
    let number = |key| match entries.get(key) {
        Some(Value::Number(number)) => number.as_i64(),
        _ => None,
    };
    Some(Time {
        unix_seconds: number(UNIX_KEY)?,
        nanos: u32::try_from(number(NANOS_KEY)?).ok()?,
        offset: i32::try_from(number(OFFSET_KEY)?).ok()?,
        abbreviation: entries.get(ABBREVIATION_KEY).map(value::stringify)?,
    })
}

/// Converts to a template value that has Go's zero-argument methods as fields.
pub(crate) fn into_value(time: Time) -> Value {
    let civil = time.to_civil();
    let text = time.format("2006-01-02 15:04:05.999999999 -0700 MST");
    let nanos = i64::from(time.nanos);
    value::object(
        TYPE_NAME,
        text.clone(),
        [
            (UNIX_KEY, int64(time.unix_seconds)),
            (NANOS_KEY, int64(nanos)),
            (OFFSET_KEY, int64(i64::from(time.offset))),
            (ABBREVIATION_KEY, time.abbreviation.into()),
            ("Year", int(civil.year)),
            ("Month", MONTHS[usize::from(civil.month) - 1].into()),
            ("Day", int(i64::from(civil.day))),
            ("Hour", int(i64::from(civil.hour))),
            ("Minute", int(i64::from(civil.minute))),
            ("Second", int(i64::from(civil.second))),
            ("Nanosecond", int(nanos)),
            ("Weekday", WEEKDAYS[civil.weekday].into()),
            ("YearDay", int(i64::from(civil.year_day))),
            ("Unix", int64(time.unix_seconds)),
            (
                "UnixMilli",
                int64(time.unix_seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000)),
            ),
            (
                "UnixNano",
                int64(time.unix_seconds.saturating_mul(1_000_000_000).saturating_add(nanos)),
            ),
            ("String", text.into()),
            ("UTC", Value::from(to_utc as gtmpl_ng::Func)),
            ("Local", Value::from(to_local as gtmpl_ng::Func)),
        ],
    )
}

fn to_utc(receiver: &[Value]) -> Result<Value, FuncError> {
    to_zone(receiver, &Zone::Utc)
}

fn to_local(receiver: &[Value]) -> Result<Value, FuncError> {
    to_zone(receiver, &Zone::local())
}

fn to_zone(receiver: &[Value], zone: &Zone) -> Result<Value, FuncError> {
    let time = receiver.first().and_then(from_value);
    let time = time.ok_or_else(|| FuncError::Generic("not a time".to_owned()))?;
    Ok(into_value(time.in_zone(zone)))
}

/// Go's name for the type.
const TYPE_NAME: &str = "time.Time";

const UNIX_KEY: &str = "\u{1}unix";
const NANOS_KEY: &str = "\u{1}nanos";
const OFFSET_KEY: &str = "\u{1}offset";
const ABBREVIATION_KEY: &str = "\u{1}zone";
