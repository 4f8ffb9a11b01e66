//! Dynamic DNS updates (RFC 2136) signed with TSIG (RFC 8945), for BIND, Knot, PowerDNS and others.

use std::time::{Duration, SystemTime};

use aws_lc_rs::hmac;
use clients::dns::{exchange_tcp, is_response_to, put_name, with_default_port};
use tokio::net::lookup_host;
use tokio::time::timeout;
use util::unix_seconds;

use super::api_client::ProviderEnv;
use super::lookup::DnsLookup;
use super::{DnsProvider, RecordNameForm, ZoneRecord, service};
use crate::account_key::base64_decode;
use crate::acme_client::AcmeError;

struct Rfc2136 {
    server: String,
    key: Option<TsigKey>,
    /// The configured zones.
    zones: Vec<String>,
    /// Queries the server itself first, because its zones may be private, then the system's
    /// resolvers.
    lookups: [DnsLookup; 2],
    timeout: Duration,
}

struct TsigKey {
    name: String,
    /// Such as `hmac-sha256`.
    algorithm: String,
    key: hmac::Key,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let server =
        variables.prefixed_var("NAMESERVER").ok_or("the variable RFC2136_NAMESERVER is not set")?;
    let server = with_default_port(&server);
    if variables.prefixed_var("TSIG_GSS_USERNAME").is_some() {
        return Err("GSS-TSIG is not supported: use a shared key".to_owned());
    }
    let file = variables
        .prefixed_var("TSIG_FILE")
        .map(|file| std::fs::read_to_string(&file).map_err(|error| format!("{file}: {error}")));
    let file = file.transpose()?.unwrap_or_default();
    let part =
        |variable, word| variables.prefixed_var(variable).or_else(|| key_file_value(&file, word));
    let key = part("TSIG_KEY", "key").map(|name| {
        let secret = part("TSIG_SECRET", "secret").ok_or("RFC2136_TSIG_SECRET is not set")?;
        let secret = base64_decode(&secret).ok_or("RFC2136_TSIG_SECRET is not valid base64")?;
        let algorithm = part("TSIG_ALGORITHM", "algorithm");
        let algorithm = algorithm.unwrap_or_else(|| "hmac-sha1".to_owned()).to_lowercase();
        let algorithm = algorithm.trim_end_matches('.').to_owned();
        let kind = match algorithm.as_str() {
            "hmac-sha1" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            "hmac-sha224" => hmac::HMAC_SHA224,
            "hmac-sha256" => hmac::HMAC_SHA256,
            "hmac-sha384" => hmac::HMAC_SHA384,
            "hmac-sha512" => hmac::HMAC_SHA512,
            other => return Err(format!("RFC2136_TSIG_ALGORITHM: {other:?} is not supported")),
        };
        let name = name.trim_end_matches('.').to_lowercase();
        Ok(TsigKey { name, algorithm, key: hmac::Key::new(kind, &secret) })
    });
    let zones = variables.prefixed_var("ZONES").unwrap_or_default();
    let zones = zones.split(',').map(|zone| zone.trim().trim_end_matches('.').to_lowercase());
    Ok(Box::new(Rfc2136 {
        lookups: [DnsLookup::new(std::slice::from_ref(&server)), DnsLookup::new(&[])],
        server,
        key: key.transpose()?,
        zones: zones.filter(|zone| !zone.is_empty()).collect(),
        timeout: Duration::from_secs(variables.prefixed_number("DNS_TIMEOUT", TIMEOUT_SECS).into()),
    }))
}

/// Returns the value after a keyword in a `tsig-keygen` file.
fn key_file_value(text: &str, keyword: &str) -> Option<String> {
    let mut words = text.split(|it: char| it.is_whitespace() || "{};\"".contains(it));
    words.find(|it| *it == keyword)?;
    words.find(|it| !it.is_empty()).map(str::to_owned)
}

impl Rfc2136 {
    async fn find_zone(&self, name: &str) -> Result<String, AcmeError> {
        let has = |zone: &&String| {
            name.strip_suffix(zone.as_str()).is_some_and(|it| it.is_empty() || it.ends_with('.'))
        };
        if let Some(zone) = self.zones.iter().filter(has).max_by_key(|zone| zone.len()) {
            return Ok(zone.clone());
        }
        let [own, others] = &self.lookups;
        match own.find_zone(name).await {
            Ok(zone) => Ok(zone),
            Err(_) => others.find_zone(name).await.map_err(AcmeError::unavailable),
        }
    }

    async fn send_update(&self, entry: &ZoneRecord, is_added: bool) -> Result<(), AcmeError> {
        let (id, zone) = (fastrand::u16(..), self.find_zone(&entry.name).await?);
        let mut message = encode_update(id, &zone, entry, is_added.then_some(entry.ttl))
            .ok_or_else(|| AcmeError::rejected(format!("invalid DNS name {:?}", entry.name)))?;
        if let Some(key) = &self.key {
            key.sign(&mut message, id, unix_seconds(SystemTime::now()));
        }
        let failed = |error: std::io::Error| {
            AcmeError::unavailable(format!("DNS server {}: {error}", self.server))
        };
        let address = lookup_host(&self.server).await.map_err(failed)?.next();
        let address = address.ok_or_else(|| failed(std::io::ErrorKind::NotFound.into()))?;
        let response = timeout(self.timeout, exchange_tcp(address, &message)).await;
        let response = response.map_err(|_| failed(std::io::ErrorKind::TimedOut.into()))?;
        let response = response.map_err(failed)?;
        let reason = match response.get(3).map(|byte| byte & 15) {
            _ if !is_response_to(&response, &message) => "the response does not match the update",
            Some(0) => return Ok(()),
            Some(5) => "update refused",
            Some(9) => "the key is wrong, or it has no such zone",
            Some(10) => "the name is not in the zone",
            _ => "update failed",
        };
        Err(AcmeError::rejected(format!("DNS server {}: {reason}", self.server)))
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        self.send_update(entry, true).await.map(|()| String::new())
    }

    async fn remove_record(&self, entry: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        self.send_update(entry, false).await
    }
}

service!(Rfc2136;
    fn name_form(&self) -> RecordNameForm { RecordNameForm::Target }
    fn is_idempotent(&self) -> bool { true }
);

/// Encodes an update for one TXT record. Without a TTL, the update deletes the record.
fn encode_update(id: u16, zone: &str, entry: &ZoneRecord, ttl: Option<u32>) -> Option<Vec<u8>> {
    const OPCODE_UPDATE: u8 = 5 << 3;
    let [txt, soa, class, none] = [16, 6, 1, 254];
    let mut message = id.to_be_bytes().to_vec();
    message.extend([OPCODE_UPDATE, 0, 0, 1, 0, 0, 0, 1, 0, 0]);
    put_name(&mut message, zone)?;
    message.extend([0, soa, 0, class]);
    put_name(&mut message, &entry.name)?;
    message.extend([0, txt, 0, if ttl.is_some() { class } else { none }]);
    message.extend(ttl.unwrap_or(0).to_be_bytes());
    let length = u8::try_from(entry.value.len()).ok()?;
    message.extend((u16::from(length) + 1).to_be_bytes());
    message.push(length);
    message.extend(entry.value.bytes());
    Some(message)
}

impl TsigKey {
    /// Appends the TSIG record.
    fn sign(&self, message: &mut Vec<u8>, id: u16, now: u64) {
        const TYPE_TSIG: u8 = 250;
        const CLASS_ANY: u8 = 255;
        const FUDGE: u16 = 300;
        let name = |name: &str| {
            let mut bytes = Vec::new();
            // The key name is user input. If it is invalid, the server rejects the update.
            let _ = put_name(&mut bytes, name);
            bytes
        };
        let (key_name, algorithm) = (name(&self.name), name(&self.algorithm));
        let time = [&now.to_be_bytes()[2..], &FUDGE.to_be_bytes()].concat();
        let class = [0, CLASS_ANY, 0, 0, 0, 0];
        let signed =
            [message.as_slice(), &key_name, &class, &algorithm, &time, &[0, 0, 0, 0]].concat();
        let tag = hmac::sign(&self.key, &signed);
        let tag = tag.as_ref();
        let size = (tag.len() as u16).to_be_bytes();
        let data =
            [&algorithm, time.as_slice(), &size, tag, &id.to_be_bytes(), &[0, 0, 0, 0]].concat();
        message.extend(key_name);
        message.extend([0, TYPE_TSIG]);
        message.extend(class);
        message.extend((data.len() as u16).to_be_bytes());
        message.extend(data);
        message[11] += 1;
    }
}

/// Response timeout, in seconds.
const TIMEOUT_SECS: u32 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tsig_key_file_is_parsed() {
        let text = "key \"acme\" {\n\talgorithm hmac-sha256;\n\tsecret \"c2VjcmV0\";\n};\n";
        for (word, expected) in
            [("key", "acme"), ("algorithm", "hmac-sha256"), ("secret", "c2VjcmV0")]
        {
            assert_eq!(key_file_value(text, word).as_deref(), Some(expected));
        }
        assert_eq!(key_file_value("", "key"), None);
    }
}
