//! The configuration editor behind `/api/edit` (docs/editor.md). The files remain the source of
//! truth. Start at the calls in this file, which run on threads that may block.
//!
//! - Reading and applying: `file_handlers.rs`, `active_files.rs`
//! - Merging with later changes: `edit_base.rs`, `merge/`, `file_versions.rs`
//! - Previewing: `preview.rs`, `related_objects.rs`, `redaction_cache.rs`, `new_upstreams.rs`
//! - The pipeline: `commit.rs`. New contents (`drafts.rs`) must pass the `hosts` restriction
//!   (`host_scope.rs`) and `cost_limits.rs` before `validate.rs` builds
//!   them to find errors and affected requests
//! - On all control nodes: `cluster/publish.rs` commits a revision, `cluster/checkout.rs` writes it
//!   to each node's files, `cluster/progress.rs` waits for the other nodes
//! - Changes by hand in a cluster: `cluster/agreement.rs`, `cluster/restored_files.rs`
//! - Merging users: `accounts/user_records.rs`, `accounts/account.rs`; first run: `first_run.rs`
//! - Managing users: `accounts/user_management.rs`, `accounts/audit_log.rs`
//! - The Settings page and the backup download: `settings_handlers.rs`
//! - Undoing: `undo.rs`; `ferrovia history`: `history_command.rs`
//! - The site form: `site_form.rs`, `upstream_certificate.rs`

mod accounts;
mod active_files;
mod api_access;
mod api_request;
mod authentication;
mod authorization;
mod certificate_upload;
mod cluster;
mod commit;
mod config_dir;
mod cost_limits;
mod drafts;
mod edit_base;
mod edit_request;
mod edit_response;
mod error;
mod explain_token;
mod external_changes;
mod file_content;
mod file_handlers;
mod file_versions;
mod first_run;
mod history;
mod history_command;
mod host_scope;
mod merge;
mod new_upstreams;
mod object_graph;
mod preview;
mod records;
mod redaction_cache;
mod related_objects;
mod settings_handlers;
mod site_form;
mod undo;
mod upstream_certificate;
mod validate;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use api_http::request_body::read;
use api_http::response::ApiResponse;
use api_http::response_offload::ResponseOffloader;
use auth::unix_now;
use config::static_config::{Api, Editor as Settings, StaticConfiguration};
use control::ControlPlaneState;
use exchange::{Exchange, Response};
use http::header::{CACHE_CONTROL, SET_COOKIE};
use http::{HeaderValue, Method, StatusCode};
use serde_json::{Value, json};
use storage::store;
use tokio::runtime::Handle;
use tokio::sync::watch;

pub use self::accounts::PasswordReset;
use self::accounts::{AccountStore, NewSession};
pub use self::api_request::CSRF_HEADER;
use self::api_request::EditorRequest;
pub use self::authorization::{Principal, Role};
use self::cluster::{ClusterState, DiscardedContents};
pub use self::cluster::{ControlNodes, PeerError};
use self::error::EditorError;
pub use self::explain_token::read_explain_token;
use self::file_versions::OpenedVersions;
use self::history::{EditHistory, HistoryEntry};
pub use self::history_command::HistoryCommand;
use self::redaction_cache::RedactionCache;
pub use self::settings_handlers::{BackupWriter, SettingsServices};
pub use self::validate::{
    BrokenRedirect, CallerRoute, ConfigValidator, RedirectFailure, ValidationReport,
};

/// Edits configuration files on behalf of users. Lives as long as the process.
pub struct Editor {
    state: watch::Receiver<Arc<ControlPlaneState>>,
    validator: Arc<dyn ConfigValidator>,
    store: store::DirectoryStore,
    data_dir: PathBuf,
    /// Holds the setup link while it is valid, for the package's installation script.
    setup_link_file: PathBuf,
    runtime: Handle,
    accounts: AccountStore,
    history: EditHistory,
    redactions: RedactionCache,
    opened_versions: OpenedVersions,
    /// `None` unless this is a control node of a cluster.
    cluster: Option<ClusterState>,
    /// Serializes changes, including the recording of external edits.
    change_lock: Mutex<()>,
    /// Pool for reads, so that they do not wait for writes.
    read_pool: ResponseOffloader,
    write_pool: ResponseOffloader,
    /// Pool for edits, so that logins do not wait for previews.
    edit_pool: ResponseOffloader,
    /// Pool for backups and for tests of settings, which may take many seconds.
    settings_pool: ResponseOffloader,
    settings_services: SettingsServices,
}

/// The author of a change and the route by which they reach the API.
struct Author<'a> {
    name: Option<&'a str>,
    /// The hosts that the author is limited to.
    hosts: Option<&'a [String]>,
    client_ip: Option<String>,
    route: &'a CallerRoute,
    reverted_entry: Option<&'a HistoryEntry>,
    /// Set if an owner chooses a version for all nodes.
    discarded_contents: Option<&'a DiscardedContents>,
    /// Whether the change may publish the API without authentication.
    allows_api_exposure: bool,
}

impl Editor {
    /// Creates an editor that stores its history and users in `data_dir`, or shares them with
    /// other control `nodes`.
    pub fn new(
        state: watch::Receiver<Arc<ControlPlaneState>>,
        validator: Arc<dyn ConfigValidator>,
        data_dir: PathBuf,
        nodes: Option<Arc<dyn ControlNodes>>,
        settings_services: SettingsServices,
        runtime: Handle,
    ) -> Self {
        let setup_link_file = data_dir.join("setup-link");
        let store = store::DirectoryStore::new(&data_dir);
        let shared = nodes.as_ref().map(|nodes| nodes.store().clone());
        let cluster = nodes.map(ClusterState::new);
        let repository = cluster.as_ref().map(|it| Arc::clone(&it.repository));
        Self {
            accounts: AccountStore::new(store.clone(), shared.clone(), runtime.clone()),
            history: EditHistory::new(store.clone(), shared.zip(repository), runtime.clone()),
            cluster,
            redactions: RedactionCache::default(),
            opened_versions: OpenedVersions::default(),
            change_lock: Mutex::default(),
            read_pool: ResponseOffloader::new(runtime.clone()),
            write_pool: ResponseOffloader::new(runtime.clone()),
            edit_pool: ResponseOffloader::new(runtime.clone()),
            settings_pool: ResponseOffloader::new(runtime.clone()),
            settings_services,
            state,
            validator,
            store,
            data_dir,
            setup_link_file,
            runtime,
        }
    }

    /// Handles a request. `path` is relative to `/api/edit/`. The API passes on only the calls in
    /// `crates/admin/api/src/endpoints.yml`.
    pub async fn respond(self: &Arc<Self>, exchange: &mut Exchange, path: &str) -> Response {
        let mut request = EditorRequest::new(exchange, path);
        let is_change = request.method == Method::POST;
        if is_change {
            if let Err(rejection) = request.check_csrf() {
                return ApiResponse::from(rejection).into();
            }
            let has_text = matches!(path, "preview" | "apply");
            if has_text {
                // Authorize the caller before buffering a large body.
                match self.authorize_edit(request).await {
                    Ok(known) => request = known,
                    Err(rejection) => return rejection.into(),
                }
            }
            let bytes_max = if has_text { EDIT_BODY_BYTES_MAX } else { BODY_BYTES_MAX };
            match read(&mut exchange.request, bytes_max).await {
                Ok(body) => request.body = body,
                Err(rejection) => return rejection.into(),
            }
        }
        let editor = Arc::clone(self);
        let is_edit = matches!(path, "preview" | "apply" | "sync")
            || path.starts_with("history/") && !path.ends_with("/keep");
        let pool = match (is_change, is_edit) {
            (false, _) => &self.read_pool,
            _ if matches!(path, "backup" | "upstream-certificate")
                || path.starts_with("settings/") =>
            {
                &self.settings_pool
            }
            (true, false) => &self.write_pool,
            (true, true) => &self.edit_pool,
        };
        let answer = pool.run(move || editor.handle_request(&request)).await;
        answer.with_header(CACHE_CONTROL, "no-store").into()
    }

    /// Passes the request through if the caller may edit files.
    async fn authorize_edit(
        self: &Arc<Self>,
        request: EditorRequest,
    ) -> Result<EditorRequest, ApiResponse> {
        let editor = Arc::clone(self);
        let greeting = tasks::spawn_blocking_on(&self.runtime, move || {
            editor.run_if_enabled(&request, |api, settings| {
                let principal = Principal::authenticate(&request, api, settings, &editor.accounts)?;
                principal.require_role(Role::Editor)
            })?;
            Ok(request)
        });
        greeting.await.unwrap_or_else(|_| Err(ApiResponse::empty(StatusCode::SERVICE_UNAVAILABLE)))
    }

    fn handle_request(self: &Arc<Self>, request: &EditorRequest) -> ApiResponse {
        let response = self.run_if_enabled(request, |api, settings| {
            let caller = || Principal::authenticate(request, api, settings, &self.accounts).ok();
            self.dispatch(request, api, settings).map_err(|it| host_scope::name_hosts(it, caller))
        });
        response.unwrap_or_else(|rejection| rejection)
    }

    /// Runs a handler if the editor is enabled and available to this client.
    fn run_if_enabled<T>(
        &self,
        request: &EditorRequest,
        handler: impl FnOnce(&Api, &Settings) -> Result<T, EditorError>,
    ) -> Result<T, ApiResponse> {
        let configuration = Arc::clone(&self.state.borrow().static_configuration);
        let (api, settings) = editor_settings(&configuration).ok_or_else(ApiResponse::not_found)?;
        if api.insecure && !settings.require_login && !request.is_local {
            let message = "with api.insecure, the editor only accepts requests from this machine";
            return Err(EditorError::forbidden(message).into());
        }
        handler(api, settings).map_err(Into::into)
    }

    fn dispatch(
        self: &Arc<Self>,
        request: &EditorRequest,
        api: &Api,
        settings: &Settings,
    ) -> Result<ApiResponse, EditorError> {
        let segments: Vec<&str> = request.path.split('/').collect();
        let principal = || Principal::authenticate(request, api, settings, &self.accounts);
        let principal_with_role = |role: Role| {
            principal().and_then(|principal| principal.require_role(role).map(|()| principal))
        };
        let answer = match (request.method.as_str(), &segments[..]) {
            ("GET", ["me"]) => {
                let mut me = principal_to_json(&principal()?);
                self.add_form_choices(&mut me);
                me["file"] = settings.file.clone().into();
                self.cluster.iter().for_each(|cluster| me["node"] = cluster.node_name().into());
                me
            }
            ("GET", ["schema"]) => {
                principal()?;
                return Ok(ApiResponse::from_body(SCHEMA.as_bytes(), "application/json"));
            }
            ("GET", ["site-form"]) => {
                principal()?;
                let state = Arc::clone(&self.state.borrow());
                site_form::describe(&state, request)
            }
            ("POST", ["upstream-certificate"]) => {
                let principal = principal_with_role(Role::Editor)?;
                self.runtime.block_on(upstream_certificate::inspect(request, &principal))?
            }
            ("GET", ["files"]) => self.get_files(request, &principal()?, settings)?,
            ("GET", ["history"]) => {
                let may_edit = principal()?.role > Role::Viewer;
                let entries = self.history.list_with_diffs(&settings.folder)?;
                entries.iter().map(|entry| entry.to_json(may_edit)).collect()
            }
            ("GET", ["users"]) => {
                principal_with_role(Role::Owner)?;
                self.accounts.list_users()?
            }
            ("GET", ["user-changes"]) => {
                principal_with_role(Role::Owner).and_then(|_| self.accounts.list_changes())?
            }
            ("POST", ["users"]) => {
                self.accounts.update_user(request, &principal_with_role(Role::Owner)?)?
            }
            ("GET", ["first"]) => {
                let is_open = self.accounts.ensure_setup_key(api, settings).is_some();
                json!({"needsEmail": is_open && self.needs_acme_contact()})
            }
            ("GET", ["acme-contact"]) => {
                principal_with_role(Role::Owner).and_then(|_| self.acme_contact())?
            }
            ("POST", ["acme-contact"]) => {
                principal_with_role(Role::Owner).and_then(|_| self.set_acme_contact(request))?
            }
            (_, ["settings", id, rest @ ..]) => {
                return self.handle_settings(request, &principal_with_role(Role::Owner)?, id, rest);
            }
            ("POST", ["backup"]) => {
                return self.download_backup(request, &principal_with_role(Role::Owner)?, api);
            }
            ("GET", ["factor"]) => self.accounts.totp_status(&principal()?)?,
            ("POST", ["first"]) => {
                return Ok(login_response(self.complete_setup(request, api, settings)?));
            }
            ("POST", ["login"]) => return Ok(login_response(self.accounts.log_in(request)?)),
            ("POST", ["logout"]) => {
                let (stored, cookies) = self.accounts.log_out(request);
                let answer = stored.map_or_else(Into::into, |()| ApiResponse::json(&json!({})));
                return Ok(with_cookies(answer, cookies));
            }
            ("POST", ["password"]) => {
                return Ok(login_response(self.accounts.set_password(request, &principal()?)?));
            }
            ("POST", ["factor"]) => self.accounts.set_totp(request, &principal()?)?,
            ("POST", ["hash"]) => {
                principal_with_role(Role::Editor)?;
                accounts::build_htpasswd_entry(request)?
            }
            ("POST", ["preview"]) => {
                self.preview(request, &principal_with_role(Role::Editor)?, settings)?
            }
            ("POST", ["apply"]) => {
                self.apply(request, &principal_with_role(Role::Editor)?, settings)?
            }
            ("POST", ["history", number, "undo"]) => {
                self.undo_change(number, request, &principal_with_role(Role::Editor)?, settings)?
            }
            ("POST", ["history", number, "preview"]) => {
                self.preview_undo(number, request, &principal_with_role(Role::Editor)?, settings)?
            }
            ("POST", ["history", number, "keep"]) => {
                self.confirm_change(number, &principal_with_role(Role::Editor)?)?
            }
            ("GET", ["sync"]) => {
                principal_with_role(Role::Owner).map(|_| self.list_differences(settings))?
            }
            ("POST", ["sync"]) => {
                self.resolve_differences(request, &principal_with_role(Role::Owner)?, settings)?
            }
            _ => return Ok(ApiResponse::not_found()),
        };
        Ok(ApiResponse::json(&answer))
    }

    fn confirm_change(&self, number: &str, principal: &Principal) -> Result<Value, EditorError> {
        let _guard = self.lock_changes();
        let entry = self.history.find(number)?;
        if principal.role < Role::Owner && entry.who.as_ref() != Some(&principal.name) {
            return Err(EditorError::forbidden(
                "only the author of a change or an owner can confirm it",
            ));
        }
        self.history.mark_resolved(&entry)?;
        Ok(self.history.find(&entry.lookup_id())?.to_json(true))
    }

    fn current_state(&self) -> Arc<ControlPlaneState> {
        Arc::clone(&self.state.borrow())
    }

    /// Excludes other changes, and `ferrovia backup`.
    fn lock_changes(&self) -> (Option<std::fs::File>, std::sync::MutexGuard<'_, ()>) {
        let guard = self.change_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let is_enabled = editor_settings(&self.state.borrow().static_configuration).is_some();
        let lock = || storage::snapshot_lock::lock_for_change(&self.data_dir.join("editor"));
        (is_enabled.then(lock).flatten(), guard)
    }
}

impl<'a> Author<'a> {
    fn new(
        principal: &'a Principal,
        request: &'a EditorRequest,
        reverted_entry: Option<&'a HistoryEntry>,
    ) -> Self {
        Self {
            name: Some(&principal.name),
            hosts: principal.hosts.as_deref(),
            client_ip: Some(request.client_ip.to_string()),
            route: &request.route,
            reverted_entry,
            discarded_contents: None,
            allows_api_exposure: false,
        }
    }
}

/// Returns the editor's settings, if it is enabled.
fn editor_settings(configuration: &StaticConfiguration) -> Option<(&Api, &Settings)> {
    let api = configuration.api.as_ref()?;
    Some((api, api.editor.as_ref()?))
}

fn principal_to_json(Principal { name, role, hosts, auth_method }: &Principal) -> Value {
    json!({"name": name, "role": role, "hosts": hosts, "by": auth_method})
}

fn login_response((principal, cookies): NewSession) -> ApiResponse {
    with_cookies(ApiResponse::json(&principal_to_json(&principal)), cookies)
}

fn with_cookies(mut response: ApiResponse, cookies: Vec<HeaderValue>) -> ApiResponse {
    cookies.into_iter().for_each(|cookie| response.headers.append(SET_COOKIE, cookie));
    response
}

/// Schema of all dynamic configuration options, matching docs/reference.md. Generated by
/// `cargo xtask reference`.
const SCHEMA: &str = include_str!("schema.json");
/// Store key of an unfinished multi-file replacement, which the next startup completes.
const PENDING_COMMIT_KEY: &str = "editor/pending";
/// Body limit for edits: a whole file with every character escaped.
const EDIT_BODY_BYTES_MAX: u64 = 24 << 20;
/// Body limit for all other calls, which carry only names and passwords.
const BODY_BYTES_MAX: u64 = 64 << 10;

/// Formats a Unix time as RFC 3339.
pub(crate) fn format_rfc3339(seconds: u64) -> String {
    util::rfc3339::format(i64::try_from(seconds).unwrap_or_default())
}
