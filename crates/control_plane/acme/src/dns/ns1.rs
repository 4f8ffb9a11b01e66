//! NS1. One record holds all values of a name as its answers, each with its own metadata.

use http::Method;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::api_client::{ApiClient, ProviderEnv};
use super::{DnsProvider, ZoneRecord, service};
use crate::acme_client::AcmeError;

struct Ns1 {
    api: ApiClient,
    /// Serializes read-modify-write cycles.
    lock: Mutex<()>,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let key = variables.required(&["NS1_API_KEY"])?;
    let api = variables.api_client("https://api.nsone.net/v1", &[("x-nsone-key", key)])?;
    Ok(Box::new(Ns1 { api, lock: Mutex::default() }))
}

impl Ns1 {
    async fn edit_answers(&self, entry: &ZoneRecord, is_wanted: bool) -> Result<(), AcmeError> {
        let _turn = self.lock.lock().await;
        let ZoneRecord { zone, name, value, ttl, .. } = entry;
        let path = format!("/zones/{zone}/{name}/TXT");
        let record = self.api.get_or_null(&path).await?;
        let mut answers = record["answers"].as_array().cloned().unwrap_or_default();
        let is_own = |answer: &Value| answer["answer"][0] == value.as_str();
        if answers.iter().any(is_own) == is_wanted {
            return Ok(());
        }
        answers.retain(|it| !is_own(it));
        answers.extend(is_wanted.then(|| json!({"answer": [value]})));
        let (method, body) = if record.is_null() {
            let record = json!({
                "zone": zone, "domain": name, "type": "TXT", "ttl": ttl, "answers": answers,
            });
            (Method::PUT, Some(record))
        } else if answers.is_empty() {
            (Method::DELETE, None)
        } else {
            (Method::POST, Some(json!({"answers": answers})))
        };
        self.api.call(method, &path, body.as_ref()).await.map(drop)
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        self.edit_answers(entry, true).await.map(|()| String::new())
    }

    async fn remove_record(&self, entry: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        self.edit_answers(entry, false).await
    }
}

service!(Ns1;
    fn is_idempotent(&self) -> bool { true }
);
