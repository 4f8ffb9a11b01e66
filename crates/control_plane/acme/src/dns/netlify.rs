//! Netlify.

use http::Method;
use serde_json::json;

use super::api_client::{ApiClient, ProviderEnv, required_id};
use super::{DnsProvider, ZoneRecord, service};
use crate::acme_client::AcmeError;

struct Netlify(ApiClient);

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let headers =
        [("authorization", format!("Bearer {}", variables.required(&["NETLIFY_TOKEN"])?))];
    Ok(Box::new(Netlify(variables.api_client("https://api.netlify.com/api/v1", &headers)?)))
}

impl Netlify {
    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        let record =
            json!({"type": "TXT", "hostname": entry.name, "value": entry.value, "ttl": entry.ttl});
        required_id(&self.0.call(Method::POST, &records_path(entry), Some(&record)).await?["id"])
    }

    async fn remove_record(&self, entry: &ZoneRecord, id: &str) -> Result<(), AcmeError> {
        self.0.call(Method::DELETE, &format!("{}/{id}", records_path(entry)), None).await.map(drop)
    }
}

/// A zone's name with underscores serves as its ID, so no list of zones is needed.
fn records_path(entry: &ZoneRecord) -> String {
    format!("/dns_zones/{}/dns_records", entry.zone.replace('.', "_"))
}

service!(Netlify);
