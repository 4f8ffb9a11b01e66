//! What a process serves, and what its successor in a binary upgrade would lose.
//!
//! An object that the successor lacks was either removed by the operator, or is in a source that
//! failed to load. Only the second is a loss.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Configuration;
use config::{Diagnostic, Severity};
use provider_api::MergedProviderConfig;
use routing::compile::{CompileError, ObjectStatus};
use routing::provider_of;
use serde::{Deserialize, Serialize};
use tls::DiagnosticSubject;

use crate::aggregate::{DEFAULT_TLS_NAME, ObjectId};
use crate::router_summary::{ROUTER_KINDS, RouterSummary};
use crate::{ControlPlaneState, empty_allowlists};

/// The routers and certificates that a process serves. Other releases read its JSON form.
#[derive(Debug, Serialize, Deserialize)]
pub struct ServedInventory {
    http: Vec<ServedRouter>,
    tcp: Vec<ServedRouter>,
    udp: Vec<ServedRouter>,
    /// The hostnames that have a certificate.
    hostnames: BTreeSet<String>,
    /// The providers that supply certificates.
    issuers: BTreeSet<Arc<str>>,
    /// The `certFile` of each certificate that fails to load, and has no last known good version.
    invalid: BTreeSet<String>,
    #[serde(flatten)]
    access_rules: AccessRules,
}

/// The rules by which a process decides access. Every supported release applies all of them.
///
/// Version 0.3.0 refuses a rollback if a missing one would change access to any route.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct AccessRules {
    /// Every broken router keeps its requests.
    closes_broken_routers: bool,
    /// Guards play no part in the order of routes.
    orders_by_namespace: bool,
    /// A filter runs without `enabled`, and unverified email addresses are denied.
    applies_written_guards: bool,
}

impl AccessRules {
    const ALL: Self = Self {
        closes_broken_routers: true,
        orders_by_namespace: true,
        applies_written_guards: true,
    };
}

#[derive(Debug, Serialize, Deserialize)]
struct ServedRouter {
    name: String,
    /// The configured name, which differs for the copies of a router per entry point.
    written: String,
    /// The local file that defines it.
    file: Option<Arc<str>>,
}

impl ServedInventory {
    pub fn new(state: &ControlPlaneState) -> Self {
        let [mut http, tcp, udp]: [Vec<ServedRouter>; 3] = ROUTER_KINDS.map(|kind| {
            let files = router_files(state, kind);
            let all = RouterSummary::iter_all(&state.runtime);
            let served = all.filter(|it| it.kind == kind && it.is_served()).map(|router| {
                let written = configured_name(state, &router).to_owned();
                let file = files.get(&written).cloned();
                ServedRouter { name: router.name.to_owned(), written, file }
            });
            served.collect()
        });
        // A router that admits no one serves nothing that an upgrade or a rollback could lose.
        if let Some(evaluated) = &state.evaluated.0 {
            let emptied = empty_allowlists::find_routers(evaluated);
            http.retain(|router| !emptied.contains_key(&*router.name));
        }
        let issuers =
            state.updates.iter().filter(|it| !it.configuration.tls.certificates.is_empty());
        let issuers = issuers.map(|update| Arc::clone(&update.provider)).collect();
        let served = state.runtime.certificates.iter().flat_map(|store| store.iter_with_paths());
        // `certFile` may be a directory.
        let served: BTreeSet<_> =
            served.flat_map(|(_, file)| Path::new(file).ancestors()).collect();
        let invalid =
            invalid_certificates(state).filter(|(file, _)| !served.contains(Path::new(file)));
        let invalid = invalid.map(|(file, _)| file.to_owned()).collect();
        Self {
            http,
            tcp,
            udp,
            hostnames: certificate_hostnames(state),
            issuers,
            invalid,
            access_rules: AccessRules::ALL,
        }
    }

    /// Returns `false` if the process decides access by other rules. A router that both processes
    /// serve may then lose a guard, which [`Self::describe_losses`] cannot see.
    pub fn is_from_supported_release(&self) -> bool {
        self.access_rules == AccessRules::ALL
    }

    /// Describes each router and certificate that `next` fails to serve, with the cause.
    pub fn describe_losses(&self, next: &ControlPlaneState) -> Vec<String> {
        let lists = ROUTER_KINDS.into_iter().zip([&self.http, &self.tcp, &self.udp]);
        let mut losses: Vec<_> =
            lists.flat_map(|(kind, served)| describe_lost_routers(kind, served, next)).collect();
        let kept = certificate_hostnames(next);
        if let Some(hostname) = self.hostnames.difference(&kept).next()
            && let Some(cause) = self.certificate_failure(next)
        {
            losses.push(format!("certificate for {hostname:?}: {cause}"));
        }
        losses
    }

    /// Describes what may be lost if the handover has failed: each router that fails to build, and
    /// each certificate and source of the previous process's `providers` that fails to load.
    pub fn describe_possible_losses(next: &ControlPlaneState, providers: &[String]) -> Vec<String> {
        let broken =
            RouterSummary::iter_all(&next.runtime).filter(|it| it.status == ObjectStatus::Disabled);
        let mut losses: Vec<_> = broken.map(|router| describe_build_failure(&router)).collect();
        for update in next.updates.iter().filter(|it| providers.contains(&it.provider.to_string()))
        {
            let failures = load_failures(update).filter(|it| !uses_last_good(update, it));
            losses.extend(failures.map(|it| format!("provider {:?}: {it}", update.provider)));
        }
        losses.extend(invalid_certificates(next).map(|(_, cause)| format!("certificate: {cause}")));
        losses
    }

    /// Returns `true` if `next` closes a served router that has access control.
    pub fn loses_guarded_router(&self, next: &ControlPlaneState) -> bool {
        let Some(evaluated) = &next.evaluated.0 else { return false };
        ROUTER_KINDS.into_iter().zip([&self.http, &self.tcp]).any(|(kind, served)| {
            served
                .iter()
                .any(|it| evaluated.closed_routers.contains(&ObjectId::new(kind, &it.written)))
        })
    }

    fn certificate_failure(&self, next: &ControlPlaneState) -> Option<String> {
        let new = invalid_certificates(next).find(|(file, _)| !self.invalid.contains(*file));
        new.map(|(_, cause)| cause.to_owned()).or_else(|| {
            let mut issuers = next.updates.iter().filter(|it| self.issuers.contains(&it.provider));
            issuers.find_map(|update| {
                let rejects_nothing = update.rejected_objects.is_empty();
                let rejects_certificate = update.rejected_objects.iter().any(|it| {
                    matches!(it.kind, ConfigObjectKind::Certificate | ConfigObjectKind::TlsStore)
                });
                // Otherwise the errors about objects are those of routers or services.
                let is_cause = |it: &&Diagnostic| {
                    it.is_error() && (it.object.is_none() || rejects_nothing || rejects_certificate)
                };
                update.diagnostics.iter().find(is_cause).map(ToString::to_string)
            })
        })
    }
}

impl ControlPlaneState {
    /// Returns the providers that define any object or certificate.
    pub fn providers_in_use(&self) -> BTreeSet<&str> {
        let empty = Configuration::default();
        let updates = self.updates.iter();
        let used =
            updates.filter(|it| it.configuration != empty || !it.rejected_objects.is_empty());
        used.map(|update| &*update.provider).collect()
    }
}

fn describe_lost_routers(
    kind: ConfigObjectKind,
    served: &[ServedRouter],
    next: &ControlPlaneState,
) -> Vec<String> {
    let routers: Vec<_> =
        RouterSummary::iter_all(&next.runtime).filter(|it| it.kind == kind).collect();
    // The copies of a router may have other names now. A broken one then stands for all.
    let by_name: HashMap<_, _> = routers.iter().map(|it| (it.name, it)).collect();
    let broken_last = routers.iter().chain(routers.iter().filter(|it| !it.is_served()));
    let by_written: HashMap<_, _> = broken_last.map(|it| (configured_name(next, it), it)).collect();
    let failures: BTreeMap<&str, Vec<_>> =
        next.updates.iter().map(|it| (&*it.provider, load_failures(it).collect())).collect();
    let loss = |old: &ServedRouter| {
        let load_failure = || {
            let mut failures = failures.get(provider_of(&old.name))?.iter();
            let cause = failures.find(|it| match (&it.place, &old.file) {
                (Some(place), Some(file)) => place.file == *file,
                _ => true,
            })?;
            Some(format!("{kind} {:?}: {cause}", old.name))
        };
        match by_name.get(&*old.name).or_else(|| by_written.get(&*old.written)) {
            Some(new) if new.is_served() => None,
            Some(new) if new.errors.is_empty() => {
                load_failure().or_else(|| Some(describe_build_failure(new)))
            }
            Some(new) => Some(describe_build_failure(new)),
            None => load_failure(),
        }
    };
    served.iter().filter_map(loss).collect()
}

fn describe_build_failure(router: &RouterSummary<'_>) -> String {
    let causes = Vec::from_iter(router.errors.iter().map(CompileError::plain_message));
    let cause = if causes.is_empty() { "its provider rejects it" } else { &causes.join("; ") };
    format!("{} {:?}: {cause}", router.kind, router.name)
}

/// Returns the diagnostics that may stand for routers which the provider did not deliver.
fn load_failures(update: &MergedProviderConfig) -> impl Iterator<Item = &Diagnostic> {
    // The Kubernetes providers skip an invalid route with this warning.
    let skipped =
        update.diagnostics.iter().filter(|it| !it.is_error() && it.code == "invalid-router");
    update.source_failures().chain(skipped)
}

/// Returns `true` if a last known good version replaces what failed to load from a file.
fn uses_last_good(update: &MergedProviderConfig, failure: &Diagnostic) -> bool {
    let mut sources = update.local_sources.iter().flat_map(|local| &local.sources);
    sources.any(|source| {
        (source.is_stale || !source.hidden_objects.is_empty())
            && failure.place.as_ref().is_none_or(|place| place.file == *source.content.file())
    })
}

/// Maps the qualified names of routers to the local files that define them.
fn router_files(state: &ControlPlaneState, kind: ConfigObjectKind) -> HashMap<String, Arc<str>> {
    let mut files = HashMap::new();
    for update in state.updates.iter().filter(|update| update.local_sources.is_some()) {
        // The first source takes precedence.
        for source in update.locations.resolved_sources().rev() {
            for name in source.configuration.names(kind) {
                files.insert(format!("{name}@{}", update.provider), Arc::clone(source.file()));
            }
        }
    }
    files
}

fn configured_name<'a>(state: &'a ControlPlaneState, router: &RouterSummary<'a>) -> &'a str {
    match router.kind {
        ConfigObjectKind::Router => state.locator.configured_name(router.name),
        _ => router.name,
    }
}

/// Returns the `certFile` of each certificate that fails to load, and the cause.
fn invalid_certificates(state: &ControlPlaneState) -> impl Iterator<Item = (&str, &str)> {
    state.evaluated.0.iter().flat_map(|evaluated| {
        let tls = &evaluated.configuration().tls;
        let errors =
            evaluated.compiled.diagnostics.iter().filter(|it| it.severity == Severity::Error);
        errors.filter_map(move |problem| {
            let file = match problem.subject {
                DiagnosticSubject::Certificate(position) => {
                    &tls.certificates.get(position)?.cert_file
                }
                DiagnosticSubject::DefaultStore => {
                    &tls.stores.get(DEFAULT_TLS_NAME)?.default_certificate.as_ref()?.cert_file
                }
                _ => return None,
            };
            Some((file.as_str(), problem.message.as_str()))
        })
    })
}

fn certificate_hostnames(state: &ControlPlaneState) -> BTreeSet<String> {
    let certificates = state.runtime.certificates.iter().flat_map(|store| store.iter_with_paths());
    certificates.flat_map(|(certificate, _)| certificate.info().server_names.clone()).collect()
}
