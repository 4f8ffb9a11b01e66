//! Configuration lints: warnings about valid settings that are certainly unintended.
//!
//! A lint never fires on something that could be intentional, so a correct configuration has no
//! warnings. Linting is slow, so it runs after a snapshot is published, or on request.

mod api_routes;
mod certificates;
mod exempt_proxies;
mod exposed_api;
mod fastcgi_scripts;
mod flag_guards;
mod host_ranks;
mod identity_headers;
mod middleware_chains;
mod nginx_services;
mod path_prefixes;
mod routers;
mod services;
mod symlinks;
#[cfg(test)]
mod tests;
mod unused;
mod zones;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::{SystemTime, UNIX_EPOCH};

use config::decode_dynamic::ConfigObjectKind;
use config::protection::Audience;
use config::static_config::{EntryPoint, Providers, StaticConfiguration};
use config::{Cause, Diagnostic, DiagnosticObject, SourceLocation};
use provider_api::MergedProviderConfig;
use routing::compile::RuntimeStatus;

pub use self::api_routes::ApiRoute;
pub(super) use self::routers::all_indexes;
use super::EvaluatedConfig;
use super::last_good_status::find_unmatched_last_good;
use super::source_locations::LocationIndex;
use crate::aggregate::{INTERNAL_PROVIDER, MergedConfig, ObjectId};

impl EvaluatedConfig {
    /// Finds valid but certainly unintended settings: unused objects, unreachable routers,
    /// conflicting middlewares and expiring certificates. `updates` must be the evaluated updates.
    /// Takes about 0.1 s for 10,000 routers.
    pub fn lint(
        &self,
        static_configuration: &StaticConfiguration,
        updates: &[&MergedProviderConfig],
        now: SystemTime,
    ) -> Vec<Diagnostic> {
        let mut advisor = self.linter(static_configuration, updates, now);
        advisor.check_routers();
        advisor.check_host_ranks();
        advisor.check_api_exposure();
        advisor.check_exempt_proxies();
        advisor.check_allowed_proxies();
        advisor.check_identity_headers();
        advisor.check_flag_guards();
        advisor.check_unused();
        advisor.check_chains();
        advisor.check_services();
        advisor.check_zones();
        advisor.check_scripts();
        advisor.check_symlinks();
        advisor.check_nginx_services();
        advisor.check_certificates();
        advisor.finish()
    }

    /// Returns the routers that may lead strangers to the API. Those that certainly admit them have
    /// a second entry, so that the removal of an unknown guard makes a difference.
    pub fn api_routes(&self, static_configuration: &StaticConfiguration) -> BTreeSet<ApiRoute> {
        let linter = self.linter(static_configuration, &[], UNIX_EPOCH);
        [Audience::Unknown, Audience::Anyone]
            .into_iter()
            .flat_map(|it| linter.api_routes(it, |it| it.needs_dns() || it.reaches_api()))
            .collect()
    }

    fn linter<'a>(
        &'a self,
        static_configuration: &'a StaticConfiguration,
        updates: &'a [&'a MergedProviderConfig],
        now: SystemTime,
    ) -> Linter<'a> {
        let now = util::unix_seconds(now);
        Linter {
            static_configuration,
            evaluated: self,
            runtime: &self.runtime,
            merged: &self.merged,
            locations: LocationIndex::new(updates),
            is_error_free: !self.diagnostics.iter().any(Diagnostic::is_error),
            unmatched_last_good: find_unmatched_last_good(&self.runtime, &self.merged),
            now: i64::try_from(now).unwrap_or(i64::MAX),
            findings: BTreeMap::new(),
        }
    }
}

struct Linter<'a> {
    static_configuration: &'a StaticConfiguration,
    evaluated: &'a EvaluatedConfig,
    runtime: &'a RuntimeStatus,
    merged: &'a MergedConfig,
    locations: LocationIndex<'a>,
    /// Whether the configuration has no errors. A broken object might have referred to anything.
    is_error_free: bool,
    /// The routers that get no findings, because their active rule is not one that the user wrote.
    unmatched_last_good: HashSet<ObjectId>,
    /// Unix seconds.
    now: i64,
    findings: BTreeMap<&'static str, FindingGroup>,
}

/// The findings for one code.
#[derive(Default)]
struct FindingGroup {
    diagnostics: Vec<Diagnostic>,
    omitted_count: usize,
}

impl<'a> Linter<'a> {
    /// Adds a finding about a field of an object.
    fn report(
        &mut self,
        code: &'static str,
        id: &ObjectId,
        field: &str,
        message: String,
        hint: &str,
    ) {
        if !self.unmatched_last_good.contains(id) {
            self.report_at(code, id, |places| places.find(id, field), message, hint);
        }
    }

    /// Adds a finding. Its location is looked up only if the finding is listed.
    fn report_at(
        &mut self,
        code: &'static str,
        object: impl Into<DiagnosticObject>,
        locate: impl FnOnce(&LocationIndex<'a>) -> Option<SourceLocation>,
        message: String,
        hint: &str,
    ) {
        let found = self.findings.entry(code).or_default();
        if found.diagnostics.len() >= FINDINGS_MAX {
            found.omitted_count += 1;
            return;
        }
        let diagnostic = match code {
            // Clients reject an expired certificate, so this is an error.
            "certificate-expired" => Diagnostic::error(code, message),
            _ => Diagnostic::warning(code, message),
        };
        let diagnostic = diagnostic.with_object(object).with_hint(hint);
        found.diagnostics.push(diagnostic.with_location(locate(&self.locations)));
    }

    /// Sets the cause of the finding that was just added, unless it was only counted.
    fn set_last_cause(&mut self, code: &str, cause: Cause) {
        if let Some(FindingGroup { diagnostics, omitted_count: 0 }) = self.findings.get_mut(code)
            && let Some(last) = diagnostics.pop()
        {
            diagnostics.push(last.caused_by(cause));
        }
    }

    fn finish(self) -> Vec<Diagnostic> {
        let mut all = Vec::new();
        for (code, FindingGroup { diagnostics, omitted_count }) in self.findings {
            all.extend(diagnostics);
            if omitted_count > 0 {
                let message = format!("{omitted_count} more findings with this code are omitted");
                all.push(Diagnostic::warning(code, message));
            }
        }
        all
    }

    /// Returns `true` if the configuration is complete: it has no errors, and no provider other
    /// than `file` can add objects.
    fn is_config_complete(&self) -> bool {
        let others = Providers {
            file: None,
            providers_throttle_duration: Providers::default().providers_throttle_duration,
            precedence: Vec::new(),
            ..self.static_configuration.providers.clone()
        };
        self.is_error_free && others == Providers::default()
    }

    /// Returns the entry points with these names.
    fn entry_points(&self, names: &[std::sync::Arc<str>]) -> Vec<&'a EntryPoint> {
        let named = &self.static_configuration.entry_points;
        names.iter().filter_map(|name| named.get(&**name)).collect()
    }
}

/// Returns `true` if the object is user-defined rather than internal.
fn is_user_defined(name: &str) -> bool {
    !name.strip_suffix(INTERNAL_PROVIDER).is_some_and(|name| name.ends_with('@'))
}

/// Returns the identifier of the router with this name.
fn router_id(name: &str) -> ObjectId {
    ObjectId::new(ConfigObjectKind::Router, name)
}

/// The provider that generates a TLS and a plaintext router for each path.
const INGRESS_NGINX: &str = "kubernetesingressnginx";
/// The maximum number of findings per code, which keeps the log readable.
const FINDINGS_MAX: usize = 100;
