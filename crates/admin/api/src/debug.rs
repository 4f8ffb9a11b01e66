//! `/debug/…` endpoints, enabled by `api.debug`: process information.
//!
//! Traefik serves Go runtime profiles here. Ferrovia has no Go runtime, so the profile paths
//! explain this and name an alternative.

use std::ffi::OsString;

use api_http::response::ApiResponse;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use serde::Serialize;

/// `/debug/vars`, in the format of Go's `expvar`.
#[derive(Serialize)]
struct Variables {
    cmdline: Vec<String>,
    memstats: Memory,
    #[serde(skip_serializing_if = "Option::is_none")]
    threads: Option<u64>,
}

/// Memory statistics in bytes, under Go's names where they apply. Values that the OS does not
/// report are omitted.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Memory {
    /// Resident memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    sys: Option<u64>,
    /// Peak resident memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    sys_max: Option<u64>,
}

pub(crate) fn expvar_response() -> ApiResponse {
    let usage = system::memory_usage();
    let memory = Memory { sys: usage.resident_bytes, sys_max: usage.resident_bytes_max };
    let cmdline = redacted_command_line(std::env::args_os());
    let variables = Variables { cmdline, memstats: memory, threads: usage.thread_count };
    ApiResponse::json(&variables).with_header(CONTENT_TYPE, "application/json; charset=utf-8")
}

/// Handles a request for a Go pprof profile.
pub(crate) fn pprof_response(name: &str) -> ApiResponse {
    if name.starts_with("cmdline") {
        let words = redacted_command_line(std::env::args_os());
        return ApiResponse::from_body(words.join("\0"), "text/plain; charset=utf-8");
    }
    let text = "Ferrovia has no Go runtime, so pprof profiles are not supported. \
                Use `perf record -g -p <pid>` to profile it, and /debug/vars for memory and threads.";
    ApiResponse::text(StatusCode::NOT_IMPLEMENTED, text)
}

/// Returns the command-line arguments with secrets redacted.
fn redacted_command_line(words: impl Iterator<Item = OsString>) -> Vec<String> {
    let mut hides_next = false;
    let words = words.map(|word| {
        let word = word.to_string_lossy().into_owned();
        if std::mem::take(&mut hides_next) {
            return REDACTED.to_owned();
        }
        let (name, value) = word.split_once('=').map_or((&*word, None), |(n, v)| (n, Some(v)));
        let is_secret = name.starts_with('-')
            && ["token", "password", "secret"].iter().any(|end| name.to_lowercase().ends_with(end));
        hides_next = is_secret && value.is_none();
        if is_secret && value.is_some() { format!("{name}={REDACTED}") } else { word }
    });
    words.collect()
}

const REDACTED: &str = "xxxx";

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expected: &str) {
        let words = redacted_command_line(line.split(' ').map(OsString::from));
        assert_eq!(words.join(" "), expected);
    }

    #[test]
    fn command_line_secrets_are_redacted() {
        check(
            "f --api.token=x --api --log.level=debug",
            "f --api.token=xxxx --api --log.level=debug",
        );
        check("f --API.Token x --api", "f --API.Token xxxx --api");
        check("f --providers.redis.password x", "f --providers.redis.password xxxx");
        check("f --api.tokenFile=/run/t token x", "f --api.tokenFile=/run/t token x");
    }
}
