//! Errors of the editor API, with the reason codes that docs/reference/editor-api.md lists.

use api_http::response::ApiResponse;
use config::SourceLocation;
use config_edit::EditError;
use http::StatusCode;
use replication::WriteError;
use serde_json::{Map, Value, json};

/// A failed request. Nothing was written, unless the status is 503.
#[derive(Debug)]
pub(crate) struct EditorError {
    pub(crate) status: StatusCode,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// Location and other extra response fields.
    extra_fields: Map<String, Value>,
}

impl EditorError {
    fn new(status: StatusCode, reason: &'static str, message: impl Into<String>) -> Self {
        Self { status, reason, message: message.into(), extra_fields: Map::new() }
    }

    /// The request body is invalid.
    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "request", message)
    }

    pub(crate) fn invalid_file(file: &str, problem: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "file", format!("{file:?} {problem}"))
            .with_field("file", file)
    }

    pub(crate) fn invalid_name(name: &str) -> Self {
        let message = format!(
            "invalid name {name:?}: it is empty or contains a control character, a backtick or @"
        );
        Self::new(StatusCode::BAD_REQUEST, "name", message)
    }

    /// The caller is not authenticated.
    pub(crate) fn unauthenticated(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "login", message)
    }

    /// The TOTP code is missing or invalid.
    pub(crate) fn invalid_totp_code() -> Self {
        let message = format!(
            "missing, invalid or already used two-factor authentication code. If new codes fail \
             too, compare your device's clock with the server's: {}",
            util::rfc3339::format(auth::unix_now().cast_signed())
        );
        Self::new(StatusCode::UNAUTHORIZED, "code", message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "role", message)
    }

    pub(crate) fn cross_site(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "other_site", message)
    }

    pub(crate) fn unsupported_media_type() -> Self {
        let message = "the content type must be application/json";
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content_type", message)
    }

    pub(crate) fn change_not_found(number: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "number", format!("change not found: {number}"))
    }

    pub(crate) fn undo_conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "changed_since", message)
    }

    /// An edit or an undo, and a later change, have changed the same values.
    pub(crate) fn merge_conflict(conflicts: Vec<Value>, since: &str) -> Self {
        let name = |conflict: &Value| {
            let keys = conflict["path"].as_array().into_iter().flatten().filter_map(Value::as_str);
            match Vec::from_iter(keys).join(".") {
                path if path.is_empty() => format!("the text of {}", conflict["file"]),
                path => {
                    let [mine, theirs] = ["mine", "theirs"].map(|side| brief(&conflict[side]));
                    format!("`{path}` (now {theirs}, and would become {mine})")
                }
            }
        };
        let mut names = Vec::from_iter(conflicts.iter().take(NAMED_CONFLICTS_MAX).map(name));
        if conflicts.len() > names.len() {
            names.push(format!("and {} more", conflicts.len() - names.len()));
        }
        let message = format!("changed elsewhere since {since}: {}", names.join(", "));
        Self::undo_conflict(message).with_field("conflicts", conflicts)
    }

    /// The file lacks a change of the cluster.
    pub(crate) fn out_of_sync(file: &str, cause: String) -> Self {
        let message = format!("{cause}; an owner must choose a version under Editor, Cluster");
        Self::new(StatusCode::CONFLICT, "out_of_sync", message).with_field("file", file)
    }

    /// The change has lost against a concurrent one on another node.
    pub(crate) fn conflict() -> Self {
        let message = "a concurrent change on another node has replaced this one; \
                       check the history, and make the change again";
        Self::new(StatusCode::CONFLICT, CONFLICT, message)
    }

    pub(crate) fn is_conflict(&self) -> bool {
        self.reason == CONFLICT
    }

    pub(crate) fn precondition_failed(files: Value) -> Self {
        let message = "a file has changed since it was read";
        Self::new(StatusCode::PRECONDITION_FAILED, "changed", message).with_field("files", files)
    }

    pub(crate) fn missing_if_match() -> Self {
        let message = "missing header If-Match: send the quoted hashes of the changed files, or *";
        Self::new(StatusCode::PRECONDITION_REQUIRED, "if_match", message)
    }

    pub(crate) fn validation_failed(findings: Value) -> Self {
        let message = "the change adds errors to the configuration";
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "findings", message)
            .with_field("findings", findings)
    }

    /// The change publishes the API through these routers, and the caller has not confirmed that.
    pub(crate) fn exposes_api(routers: Vec<String>) -> Self {
        let message = format!(
            "{} would publish the API without authentication: add access control, or confirm \
             with confirmOpenApi",
            routers.join(", ")
        );
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "open_api", message)
            .with_field("opensApi", routers)
    }

    /// An uploaded certificate or key is unusable.
    pub(crate) fn invalid_certificate(message: &str) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "certificate", message)
    }

    /// A setting does not work with its service.
    pub(crate) fn test_failed(message: String) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "test", message)
    }

    /// The file cannot be edited at this location.
    pub(crate) fn not_editable(
        reason: &'static str,
        file: &str,
        message: impl Into<String>,
    ) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, reason, message).with_field("file", file)
    }

    /// The edit as a whole exceeds a limit.
    pub(crate) fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "too_large", message)
    }

    pub(crate) fn too_many_logins() -> Self {
        let message = "too many failed login attempts: wait a minute";
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many", message)
    }

    pub(crate) fn too_many_codes(wait_seconds: u64) -> Self {
        let message = format!(
            "too many invalid codes: wait {wait_seconds} seconds, or ask an owner to reset the password"
        );
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many", message)
    }

    /// An internal failure, such as a full disk.
    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", message)
    }

    #[must_use]
    pub(crate) fn with_field(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.extra_fields.insert(key.to_owned(), value.into());
        self
    }

    /// Converts a rejected text edit, keeping its line and column.
    pub(crate) fn from_edit_error(error: EditError, file: &str) -> Self {
        let refused = Self::not_editable(error.kind.code(), file, error.message);
        match error.location {
            Some(SourceLocation { line, column, .. }) if line > 0 => {
                refused.with_field("line", line).with_field("column", column)
            }
            _ => refused,
        }
    }
}

impl From<WriteError> for EditorError {
    fn from(error: WriteError) -> Self {
        let message = error.to_string();
        match error {
            WriteError::NotDurable(_) => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, NOT_DURABLE, message)
            }
            WriteError::EngineUnavailable(_) => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "store_unavailable", message)
            }
            WriteError::TooLarge { .. } => Self::too_large(message),
            _ => Self::internal(message),
        }
    }
}

impl From<EditorError> for ApiResponse {
    fn from(refused: EditorError) -> Self {
        let EditorError { status, reason, message, extra_fields } = refused;
        let mut body = json!({"message": message, "reason": reason});
        if let Value::Object(body) = &mut body {
            body.extend(extra_fields);
        }
        Self { status, ..Self::json(&body) }
    }
}

/// Lets a change continue after a write that is in effect but not stored yet, and keeps the error.
#[derive(Default)]
pub(crate) struct Durability(Option<EditorError>);

impl Durability {
    /// Passes on all other errors.
    pub(crate) fn defer_not_durable(
        &mut self,
        result: Result<(), EditorError>,
    ) -> Result<(), EditorError> {
        match result {
            Err(error) if error.reason == NOT_DURABLE => {
                self.0.get_or_insert(error);
                Ok(())
            }
            result => result,
        }
    }

    pub(crate) fn into_result(self) -> Result<(), EditorError> {
        self.0.map_or(Ok(()), Err)
    }
}

/// Formats a value for a message.
fn brief(value: &Value) -> String {
    let text = if value.is_null() { "absent".to_owned() } else { value.to_string() };
    match text.char_indices().nth(VALUE_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

const NAMED_CONFLICTS_MAX: usize = 3;
const VALUE_CHARACTERS_MAX: usize = 120;
const CONFLICT: &str = "conflict";
const NOT_DURABLE: &str = "not_durable";
