//! ISPConfig 3's remote API.

use std::time::SystemTime;

use config::static_config::ClientTls;
use http::Method;
use serde_json::{Value, json};
use util::url::UrlParts;

use super::api_client::{ApiClient, ProviderEnv, required_id};
use super::{DnsProvider, ZoneRecord, service};
use crate::acme_client::AcmeError;

struct IspConfig {
    api: ApiClient,
    /// The path of `json.php`.
    path: String,
    login: Value,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let url = variables.required(&["ISPCONFIG_SERVER_URL"])?;
    let username = variables.required(&["ISPCONFIG_USERNAME"])?;
    let password = variables.required(&["ISPCONFIG_PASSWORD"])?;
    let tls = variables
        .is_true("ISPCONFIG_INSECURE_SKIP_VERIFY")
        .then(|| ClientTls { insecure_skip_verify: true, ..ClientTls::default() });
    let path = UrlParts::split(&url).path_query_fragment;
    let origin = url.strip_suffix(path).unwrap_or(&url);
    Ok(Box::new(IspConfig {
        api: variables.api_client_with_tls(origin, tls.as_ref())?,
        path: if path.len() > 1 { path } else { "/remote/json.php" }.to_owned(),
        login: json!({"username": username, "password": password, "client_login": false}),
    }))
}

impl IspConfig {
    async fn call_api(&self, function: &str, arguments: &Value) -> Result<Value, AcmeError> {
        let mut response = self
            .api
            .call(Method::POST, &format!("{}?{function}", self.path), Some(arguments))
            .await?;
        if response["code"] == "ok" {
            return Ok(response["response"].take());
        }
        let reason = response["message"].as_str().unwrap_or("unexpected response");
        Err(AcmeError::rejected(format!("ispconfig: {function}: {reason}")))
    }

    async fn log_out(&self, session: &Value) {
        // The session expires anyway.
        let _ = self.call_api("logout", &json!({"session_id": session})).await;
    }

    async fn add_in_session(
        &self,
        session: &Value,
        entry: &ZoneRecord,
    ) -> Result<Value, AcmeError> {
        // `dns_zone_get_id` matches by prefix, so `example.co` could find `example.com`.
        let filter =
            json!({"session_id": session, "primary_id": {"origin": format!("{}.", entry.zone)}});
        let zones = self.call_api("dns_zone_get", &filter).await?;
        let zone = zones.get(0).ok_or_else(|| {
            AcmeError::rejected(format!("ispconfig: the zone {} does not exist", entry.zone))
        })?;
        let owner = json!({"session_id": session, "sys_userid": zone["sys_userid"]});
        let client = self.call_api("client_get_id", &owner).await?;
        let now = util::rfc3339::format(util::unix_seconds(SystemTime::now()).cast_signed());
        let record = json!({
            "server_id": zone["server_id"],
            "zone": zone["id"],
            "name": format!("{}.", entry.name),
            "type": "txt",
            "data": entry.value,
            "aux": "0",
            "ttl": entry.ttl.to_string(),
            "active": "y",
            "stamp": now.trim_end_matches('Z').replace('T', " "),
        });
        let arguments = json!({
            "session_id": session, "client_id": client, "params": record, "update_serial": true,
        });
        self.call_api("dns_txt_add", &arguments).await
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        let session = self.call_api("login", &self.login).await?;
        let id = self.add_in_session(&session, entry).await;
        self.log_out(&session).await;
        required_id(&id?)
    }

    async fn remove_record(&self, _: &ZoneRecord, id: &str) -> Result<(), AcmeError> {
        let session = self.call_api("login", &self.login).await?;
        let arguments = json!({"session_id": session, "primary_id": id, "update_serial": true});
        let removed = self.call_api("dns_txt_delete", &arguments).await;
        self.log_out(&session).await;
        removed.map(drop)
    }
}

service!(IspConfig);
