//! DirectAdmin.

use http::Method;
use serde_json::Value;

use super::api_client::{ApiClient, ProviderEnv, scalar_to_string};
use super::{DnsProvider, RecordNameForm, ZoneRecord, service};
use crate::acme_client::AcmeError;

struct DirectAdmin {
    api: ApiClient,
    zone: Option<String>,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let url = variables.required(&["DIRECTADMIN_API_URL"])?;
    let user = variables.required(&["DIRECTADMIN_USERNAME"])?;
    let password = variables.required(&["DIRECTADMIN_PASSWORD"])?;
    let authorization = clients::basic(&user, &password).to_str().unwrap_or_default().to_owned();
    let zone = variables.optional(&["DIRECTADMIN_ZONE_NAME"]);
    Ok(Box::new(DirectAdmin {
        api: variables.api_client(&url, &[("authorization", authorization)])?,
        zone: zone.map(|it| it.trim_end_matches('.').to_ascii_lowercase()),
    }))
}

impl DirectAdmin {
    /// Returns the record in the configured zone, and the path of that zone.
    fn locate(&self, entry: &ZoneRecord) -> Result<(ZoneRecord, String), AcmeError> {
        let (name, zone) = (&entry.name, self.zone.as_ref().unwrap_or(&entry.zone).clone());
        if !format!(".{name}").ends_with(&format!(".{zone}")) {
            return Err(AcmeError::rejected(format!(
                "directadmin: {name} is not in the zone {zone}"
            )));
        }
        let path = format!("/CMD_API_DNS_CONTROL?domain={zone}&json=yes");
        Ok((ZoneRecord { zone, ..entry.clone() }, path))
    }

    async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Result<(), AcmeError> {
        check_response(&self.api.send_form(Method::POST, path, fields).await?.json()?)
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        let (entry, path) = self.locate(entry)?;
        let name = match entry.relative_name() {
            "" => format!("{}.", entry.zone),
            relative => relative.to_owned(),
        };
        let ttl = entry.ttl.to_string();
        let fields = [
            ("action", "add"),
            ("type", "TXT"),
            ("name", &name),
            ("value", &entry.value),
            ("ttl", &ttl),
        ];
        self.post(&path, &fields).await.map(|()| String::new())
    }

    /// Removal needs no ID.
    async fn find_record(&self, _: &ZoneRecord) -> Result<Option<String>, AcmeError> {
        Ok(Some(String::new()))
    }

    /// Selects the record as the server lists it, because versions differ in quoting.
    async fn remove_record(&self, entry: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        let (entry, path) = self.locate(entry)?;
        let zone = self.api.get(&path).await?;
        check_response(&zone)?;
        let records = zone["records"]
            .as_array()
            .ok_or_else(|| AcmeError::rejected("directadmin: the response has no records"))?;
        for record in records.iter().filter(|it| it["type"] == "TXT") {
            let [name, value] = ["name", "value"].map(|it| record[it].as_str().unwrap_or_default());
            if entry.matches(name, value) {
                let selector = scalar_to_string(&record["combined"])
                    .unwrap_or_else(|| format!("name={name}&value={value}"));
                self.post(&path, &[("action", "select"), ("txtrecs0", &selector)]).await?;
            }
        }
        Ok(())
    }
}

/// An error may have the status 200.
fn check_response(response: &Value) -> Result<(), AcmeError> {
    let Some(error) = scalar_to_string(&response["error"]).filter(|it| it != "0") else {
        return Ok(());
    };
    let detail = response["result"].as_str().unwrap_or_default();
    Err(AcmeError::rejected(format!("directadmin: {error}: {detail}")))
}

service!(DirectAdmin, finds records;
    fn name_form(&self) -> RecordNameForm {
        if self.zone.is_some() { RecordNameForm::Target } else { RecordNameForm::Zone }
    }
);
