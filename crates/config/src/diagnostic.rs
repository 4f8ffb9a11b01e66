//! Configuration diagnostics: a message, a location and a hint, rendered the same way everywhere.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;

use crate::confusables;
use crate::decode_dynamic::ConfigObjectKind;
use crate::diagnostic_codes::CODES;
use crate::diagnostic_object::DiagnosticObject;
use crate::redact::without_credentials;

/// A location in the user's configuration. Lines and columns are 1-based.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub struct SourceLocation {
    /// The file name as the user gave it, or `flag --x.y`, or `environment TRAEFIK_X_Y`.
    pub file: Arc<str>,
    pub line: u32,
    pub column: u32,
}

impl SourceLocation {
    /// Creates a location in a file.
    pub fn new(file: impl Into<Arc<str>>, line: u32, column: u32) -> Self {
        Self { file: file.into(), line, column }
    }

    /// Creates a location without a line, for a flag or an environment variable.
    pub fn outside_files(what: impl Into<Arc<str>>) -> Self {
        Self { file: what.into(), line: 0, column: 0 }
    }
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line == 0 {
            return f.write_str(&self.file);
        }
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The configuration works, but the user should know about a difference.
    Warning,
    /// The object is skipped, or its last known good version stays active.
    Error,
}

/// One finding about the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Diagnostic {
    pub severity: Severity,
    /// Stable kebab-case code, such as `unknown-key`.
    pub code: &'static str,
    /// The affected object, such as `router "web@file"`.
    #[serde(flatten)]
    pub object: Option<DiagnosticObject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<SourceLocation>,
    /// The problem, in lowercase and without a full stop.
    pub message: String,
    /// The suggested fix, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl Diagnostic {
    /// Creates an error without object or location.
    pub fn error(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(Severity::Error, code, message.into())
    }

    /// Creates a warning without object or location.
    pub fn warning(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(Severity::Warning, code, message.into())
    }

    fn new(severity: Severity, code: &'static str, message: String) -> Self {
        debug_assert!(CODES.contains(&code), "{code} must be listed in CODES and documented");
        // Messages quote values and appear in the log and the API, so redact credentials.
        let message = confusables::explained(without_credentials(&message).unwrap_or(message));
        Self { severity, code, object: None, place: None, message, hint: None }
    }

    /// Sets the affected object: its kind and name, or a label if it has no name.
    #[must_use]
    pub fn about(mut self, object: impl Into<DiagnosticObject>) -> Self {
        self.object = Some(object.into());
        self
    }

    /// Sets the location.
    #[must_use]
    pub fn at(mut self, place: Option<SourceLocation>) -> Self {
        self.place = place;
        self
    }

    /// Sets the suggested fix.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Returns the kind and name of the affected object, if it is in the dynamic configuration.
    pub fn dynamic_object(&self) -> Option<(ConfigObjectKind, &str)> {
        self.object.as_ref()?.dynamic()
    }

    /// Returns `true` if this is an error.
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

/// One line: `error: dyn/a.yml:3:7: router "web@file": unknown key "rul" (did you mean "rule"?)`.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.severity {
            Severity::Warning => "warning: ",
            Severity::Error => "error: ",
        })?;
        if let Some(place) = &self.place {
            write!(f, "{place}: ")?;
        }
        if let Some(object) = &self.object {
            write!(f, "{object}: ")?;
        }
        f.write_str(&self.message)?;
        if let Some(hint) = &self.hint {
            write!(f, " ({hint})")?;
        }
        Ok(())
    }
}
