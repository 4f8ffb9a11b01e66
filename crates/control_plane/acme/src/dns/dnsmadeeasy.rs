//! DNS Made Easy. The ID of a record is its path.

use std::time::SystemTime;

use aws_lc_rs::hmac;
use http::Method;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderName};
use serde_json::{Value, json};

use super::api_client::{ApiClient, ProviderEnv, required_id};
use super::{DnsProvider, ZoneRecord, service};
use crate::acme_client::AcmeError;

struct DnsMadeEasy {
    api: ApiClient,
    secret: hmac::Key,
}

const PAGES_MAX: u64 = 20;

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let key = variables.required(&["DNSMADEEASY_API_KEY"])?;
    let secret = variables.required(&["DNSMADEEASY_API_SECRET"])?;
    let base = match variables.is_true("DNSMADEEASY_SANDBOX") {
        true => "https://api.sandbox.dnsmadeeasy.com/V2.0/dns/managed",
        false => "https://api.dnsmadeeasy.com/V2.0/dns/managed",
    };
    Ok(Box::new(DnsMadeEasy {
        api: variables.api_client(base, &[("x-dnsme-apikey", key)])?,
        secret: hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()),
    }))
}

impl DnsMadeEasy {
    async fn call_api(&self, method: Method, path: &str, body: String) -> Result<Value, AcmeError> {
        let date = httpdate::fmt_http_date(SystemTime::now());
        let signature = util::hex::encode(hmac::sign(&self.secret, date.as_bytes()).as_ref());
        let headers = [
            (ACCEPT, "application/json"),
            (CONTENT_TYPE, "application/json"),
            (HeaderName::from_static("x-dnsme-requestdate"), &date),
            (HeaderName::from_static("x-dnsme-hmac"), &signature),
        ];
        let response = self.api.send(method, path, &headers, body).await?;
        Ok(if response.body.trim_ascii().is_empty() { Value::Null } else { response.json()? })
    }

    async fn records_path(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        let path = format!("/name?domainname={}", entry.zone);
        let zone = self.call_api(Method::GET, &path, String::new()).await?;
        Ok(format!("/{}/records", required_id(&zone["id"])?))
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        let (path, name) = (self.records_path(entry).await?, entry.relative_name());
        let record = json!({"type": "TXT", "name": name, "value": entry.value, "ttl": entry.ttl});
        let created = self.call_api(Method::POST, &path, record.to_string()).await?;
        Ok(format!("{path}/{}", required_id(&created["id"])?))
    }

    async fn find_record(&self, entry: &ZoneRecord) -> Result<Option<String>, AcmeError> {
        let (path, name) = (self.records_path(entry).await?, entry.relative_name());
        for page in 0..PAGES_MAX {
            let query = format!("{path}?recordName={name}&type=TXT&rows=100&page={page}");
            let list = self.call_api(Method::GET, &query, String::new()).await?;
            for record in list["data"].as_array().into_iter().flatten() {
                let [name, value] =
                    ["name", "value"].map(|it| record[it].as_str().unwrap_or_default());
                if entry.matches(name, value) {
                    return Ok(Some(format!("{path}/{}", required_id(&record["id"])?)));
                }
            }
            if list["totalPages"].as_u64().is_none_or(|count| page + 1 >= count) {
                break;
            }
        }
        Ok(None)
    }

    async fn remove_record(&self, _: &ZoneRecord, id: &str) -> Result<(), AcmeError> {
        self.call_api(Method::DELETE, id, String::new()).await.map(drop)
    }
}

service!(DnsMadeEasy, finds records);
