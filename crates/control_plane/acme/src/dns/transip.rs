//! TransIP.

use aws_lc_rs::signature::RSA_PKCS1_SHA512;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderName, Method};
use serde_json::{Value, json};

use super::api_client::{ApiClient, CachedToken, ProviderEnv, scalar_to_string};
use super::{DnsProvider, ZoneRecord, service};
use crate::account_key::{AccountKey, base64_encode};
use crate::acme_client::AcmeError;

struct TransIp {
    api: ApiClient,
    token: CachedToken,
    account: String,
    key: AccountKey,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let account = variables.required(&["TRANSIP_ACCOUNT_NAME"])?;
    let (key, source) = match variables.required(&["TRANSIP_PRIVATE_KEY_PATH"]) {
        Ok(file) => (std::fs::read_to_string(&file).map_err(|it| format!("{file}: {it}"))?, file),
        Err(missing) => {
            (variables.optional(&["TRANSIP_PRIVATE_KEY"]).ok_or(missing)?, "private key".to_owned())
        }
    };
    Ok(Box::new(TransIp {
        api: variables.api_client("https://api.transip.nl/v6", &[])?,
        token: CachedToken::default(),
        account,
        key: AccountKey::from_pem(&key).map_err(|problem| format!("{source}: {problem}"))?,
    }))
}

impl TransIp {
    async fn login(&self) -> Result<(String, u64), AcmeError> {
        let request = json!({
            "login": self.account,
            "nonce": format!("{:032x}", fastrand::u128(..)),
            "read_only": false,
            "expiration_time": "30 minutes",
            "label": "",
            // Valid from any address, so the account needs no IP allowlist.
            "global_key": true,
        })
        .to_string();
        let signature = base64_encode(self.key.sign_bytes(request.as_bytes(), &RSA_PKCS1_SHA512));
        let headers = [
            (CONTENT_TYPE, "application/json"),
            (HeaderName::from_static("signature"), signature.as_str()),
        ];
        let response: Value =
            self.api.send(Method::POST, "/auth", &headers, request).await?.json()?;
        let token = scalar_to_string(&response["token"]);
        Ok((token.ok_or_else(|| AcmeError::rejected("TransIP returned no token"))?, 30 * 60))
    }

    async fn change_record(&self, method: Method, entry: &ZoneRecord) -> Result<(), AcmeError> {
        let token = format!("Bearer {}", self.token.get_or_refresh(self.login()).await?);
        let headers = [(AUTHORIZATION, token.as_str()), (CONTENT_TYPE, "application/json")];
        let record = json!({"dnsEntry": {
            "name": entry.relative_name_or_apex(),
            "expire": entry.ttl,
            "type": "TXT",
            "content": entry.value,
        }});
        let path = format!("/domains/{}/dns", entry.zone);
        self.api.send(method, &path, &headers, record.to_string()).await.map(|_| ())
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        self.change_record(Method::POST, entry).await.map(|()| String::new())
    }

    /// TransIP identifies a record by its content.
    async fn remove_record(&self, entry: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        self.change_record(Method::DELETE, entry).await
    }
}

service!(TransIp);
