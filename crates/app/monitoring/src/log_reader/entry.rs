//! Parses access log lines in JSON or the Common Log Format.

use std::time::{Duration, SystemTime};

use serde_json::{Map, Value};

/// A parsed access log line. Missing fields are empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccessLogEntry {
    /// The timestamp, as logged.
    pub time: String,
    pub status: u16,
    pub method: String,
    pub host: String,
    /// Includes the query.
    pub path: String,
    pub duration: Duration,
    pub response_bytes: u64,
    pub client: String,
    pub user: String,
    pub router: String,
    pub service: String,
    pub server: String,
    pub reason: String,
    pub failed_attempts: String,
    pub request_id: String,
}

impl AccessLogEntry {
    /// Parses a line. Returns `None` if it is not an access log entry.
    pub fn parse(line: &str) -> Option<Self> {
        match line.starts_with('{') {
            true => Self::from_json(&serde_json::from_str(line).ok()?),
            false => Self::parse_clf(line),
        }
    }

    /// Returns the request's start time.
    pub fn started_at(&self) -> Option<SystemTime> {
        util::rfc3339::parse(&self.time).or_else(|| {
            // `21/Nov/2026:11:16:56 +0000`
            let (date, rest) = self.time.split_once(':')?;
            let (clock, zone) = rest.split_once(' ')?;
            let mut date = date.split('/');
            let (day, month, year) = (date.next()?, date.next()?, date.next()?);
            let month = MONTHS.iter().position(|name| *name == month)? + 1;
            let (hours, minutes) = zone.split_at_checked(3)?;
            util::rfc3339::parse(&format!("{year}-{month:02}-{day}T{clock}{hours}:{minutes}"))
        })
    }

    /// Returns the same fields for every log format. The duration is in seconds.
    pub fn to_json(&self) -> Value {
        let converted = self.started_at().filter(|_| util::rfc3339::parse(&self.time).is_none());
        serde_json::json!({
            "time": converted.map_or_else(|| self.time.clone(), crate::timestamp::format_rfc3339),
            "status": self.status, "method": self.method, "host": self.host, "path": self.path,
            "duration": self.duration.as_secs_f64(), "responseBytes": self.response_bytes,
            "client": self.client, "user": self.user, "router": self.router,
            "service": self.service, "server": self.server, "reason": self.reason,
            "failedAttempts": self.failed_attempts, "requestId": self.request_id,
        })
    }

    fn from_json(fields: &Map<String, Value>) -> Option<Self> {
        let text = |name: &str| match fields.get(name) {
            Some(Value::String(text)) if text != "-" => text.clone(),
            _ => String::new(),
        };
        let number = |name: &str| fields.get(name).and_then(Value::as_u64).unwrap_or_default();
        // Application log lines always have a message.
        if fields.get("message").is_some() {
            return None;
        }
        let time = match text("StartLocal") {
            time if time.is_empty() => text("StartUTC"),
            time => time,
        };
        Some(Self {
            time: if time.is_empty() { text("time") } else { time },
            status: u16::try_from(number("DownstreamStatus")).unwrap_or_default(),
            method: text("RequestMethod"),
            host: text("RequestAddr"),
            path: text("RequestPath"),
            duration: Duration::from_nanos(number("Duration")),
            response_bytes: number("DownstreamContentSize"),
            client: text("ClientHost"),
            user: text("ClientUsername"),
            router: text("RouterName"),
            service: text("ServiceName"),
            server: text("ServiceURL"),
            reason: text("Reason"),
            failed_attempts: text("Tried"),
            request_id: text("RequestId"),
        })
    }

    /// Parses `host - user [time] "method path protocol" status bytes "referer" "agent"`, and
    /// Traefik's extension after it: `number "router" "server" duration ["request ID"]`.
    fn parse_clf(line: &str) -> Option<Self> {
        let known = |text: &str| if text == "-" { String::new() } else { text.to_owned() };
        let (client, rest) = line.split_once(" - ")?;
        let (user, rest) = rest.split_once(" [")?;
        let (time, rest) = rest.split_once("] \"")?;
        // A path may contain a quote, but a protocol cannot.
        let (request, rest) = rest.split_once("\" ")?;
        let mut words = request.splitn(2, ' ');
        let (method, path) = (words.next()?, words.next()?);
        let (path, _) = path.rsplit_once(' ')?;
        let mut words = rest.splitn(3, ' ');
        let (status, bytes) = (words.next()?, words.next()?);
        let mut entry = Self {
            time: known(time),
            status: status.parse().unwrap_or_default(),
            method: known(method),
            path: known(path),
            response_bytes: bytes.parse().unwrap_or_default(),
            client: known(client),
            user: known(user),
            ..Self::default()
        };
        let rest = skip_quoted(skip_quoted(words.next()?)?)?;
        if let Some((_, rest)) = rest.split_once(" \"")
            && let Some((router, rest)) = rest.split_once("\" \"")
            && let Some((server, rest)) = rest.split_once("\" ")
        {
            let (duration, id) = rest.split_once(' ').unwrap_or((rest, ""));
            entry.request_id = id.trim_matches('"').to_owned();
            let millis = duration.strip_suffix("ms").and_then(|millis| millis.parse().ok());
            entry.router = known(router);
            entry.server = known(server);
            entry.duration = Duration::from_millis(millis.unwrap_or_default());
        }
        Some(entry)
    }
}

const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Returns the rest after a quoted string and the following space.
fn skip_quoted(text: &str) -> Option<&str> {
    let inside = text.strip_prefix('"')?;
    let mut is_escaped = false;
    let end = inside.find(|character| {
        let is_end = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    })?;
    let rest = &inside[end + 1..];
    Some(rest.strip_prefix(' ').unwrap_or(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expected: Option<AccessLogEntry>) {
        assert_eq!(AccessLogEntry::parse(line), expected, "{line}");
    }

    #[test]
    fn lines_of_json_are_read() {
        check(
            r#"{"ClientHost":"1.2.3.4","ClientUsername":"-","DownstreamContentSize":11,"DownstreamStatus":502,"Duration":185192,"Reason":"connect_refused","RequestAddr":"a.org:81","RequestMethod":"GET","RequestPath":"/down?a\u0026b","RouterName":"down@file","ServiceName":"s@file","ServiceURL":"http://127.0.0.1:1","StartUTC":"2026-11-21T11:16:17.5Z","Tried":"x","level":"info","msg":"","time":"2026-11-21T11:16:17Z"}"#,
            Some(AccessLogEntry {
                time: "2026-11-21T11:16:17.5Z".to_owned(),
                status: 502,
                method: "GET".to_owned(),
                host: "a.org:81".to_owned(),
                path: "/down?a&b".to_owned(),
                duration: Duration::from_nanos(185_192),
                response_bytes: 11,
                client: "1.2.3.4".to_owned(),
                user: String::new(),
                router: "down@file".to_owned(),
                service: "s@file".to_owned(),
                server: "http://127.0.0.1:1".to_owned(),
                reason: "connect_refused".to_owned(),
                failed_attempts: "x".to_owned(),
                request_id: String::new(),
            }),
        );
        check(r#"{"level":"info","time":"x","message":"not of this log"}"#, None);
        check("{broken", None);
    }

    #[test]
    fn lines_of_the_common_format_are_read() {
        let common = AccessLogEntry {
            time: "21/Nov/2026:11:16:56 +0000".to_owned(),
            status: 200,
            method: "GET".to_owned(),
            path: "/plain?a=b".to_owned(),
            response_bytes: 5,
            client: "1.2.3.4, 5.6.7.8".to_owned(),
            user: "test".to_owned(),
            ..AccessLogEntry::default()
        };
        let generic = r#"1.2.3.4, 5.6.7.8 - test [21/Nov/2026:11:16:56 +0000] "GET /plain?a=b HTTP/1.1" 200 5 "http://ref/" "agent \"q\"""#;
        assert_eq!(common.started_at(), util::rfc3339::parse("2026-11-21T11:16:56Z"));
        check(generic, Some(common.clone()));
        check(
            &format!(r#"{generic} 1 "plain@file" "http://127.0.0.1:1" 9ms"#),
            Some(AccessLogEntry {
                router: "plain@file".to_owned(),
                server: "http://127.0.0.1:1".to_owned(),
                duration: Duration::from_millis(9),
                ..common
            }),
        );
        check(r#"- - - [-] "- - -" - - "-" "-" - "-" "-" 0ms"#, Some(AccessLogEntry::default()));
        check("some other line", None);
        check("", None);
    }
}
