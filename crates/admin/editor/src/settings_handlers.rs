//! The calls of the Settings page: its sections, and the backup download. Only owners reach them.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use api_http::authorization::verify_token;
use api_http::response::ApiResponse;
use config::dynamic::Waf;
use config::static_config::{Api, StaticConfiguration};
use http::header::CONTENT_DISPOSITION;
use http::{HeaderName, HeaderValue, StatusCode};
use replication::WriteError;
use serde::Deserialize;
use serde_json::{Value, json};
use settings::{EntryChange, Section, SettingsError, SettingsStore};
use util::CompactSort;

use crate::Editor;
use crate::accounts::parse_body;
use crate::api_request::EditorRequest;
use crate::authorization::{AuthMethod, Principal};
use crate::error::EditorError;

/// The parts of the process behind the Settings page.
pub struct SettingsServices {
    pub store: SettingsStore,
    pub sections: Vec<Arc<dyn Section>>,
    pub write_backup: Box<BackupWriter>,
}

/// Writes a backup of this node, and returns warnings about the files that it lacks.
pub type BackupWriter =
    dyn Fn(&StaticConfiguration, &mut dyn Write) -> Result<Vec<String>, String> + Send + Sync;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupRequest {
    /// The caller's password, or the API token if the caller used that.
    password: String,
}

impl Editor {
    /// Handles `settings/{section}` and the paths below it.
    pub(crate) fn handle_settings(
        &self,
        request: &EditorRequest,
        owner: &Principal,
        id: &str,
        rest: &[&str],
    ) -> Result<ApiResponse, EditorError> {
        let SettingsServices { store, sections, .. } = &self.settings_services;
        let Some(section) = sections.iter().find(|it| it.id() == id).map(Arc::as_ref) else {
            return Ok(ApiResponse::not_found());
        };
        match (request.method.as_str(), rest) {
            ("GET", []) => {}
            ("POST", []) => self.change_entry(section, parse_body(request)?, owner)?,
            ("POST", [name, "test"]) => {
                let Some(entry) = store.list(id).into_iter().find(|it| it.name == *name) else {
                    return Ok(ApiResponse::not_found());
                };
                let result = section.test(&entry).map_err(|it| entry.redact(section.kinds(), &it));
                result.map_err(EditorError::test_failed)?;
                return Ok(ApiResponse::json(&json!({})));
            }
            (_, [] | [_, "test"]) => return Ok(ApiResponse::empty(StatusCode::METHOD_NOT_ALLOWED)),
            _ => return Ok(ApiResponse::not_found()),
        }
        Ok(ApiResponse::json(&store.to_public_json(section)))
    }

    fn change_entry(
        &self,
        section: &dyn Section,
        change: EntryChange,
        owner: &Principal,
    ) -> Result<(), EditorError> {
        // A standalone node would accept the change, and keep it in memory only.
        if self.cluster.is_none() && !system::can_create_files_in(&self.data_dir.join("journal")) {
            return Err(EditorError::internal("failed to store the setting: dataDir is read-only"));
        }
        let (name, action) = (change.name.clone(), if change.remove { "removed" } else { "saved" });
        let write = self.settings_services.store.apply(section, change);
        self.runtime.block_on(write).map_err(|error| match error {
            SettingsError::Invalid(message) => EditorError::bad_request(message),
            SettingsError::Write(WriteError::Declined(_)) => EditorError::conflict(),
            SettingsError::Write(error) => error.into(),
        })?;
        tracing::info!(user = owner.name, section = section.id(), entry = name, "setting {action}");
        section.wait_until_applied();
        Ok(())
    }

    /// Handles `POST backup`. The response starts only once the backup is complete.
    pub(crate) fn download_backup(
        &self,
        request: &EditorRequest,
        owner: &Principal,
        api: &Api,
    ) -> Result<ApiResponse, EditorError> {
        let BackupRequest { password } = parse_body(request)?;
        match owner.auth_method {
            AuthMethod::Token if verify_token(api, password.as_bytes()) => {}
            AuthMethod::Token => return Err(EditorError::unauthenticated("invalid token")),
            _ => self.accounts.confirm_password(request, owner, &password)?,
        }
        let configuration = Arc::clone(&self.state.borrow().static_configuration);
        let mut archive = BoundedBuffer(Vec::new());
        let warnings = (self.settings_services.write_backup)(&configuration, &mut archive)
            .map_err(|it| EditorError::internal(format!("failed to create the backup: {it}")))?;
        tracing::info!(user = owner.name, client = %request.client_ip, "backup downloaded");
        let mut response = ApiResponse::from_body(archive.0, "application/gzip");
        for warning in warnings.iter().take(WARNINGS_MAX) {
            if let Ok(value) = HeaderValue::try_from(clients::form_encode(warning)) {
                response.headers.append(WARNING_HEADER, value);
            }
        }
        Ok(response.with_header(CONTENT_DISPOSITION, "attachment; filename=ferrovia-backup.tar.gz"))
    }

    /// Adds the choices of the forms to the response of `me`.
    pub(crate) fn add_form_choices(&self, me: &mut Value) {
        let configuration = Arc::clone(&self.state.borrow().static_configuration);
        let mut resolvers = Vec::from_iter(&configuration.certificates_resolvers);
        // The first is the default for new sites.
        resolvers.compact_sort_by_key(|(_, resolver)| {
            (resolver.local.is_some(), resolver.is_from_dashboard())
        });
        me["resolvers"] = resolvers.iter().map(|it| it.0.as_str()).collect();
        resolvers.retain(|(_, it)| it.acme.as_ref().is_some_and(|it| it.dns_challenge.is_some()));
        me["dnsResolvers"] = resolvers.iter().map(|it| it.0.as_str()).collect();
        me["caResolvers"] = configuration.configured_acme_resolvers().map(|it| it.0).collect();
        if configuration.local_resolvers().next().is_some() {
            me["localResolvers"] = configuration.local_resolvers().map(|(name, _)| name).collect();
        }
        let rules = exchange::resolve_rules_directory(Path::new(Waf::default().rules.as_str()));
        me["hasWafRules"] = rules.join("rules").is_dir().into();
    }
}

struct BoundedBuffer(Vec<u8>);

impl Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.len() + bytes.len() <= BACKUP_BYTES_MAX {
            true => self.0.write(bytes),
            false => Err(io::Error::other("it exceeds 128 MiB; run `ferrovia backup` instead")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

const BACKUP_BYTES_MAX: usize = 128 << 20;
const WARNING_HEADER: HeaderName = HeaderName::from_static("x-backup-warning");
const WARNINGS_MAX: usize = 10;
