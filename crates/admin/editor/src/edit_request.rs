//! The request body of an edit, and the checks that need no file.

use std::collections::BTreeMap;

use config_edit::KeyPathSegment;
use serde::Deserialize;
use serde_json::Value;

use crate::accounts;
use crate::api_request::EditorRequest;
use crate::authorization::Principal;
use crate::certificate_upload::CertificateUpload;
use crate::error::EditorError;
use crate::merge::MergeSide;

/// Request body of `preview` and `apply`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct EditRequest {
    pub(crate) changes: Vec<RequestedChange>,
    #[serde(default)]
    pub(crate) confirm_open_api: Option<bool>,
    /// By file, the hash of the version that the changes were made for. They are merged with what
    /// has changed since.
    #[serde(default)]
    pub(crate) base: BTreeMap<String, String>,
    /// Decides the conflicts of that merge.
    #[serde(default)]
    pub(crate) resolve: Option<ConflictResolution>,
    /// Makes a preview run the health checks that servers would newly get.
    #[serde(default)]
    pub(crate) run_health_checks: bool,
    /// Descriptions of the uploaded certificates.
    #[serde(skip)]
    pub(crate) certificates: Vec<Value>,
}

/// The author's choice between conflicting values.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConflictResolution {
    pub(crate) keep: MergeSide,
    /// The versions whose conflicts the author has seen. The choice holds for no other.
    pub(crate) hashes: Vec<String>,
}

impl EditRequest {
    /// Parses the body, within the caller's limits.
    pub(crate) fn parse(request: &EditorRequest, caller: &Principal) -> Result<Self, EditorError> {
        let is_limited = caller.hosts.is_some();
        if is_limited && request.body.len() > SCOPED_BODY_BYTES_MAX {
            return Err(EditorError::too_large(format!(
                "the edit exceeds {SCOPED_BODY_BYTES_MAX} bytes"
            )));
        }
        let mut edit: Self = accounts::parse_body(request)?;
        if is_limited && edit.changes.len() > SCOPED_CHANGES_MAX {
            return Err(EditorError::too_large(format!("more than {SCOPED_CHANGES_MAX} changes")));
        }
        if edit.changes.len() > CHANGES_MAX {
            return Err(EditorError::bad_request(format!("more than {CHANGES_MAX} changes")));
        }
        edit.expand_uploads()?;
        Ok(edit)
    }

    /// Replaces each upload with the changes that store it.
    fn expand_uploads(&mut self) -> Result<(), EditorError> {
        for change in std::mem::take(&mut self.changes) {
            let upload = match change {
                RequestedChange { upload: None, .. } => {
                    self.changes.push(change);
                    continue;
                }
                RequestedChange {
                    upload: Some(upload),
                    file: None,
                    path: None,
                    value: None,
                    remove: false,
                    text: None,
                } => upload.validate(crate::unix_now())?,
                _ => {
                    return Err(EditorError::bad_request(
                        "upload cannot be combined with other fields",
                    ));
                }
            };
            for (option, pem) in [("certFile", &upload.chain), ("keyFile", &upload.key)] {
                let name = |name: &str| KeyPathSegment::Name(name.to_owned());
                let first = KeyPathSegment::Index(0);
                self.changes.push(RequestedChange {
                    file: Some(upload.file_name()),
                    path: Some(vec![name("tls"), name("certificates"), first, name(option)]),
                    value: Some(pem.as_str().into()),
                    ..RequestedChange::default()
                });
            }
            self.certificates.push(upload.to_json());
        }
        Ok(())
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RequestedChange {
    pub(crate) file: Option<String>,
    pub(crate) path: Option<Vec<KeyPathSegment>>,
    #[serde(default, deserialize_with = "deserialize_some")]
    pub(crate) value: Option<Value>,
    #[serde(default)]
    remove: bool,
    pub(crate) text: Option<String>,
    upload: Option<CertificateUpload>,
}

/// Treats `null` as a value.
fn deserialize_some<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

impl RequestedChange {
    /// Checks that the change either targets a path or replaces a whole file.
    pub(crate) fn validate(&self) -> Result<(), EditorError> {
        let whats = [self.value.is_some(), self.remove, self.text.is_some()];
        if whats.iter().filter(|is_given| **is_given).count() != 1 {
            return Err(EditorError::bad_request(
                "a change requires exactly one of value, remove and text",
            ));
        }
        match (&self.path, &self.text, &self.file) {
            (None, Some(_), Some(_)) => Ok(()),
            (Some(path), None, _) if !path.is_empty() => validate_keys(path, self.value.as_ref()),
            (_, Some(_), _) => {
                Err(EditorError::bad_request("text requires file and cannot be combined with path"))
            }
            _ => Err(EditorError::bad_request("a change requires either path, or file and text")),
        }
    }
}

/// Rejects control characters in keys, which may become object names.
fn validate_keys(path: &[KeyPathSegment], value: Option<&Value>) -> Result<(), EditorError> {
    for key in path {
        if let KeyPathSegment::Name(name) = key
            && name.chars().any(char::is_control)
        {
            return Err(EditorError::invalid_name(name));
        }
    }
    fn find_invalid_key(value: &Value) -> Option<&str> {
        match value {
            Value::Object(entries) => entries.iter().find_map(|(key, value)| {
                let is_wrong = key.chars().any(char::is_control);
                if is_wrong { Some(key.as_str()) } else { find_invalid_key(value) }
            }),
            Value::Array(items) => items.iter().find_map(find_invalid_key),
            _ => None,
        }
    }
    match value.and_then(find_invalid_key) {
        Some(name) => Err(EditorError::invalid_name(name)),
        None => Ok(()),
    }
}

/// More than any dashboard page sends in one request.
const CHANGES_MAX: usize = 1000;
/// Body size and number of changes for an editor limited by `hosts`.
const SCOPED_BODY_BYTES_MAX: usize = 256 << 10;
const SCOPED_CHANGES_MAX: usize = 100;
