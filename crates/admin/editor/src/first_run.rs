//! The first run: the setup link, and the ACME contact address that its page asks for.

use std::fs;
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::Path;

use config::static_config::{Api, Editor as Settings, StaticConfiguration};
use serde::Deserialize;
use serde_json::{Value, json};
use storage::acme_contact;

use crate::accounts::{self, NewSession, SetupRequest};
use crate::api_request::EditorRequest;
use crate::error::EditorError;
use crate::{Editor, editor_settings};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ContactRequest {
    email: String,
}

impl Editor {
    /// Publishes the setup link in the log and in `dataDir`, if no owner, user or token exists.
    /// Also creates the explain token.
    pub fn publish_setup_link(&self, configuration: &StaticConfiguration) {
        let Some((api, settings)) = editor_settings(configuration) else { return };
        if settings.require_login {
            self.ensure_explain_token();
        }
        let _ = fs::remove_file(&self.setup_link_file);
        let Some(key) = self.accounts.ensure_setup_key(api, settings) else { return };
        let (origin, base_path) =
            (dashboard_origin(configuration, api), api.base_path.trim_end_matches('/'));
        let link = format!("{origin}{base_path}/dashboard/#/editor?first={key}");
        if let Err(error) = write_private_file(&self.setup_link_file, &link) {
            tracing::debug!(%error, "failed to write the setup link to dataDir");
        }
        tracing::info!("create the admin account with this one-time link: {link}");
    }

    /// Creates the first owner, and stores the contact address.
    pub(crate) fn complete_setup(
        &self,
        request: &EditorRequest,
        api: &Api,
        settings: &Settings,
    ) -> Result<NewSession, EditorError> {
        let setup: SetupRequest = accounts::parse_body(request)?;
        // The link works once, so a mistyped address must not use it up.
        let email = setup.email.as_deref().map(|it| self.validate_acme_contact(it)).transpose()?;
        let session = self.accounts.create_first_owner(request, setup, api, settings)?;
        let _ = fs::remove_file(&self.setup_link_file);
        email.map(|email| self.store_acme_contact(&email)).transpose()?;
        Ok(session)
    }

    /// Returns `true` if a resolver takes its contact address from the dashboard. The nodes of a
    /// cluster share one account, so they take it from their configuration only.
    pub(crate) fn needs_acme_contact(&self) -> bool {
        let state = self.state.borrow();
        let resolvers = state.static_configuration.certificates_resolvers.values();
        self.cluster.is_none() && resolvers.flat_map(|it| &it.acme).any(|it| !it.has_contact())
    }

    /// Handles `GET acme-contact`. The address is `null` if no resolver would use one.
    pub(crate) fn acme_contact(&self) -> Result<Value, EditorError> {
        let email = self.runtime.block_on(acme_contact::read(&self.store)).map_err(|error| {
            EditorError::internal(format!("failed to read the email address: {error}"))
        })?;
        Ok(json!({"email": self.needs_acme_contact().then(|| email.unwrap_or_default())}))
    }

    /// Handles `POST acme-contact`.
    pub(crate) fn set_acme_contact(&self, request: &EditorRequest) -> Result<Value, EditorError> {
        let ContactRequest { email } = accounts::parse_body(request)?;
        self.store_acme_contact(&self.validate_acme_contact(&email)?)?;
        self.acme_contact()
    }

    fn validate_acme_contact(&self, email: &str) -> Result<String, EditorError> {
        if !self.needs_acme_contact() {
            return Err(EditorError::bad_request(
                "no resolver would use this address: set certificatesResolvers.<name>.acme.email",
            ));
        }
        let email = email.trim();
        match email.is_empty() || is_email(email) {
            true => Ok(email.to_owned()),
            false => {
                Err(EditorError::bad_request("enter one email address, such as ops@example.org"))
            }
        }
    }

    fn store_acme_contact(&self, email: &str) -> Result<(), EditorError> {
        self.runtime.block_on(acme_contact::write(&self.store, email)).map_err(|error| {
            EditorError::internal(format!("failed to store the email address: {error}"))
        })
    }
}

/// Returns the origin at which a browser on this machine reaches the dashboard.
fn dashboard_origin(configuration: &StaticConfiguration, api: &Api) -> String {
    let entry_point = configuration.entry_points.get("traefik").filter(|_| api.insecure);
    let Some(address) = entry_point.and_then(|it| it.listen_address().ok()) else {
        return "https://<your dashboard>".to_owned();
    };
    let host = match address.host.parse::<IpAddr>() {
        Ok(IpAddr::V6(ip)) if !ip.is_unspecified() => format!("[{ip}]"),
        Ok(IpAddr::V4(ip)) if !ip.is_unspecified() => ip.to_string(),
        _ => "127.0.0.1".to_owned(),
    };
    format!("http://{host}:{}", address.port)
}

pub(crate) fn write_private_file(path: &Path, line: &str) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        system::create_private_directory(directory)?;
    }
    writeln!(system::private_file_options().create_new(true).open(path)?, "{line}")
}

/// Accepts one address that needs no escaping in a `mailto:` URL (RFC 8555, 7.3).
fn is_email(text: &str) -> bool {
    let consists_of = |part: &str, others: &str| {
        !part.is_empty() && part.chars().all(|it| it.is_ascii_alphanumeric() || others.contains(it))
    };
    text.len() <= EMAIL_BYTES_MAX
        && text.split_once('@').is_some_and(|(user, domain)| {
            consists_of(user, ".+-_'~!$*")
                && domain.contains('.')
                && domain.split('.').all(|label| consists_of(label, "-"))
        })
}

/// RFC 5321, 4.5.3.1.3.
const EMAIL_BYTES_MAX: usize = 254;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contact_must_be_a_single_email_address() {
        for email in ["ops@example.org", "Ann.O'Neil+tls@xn--bcher-kva.example"] {
            assert!(is_email(email), "{email}");
        }
        for email in
            ["ops", "@a.org", "a@b", "a@b..org", "a@b.org,c@d.org", "a@b.org?cc=c", "a b@c.org"]
        {
            assert!(!is_email(email), "{email}");
        }
    }
}
