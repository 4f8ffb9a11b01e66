//! Joker.com: whole zones for resellers (DMAPI), and single TXT records with dynamic DNS
//! credentials (SVC).

use http::Method;
use tokio::sync::Mutex;

use super::api_client::{ApiClient, ProviderEnv};
use super::{DnsProvider, ZoneRecord, service};
use crate::acme_client::AcmeError;

/// The DMAPI mode, which replaces whole zone files.
struct JokerDmapi {
    api: ApiClient,
    credentials: Vec<(&'static str, String)>,
    /// Serializes changes.
    lock: Mutex<()>,
}

/// The SVC mode, with one TXT value per name.
struct JokerSvc {
    api: ApiClient,
    user: String,
    password: String,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    if variables.optional(&["JOKER_API_MODE"]).as_deref() == Some("SVC") {
        return Ok(Box::new(JokerSvc {
            api: variables.api_client("https://svc.joker.com/nic/replace", &[])?,
            user: variables.required(&["JOKER_USERNAME"])?,
            password: variables.required(&["JOKER_PASSWORD"])?,
        }));
    }
    let credentials = match variables.optional(&["JOKER_API_KEY"]) {
        Some(key) => vec![("api-key", key)],
        None => vec![
            ("username", variables.required(&["JOKER_USERNAME"])?),
            ("password", variables.required(&["JOKER_PASSWORD"])?),
        ],
    };
    let api = variables.api_client("https://dmapi.joker.com/request", &[])?;
    Ok(Box::new(JokerDmapi { api, credentials, lock: Mutex::default() }))
}

impl JokerDmapi {
    /// Sends a request and returns the head and body of the response.
    async fn call_api(
        &self,
        command: &str,
        fields: &[(&str, &str)],
    ) -> Result<(String, String), AcmeError> {
        let response = self.api.send_form(Method::POST, &format!("/{command}"), fields).await?;
        let answer = String::from_utf8_lossy(&response.body).replace('\r', "");
        let (head, body) = answer.split_once("\n\n").unwrap_or((&answer, ""));
        match header_value(head, "Status-Code") {
            Some("0") => Ok((head.to_owned(), body.to_owned())),
            _ => {
                let why = header_value(head, "Status-Text").unwrap_or("no reason given");
                Err(AcmeError::rejected(format!("Joker.com: {command}: {why}")))
            }
        }
    }

    async fn change_record(&self, entry: &ZoneRecord, is_added: bool) -> Result<(), AcmeError> {
        let _turn = self.lock.lock().await;
        let credentials: Vec<(&str, &str)> =
            self.credentials.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let (head, _) = self.call_api("login", &credentials).await?;
        let session = header_value(&head, "Auth-Sid").unwrap_or_default();
        let own = [("auth-sid", session), ("domain", entry.zone.as_str())];
        let changed = async {
            let (_, zone) = self.call_api("dns-zone-get", &own).await?;
            let zone = edit_zone(&zone, entry, is_added);
            self.call_api("dns-zone-put", &[own[0], own[1], ("zone", &zone)]).await
        };
        let changed = changed.await;
        // The session expires after an hour anyway.
        let _ = self.call_api("logout", &own[..1]).await;
        changed.map(|_| ())
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        self.change_record(entry, true).await.map(|()| String::new())
    }

    async fn remove_record(&self, entry: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        self.change_record(entry, false).await
    }
}

service!(JokerDmapi; fn is_idempotent(&self) -> bool { true });

impl JokerSvc {
    async fn set_txt(&self, entry: &ZoneRecord, text: &str) -> Result<(), AcmeError> {
        let fields = [
            ("username", self.user.as_str()),
            ("password", &self.password),
            ("zone", &entry.zone),
            ("label", entry.relative_name_or_apex()),
            ("type", "TXT"),
            ("value", text),
        ];
        let response = self.api.send_form(Method::POST, "/", &fields).await?;
        let answer = String::from_utf8_lossy(&response.body);
        match answer.starts_with("OK") {
            true => Ok(()),
            false => {
                Err(AcmeError::rejected(format!("Joker.com responded with {}", answer.trim())))
            }
        }
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        self.set_txt(entry, &entry.value).await.map(|()| String::new())
    }

    async fn remove_record(&self, entry: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        self.set_txt(entry, "").await
    }
}

service!(JokerSvc;
    fn is_sequential(&self) -> bool { true }
    fn is_idempotent(&self) -> bool { true }
);

fn header_value<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
}

/// Returns the zone with the TXT record added or removed. Each line has a name, type, priority,
/// content and TTL.
fn edit_zone(zone: &str, entry: &ZoneRecord, is_added: bool) -> String {
    let (name, text) = (entry.relative_name_or_apex(), entry.quoted_value());
    let is_own = |line: &String| {
        let mut words = line.split_whitespace();
        words.next() == Some(name) && words.next() == Some("TXT") && line.contains(&text)
    };
    let mut lines: Vec<String> = zone.lines().map(trim_txt_space).collect();
    lines.retain(|line| !is_own(line));
    if is_added {
        lines.push(format!("{name} TXT 0 {text} {}", entry.ttl));
    }
    lines.join("\n").trim().to_owned()
}

/// Removes the trailing space that Joker.com adds to one-word TXT values, which would become part
/// of the value.
fn trim_txt_space(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    match &words[..] {
        [name, "TXT", priority, text, "\"", rest @ ..] if text.starts_with('"') => {
            [&[*name, "TXT", priority, &format!("{text}\"")], rest].concat().join(" ")
        }
        _ => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_edit_preserves_other_records() {
        let entry = ZoneRecord {
            zone: "example.org".to_owned(),
            name: "_acme-challenge.example.org".to_owned(),
            value: "own".to_owned(),
            ttl: 120,
            ..ZoneRecord::default()
        };
        let others = "@ MX 10 mail.example.org 300\n@ TXT 0 \"v=spf1 -all\" 300\n_acme-challenge TXT 0 \"other\" 300";
        let read = others.replace("\"other\"", "\"other \"");
        let added = edit_zone(&read, &entry, true);
        assert_eq!(added, format!("{others}\n_acme-challenge TXT 0 \"own\" 120"));
        assert_eq!(edit_zone(&added, &entry, true), added);
        assert_eq!(edit_zone(&added, &entry, false), others);
    }
}
