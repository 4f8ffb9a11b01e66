//! hot path
//!
//! Field formatting shared by both log formats.

use std::io::Write;

use util::url::UrlParts;

use super::json_primitives;
use crate::{FailedAttempt, ReasonCode, redact_url};

/// Splits an authority like Go's `SplitHostPort`. Without a port, returns the whole authority and
/// `-`.
pub(super) fn split_host_port(authority: &[u8]) -> (&[u8], &[u8]) {
    const NO_PORT: &[u8] = b"-";
    let Some(colon) = authority.iter().rposition(|byte| *byte == b':') else {
        return (authority, NO_PORT);
    };
    let (host, port) = (&authority[..colon], &authority[colon + 1..]);
    if let [b'[', inside @ .., b']'] = host {
        return match inside.iter().any(|byte| matches!(byte, b'[' | b']')) {
            true => (authority, NO_PORT),
            false => (inside, port),
        };
    }
    match host.iter().any(|byte| matches!(byte, b':' | b'[' | b']')) {
        true => (authority, NO_PORT),
        false => (host, port),
    }
}

/// Returns the host and port of a URL, or the path of a Unix socket.
pub(super) fn authority(url: &str) -> &str {
    if let Some((_, path)) = url.split_once(':').filter(|(scheme, _)| scheme.contains("unix")) {
        return path.strip_prefix("//").unwrap_or(path);
    }
    UrlParts::split(url).host_port()
}

/// Writes the reason, with the name of the middleware: `middleware:auth@file`.
pub(super) fn write_reason(out: &mut Vec<u8>, reason: ReasonCode, middleware: Option<&str>) {
    out.extend_from_slice(reason.as_str().as_bytes());
    if let Some(name) = middleware {
        out.push(b':');
        json_primitives::escape(out, name.as_bytes());
    }
}

/// Writes the servers that failed:
/// `http://10.0.0.1:80 connect_refused 0.214ms (Connection refused)`.
pub(super) fn write_failed_attempts(out: &mut Vec<u8>, attempts: &[FailedAttempt]) {
    for (place, attempts) in attempts.iter().enumerate() {
        if place > 0 {
            out.extend_from_slice(b", ");
        }
        if let Some(server) = &attempts.server {
            json_primitives::escape(out, redact_url(server).as_bytes());
            out.push(b' ');
        }
        let word = attempts.reason.as_str();
        let _ = write!(out, "{word} {:.3}ms", attempts.duration.as_secs_f64() * 1000.0);
        if let Some(detail) = &attempts.detail {
            out.extend_from_slice(b" (");
            json_primitives::escape(out, detail.as_bytes());
            out.push(b')');
        }
    }
}

/// Writes the matched WAF rules, as `[{"id":942100,"in":"ARGS:q"}]`.
pub(super) fn write_waf_findings(out: &mut Vec<u8>, findings: &[(u32, String)]) {
    out.push(b'[');
    for (place, (id, variable)) in findings.iter().enumerate() {
        if place > 0 {
            out.push(b',');
        }
        let _ = write!(out, "{{\"id\":{id}");
        if !variable.is_empty() {
            out.extend_from_slice(b",\"in\":\"");
            json_primitives::escape(out, variable.as_bytes());
            out.push(b'"');
        }
        out.push(b'}');
    }
    out.push(b']');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(authority: &str, host: &str, port: &str) {
        assert_eq!(split_host_port(authority.as_bytes()), (host.as_bytes(), port.as_bytes()));
    }

    #[test]
    fn host_and_port_are_split_as_in_go() {
        check("Example.ORG:8080", "Example.ORG", "8080");
        check("example.org", "example.org", "-");
        check("[::1]:80", "::1", "80");
        check("[::1]", "[::1]", "-");
        check("::1", "::1", "-");
        check("a:", "a", "");
        check("", "", "-");
    }

    #[test]
    fn authority_is_extracted_from_server_url() {
        assert_eq!(authority("http://127.0.0.1:80/base"), "127.0.0.1:80");
        assert_eq!(authority("https://me:secret@host"), "host");
        assert_eq!(authority("h2c://[::1]:8080?x"), "[::1]:8080");
        assert_eq!(authority("unix:/run/app.sock"), "/run/app.sock");
        assert_eq!(authority("fastcgi+unix:///run/app.sock"), "/run/app.sock");
    }
}
