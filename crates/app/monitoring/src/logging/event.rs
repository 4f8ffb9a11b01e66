//! A log record and its rendering in Traefik's formats.

use std::fmt::{self, Write};
use std::time::SystemTime;

use exporters::LogLine;
use tracing::field::{Field, Visit};
use tracing::{Event, Level};
use util::terminal::{escape_json, escape_line, needs_escape};

use super::journal;
use crate::timestamp;

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogLineFormat {
    /// `2026-11-21T03:14:38Z ERR message key=value`.
    Common { has_colors: bool },
    /// `{"level":"error","key":"value","time":"…","message":"…"}`.
    Json,
}

/// A log record.
#[derive(Clone, Debug)]
pub(crate) struct LogEvent {
    level: Level,
    time: SystemTime,
    message: String,
    fields: Vec<(&'static str, Value)>,
}

/// A field value. Everything except numbers and booleans is a string.
#[derive(Clone, Debug, PartialEq)]
enum Value {
    Text(String),
    Plain(String),
}

impl LogEvent {
    /// Captures a tracing event.
    pub(crate) fn new(event: &Event<'_>, time: SystemTime) -> Self {
        let level = *event.metadata().level();
        let mut line = Self { level, time, message: String::new(), fields: Vec::new() };
        event.record(&mut line);
        line
    }

    /// Creates the record that reports dropped lines.
    pub(crate) fn for_dropped_lines(lines: u64) -> Self {
        Self {
            level: Level::WARN,
            time: SystemTime::now(),
            message: "dropped log lines because the output is too slow".to_owned(),
            fields: vec![("lines", Value::Plain(lines.to_string()))],
        }
    }

    /// Returns the approximate memory size in bytes.
    pub(crate) fn estimated_size(&self) -> usize {
        let field = |(_, Value::Text(text) | Value::Plain(text)): &(_, Value)| {
            size_of::<(&str, Value)>() + text.len()
        };
        size_of::<Self>() + self.message.len() + self.fields.iter().map(field).sum::<usize>()
    }

    /// Renders the line, including the newline.
    pub(crate) fn render(&self, format: LogLineFormat) -> String {
        match format {
            LogLineFormat::Common { has_colors } => {
                let time = timestamp::format_rfc3339(self.time);
                let time = if has_colors { format!("\x1b[90m{time}\x1b[0m") } else { time };
                format!("{time} {}", self.render_common(has_colors))
            }
            LogLineFormat::Json => self.render_json(),
        }
    }

    /// Renders the line for journald, with a priority prefix and no timestamp.
    pub(crate) fn render_for_journal(&self, format: LogLineFormat) -> String {
        let text = match format {
            LogLineFormat::Common { .. } => self.render_common(false),
            // journald strips the prefix, so consumers see the usual JSON.
            LogLineFormat::Json => self.render_json(),
        };
        format!("{}{text}", journal::priority_prefix(self.level))
    }

    /// Converts the line to an OTLP record.
    pub(crate) fn into_otlp_record(self) -> LogLine {
        let severity = match self.level {
            Level::TRACE => 1,
            Level::DEBUG => 5,
            Level::INFO => 9,
            Level::WARN => 13,
            Level::ERROR => 17,
        };
        let value = |value| match value {
            Value::Text(text) => text.into(),
            Value::Plain(text) => serde_json::from_str(&text).unwrap_or_else(|_| text.into()),
        };
        let fields = self.fields.into_iter().map(|(name, it)| (name, value(it))).collect();
        LogLine { time: self.time, severity, message: self.message, fields }
    }

    /// Renders the common format, without the timestamp.
    fn render_common(&self, has_colors: bool) -> String {
        let paint = |color: &str, text: &str| match has_colors {
            true => format!("\x1b[{color}m{text}\x1b[0m"),
            false => text.to_owned(),
        };
        let (level, color) = match self.level {
            Level::TRACE => ("TRC", "34"),
            Level::DEBUG => ("DBG", "0"),
            Level::INFO => ("INF", "32"),
            Level::WARN => ("WRN", "33"),
            Level::ERROR => ("ERR", "31"),
        };
        let mut text = paint(color, level);
        text.push(' ');
        let is_diagnostic = self.field(CODE_FIELD).is_some();
        let message = if is_diagnostic { self.render_diagnostic() } else { self.message.clone() };
        let message = escape_line(&message).into_owned();
        text.push_str(&if self.level <= Level::INFO { paint("1", &message) } else { message });
        // zerolog's console writer puts the error first and the others in order.
        let mut fields: Vec<_> = self.fields.iter().collect();
        fields.retain(|(name, _)| !is_diagnostic || !DIAGNOSTIC_FIELDS.contains(name));
        fields.sort_by_key(|(name, _)| (*name != ERROR_FIELD, *name));
        for (name, value) in fields {
            let (Value::Text(value) | Value::Plain(value)) = value;
            let value = if needs_quotes(value) { quote_string(value) } else { value.clone() };
            let value = if *name == ERROR_FIELD { paint("1;31", &value) } else { value };
            text.push(' ');
            text.push_str(&paint("36", &format!("{name}=")));
            text.push_str(&value);
        }
        text.push('\n');
        text
    }

    /// Formats a diagnostic as the CLI does: location, object, message and hint.
    fn render_diagnostic(&self) -> String {
        let mut text = String::new();
        for part in [LOCATION_FIELD, OBJECT_FIELD].iter().filter_map(|name| self.field(name)) {
            text.push_str(part);
            text.push_str(": ");
        }
        text.push_str(&self.message);
        if let Some(hint) = self.field(HINT_FIELD) {
            let _ = write!(text, " ({hint})");
        }
        text
    }

    fn field(&self, name: &str) -> Option<&str> {
        let (_, value) = self.fields.iter().find(|(found, _)| *found == name)?;
        let (Value::Text(text) | Value::Plain(text)) = value;
        (!text.is_empty()).then_some(text)
    }

    fn render_json(&self) -> String {
        let mut text = String::from("{\"level\":");
        text.push_str(match self.level {
            Level::TRACE => "\"trace\"",
            Level::DEBUG => "\"debug\"",
            Level::INFO => "\"info\"",
            Level::WARN => "\"warn\"",
            Level::ERROR => "\"error\"",
        });
        for (name, value) in &self.fields {
            let value = match value {
                Value::Text(value) => json_string(value),
                Value::Plain(value) => value.clone(),
            };
            let _ = write!(text, ",{}:{value}", json_string(name));
        }
        let time = timestamp::format_rfc3339(self.time);
        let _ = write!(text, ",\"time\":\"{time}\",\"message\":{}}}", json_string(&self.message));
        text.push('\n');
        text
    }

    fn push_field(&mut self, field: &Field, value: Value) {
        if field.name() != "message" {
            self.fields.push((field.name(), value));
            return;
        }
        let (Value::Text(text) | Value::Plain(text)) = value;
        self.message = text;
    }
}

impl Visit for LogEvent {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.push_field(field, Value::Text(format!("{value:?}")));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.push_field(field, Value::Text(value.to_owned()));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.push_field(field, Value::Text(value.to_string()));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.push_field(field, Value::Plain(value.to_string()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.push_field(field, Value::Plain(value.to_string()));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.push_field(field, Value::Plain(value.to_string()));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        // JSON cannot represent NaN or infinity.
        let text = value.to_string();
        self.push_field(
            field,
            if value.is_finite() { Value::Plain(text) } else { Value::Text(text) },
        );
    }
}

/// zerolog's rule: anything but printable ASCII without spaces, quotes and backslashes.
fn needs_quotes(text: &str) -> bool {
    text.bytes().any(|byte| !byte.is_ascii_graphic() || byte == b'"' || byte == b'\\')
}

fn quote_string(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            control if needs_escape(control) => quoted.extend(control.escape_default()),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    quoted
}

fn json_string(text: &str) -> String {
    escape_json(&serde_json::Value::from(text).to_string()).into_owned()
}

const ERROR_FIELD: &str = "error";
/// The field that marks a diagnostic: its finding code.
const CODE_FIELD: &str = "code";
const HINT_FIELD: &str = "hint";
const OBJECT_FIELD: &str = "object";
const LOCATION_FIELD: &str = "place";
const DIAGNOSTIC_FIELDS: [&str; 4] = [CODE_FIELD, HINT_FIELD, OBJECT_FIELD, LOCATION_FIELD];

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    /// Expects a line with two fields and these forms.
    fn check(level: Level, message: &str, error: &str, common: &str, json: &str) {
        let line = LogEvent {
            level,
            time: UNIX_EPOCH + Duration::from_secs(1_795_230_878),
            message: message.to_owned(),
            fields: vec![
                ("count", Value::Plain("3".to_owned())),
                ("error", Value::Text(error.to_owned())),
            ],
        };
        assert_eq!(line.render(LogLineFormat::Common { has_colors: false }), common);
        assert_eq!(line.render(LogLineFormat::Json), json);
    }

    #[test]
    fn text_and_json_formats_match_traefik() {
        check(
            Level::ERROR,
            "Command error",
            "no \"such\" file",
            "2026-11-21T03:14:38Z ERR Command error error=\"no \\\"such\\\" file\" count=3\n",
            "{\"level\":\"error\",\"count\":3,\"error\":\"no \\\"such\\\" file\",\
             \"time\":\"2026-11-21T03:14:38Z\",\"message\":\"Command error\"}\n",
        );
        check(
            Level::WARN,
            "x",
            "plain",
            "2026-11-21T03:14:38Z WRN x error=plain count=3\n",
            "{\"level\":\"warn\",\"count\":3,\"error\":\"plain\",\
             \"time\":\"2026-11-21T03:14:38Z\",\"message\":\"x\"}\n",
        );
    }

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        check(
            Level::INFO,
            "a\u{1b}[2Jb\nc",
            "\u{1b}]0;x\u{7}",
            "2026-11-21T03:14:38Z INF a\\u{1b}[2Jb\\nc error=\"\\u{1b}]0;x\\u{7}\" count=3\n",
            "{\"level\":\"info\",\"count\":3,\"error\":\"\\u001b]0;x\\u0007\",\
             \"time\":\"2026-11-21T03:14:38Z\",\"message\":\"a\\u001b[2Jb\\nc\"}\n",
        );
    }

    #[test]
    fn diagnostic_is_one_sentence_in_text_logs_and_separate_fields_in_json() {
        let text = |text: &str| Value::Text(text.to_owned());
        let line = LogEvent {
            level: Level::ERROR,
            time: UNIX_EPOCH,
            message: "unknown key \"rul\"".to_owned(),
            fields: vec![
                ("place", text("a.yml:3:7")),
                ("object", text("router \"a@file\"")),
                ("code", text("unknown-key")),
                ("hint", text("did you mean \"rule\"?")),
                ("generation", Value::Plain("3".to_owned())),
            ],
        };
        assert_eq!(
            line.render(LogLineFormat::Common { has_colors: false }),
            "1970-01-01T00:00:00Z ERR a.yml:3:7: router \"a@file\": unknown key \"rul\" (did you \
             mean \"rule\"?) generation=3\n"
        );
        assert_eq!(
            line.render(LogLineFormat::Json),
            "{\"level\":\"error\",\"place\":\"a.yml:3:7\",\"object\":\"router \\\"a@file\\\"\",\
             \"code\":\"unknown-key\",\"hint\":\"did you mean \\\"rule\\\"?\",\"generation\":3,\
             \"time\":\"1970-01-01T00:00:00Z\",\"message\":\"unknown key \\\"rul\\\"\"}\n"
        );
    }

    #[test]
    fn journald_lines_have_a_priority_prefix_and_text_format_omits_the_time() {
        let line = |level| LogEvent {
            level,
            time: UNIX_EPOCH,
            message: "hello".to_owned(),
            fields: Vec::new(),
        };
        let common =
            |level| line(level).render_for_journal(LogLineFormat::Common { has_colors: true });
        assert_eq!(common(Level::ERROR), "<3>ERR hello\n");
        assert_eq!(common(Level::WARN), "<4>WRN hello\n");
        assert_eq!(common(Level::INFO), "<6>INF hello\n");
        assert_eq!(common(Level::DEBUG), "<7>DBG hello\n");
        assert_eq!(
            line(Level::WARN).render_for_journal(LogLineFormat::Json),
            "<4>{\"level\":\"warn\",\"time\":\"1970-01-01T00:00:00Z\",\"message\":\"hello\"}\n"
        );
    }

    #[test]
    fn colours_are_those_of_zerologs_console() {
        let line = LogEvent {
            level: Level::INFO,
            time: UNIX_EPOCH,
            message: "hello".to_owned(),
            fields: vec![("key", Value::Text("value".to_owned()))],
        };
        assert_eq!(
            line.render(LogLineFormat::Common { has_colors: true }),
            "\x1b[90m1970-01-01T00:00:00Z\x1b[0m \x1b[32mINF\x1b[0m \x1b[1mhello\x1b[0m \
             \x1b[36mkey=\x1b[0mvalue\n"
        );
    }
}
