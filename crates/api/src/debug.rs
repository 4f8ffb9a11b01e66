//! `/debug/…`, with `api.debug`: facts of the process.
//!
//! Traefik's profiles are those of Go's runtime, and this program has no such runtime: its path of
//! profiles says so, and names what does the same.

use std::ffi::OsString;

use api_http::answer::Answer;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use serde::Serialize;

/// `/debug/vars`, in the form of Go's `expvar`.
#[derive(Serialize)]
struct Variables {
    cmdline: Vec<String>,
    memstats: Memory,
    #[serde(skip_serializing_if = "Option::is_none")]
    threads: Option<u64>,
}

/// Under Go's names, as far as they mean anything here. Bytes. What the system does not tell is left out.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Memory {
    /// Resident memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    sys: Option<u64>,
    /// Its peak.
    #[serde(skip_serializing_if = "Option::is_none")]
    sys_max: Option<u64>,
}

pub(crate) fn variables() -> Answer {
    let known = system::memory();
    let memory = Memory { sys: known.resident_bytes, sys_max: known.resident_bytes_max };
    let cmdline = command_line(std::env::args_os());
    let variables = Variables { cmdline, memstats: memory, threads: known.threads };
    Answer::json(&variables).with(CONTENT_TYPE, "application/json; charset=utf-8")
}

/// One of Go's profiles.
pub(crate) fn profile(name: &str) -> Answer {
    if name.starts_with("cmdline") {
        let words = command_line(std::env::args_os());
        return Answer::typed(words.join("\0"), "text/plain; charset=utf-8");
    }
    let text = "This program has no Go runtime and so none of its profiles. \
                `perf record -g -p <pid>` profiles it; /debug/vars tells its memory and threads.";
    Answer::text(StatusCode::NOT_IMPLEMENTED, text)
}

/// The words of the command line; secrets among them are not told.
fn command_line(words: impl Iterator<Item = OsString>) -> Vec<String> {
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
        let words = command_line(line.split(' ').map(OsString::from));
        assert_eq!(words.join(" "), expected);
    }

    #[test]
    fn secrets_are_not_told() {
        check(
            "f --api.token=x --api --log.level=debug",
            "f --api.token=xxxx --api --log.level=debug",
        );
        check("f --API.Token x --api", "f --API.Token xxxx --api");
        check("f --providers.redis.password x", "f --providers.redis.password xxxx");
        check("f --api.tokenFile=/run/t token x", "f --api.tokenFile=/run/t token x");
    }
}
