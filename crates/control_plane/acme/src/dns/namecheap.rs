//! Namecheap. Its API replaces all records of a zone, so two programs must not change a zone
//! concurrently.

use clients::xml::{attribute, element_attributes, element_contents, unescape};
use http::Method;
use http::header::CONTENT_TYPE;
use tokio::sync::Mutex;

use super::api_client::{ApiClient, ProviderEnv};
use super::{DnsProvider, ZoneRecord, service};
use crate::acme_client::AcmeError;

struct Namecheap {
    api: ApiClient,
    /// Returns the public IP address, which every request must include.
    public_ip_api: ApiClient,
    user: String,
    key: String,
    lock: Mutex<()>,
}

/// A record, in the order of the API's parameters: name, type, address, preference, TTL.
type Host = [String; 5];

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let base = match variables.is_true("NAMECHEAP_SANDBOX") {
        true => "https://api.sandbox.namecheap.com/xml.response",
        false => "https://api.namecheap.com/xml.response",
    };
    Ok(Box::new(Namecheap {
        api: variables.api_client(base, &[])?,
        public_ip_api: variables
            .api_client("https://dynamicdns.park-your-domain.com/getip", &[])?,
        user: variables.required(&["NAMECHEAP_API_USER"])?,
        key: variables.required(&["NAMECHEAP_API_KEY"])?,
        lock: Mutex::default(),
    }))
}

impl Namecheap {
    async fn call_api(
        &self,
        entry: &ZoneRecord,
        command: &str,
        extra_params: &str,
    ) -> Result<String, AcmeError> {
        let address = self.public_ip_api.send(Method::GET, "/", &[], String::new()).await?;
        let address = String::from_utf8_lossy(&address.body).trim().to_owned();
        let (user, key) = (clients::form_encode(&self.user), clients::form_encode(&self.key));
        let (name, top) = entry.zone.split_once('.').unwrap_or((&entry.zone, ""));
        let form = format!(
            "ApiUser={user}&ApiKey={key}&UserName={user}&ClientIp={address}&SLD={name}&TLD={top}\
             &Command=namecheap.domains.dns.{command}{extra_params}"
        );
        let headers = [(CONTENT_TYPE, "application/x-www-form-urlencoded")];
        let response = self.api.send(Method::POST, "/", &headers, form).await?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        // The whole document must parse: `setHosts` deletes every record that was not read.
        let status = element_attributes(&text, "ApiResponse")
            .first()
            .and_then(|tag| attribute(tag, "Status"));
        let status =
            status.ok_or_else(|| AcmeError::unavailable("Namecheap: invalid XML response"))?;
        if status == "OK" {
            return Ok(text);
        }
        let errors: Vec<String> =
            element_contents(&text, "Error").into_iter().map(unescape).collect();
        Err(AcmeError::rejected(format!("Namecheap: {}", errors.join("; "))))
    }

    async fn update_hosts(
        &self,
        entry: &ZoneRecord,
        change: impl FnOnce(&mut Vec<Host>),
    ) -> Result<(), AcmeError> {
        let _turn = self.lock.lock().await;
        let found = self.call_api(entry, "getHosts", "").await?;
        // The API sends `host`, but its documentation says `Host`.
        let mut hosts: Vec<Host> = ["host", "Host"]
            .into_iter()
            .flat_map(|name| element_attributes(&found, name))
            .map(|tag| {
                ["Name", "Type", "Address", "MXPref", "TTL"]
                    .map(|name| attribute(tag, name).unwrap_or_default())
            })
            .collect();
        change(&mut hosts);
        let result = element_attributes(&found, "DomainDNSGetHostsResult");
        let mail = result.first().and_then(|tag| attribute(tag, "EmailType"));
        let mut form = format!("&EmailType={}", clients::form_encode(&mail.unwrap_or_default()));
        for (number, host) in hosts.iter().enumerate() {
            let names = ["HostName", "RecordType", "Address", "MXPref", "TTL"];
            for (name, value) in names.iter().zip(host) {
                let value = clients::form_encode(value);
                form.push_str(&format!("&{name}{}={value}", number + 1));
            }
        }
        self.call_api(entry, "setHosts", &form).await.map(|_| ())
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        let ttl = entry.ttl.to_string();
        let host =
            [entry.relative_name_or_apex(), "TXT", &entry.value, "10", &ttl].map(str::to_owned);
        let add = |hosts: &mut Vec<Host>| {
            // An earlier run may have left the record.
            if !hosts.iter().any(|known| known[..3] == host[..3]) {
                hosts.push(host);
            }
        };
        self.update_hosts(entry, add).await.map(|()| String::new())
    }

    async fn remove_record(&self, entry: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        self.update_hosts(entry, |hosts| hosts.retain(|host| host[2] != entry.value)).await
    }
}

service!(Namecheap; fn is_idempotent(&self) -> bool { true });
