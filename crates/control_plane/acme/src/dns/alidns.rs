//! Alibaba Cloud DNS.

use std::time::{Duration, SystemTime};

use aws_lc_rs::hmac;
use http::{HeaderName, Method};
use serde_json::Value;
use util::unix_seconds;

use super::api_client::{ApiClient, CachedToken, ProviderEnv, scalar_to_string};
use super::{DnsProvider, ZoneRecord, service};
use crate::account_key::base64_encode;
use crate::acme_client::AcmeError;

struct AliDns {
    api: ApiClient,
    credentials: Keys,
    /// The resolution line, for geographic routing.
    resolution_line: Option<String>,
}

enum Keys {
    Fixed {
        id: String,
        secret: String,
        session_token: Option<String>,
    },
    /// The instance's RAM role.
    Role {
        metadata: ApiClient,
        path: String,
        cache: CachedToken,
    },
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let credentials = match variables.optional(&["ALICLOUD_RAM_ROLE"]) {
        Some(role) => Keys::Role {
            metadata: ApiClient::for_metadata("http://100.100.100.200", METADATA_TIMEOUT)?,
            path: format!("/latest/meta-data/ram/security-credentials/{role}"),
            cache: CachedToken::default(),
        },
        None => Keys::Fixed {
            id: variables.required(&["ALICLOUD_ACCESS_KEY"])?,
            secret: variables.required(&["ALICLOUD_SECRET_KEY"])?,
            session_token: variables.optional(&["ALICLOUD_SECURITY_TOKEN"]),
        },
    };
    let base = match variables.optional(&["ALICLOUD_REGION_ID"]) {
        Some(region) => format!("https://alidns.{region}.aliyuncs.com"),
        None => "https://alidns.aliyuncs.com".to_owned(),
    };
    let resolution_line = variables.optional(&["ALICLOUD_LINE"]);
    Ok(Box::new(AliDns { api: variables.api_client(&base, &[])?, credentials, resolution_line }))
}

impl AliDns {
    async fn load_credentials(&self) -> Result<(String, String, Option<String>), AcmeError> {
        let (metadata, path, known) = match &self.credentials {
            Keys::Fixed { id, secret, session_token } => {
                return Ok((id.clone(), secret.clone(), session_token.clone()));
            }
            Keys::Role { metadata, path, cache: known } => (metadata, path, known),
        };
        let response = known.get_or_refresh(async {
            let ttl_header =
                [(HeaderName::from_static("x-aliyun-ecs-metadata-token-ttl-seconds"), "60")];
            // Instances that allow requests without a token may not issue one.
            let token =
                metadata.send(Method::PUT, "/latest/api/token", &ttl_header, String::new()).await;
            let token = token.map(|it| String::from_utf8_lossy(&it.body).into_owned());
            let token = token.unwrap_or_default();
            let headers = [(HeaderName::from_static("x-aliyun-ecs-metadata-token"), &*token)];
            let headers = if token.is_empty() { &[][..] } else { &headers };
            let response = metadata.send(Method::GET, path, headers, String::new()).await?;
            // New credentials are available half an hour before the old ones expire.
            Ok((String::from_utf8_lossy(&response.body).into_owned(), CREDENTIALS_TTL_SECS))
        });
        let response: Value =
            serde_json::from_str(&response.await?).map_err(AcmeError::unavailable)?;
        let part = |name: &str| scalar_to_string(&response[name]);
        let keys = part("AccessKeyId").zip(part("AccessKeySecret"));
        let (id, secret) = keys.ok_or_else(|| {
            AcmeError::rejected("the instance's RAM role returned no credentials")
        })?;
        Ok((id, secret, part("SecurityToken")))
    }

    async fn call_api(&self, action: &str, fields: &[(&str, &str)]) -> Result<Value, AcmeError> {
        let (id, secret, session) = self.load_credentials().await?;
        let now = util::rfc3339::format(unix_seconds(SystemTime::now()) as i64);
        let nonce = format!("{:032x}", fastrand::u128(..));
        let mut all = vec![
            ("AccessKeyId", id.as_str()),
            ("Action", action),
            ("Format", "JSON"),
            ("SignatureMethod", "HMAC-SHA1"),
            ("SignatureNonce", &nonce),
            ("SignatureVersion", "1.0"),
            ("Timestamp", &now),
            ("Version", "2015-01-09"),
        ];
        all.extend(session.as_deref().map(|session| ("SecurityToken", session)));
        all.extend(fields);
        let signature = sign_params(&mut all, &secret);
        all.push(("Signature", &signature));
        Ok(self.api.send_form(Method::POST, "/", &all).await?.json()?)
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        let ttl = entry.ttl.to_string();
        let mut fields = vec![
            ("DomainName", entry.zone.as_str()),
            ("RR", entry.relative_name_or_apex()),
            ("Type", "TXT"),
            ("Value", &entry.value),
            ("TTL", &ttl),
        ];
        fields.extend(self.resolution_line.as_deref().map(|line| ("Line", line)));
        let made = self.call_api("AddDomainRecord", &fields).await?;
        Ok(scalar_to_string(&made["RecordId"]).unwrap_or_default())
    }

    async fn remove_record(&self, _: &ZoneRecord, id: &str) -> Result<(), AcmeError> {
        self.call_api("DeleteDomainRecord", &[("RecordId", id)]).await.map(|_| ())
    }

    async fn find_record(&self, entry: &ZoneRecord) -> Result<Option<String>, AcmeError> {
        let fields = [("SubDomain", entry.name.as_str()), ("Type", "TXT")];
        let found = self.call_api("DescribeSubDomainRecords", &fields).await?;
        let mut records = found["DomainRecords"]["Record"].as_array().into_iter().flatten();
        let own = records.find(|record| record["Value"] == entry.value.as_str());
        Ok(own.and_then(|own| scalar_to_string(&own["RecordId"])))
    }
}

service!(AliDns, finds records);

/// Sorts the parameters by name and signs them.
fn sign_params(fields: &mut [(&str, &str)], secret: &str) -> String {
    fields.sort_unstable();
    let encoded = |(name, value): &(&str, &str)| format!("{name}={}", clients::form_encode(value));
    let query = fields.iter().map(encoded).collect::<Vec<_>>().join("&");
    let signed = format!("POST&%2F&{}", clients::form_encode(&query));
    let key = format!("{secret}&");
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key.as_bytes());
    base64_encode(hmac::sign(&key, signed.as_bytes()))
}

const METADATA_TIMEOUT: Duration = Duration::from_secs(2);
const CREDENTIALS_TTL_SECS: u64 = 15 * 60;
