//! Non-fatal diagnostics from loading.

use config::{Cause, Diagnostic, Severity};

/// A finding about certificates or TLS options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsDiagnostic {
    pub severity: Severity,
    pub subject: DiagnosticSubject,
    /// Names the file, and never includes PEM.
    pub message: String,
    pub cause: Option<Cause>,
}

/// The configuration object that a [`TlsDiagnostic`] refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiagnosticSubject {
    /// The zero-based index in `tls.certificates`.
    Certificate(usize),
    /// `tls.stores.default`.
    DefaultStore,
    /// The TLS options with this name.
    Options(String),
    /// The servers transport with this name.
    ServersTransport(String),
    /// The TCP servers transport with this name.
    TcpServersTransport(String),
}

impl TlsDiagnostic {
    /// Creates an error.
    pub fn error(subject: DiagnosticSubject, message: impl ToString) -> Self {
        Self { severity: Severity::Error, subject, message: message.to_string(), cause: None }
    }

    /// Creates a warning.
    pub fn warning(subject: DiagnosticSubject, message: impl ToString) -> Self {
        Self { severity: Severity::Warning, subject, message: message.to_string(), cause: None }
    }

    /// Records the error behind the message.
    #[must_use]
    pub fn with_cause(self, error: &crate::Error) -> Self {
        Self { cause: Cause::from_error(error), ..self }
    }

    /// Converts to a general diagnostic, without object or location.
    pub fn to_diagnostic(&self) -> Diagnostic {
        let code = match self.subject {
            DiagnosticSubject::Certificate(_) | DiagnosticSubject::DefaultStore => {
                "tls-certificate"
            }
            DiagnosticSubject::Options(_) => "tls-options",
            DiagnosticSubject::ServersTransport(_) | DiagnosticSubject::TcpServersTransport(_) => {
                "servers-transport"
            }
        };
        let diagnostic = match self.severity {
            Severity::Error => Diagnostic::error(code, &self.message),
            Severity::Warning => Diagnostic::warning(code, &self.message),
        };
        diagnostic.caused_by(self.cause.clone())
    }
}
