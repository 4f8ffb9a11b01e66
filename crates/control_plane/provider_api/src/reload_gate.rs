//! Lets a reload wait for the memory that it needs. These functions block their thread.
//!
//! The sizes are estimates, from the peak memory of reloads with 2,500 and 10,000 sites.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use config::dynamic::Configuration;
use util::reload_room::{self, ClaimState, ReloadClaim};

use crate::MergedProviderConfig;

/// Waits for the room to parse a whole text.
pub fn await_room_to_parse(text: &str) -> ReloadClaim {
    await_room(reserve_room_to_parse(text))
}

/// Keeps the room to parse a text free from now on, and returns its size.
pub fn reserve_room_to_parse(text: &str) -> u64 {
    let values: usize = text.lines().map(count_values).sum();
    let bytes = values as u64 * BYTES_PER_VALUE + text.len() as u64;
    reload_room::reserve_for_parsing(bytes);
    bytes
}

/// Counts the keys and list items in a line of YAML, TOML or JSON. Strings and comments cost little.
fn count_values(line: &str) -> usize {
    let line = line.trim().as_bytes();
    let mut count = usize::from(line.starts_with(b"- "));
    let mut quote = None;
    let mut previous = b' ';
    for (index, &byte) in line.iter().enumerate() {
        match byte {
            _ if quote.is_some() => quote = quote.filter(|it| *it != byte || previous == b'\\'),
            b'"' | b'\'' | b'`' => quote = Some(byte),
            b'#' => break,
            b':' if previous != b'"' && line.get(index + 1).is_some_and(|next| *next != b' ') => {}
            b':' | b'=' | b',' => count += 1,
            _ => {}
        }
        previous = byte;
    }
    count
}

/// Waits for the room to build the objects by which a configuration has grown.
pub fn await_room_to_build(
    next: &[Arc<MergedProviderConfig>],
    active: &[Arc<MergedProviderConfig>],
) -> ReloadClaim {
    await_room(object_count(next).saturating_sub(object_count(active)) as u64 * BYTES_PER_OBJECT)
}

fn object_count(configs: &[Arc<MergedProviderConfig>]) -> usize {
    let counts = configs.iter().map(|config| {
        let Configuration { http, tcp, .. } = &config.configuration;
        let http_count = http.routers.len() + http.services.len() + http.middlewares.len();
        http_count + tcp.routers.len() + tcp.services.len()
    });
    counts.sum()
}

fn await_room(bytes: u64) -> ReloadClaim {
    if !reload_room::fits(bytes) {
        let mut last_wait = LAST_WAIT.lock().unwrap_or_else(PoisonError::into_inner);
        // The files and steps of one reload share their time.
        let recent = last_wait.filter(|(_, ended_at)| ended_at.elapsed() < ABORT_TIME);
        let started_at = recent.map_or_else(Instant::now, |(started_at, _)| started_at);
        let needed_mib = bytes.div_ceil(1 << 20);
        tracing::info!(needed_mib, "a reload waits for memory");
        let _waiting = ReloadClaim::new(ClaimState::Waiting, bytes);
        if !poll_until(started_at + WAIT_TIME, bytes) {
            tracing::warn!(
                needed_mib,
                "a reload does not fit into memory: aborting requests for it; raise the memory limit"
            );
            let _overdue = ReloadClaim::new(ClaimState::Overdue, bytes);
            // It then runs in any case, because it may revoke access.
            poll_until(started_at + WAIT_TIME + ABORT_TIME, bytes);
        }
        *last_wait = Some((started_at, Instant::now()));
    }
    ReloadClaim::new(ClaimState::Running, bytes)
}

/// Returns `true` as soon as the bytes fit.
fn poll_until(deadline: Instant, bytes: u64) -> bool {
    while !reload_room::fits(bytes) && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
    reload_room::fits(bytes)
}

/// Its start and its end.
static LAST_WAIT: Mutex<Option<(Instant, Instant)>> = Mutex::new(None);

const BYTES_PER_VALUE: u64 = 512;
const BYTES_PER_OBJECT: u64 = 3 << 10;
const WAIT_TIME: Duration = Duration::from_secs(10);
const ABORT_TIME: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_in_strings_addresses_and_comments_are_no_values() {
        for (line, expected) in [
            ("  - 2001:db8::/32  # office: a, b", 1),
            ("  - url: http://app:8080", 2),
            ("routers:", 1),
            (r#"{"a":["::1","x\",: y"]}"#, 2),
            ("rule = 'Header(a, b)'", 1),
        ] {
            assert_eq!(count_values(line), expected, "{line}");
        }
    }
}
