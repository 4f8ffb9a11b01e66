//! The errors of middlewares that cannot be built.

use exchange::MiddlewareDiagnostic;

use crate::compile::error::CompileError;

/// Returns the error for a reference to a missing middleware.
pub(crate) fn not_found_error(name: &str) -> CompileError {
    let message = format!("middleware {name:?} does not exist");
    CompileError::new("unknown-middleware", message).with_reference(name)
}

pub(super) fn unresolved_secret_error(option: String) -> CompileError {
    let message = format!("{option} references a Kubernetes Secret that is not available");
    let hint = "set the value inline; only Kubernetes Middleware objects can reference Secrets";
    let error = CompileError::new("invalid-middleware", message).at_field(option);
    CompileError { hint: Some(hint.to_owned()), ..error }
}

/// Returns the error for a Kubernetes object whose option reads from the proxy's host.
pub(super) fn forbidden_option_error(option: String) -> CompileError {
    let message = format!(
        "{option} reads from the proxy's host, which is not allowed for Kubernetes objects"
    );
    let hint =
        "set the value inline, use urn:k8s:secret:<name>:<key>, or define the middleware in a file";
    let error = CompileError::new("invalid-middleware", message).at_field(option);
    CompileError { hint: Some(hint.to_owned()), ..error }
}

impl From<MiddlewareDiagnostic> for CompileError {
    fn from(finding: MiddlewareDiagnostic) -> Self {
        let MiddlewareDiagnostic { code, field, message, hint } = finding;
        Self { hint, ..Self::new(code, message).at_field(field) }
    }
}
