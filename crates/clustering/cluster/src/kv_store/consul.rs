//! The Consul KV backend.
//!
//! A blocking query returns everything that it covers. So each write also touches an empty marker
//! below `changes/`, in the same transaction. A watch blocks on the top-level key names, and then
//! reads the markers and the keys that they name. Changes without a marker cause a new listing.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clients::consul::{ConsulClient, ConsulResponse, ConsulSettings};
use clients::{HttpRequestError, form_encode};
use futures_util::future::try_join_all;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use util::CompactSort;

use super::{KvChanges, KvPair, SINGLE_BANS_PREFIX, StoreUrl};

pub(crate) struct ConsulStore {
    client: ConsulClient,
    pub(super) server: String,
    /// The key prefix, with a trailing slash.
    key_prefix: String,
    watch_state: Mutex<WatchState>,
}

#[derive(Default)]
struct WatchState {
    newest_marker: Option<KvEntry>,
    listed_at: Option<Instant>,
    /// When to delete the markers up to an index.
    next_trim: Option<(Instant, u64)>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KvEntry {
    key: String,
    value: Option<String>,
    #[serde(default)]
    flags: u64,
    create_index: u64,
    modify_index: u64,
}

impl ConsulStore {
    pub(super) fn new(store_url: &StoreUrl) -> Result<Self, HttpRequestError> {
        // The token may be given as the user or as the password.
        let written =
            [&store_url.password, &store_url.user].into_iter().find(|text| !text.is_empty());
        let servers = store_url.servers(DEFAULT_PORT);
        let client = ConsulClient::new(&ConsulSettings {
            endpoints: &servers,
            scheme: store_url.scheme.unwrap_or_default(),
            tls: store_url.tls.as_ref(),
            token: written.map_or("", String::as_str),
            wait_timeout: BLOCKING_QUERY_WAIT,
            ..ConsulSettings::default()
        })?;
        let server = servers.into_iter().next().unwrap_or_default();
        let key_prefix = format!("{}/", store_url.key_prefix);
        Ok(Self { client, server, key_prefix, watch_state: Mutex::default() })
    }

    pub(super) async fn list(&self) -> Result<KvChanges, HttpRequestError> {
        // A small request selects an agent that responds.
        self.get(TRIM_KEY).await?;
        let response = self.client.get(&self.key_path(""), "?recurse").await?;
        // Index 0 would disable a blocking query.
        let revision = response.index.max(1);
        let (markers, entries): (Vec<_>, Vec<_>) = self
            .parse_entries(response)?
            .into_iter()
            .partition(|it| it.key.starts_with(MARKERS_PREFIX));
        let mut state = self.watch_state.lock().await;
        state.listed_at = Some(Instant::now());
        state.advance(&markers, revision);
        let pairs = entries.into_iter().filter_map(decode_pair).collect();
        Ok(KvChanges { pairs, revision, next_page: None })
    }

    pub(super) async fn watch(&self, after: u64) -> Result<Option<KvChanges>, HttpRequestError> {
        let mut state = self.watch_state.lock().await;
        let revision = self.wait_for_change(&mut state, after).await?;
        let markers = self.read(MARKERS_PREFIX, "?recurse").await?;
        let is_listing_due = state.listed_at.is_none_or(|it| it.elapsed() > LISTING_INTERVAL);
        if is_listing_due || !state.is_complete(&markers, after, revision) {
            return Ok(None);
        }
        let mut pairs = Vec::new();
        let changed: Vec<&KvEntry> =
            markers.iter().filter(|it| it.modify_index > after && it.key != TRIM_KEY).collect();
        for chunk in changed.chunks(CONCURRENT_READS_MAX) {
            pairs.extend(try_join_all(chunk.iter().map(|it| self.read_marked(it))).await?);
        }
        state.advance(&markers, revision);
        Ok(Some(KvChanges { pairs, revision, next_page: None }))
    }

    /// Returns the new index of the prefix. Trims the markers when that is due.
    async fn wait_for_change(
        &self,
        state: &mut WatchState,
        after: u64,
    ) -> Result<u64, HttpRequestError> {
        let path = self.key_path("");
        let mut change =
            std::pin::pin!(self.client.wait_for_change(&path, "?keys&separator=/", after));
        if let Some((deadline, index)) = state.next_trim {
            if Instant::now() < deadline
                && let Ok(response) = timeout_at(deadline, &mut change).await
            {
                return Ok(response?.index);
            }
            state.next_trim = None;
            self.trim_markers(index).await?;
        }
        Ok(change.await?.index)
    }

    /// Deletes the markers up to an index, unless another node is doing so.
    async fn trim_markers(&self, index: u64) -> Result<(), HttpRequestError> {
        let mut markers = self.read(MARKERS_PREFIX, "?recurse").await?;
        let trim = markers.iter().find(|it| it.key == TRIM_KEY);
        let mut expected = trim.map_or(0, |it| it.modify_index);
        markers.retain(|it| it.modify_index <= index && it.key != TRIM_KEY);
        markers.compact_sort_by_key(|it| it.modify_index);
        for chunk in markers.chunks(TRANSACTION_OPERATIONS_MAX - 1) {
            let mut operations = vec![self.operation("cas", TRIM_KEY, expected)];
            operations[0]["KV"]["Flags"] = chunk.last().map(|it| it.modify_index).into();
            operations.extend(
                chunk.iter().map(|it| self.operation("delete-cas", &it.key, it.modify_index)),
            );
            let Some(committed) = self.transact(&operations).await? else { break };
            expected = committed;
        }
        Ok(())
    }

    async fn read_marked(&self, marker: &KvEntry) -> Result<KvPair, HttpRequestError> {
        let key = marker.key.strip_prefix(MARKERS_PREFIX).unwrap_or_default();
        let deleted = || KvPair { key: key.to_owned(), value: None, revision: marker.modify_index };
        Ok(self.get(key).await?.unwrap_or_else(deleted))
    }

    pub(super) async fn get(&self, key: &str) -> Result<Option<KvPair>, HttpRequestError> {
        Ok(self.read(key, "?consistent").await?.pop().and_then(decode_pair))
    }

    pub(super) async fn put(
        &self,
        key: &str,
        value: &[u8],
        expected_revision: Option<u64>,
    ) -> Result<bool, HttpRequestError> {
        if value.len() <= TRANSACTION_VALUE_BYTES_MAX {
            let verb = if expected_revision.is_some() { "cas" } else { "set" };
            let mut write = self.operation(verb, key, expected_revision.unwrap_or_default());
            write["KV"]["Value"] = STANDARD.encode(value).into();
            return Ok(self.transact(&[write, self.marker_operation(key)]).await?.is_some());
        }
        let query = expected_revision.map_or_else(|| "?".to_owned(), |it| format!("?cas={it}"));
        let value = Bytes::copy_from_slice(value);
        let reply =
            self.client.send_hedged(Method::PUT, &self.key_path(key), &query, value).await?;
        let is_written = reply.response.error_for_status()?.json::<Value>()? == true;
        self.transact(&[self.marker_operation(key)]).await?;
        Ok(is_written)
    }

    pub(super) async fn delete(&self, key: &str) -> Result<(), HttpRequestError> {
        // A ban's marker would show the client's address.
        let marked = if key.starts_with(SINGLE_BANS_PREFIX) { SINGLE_BANS_PREFIX } else { key };
        self.transact(&[self.operation("delete", key, 0), self.marker_operation(marked)])
            .await
            .map(drop)
    }

    /// Returns the address of the agent, which usually runs on this machine.
    pub(super) async fn local_address(&self) -> Option<IpAddr> {
        let reply = self.client.get("/v1/agent/self", "?").await.ok()?;
        let agent: Value = reply.response.error_for_status().ok()?.json().ok()?;
        agent["Member"]["Addr"].as_str()?.parse().ok()
    }

    /// Returns the index of a transaction, or `None` if a comparison has failed.
    async fn transact(&self, operations: &[Value]) -> Result<Option<u64>, HttpRequestError> {
        let body = json!(operations).to_string().into();
        let response = self.client.send_hedged(Method::PUT, "/v1/txn", "?", body).await?.response;
        // A denied operation has the same status.
        if response.status == StatusCode::CONFLICT
            && String::from_utf8_lossy(&response.body).contains("index is stale")
        {
            return Ok(None);
        }
        let result: Value = response.error_for_status()?.json()?;
        Ok(Some(result["Results"][0]["KV"]["ModifyIndex"].as_u64().unwrap_or_default()))
    }

    fn operation(&self, verb: &str, key: &str, index: u64) -> Value {
        json!({"KV": {"Verb": verb, "Key": format!("{}{key}", self.key_prefix), "Index": index}})
    }

    fn marker_operation(&self, key: &str) -> Value {
        let mut operation = self.operation("set", &format!("{MARKERS_PREFIX}{key}"), 0);
        // Consul skips a write that changes nothing.
        operation["KV"]["Flags"] = fastrand::u32(..).into();
        operation
    }

    async fn read(&self, key: &str, query: &str) -> Result<Vec<KvEntry>, HttpRequestError> {
        self.parse_entries(
            self.client.send_hedged(Method::GET, &self.key_path(key), query, Bytes::new()).await?,
        )
    }

    /// Returns the entries of a response, without the prefix in their keys.
    fn parse_entries(&self, reply: ConsulResponse) -> Result<Vec<KvEntry>, HttpRequestError> {
        let entries: Vec<KvEntry> = match reply.response.status {
            StatusCode::NOT_FOUND => Vec::new(),
            _ => reply.response.error_for_status()?.json()?,
        };
        let relative = |it: KvEntry| {
            Some(KvEntry { key: it.key.strip_prefix(&self.key_prefix)?.to_owned(), ..it })
        };
        Ok(entries.into_iter().filter_map(relative).collect())
    }

    fn key_path(&self, key: &str) -> String {
        let path = format!("{}{key}", self.key_prefix);
        let parts: Vec<String> = path.split('/').map(form_encode).collect();
        format!("/v1/kv/{}", parts.join("/"))
    }
}

impl WatchState {
    fn advance(&mut self, markers: &[KvEntry], revision: u64) {
        self.newest_marker = markers.iter().max_by_key(|it| it.modify_index).cloned();
        if markers.len() > UNTRIMMED_MARKERS_MAX {
            self.next_trim.get_or_insert((Instant::now() + TRIM_DELAY, revision));
        }
    }

    /// Returns `true` if the markers account for the changes between two indexes.
    fn is_complete(&self, markers: &[KvEntry], after: u64, revision: u64) -> bool {
        let Some(known) = &self.newest_marker else { return false };
        let trimmed = markers.iter().find(|it| it.key == TRIM_KEY).map_or(0, |it| it.flags);
        // A wipe or a restore loses the known marker.
        let is_same_history = trimmed >= known.modify_index
            || markers.iter().any(|it| {
                it.create_index == known.create_index && it.modify_index >= known.modify_index
            });
        is_same_history
            && (trimmed..revision).contains(&after)
            && markers.iter().any(|it| it.modify_index >= revision)
    }
}

fn decode_pair(entry: KvEntry) -> Option<KvPair> {
    let value = STANDARD.decode(entry.value.unwrap_or_default()).ok()?;
    Some(KvPair { key: entry.key, value: Some(value), revision: entry.modify_index })
}

const DEFAULT_PORT: u16 = 8500;
const BLOCKING_QUERY_WAIT: Duration = Duration::from_secs(30);
const MARKERS_PREFIX: &str = "changes/";
/// Its flags are the index of the newest deleted marker.
const TRIM_KEY: &str = "changes/trimmed";
const UNTRIMMED_MARKERS_MAX: usize = 16;
/// A node that lags by more must list everything.
const TRIM_DELAY: Duration = Duration::from_secs(3);
/// A change without a marker goes unnoticed if one with a marker follows at once.
const LISTING_INTERVAL: Duration = Duration::from_secs(3600);
const CONCURRENT_READS_MAX: usize = 8;
const TRANSACTION_OPERATIONS_MAX: usize = 64;
/// A transaction may have 512 KiB, in Base64.
const TRANSACTION_VALUE_BYTES_MAX: usize = 360 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn marker(key: &str, index: u64, flags: u64) -> KvEntry {
        KvEntry {
            key: key.to_owned(),
            value: None,
            flags,
            create_index: index,
            modify_index: index,
        }
    }

    #[test]
    fn consul_watch_detects_missed_changes_after_trim_restore_or_wipe() {
        let (known, new) = (marker("changes/a", 10, 0), marker("changes/b", 20, 0));
        let state = WatchState { newest_marker: Some(known.clone()), ..WatchState::default() };
        let both = [known, new.clone()];
        assert!(state.is_complete(&both, 10, 20));
        assert!(state.is_complete(&[marker(TRIM_KEY, 20, 10)], 10, 20));
        assert!(!state.is_complete(&[marker(TRIM_KEY, 20, 11)], 10, 20), "trimmed unread");
        assert!(!state.is_complete(&both, 10, 21), "a write without a marker");
        assert!(!state.is_complete(&both, 10, 5), "a restore");
        assert!(!state.is_complete(&[new], 10, 20), "a wipe");
    }
}
