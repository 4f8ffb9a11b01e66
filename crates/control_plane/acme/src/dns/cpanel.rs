//! cPanel's UAPI, or WHM's API 1. An edit names the zone's serial and a line of its file.

use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::api_client::{ApiClient, ProviderEnv};
use super::{DnsProvider, ZoneRecord, service};
use crate::account_key::base64_decode;
use crate::acme_client::AcmeError;

struct Cpanel {
    api: ApiClient,
    dialect: &'static Dialect,
    /// Serializes edits, because each changes the serial.
    lock: Mutex<()>,
}

/// The paths of an API, and JSON pointers into its responses.
struct Dialect {
    read_path: &'static str,
    edit_path: &'static str,
    status: &'static str,
    error: &'static str,
    lines: &'static str,
}

const UAPI: Dialect = Dialect {
    read_path: "/execute/DNS/parse_zone?",
    edit_path: "/execute/DNS/mass_edit_zone?",
    status: "/status",
    error: "/errors/0",
    lines: "/data",
};
const WHM: Dialect = Dialect {
    read_path: "/json-api/parse_dns_zone?api.version=1&",
    edit_path: "/json-api/mass_edit_dns_zone?api.version=1&",
    status: "/metadata/result",
    error: "/metadata/reason",
    lines: "/data/payload",
};
const ATTEMPTS_MAX: usize = 4;

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let user = variables.required(&["CPANEL_USERNAME"])?;
    let token = variables.required(&["CPANEL_TOKEN"])?;
    let url = variables.required(&["CPANEL_BASE_URL"])?;
    let mode = variables.optional(&["CPANEL_MODE"]).as_deref().unwrap_or("cpanel").to_lowercase();
    let dialect = match mode.as_str() {
        "cpanel" => &UAPI,
        "whm" => &WHM,
        _ => return Err(format!("invalid CPANEL_MODE {mode:?}: expected cpanel or whm")),
    };
    let api = variables.api_client(&url, &[("authorization", format!("{mode} {user}:{token}"))])?;
    Ok(Box::new(Cpanel { api, dialect, lock: Mutex::default() }))
}

impl Cpanel {
    async fn call_api(&self, path: &str) -> Result<Value, AcmeError> {
        let response = self.api.get(path).await?;
        if response.pointer(self.dialect.status).is_some_and(|it| *it == 1) {
            return Ok(response);
        }
        let reason = response.pointer(self.dialect.error).and_then(Value::as_str);
        Err(AcmeError::rejected(format!("cpanel: {}", reason.unwrap_or("unexpected response"))))
    }

    /// Returns the zone's serial, and the line of the record if it exists.
    async fn read_zone(&self, entry: &ZoneRecord) -> Result<(u64, Option<u64>), AcmeError> {
        let zone = self.call_api(&format!("{}zone={}", self.dialect.read_path, entry.zone)).await?;
        let lines =
            || zone.pointer(self.dialect.lines).and_then(Value::as_array).into_iter().flatten();
        let soa = lines().find(|it| it["record_type"] == "SOA");
        let serial = soa.and_then(|it| decode(&it["data_b64"][2]).parse().ok());
        let own = lines().find(|it| {
            it["record_type"] == "TXT"
                && entry.matches(&decode(&it["dname_b64"]), &decode(&it["data_b64"][0]))
        });
        let serial = serial.ok_or_else(|| AcmeError::rejected("cpanel: the zone has no serial"))?;
        Ok((serial, own.and_then(|it| it["line_index"].as_u64())))
    }

    /// Adds or removes the record. Retries if another client has edited the zone meanwhile.
    async fn edit_zone(&self, entry: &ZoneRecord, is_wanted: bool) -> Result<(), AcmeError> {
        let _turn = self.lock.lock().await;
        let name = format!("{}.", entry.name);
        let record =
            json!({"data": [entry.value], "dname": name, "record_type": "TXT", "ttl": entry.ttl});
        let (mut result, mut tried_serial) = (Ok(()), None);
        for _ in 0..ATTEMPTS_MAX {
            let (serial, line) = self.read_zone(entry).await?;
            let edit = match (is_wanted, line) {
                (true, None) => format!("add={}", clients::form_encode(&record.to_string())),
                (false, Some(line)) => format!("remove={line}"),
                _ => return Ok(()),
            };
            // Error messages are localized, so only a new serial shows a conflict.
            if tried_serial.replace(serial) == Some(serial) {
                break;
            }
            let path =
                format!("{}zone={}&serial={serial}&{edit}", self.dialect.edit_path, entry.zone);
            result = self.call_api(&path).await.map(drop);
            if result.is_ok() {
                break;
            }
        }
        result
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        self.edit_zone(entry, true).await.map(|()| String::new())
    }

    async fn remove_record(&self, entry: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        self.edit_zone(entry, false).await
    }
}

fn decode(base64: &Value) -> String {
    String::from_utf8(base64.as_str().and_then(base64_decode).unwrap_or_default())
        .unwrap_or_default()
}

service!(Cpanel;
    fn is_idempotent(&self) -> bool { true }
);
