//! Compiled active health checks, and the expected response to their HTTP requests.

mod per_server;
mod steps;

use std::fmt;

use config::dynamic::{HealthCheckConnect, ServerHealthCheck, TcpHealthCheckRequest};
use config::keyword_enums::HealthCheckMode;
use regex::Regex;

pub use self::per_server::PoolHealthChecks;
pub use self::steps::{CheckStep, ResponseMatcher};

/// A compiled active health check.
#[derive(Debug)]
pub struct HealthCheck {
    pub settings: ServerHealthCheck,
    /// How the check's connections differ from those of the server's traffic.
    pub connect: HealthCheckConnect,
    /// Unless empty, they replace the request in `settings`.
    pub steps: Vec<CheckStep>,
    /// The document root for FastCGI probes.
    pub document_root: Box<str>,
    expected_statuses: Vec<Status>,
    body_text: Option<Box<[u8]>>,
    body_regex: Option<regex::bytes::Regex>,
}

/// An expected status.
#[derive(Debug)]
enum Status {
    Range(u16, u16),
    Expression(Regex),
}

/// How a response fails its health check.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum UnhealthyResponseError {
    #[error("received error status code: {0}")]
    ErrorStatus(u16),
    #[error("received error status code: {status} expected status code: {expected}")]
    OtherStatus { status: u16, expected: String },
    #[error("the body does not contain {0:?}")]
    MissingText(String),
    #[error("the body does not match {0:?}")]
    NoMatch(String),
}

/// An invalid option of a check.
#[derive(Debug, thiserror::Error)]
#[error("{option}: {reason}")]
pub struct HealthCheckError {
    /// The option's path, which each enclosing section extends.
    pub option: String,
    reason: String,
}

impl HealthCheckError {
    fn new(option: &str, reason: impl Into<String>) -> Self {
        Self { option: option.to_owned(), reason: reason.into() }
    }

    fn below(self, section: &str) -> Self {
        Self { option: format!("{section}{}", self.option), ..self }
    }
}

impl HealthCheck {
    /// Compiles the settings.
    ///
    /// # Errors
    /// Fails if an expectation is invalid or can never be met.
    pub fn new(settings: &ServerHealthCheck) -> Result<Self, HealthCheckError> {
        if !settings.steps.is_empty() && has_request_options(settings) {
            let reason = "cannot be combined with the options of a request; use an http step";
            return Err(HealthCheckError::new(".steps", reason));
        }
        let expect = settings.expect.clone().unwrap_or_default();
        let option_error =
            |key: &str, error: String| HealthCheckError::new(&format!(".expect.{key}"), error);
        let statuses = expect.status.iter().map(|text| parse_status(text));
        let body_regex = match expect.body_regex.as_str() {
            "" => None,
            text => Some(
                regex::bytes::Regex::new(text)
                    .map_err(|error| option_error("bodyRegex", format_regex_error(text, &error)))?,
            ),
        };
        let check = Self {
            settings: settings.clone(),
            connect: HealthCheckConnect { port: settings.port, ..Default::default() },
            steps: steps::compile(&settings.steps)?,
            document_root: Box::default(),
            expected_statuses: statuses
                .collect::<Result<_, _>>()
                .map_err(|error| option_error("status", error))?,
            body_text: (!expect.body.is_empty()).then(|| expect.body.into_bytes().into()),
            body_regex,
        };
        if settings.mode.known() == Some(HealthCheckMode::Tcp)
            && (settings.expect.is_some() || settings.status != 0)
        {
            let reason = "status and expect are not supported in tcp mode, which only connects";
            return Err(HealthCheckError::new("", reason));
        }
        if check.needs_body() && settings.method == "HEAD" {
            return Err(option_error("body", "responses to HEAD have no body".to_owned()));
        }
        Ok(check)
    }

    /// Compiles the HTTP request of a step.
    fn from_request(request: &TcpHealthCheckRequest) -> Result<Self, HealthCheckError> {
        let TcpHealthCheckRequest { path, method, hostname, headers, body, status, expect } =
            request.clone();
        if !clients::is_relative(&path) {
            let reason = format!("{path:?} must not have a scheme or a host");
            return Err(HealthCheckError::new(".path", reason));
        }
        Self::new(&ServerHealthCheck {
            path,
            method,
            hostname,
            headers,
            body,
            status,
            expect,
            ..ServerHealthCheck::default()
        })
    }

    /// Returns `true` if the check inspects the response body.
    pub fn needs_body(&self) -> bool {
        self.body_text.is_some() || self.body_regex.is_some()
    }

    /// Checks a response against the expectations. `body` is empty unless it is needed.
    pub fn check_response(&self, status: u16, body: &[u8]) -> Result<(), UnhealthyResponseError> {
        self.check_status(status)?;
        if let Some(text) = &self.body_text
            && !body.windows(text.len()).any(|window| *window == **text)
        {
            return Err(UnhealthyResponseError::MissingText(String::from_utf8_lossy(text).into()));
        }
        match &self.body_regex {
            Some(regex) if !regex.is_match(body) => {
                Err(UnhealthyResponseError::NoMatch(regex.as_str().to_owned()))
            }
            _ => Ok(()),
        }
    }

    fn check_status(&self, status: u16) -> Result<(), UnhealthyResponseError> {
        let unexpected = |expected| UnhealthyResponseError::OtherStatus { status, expected };
        if !self.expected_statuses.is_empty() {
            let code = status.to_string();
            let is_expected = self.expected_statuses.iter().any(|expected| match expected {
                Status::Range(low, high) => (*low..=*high).contains(&status),
                Status::Expression(regex) => regex.is_match(&code),
            });
            let expected = || self.settings.expect.as_ref().map(|expect| expect.status.join(", "));
            return match is_expected {
                true => Ok(()),
                false => Err(unexpected(expected().unwrap_or_default())),
            };
        }
        match self.settings.status {
            0 if (200..400).contains(&status) => Ok(()),
            0 => Err(UnhealthyResponseError::ErrorStatus(status)),
            expected if status == expected => Ok(()),
            expected => Err(unexpected(expected.to_string())),
        }
    }
}

impl PartialEq for HealthCheck {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
            && self.connect == other.connect
            && self.document_root == other.document_root
    }
}

/// A summary without payloads, headers and queries, which may hold secrets.
impl fmt::Display for HealthCheck {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let request_line = |settings: &ServerHealthCheck| {
            let method = if settings.method.is_empty() { "GET" } else { &settings.method };
            let path = settings.path.split('?').next().filter(|it| clients::is_relative(it));
            format!("{method} /{}", path.unwrap_or_default().trim_start_matches('/'))
        };
        let probe = match (&self.steps[..], self.settings.mode.known()) {
            ([], Some(HealthCheckMode::Grpc)) => "gRPC".to_owned(),
            ([], Some(HealthCheckMode::Tcp)) => "connect".to_owned(),
            ([], _) => request_line(&self.settings),
            ([CheckStep { request: Some(request), .. }], _) => request_line(&request.settings),
            ([step], _) if step.payload.is_empty() && step.expect.is_none() => "connect".to_owned(),
            ([_], _) => "1 step".to_owned(),
            (steps, _) => format!("{} steps", steps.len()),
        };
        formatter.write_str(&probe)?;
        if !self.connect.address.is_empty() {
            write!(formatter, " at {}", self.connect.address)?;
        }
        if self.connect.port != 0 {
            write!(formatter, " on port {}", self.connect.port)?;
        }
        write!(formatter, " every {}", self.settings.interval)
    }
}

fn has_request_options(settings: &ServerHealthCheck) -> bool {
    let ServerHealthCheck { scheme, path, method, hostname, body, .. } = settings;
    [scheme, path, method, hostname, body].iter().any(|it| !it.is_empty())
        || !settings.headers.is_empty()
        || settings.status != 0
        || settings.expect.is_some()
        || settings.mode.known() == Some(HealthCheckMode::Grpc)
}

/// Parses a status code, a range or a regex.
fn parse_status(text: &str) -> Result<Status, String> {
    let text = text.trim();
    let (low, high) = text.split_once('-').unwrap_or((text, text));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if !is_number(low) || !is_number(high) {
        if text.is_empty() {
            return Err("empty status".to_owned());
        }
        return Regex::new(&format!("^(?:{text})$"))
            .map(Status::Expression)
            .map_err(|error| format_regex_error(text, &error));
    }
    let code = |text: &str| {
        text.parse()
            .ok()
            .filter(|code| (100..=599).contains(code))
            .ok_or(format!("invalid status {text}: must be between 100 and 599"))
    };
    let (low, high) = (code(low)?, code(high)?);
    if low > high {
        return Err(format!("the range {text} is empty"));
    }
    Ok(Status::Range(low, high))
}

/// Formats a regex error on one line.
fn format_regex_error(text: &str, error: &regex::Error) -> String {
    let error = error.to_string();
    let reason = error.lines().last().unwrap_or_default();
    format!("invalid regex {text:?}: {}", reason.trim_start_matches("error: "))
}

#[cfg(test)]
mod tests {
    use config::dynamic::HealthCheckExpect;

    use super::*;

    fn settings(status: &[&str], body: &str, body_regex: &str) -> ServerHealthCheck {
        let expect = HealthCheckExpect {
            status: status.iter().map(ToString::to_string).collect(),
            body: body.to_owned(),
            body_regex: body_regex.to_owned(),
        };
        ServerHealthCheck { expect: Some(expect), ..ServerHealthCheck::default() }
    }

    fn check_statuses(expected: &[&str], good: &[u16], bad: &[u16]) {
        let check = HealthCheck::new(&settings(expected, "", "")).expect("valid settings");
        for status in good {
            assert_eq!(check.check_response(*status, b""), Ok(()), "{expected:?}");
        }
        for status in bad {
            assert!(check.check_response(*status, b"").is_err(), "{expected:?}: {status}");
        }
    }

    #[test]
    fn expected_status_accepts_codes_ranges_and_regexes() {
        check_statuses(&[], &[200, 399], &[100, 400, 503]);
        check_statuses(&["204", "500-502"], &[204, 500, 502], &[200, 503]);
        check_statuses(&["(2|3)[0-9][0-9]"], &[200, 302, 399], &[404, 500]);
        check_statuses(&["0."], &[], &[200, 404]);
        check_statuses(&["4\\d\\d", "200"], &[404, 200], &[500]);
    }

    #[test]
    fn traefik_status_option_sets_expected_status() {
        let settings = ServerHealthCheck { status: 418, ..ServerHealthCheck::default() };
        let check = HealthCheck::new(&settings).expect("valid settings");
        assert_eq!(check.check_response(418, b""), Ok(()));
        let error = "received error status code: 200 expected status code: 418".to_owned();
        assert_eq!(check.check_response(200, b"").map_err(|it| it.to_string()), Err(error));
    }

    #[test]
    fn expected_body_matches_substring_and_regex() {
        let judge = |body, regex, answer: &[u8]| {
            let check = HealthCheck::new(&settings(&[], body, regex)).expect("valid settings");
            assert!(check.needs_body());
            check.check_response(200, answer).map_err(|it| it.to_string())
        };
        assert_eq!(judge("ready", "", b"am ready\xff"), Ok(()));
        assert_eq!(
            judge("ready", "", b"read"),
            Err("the body does not contain \"ready\"".to_owned())
        );
        assert_eq!(judge("", "load: [0-4]\\.", b"load: 3.9"), Ok(()));
        assert!(judge("load", "[0-4]\\.", b"load: 5.1").is_err());
    }

    fn check_error(settings: &ServerHealthCheck, expected: &str) {
        let error = HealthCheck::new(settings).expect_err("settings that are wrong");
        let error = error.below("healthCheck").to_string();
        assert!(error.starts_with(expected), "{error}");
    }

    #[test]
    fn invalid_expect_settings_are_rejected() {
        check_error(&settings(&["600"], "", ""), "healthCheck.expect.status: invalid status 600");
        check_error(&settings(&["20"], "", ""), "healthCheck.expect.status: invalid status 20");
        check_error(
            &settings(&["400-200"], "", ""),
            "healthCheck.expect.status: the range 400-200 is empty",
        );
        check_error(
            &settings(&["(2"], "", ""),
            "healthCheck.expect.status: invalid regex \"(2\": unclosed group",
        );
        check_error(&settings(&[""], "", ""), "healthCheck.expect.status: empty status");
        check_error(
            &settings(&[], "", "["),
            "healthCheck.expect.bodyRegex: invalid regex \"[\": unclosed",
        );
        let tcp = ServerHealthCheck { mode: "tcp".into(), ..settings(&["200"], "", "") };
        check_error(
            &tcp,
            "healthCheck: status and expect are not supported in tcp mode, which only connects",
        );
        let steps = ServerHealthCheck { steps: vec![Default::default()], ..settings(&[], "x", "") };
        check_error(&steps, "healthCheck.steps: cannot be combined");
        let head = ServerHealthCheck { method: "HEAD".to_owned(), ..settings(&[], "x", "") };
        check_error(&head, "healthCheck.expect.body: responses to HEAD have no body");
    }
}
