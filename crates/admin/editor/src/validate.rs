//! Interface for validating a change and computing its effect. The binary implements it, because it
//! can build and compare configurations.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Diagnostic;
use config::dynamic::Middleware;
use control::HealthCheckTrial;
use provider_api::MergedProviderConfig;
use serde::Serialize;
use serde_json::Value;

pub use super::api_request::CallerRoute;

/// Evaluates file contents before they are written.
pub trait ConfigValidator: Send + Sync {
    /// Decodes what all providers deliver now, and what they would if the files had these contents,
    /// keyed by canonical path. Both have the same state of the other providers. Opens no file that
    /// an object references.
    fn decode_with_files(
        &self,
        texts: &BTreeMap<PathBuf, Arc<str>>,
    ) -> [Vec<MergedProviderConfig>; 2];

    /// Returns the built-in middleware that implements a plugin section, if any. Opens no file.
    fn builtin_for_plugin(&self, middleware: &Middleware) -> Option<Arc<Middleware>>;

    /// Builds and compares two configurations. This opens the files that they reference.
    fn validate(
        &self,
        old: &[MergedProviderConfig],
        new: &[MergedProviderConfig],
        way: &CallerRoute,
    ) -> ValidationReport;

    /// Returns `true` if the file provider reads this file, or would if it existed.
    fn is_provider_file(&self, file: &Path) -> bool;
}

/// The effect that a change would have.
pub struct ValidationReport {
    /// Findings that the change introduces.
    pub findings: Vec<Diagnostic>,
    /// Routing changes, in the format of `ferrovia diff --json`.
    pub route_changes: Value,
    /// One-sentence summary of the routing changes.
    pub summary: String,
    /// Whether the caller would lose access to the API.
    pub locks_out_caller: bool,
    /// The routers that would newly publish the API without access control.
    pub api_exposing_routers: BTreeSet<String>,
    /// The redirects that would newly fail.
    pub broken_redirects: Vec<BrokenRedirect>,
    /// The health checks that servers would newly get. None of them has run.
    pub new_health_checks: Vec<HealthCheckTrial>,
}

/// A redirect to a site of this proxy that reaches no page.
#[derive(PartialEq, Serialize)]
pub struct BrokenRedirect {
    /// A URL that is redirected.
    pub url: String,
    /// The URL at which the redirects fail.
    pub end: String,
    pub reason: RedirectFailure,
}

/// Why redirects reach no page.
#[derive(PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RedirectFailure {
    Loop,
    NotServed,
}
