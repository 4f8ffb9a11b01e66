//! Formats access log entries for the terminal.

use std::time::Duration;

use util::terminal::escape_line;

use super::entry::AccessLogEntry;

/// Formats an entry: time, status, request, duration, route and client.
pub fn format_entry(entry: &AccessLogEntry, has_colors: bool) -> String {
    let paint = |color: &str, text: &str| match has_colors {
        true if !text.is_empty() => format!("\x1b[{color}m{text}\x1b[0m"),
        _ => text.to_owned(),
    };
    let status = match entry.status / 100 {
        2 => "32",
        3 => "36",
        4 => "33",
        _ => "1;31",
    };
    let target = format!("{}{}", entry.host, entry.path);
    let mut parts = vec![
        paint("90", &escape_line(&truncate_to_millis(&entry.time))),
        paint(status, &entry.status.to_string()),
        paint("1", &escape_line(&entry.method)),
        escape_line(&target).into_owned(),
        paint(latency_color(entry.duration), &format_duration(entry.duration)),
        format!("{} B", entry.response_bytes),
    ];
    let who = [entry.router.as_str(), entry.service.as_str(), entry.server.as_str()];
    let who: Vec<&str> = who.into_iter().filter(|part| !part.is_empty()).collect();
    parts.push(paint("34", &escape_line(&who.join(" > "))));
    let client = match entry.user.is_empty() {
        true => entry.client.clone(),
        false => format!("{}@{}", entry.user, entry.client),
    };
    parts.push(paint("90", &escape_line(&client)));
    parts.push(paint("35", &escape_line(&entry.reason)));
    parts.push(paint("90", &escape_line(&entry.failed_attempts)));
    parts.retain(|part| !part.is_empty());
    parts.join(" ")
}

/// Formats a line that is not an access log entry.
pub fn format_unparsed_line(text: &str, has_colors: bool) -> String {
    let text = escape_line(text).into_owned();
    if has_colors { format!("\x1b[90m{text}\x1b[0m") } else { text }
}

/// Truncates a timestamp to milliseconds.
fn truncate_to_millis(time: &str) -> String {
    let Some((whole, rest)) = time.split_once('.') else { return time.to_owned() };
    let digits = rest.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(rest.len());
    format!("{whole}.{}{}", &rest[..digits.min(3)], &rest[digits..])
}

fn format_duration(duration: Duration) -> String {
    match duration.as_secs_f64() {
        seconds if seconds < 0.001 => format!("{:.0}µs", seconds * 1e6),
        seconds if seconds < 1.0 => format!("{:.1}ms", seconds * 1e3),
        seconds => format!("{seconds:.2}s"),
    }
}

fn latency_color(duration: Duration) -> &'static str {
    match duration.as_millis() {
        ..200 => "0",
        200..1000 => "33",
        _ => "31",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry() -> AccessLogEntry {
        AccessLogEntry {
            time: "2026-11-21T11:16:17.523456789Z".to_owned(),
            status: 502,
            method: "GET".to_owned(),
            host: "a.org".to_owned(),
            path: "/x\u{1b}[2J".to_owned(),
            duration: Duration::from_micros(1523),
            response_bytes: 11,
            client: "1.2.3.4".to_owned(),
            user: "me".to_owned(),
            router: "r@file".to_owned(),
            server: "http://b".to_owned(),
            reason: "connect_refused".to_owned(),
            ..AccessLogEntry::default()
        }
    }

    fn check(entry: &AccessLogEntry, has_colors: bool, expected: &str) {
        assert_eq!(format_entry(entry, has_colors), expected);
    }

    #[test]
    fn an_entry_is_one_line_without_control_characters() {
        check(
            &entry(),
            false,
            "2026-11-21T11:16:17.523Z 502 GET a.org/x\\u{1b}[2J 1.5ms 11 B r@file > http://b \
             me@1.2.3.4 connect_refused",
        );
    }

    #[test]
    fn status_codes_are_colored_by_class() {
        let shown = format_entry(&AccessLogEntry { status: 200, ..entry() }, true);
        assert!(shown.contains("\x1b[32m200\x1b[0m"), "{shown}");
        assert!(format_entry(&entry(), true).contains("\x1b[1;31m502\x1b[0m"));
    }
}
