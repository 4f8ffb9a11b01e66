//! PowerDNS.

use http::Method;
use serde_json::{Value, json};

use super::api_client::{ApiClient, ProviderEnv};
use super::record_sets::{RecordSetAdapter, RecordSetProvider};
use super::{DnsProvider, ZoneRecord};
use crate::acme_client::AcmeError;

struct PowerDns {
    api: ApiClient,
    /// The path of the server's zones.
    zones_path: String,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let key = variables.required(&["PDNS_API_KEY"])?;
    let url = variables.required(&["PDNS_API_URL"])?;
    let server =
        variables.optional(&["PDNS_SERVER_NAME"]).unwrap_or_else(|| "localhost".to_owned());
    Ok(Box::new(RecordSetAdapter::new(PowerDns {
        api: variables.api_client(&url, &[("x-api-key", key)])?,
        zones_path: format!("/api/v1/servers/{server}/zones"),
    })))
}

impl PowerDns {
    fn zone_path(&self, entry: &ZoneRecord) -> String {
        format!("{}/{}.", self.zones_path, entry.zone)
    }
}

impl RecordSetProvider for PowerDns {
    async fn read(&self, entry: &ZoneRecord) -> Result<Vec<String>, AcmeError> {
        let name = format!("{}.", entry.name);
        // Older servers ignore the filter and return all record sets.
        let path = format!("{}?rrset_name={name}&rrset_type=TXT", self.zone_path(entry));
        let zone = self.api.get(&path).await?;
        let mut sets = zone["rrsets"].as_array().into_iter().flatten();
        let own = sets.find(|set| set["name"] == name.as_str() && set["type"] == "TXT");
        let records = own.and_then(|set| set["records"].as_array()).into_iter().flatten();
        Ok(records.filter_map(|it| it["content"].as_str()).map(str::to_owned).collect())
    }

    async fn write(&self, entry: &ZoneRecord, texts: &[String]) -> Result<(), AcmeError> {
        let record = |text: &String| json!({"content": text, "disabled": false});
        let records: Vec<Value> = texts.iter().map(record).collect();
        let set = json!({
            "name": format!("{}.", entry.name),
            "type": "TXT",
            "ttl": entry.ttl,
            "changetype": if texts.is_empty() { "DELETE" } else { "REPLACE" },
            "records": records,
        });
        let path = self.zone_path(entry);
        self.api.call(Method::PATCH, &path, Some(&json!({"rrsets": [set]}))).await?;
        // Without NOTIFY, secondaries would see the change much later. A zone without secondaries
        // rejects the call.
        match self.api.call(Method::PUT, &format!("{path}/notify"), None).await {
            Err(AcmeError::Refused { .. }) => Ok(()),
            result => result.map(|_| ()),
        }
    }
}
