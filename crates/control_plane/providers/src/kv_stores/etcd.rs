//! The etcd backend, through the JSON gateway of etcd 3.3 and later.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clients::etcd::EtcdClient;
use clients::{
    FailoverEndpoints, HttpClientOptions, OutboundHttpClient, ResponseStream, parse_endpoint,
};
use config::Diagnostic;
use config::static_config::Etcd as Settings;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{DEBOUNCE, IDLE_TIMEOUT, KvStore, Pairs};
use crate::remote_source::{invalid_settings_diagnostic, unreachable_diagnostic};

pub(super) struct EtcdKvStore {
    etcd: EtcdClient,
    /// The key range. The end is exclusive.
    key_range: (String, String),
    events: Option<ResponseStream>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Range {
    kvs: Vec<Pair>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pair {
    key: String,
    value: String,
}

impl EtcdKvStore {
    pub(super) fn new(settings: &Settings, root: &str) -> Result<Self, Diagnostic> {
        let refuse = |error: clients::HttpRequestError| {
            invalid_settings_diagnostic("providers.etcd", &error)
        };
        let tls =
            settings.tls.as_ref().map(clients::load_tls_config).transpose().map_err(refuse)?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let server = |endpoint: &String| {
            let options = HttpClientOptions {
                tls: tls.clone(),
                timeout: TIMEOUT,
                response_bytes_max: BYTES_MAX,
                ..HttpClientOptions::default()
            };
            Ok(OutboundHttpClient::new(parse_endpoint(endpoint, scheme).map_err(refuse)?, options))
        };
        let servers =
            settings.endpoints.iter().map(server).collect::<Result<Vec<_>, Diagnostic>>()?;
        if servers.is_empty() {
            return Err(Diagnostic::error("invalid-value", "providers.etcd.endpoints is empty"));
        }
        let etcd = EtcdClient::new(
            FailoverEndpoints::new(servers),
            &settings.username,
            &settings.password,
        );
        // `0` is the character after `/`.
        let key_range = (STANDARD.encode(format!("{root}/")), STANDARD.encode(format!("{root}0")));
        Ok(Self { etcd, key_range, events: None })
    }

    async fn start_watch(&mut self) -> Result<(), clients::HttpRequestError> {
        let (key, range_end) = &self.key_range;
        let body = json!({"create_request": {"key": key, "range_end": range_end}});
        let mut events = self.etcd.stream("/v3/watch", &body).await?;
        // The first message confirms the watch.
        events.next_line().await?;
        self.events = Some(events);
        Ok(())
    }

    async fn fetch_pairs(&mut self) -> Result<Pairs, clients::HttpRequestError> {
        // Watch before reading, so that no change in between is missed.
        if self.events.is_none() {
            self.start_watch().await?;
        }
        let (key, range_end) = &self.key_range;
        let body = json!({"key": key, "range_end": range_end});
        let found: Range = self.etcd.call("/v3/kv/range", &body).await?;
        let decode = |text: String| STANDARD.decode(text).unwrap_or_default();
        let pair = |pair: Pair| {
            let key = String::from_utf8_lossy(&decode(pair.key)).into_owned();
            (key, decode(pair.value))
        };
        Ok(found.kvs.into_iter().map(pair).collect())
    }
}

impl KvStore for EtcdKvStore {
    async fn read(&mut self) -> Result<Pairs, Diagnostic> {
        self.fetch_pairs().await.map_err(|error| {
            self.events = None;
            unreachable_diagnostic(&error, auth_hint(&error))
        })
    }

    async fn changed(&mut self) -> Result<(), Diagnostic> {
        let Some(events) = &mut self.events else { return Ok(()) };
        loop {
            let Ok(line) = tokio::time::timeout(IDLE_TIMEOUT, events.next_line()).await else {
                // The next read restarts the watch.
                self.events = None;
                return Ok(());
            };
            match line {
                Ok(Some(line)) if !has_events(&line) => {}
                Ok(Some(_)) => {
                    // Debounce: each written key produces a message.
                    tokio::time::sleep(DEBOUNCE).await;
                    while let Ok(Ok(Some(_))) =
                        tokio::time::timeout(Duration::ZERO, events.next_line()).await
                    {
                    }
                    return Ok(());
                }
                ended => {
                    self.events = None;
                    return ended.map(|_| ()).map_err(|error| unreachable_diagnostic(&error, ""));
                }
            }
        }
    }
}

/// Returns a hint if etcd requires authentication. Its JSON gateway does not take the username from
/// a client certificate.
fn auth_hint(error: &clients::HttpRequestError) -> &'static str {
    match error {
        clients::HttpRequestError::Status { text, .. } if text.contains("user name is empty") => {
            "set username and password; etcd's JSON gateway does not take the user from a client certificate"
        }
        _ => "",
    }
}

/// Returns `true` if a watch message has events or ends the watch, rather than being a keep-alive.
fn has_events(line: &[u8]) -> bool {
    let message: Value = serde_json::from_slice(line).unwrap_or_default();
    let result = &message["result"];
    !result.is_object() || result["events"].is_array() || result["canceled"] == true
}

const TIMEOUT: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 256 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_user_name_error_suggests_username_and_password() {
        let refusal = |text: &str| clients::HttpRequestError::Status {
            address: "https://etcd:2379".to_owned(),
            status: http::StatusCode::BAD_REQUEST,
            text: text.to_owned(),
            retry_after: None,
        };
        let said = r#"{"error":"etcdserver: user name is empty","code":3}"#;
        assert!(auth_hint(&refusal(said)).starts_with("set username and password"));
        assert_eq!(auth_hint(&refusal("etcdserver: request timed out")), "");
    }
}
