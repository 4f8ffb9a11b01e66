//! Polls and normalizes the runtime configuration at `/api/rawdata`.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use serde_json::{Map, Value};

use crate::client::{RawClientConnection, status_code};

/// The state to wait for.
#[derive(Debug, Default)]
pub struct RawdataWaitCondition {
    /// Strings that must be present.
    pub must_contain: Vec<String>,
    /// Strings that must be absent.
    pub must_not_contain: Vec<String>,
    /// How long the configuration must stay unchanged.
    pub unchanged_for: Duration,
}

/// Polls until two consecutive responses meet the condition, and returns the configuration. An
/// error from `check_alive` aborts the wait.
pub fn wait_until(
    api: SocketAddr,
    condition: &RawdataWaitCondition,
    mut check_alive: impl FnMut() -> Result<()>,
) -> Result<Value> {
    let deadline = Instant::now() + TIMEOUT;
    let mut last: Option<(Value, Instant)> = None;
    loop {
        check_alive()?;
        let now = Instant::now();
        if let Some(value) = fetch(api) {
            let text = value.to_string();
            let fits = condition.must_contain.iter().all(|part| text.contains(part.as_str()))
                && !condition.must_not_contain.iter().any(|part| text.contains(part.as_str()));
            match last {
                Some((previous, since)) if previous == value => {
                    if fits && now - since >= condition.unchanged_for {
                        return Ok(value);
                    }
                    last = Some((previous, since));
                }
                _ => last = Some((value, now)),
            }
        }
        if now > deadline {
            let shown = last.map_or_else(|| "nothing".to_owned(), |(value, _)| value.to_string());
            bail!("waited {TIMEOUT:?} for {condition:?}; the API shows {shown}");
        }
        thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the objects of all providers but `internal`, with name lists sorted. `only` selects
/// sections (`routers`) or objects (`routers/a@file`); empty selects all.
pub fn normalize(value: &Value, only: &[String]) -> Value {
    let mut sections = Map::new();
    for (section, objects) in sorted_members(value) {
        let mut kept = Map::new();
        for (name, object) in sorted_members(objects) {
            let wanted = only.is_empty()
                || only.iter().any(|o| o == section || *o == format!("{section}/{name}"));
            if wanted && !name.ends_with("@internal") {
                kept.insert(name.clone(), normalize_object(object));
            }
        }
        if !kept.is_empty() {
            sections.insert(section.clone(), Value::Object(kept));
        }
    }
    Value::Object(sections)
}

/// Returns the JSON with all object keys sorted.
pub fn sort_keys(value: &Value) -> Value {
    match value {
        Value::Object(_) => Value::Object(
            sorted_members(value)
                .into_iter()
                .map(|(name, value)| (name.clone(), sort_keys(value)))
                .collect(),
        ),
        Value::Array(items) => Value::Array(items.iter().map(sort_keys).collect()),
        other => other.clone(),
    }
}

fn normalize_object(object: &Value) -> Value {
    let mut object = sort_keys(object);
    for list in ["error", "usedBy", "using"] {
        if let Some(Value::Array(items)) = object.get_mut(list) {
            items.sort_by_key(Value::to_string);
        }
    }
    object
}

fn sorted_members(value: &Value) -> Vec<(&String, &Value)> {
    let mut members: Vec<_> = value.as_object().into_iter().flatten().collect();
    members.sort_by_key(|(name, _)| *name);
    members
}

fn fetch(api: SocketAddr) -> Option<Value> {
    let mut connection = RawClientConnection::connect(api).ok()?;
    connection.send(b"GET /api/rawdata HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    let response = connection.read_raw_response("GET", b"", b"");
    if status_code(&response.head?) != "200" {
        return None;
    }
    serde_json::from_slice(&response.body.bytes).ok()
}

const TIMEOUT: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(only: &[&str], expected: &Value) {
        let value = json!({
            "routers": {"api@internal": {}, "b@file": {"error": ["z", "a"]}, "a@file": {}},
            "services": {"s@file": {}},
        });
        let only: Vec<_> = only.iter().map(|&name| name.to_owned()).collect();
        assert_eq!(normalize(&value, &only), *expected);
    }

    #[test]
    fn rawdata_is_filtered_to_requested_objects_with_sorted_error_lists() {
        let b = json!({"error": ["a", "z"]});
        check(&[], &json!({"routers": {"a@file": {}, "b@file": b}, "services": {"s@file": {}}}));
        check(&["services"], &json!({"services": {"s@file": {}}}));
        check(&["routers/b@file"], &json!({"routers": {"b@file": b}}));
    }
}
