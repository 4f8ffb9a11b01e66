//! Collects all diagnostics for a configuration, with source locations and hints.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{Configuration, ObjectMap};
use config::{Diagnostic, DiagnosticObject, Severity};
use exchange::{
    ExternalServiceStatus, ReloadableSource, RuntimeDiagnostics, SharedMiddlewareState,
};
use routing::compile::{
    CompileError, CompileOutput, Layer4ObjectInfo, ObjectStatus, RuntimeStatus,
};
use routing::{provider_of, qualify, split_name};
use tls::{DiagnosticSubject, TlsDiagnostic};

use super::closed_hints::{fail_closed_hint, fail_closed_routers, layer4_closed_hint};
use super::foreign_keys::add_foreign_key_hint;
use super::last_good_status::{
    LAST_GOOD_HINT, UNMATCHED_LAST_GOOD_HINT, UnreadableObjects, find_unmatched_last_good,
    is_last_good_note,
};
use super::source_locations::LocationIndex;
use crate::aggregate::{DEFAULT_TLS_NAME, MergedConfig, ObjectId, StaticInputs};
use crate::middleware_tasks::format_outage;
use provider_api::{MergedProviderConfig, add_fix_hint};

/// Converts compilation errors into diagnostics.
pub(super) struct DiagnosticsBuilder {
    entry_points: Vec<String>,
    unreadable: UnreadableObjects,
}

impl DiagnosticsBuilder {
    pub(super) fn new(inputs: &StaticInputs<'_>, unreadable: UnreadableObjects) -> Self {
        let entry_points = inputs.entry_point_names().map(str::to_owned).collect();
        Self { entry_points, unreadable }
    }

    /// Collects the diagnostics of providers, merging and compilation, in that order.
    pub(super) fn collect(
        &self,
        runtime: &RuntimeStatus,
        compiled: &CompileOutput,
        merged: &MergedConfig,
        updates: &[&MergedProviderConfig],
    ) -> Vec<Diagnostic> {
        let mut collector = Collector {
            builder: self,
            runtime,
            merged,
            locations: LocationIndex::new(updates),
            suggestion_budget: SUGGESTIONS_MAX,
            used_tcp_middlewares: OnceCell::new(),
            unmatched_last_good: find_unmatched_last_good(runtime, merged),
            diagnostics: Vec::new(),
        };
        for update in updates {
            collector.collect_provider(update);
        }
        collector.collect_merged();
        collector.collect_deprecations();
        compiled.diagnostics.iter().for_each(|problem| collector.add_tls_diagnostic(problem));
        compiled
            .watched_sources
            .iter()
            .for_each(|(name, source)| collector.collect_file_errors(name, source));
        compiled
            .shared_states
            .iter()
            .for_each(|(name, kept)| collector.collect_outages(name, &**kept));
        collector.collect_middleware_diagnostics();
        collector.collect_objects();
        collector.collect_layer4();
        collector.diagnostics.iter_mut().for_each(add_fix_hint);
        collector.diagnostics.iter_mut().for_each(add_foreign_key_hint);
        collector.diagnostics
    }
}

struct Collector<'a> {
    builder: &'a DiagnosticsBuilder,
    runtime: &'a RuntimeStatus,
    merged: &'a MergedConfig,
    locations: LocationIndex<'a>,
    /// The remaining budget of "did you mean" searches. With thousands of dangling references, the
    /// first hints are enough.
    suggestion_budget: usize,
    used_tcp_middlewares: OnceCell<HashSet<String>>,
    unmatched_last_good: HashSet<ObjectId>,
    diagnostics: Vec<Diagnostic>,
}

impl Collector<'_> {
    fn collect_provider(&mut self, update: &MergedProviderConfig) {
        let rejected: HashMap<DiagnosticObject, ObjectId> = update
            .rejected_objects
            .iter()
            .map(|rejected| {
                let id = ObjectId::for_provider(rejected.kind, &rejected.name, &update.provider);
                (DiagnosticObject::new(rejected.kind, &rejected.name), id)
            })
            .collect();
        let mut closed = if rejected.is_empty() {
            HashMap::new()
        } else {
            fail_closed_routers(self.runtime, self.merged)
        };
        for diagnostic in &update.diagnostics {
            let mut diagnostic = diagnostic.clone();
            if diagnostic.code == "duplicate-name" && self.denies_requests(update, &diagnostic) {
                diagnostic.severity = Severity::Error;
            }
            if let Some(object) = diagnostic.object.take() {
                let id = rejected.get(&object);
                if let Some(id) = id.filter(|_| diagnostic.is_error()) {
                    if self.merged.last_good_ids.contains(id) {
                        add_hint(&mut diagnostic, self.last_good_hint(id));
                    } else if let Some(hint) = closed.remove(id) {
                        add_hint(&mut diagnostic, &hint);
                    }
                }
                diagnostic.object = Some(qualified_object(&object, &update.provider));
            }
            self.diagnostics.push(diagnostic);
        }
        // Kubernetes reports the cause at its own object, so no finding has named what these hide.
        for router in &update.rejected_objects {
            let id = ObjectId::for_provider(router.kind, &router.name, &update.provider);
            let status = self.runtime.routers.get(&id.name);
            if status.is_some_and(|it| it.hidden_router.is_some())
                && let Some(hint) = closed.remove(&id)
            {
                let finding = Diagnostic::warning("invalid-router", "its route is invalid");
                let finding = finding.with_object((id.kind, id.name.as_str())).with_hint(hint);
                self.diagnostics.push(finding);
            }
        }
    }

    /// Collects the diagnostics of the merge, and locates those that name a key.
    fn collect_merged(&mut self) {
        for diagnostic in &self.merged.diagnostics {
            let path = diagnostic.key_path();
            let location = diagnostic.place.clone().or_else(|| {
                let (kind, name) = diagnostic.dynamic_object().filter(|_| !path.is_empty())?;
                self.locations.find(&ObjectId::new(kind, name), path)
            });
            self.diagnostics.push(diagnostic.clone().with_location(location));
        }
    }

    /// Returns `true` if a diagnostic's object is an ambiguous middleware that is in use.
    fn denies_requests(&self, update: &MergedProviderConfig, diagnostic: &Diagnostic) -> bool {
        let Some((kind, name)) = diagnostic.dynamic_object() else { return false };
        if !matches!(update.owners.get(&(kind, name.to_owned())), Some(None)) {
            return false;
        }
        let id = ObjectId::for_provider(kind, name, &update.provider);
        if kind == ConfigObjectKind::TcpMiddleware {
            return self.used_tcp_middlewares().contains(&id.name);
        }
        self.runtime.middlewares.get(&id.name).is_some_and(|info| info.is_build_attempted)
    }

    fn used_tcp_middlewares(&self) -> &HashSet<String> {
        self.used_tcp_middlewares.get_or_init(|| {
            let routers = self.merged.configuration.tcp.routers.iter();
            let references = routers.flat_map(|(owner, router)| {
                router.middlewares.iter().map(|name| qualify(name, owner).into_owned())
            });
            references.collect()
        })
    }

    fn collect_deprecations(&mut self) {
        for (name, router) in &self.merged.routers {
            let is_own = router.rule_syntax == "default";
            if router.rule_syntax.is_empty() || is_own || router.is_unreadable {
                continue;
            }
            let id = ObjectId::new(ConfigObjectKind::Router, name);
            let diagnostic = Diagnostic::warning("deprecated", "ruleSyntax is deprecated")
                .with_object(&id)
                .with_location(self.locations.find(&id, "ruleSyntax"))
                .with_hint("rewrite the rule in v3 syntax and remove the option");
            self.diagnostics.push(diagnostic);
        }
    }

    /// Adds a diagnostic about a certificate, TLS options or a transport.
    fn add_tls_diagnostic(&mut self, problem: &TlsDiagnostic) {
        let id = match &problem.subject {
            DiagnosticSubject::Certificate(position) => {
                let (name, place) = self.locations.locate_certificate(self.merged, *position);
                self.diagnostics
                    .push(problem.to_diagnostic().with_object(name).with_location(place));
                return;
            }
            DiagnosticSubject::DefaultStore => {
                ObjectId::new(ConfigObjectKind::TlsStore, DEFAULT_TLS_NAME)
            }
            DiagnosticSubject::Options(name) => ObjectId::new(ConfigObjectKind::TlsOptions, name),
            DiagnosticSubject::ServersTransport(name) => {
                ObjectId::new(ConfigObjectKind::ServersTransport, name)
            }
            DiagnosticSubject::TcpServersTransport(name) => {
                ObjectId::new(ConfigObjectKind::TcpServersTransport, name)
            }
        };
        let place = self.locations.find(&id, "");
        self.diagnostics.push(problem.to_diagnostic().with_object(&id).with_location(place));
    }

    /// Adds the errors of a file that a middleware watches. The middleware keeps the last valid
    /// content.
    fn collect_file_errors(&mut self, name: &str, source: &ReloadableSource) {
        let id = ObjectId::new(ConfigObjectKind::Middleware, name);
        for fault in source.errors() {
            let place = self.locations.find(&id, source.option_name);
            let error = CompileError::new("unreadable-file", fault);
            let diagnostic = Diagnostic::error(error.code, error.plain_message())
                .caused_by(source.read_failure());
            self.diagnostics.push(diagnostic.with_object(&id).with_location(place));
        }
    }

    /// Collects the diagnostics that running middlewares report themselves.
    fn collect_middleware_diagnostics(&mut self) {
        for (name, info) in &self.runtime.middlewares {
            let Some(diagnostics) = info.exposed_state.find::<RuntimeDiagnostics>() else {
                continue;
            };
            let id = ObjectId::new(ConfigObjectKind::Middleware, name);
            for diagnostic in diagnostics.current() {
                self.diagnostics
                    .push(diagnostic.with_object(&id).with_location(self.locations.find(&id, "")));
            }
        }
    }

    /// Adds the errors of an external service that middlewares depend on.
    fn collect_outages(&mut self, name: &str, state: &dyn SharedMiddlewareState) {
        let id = ObjectId::new(ConfigObjectKind::Middleware, name);
        for trouble in state.statuses().into_iter().filter_map(ExternalServiceStatus::outage) {
            let diagnostic = Diagnostic::error("service-trouble", format_outage(&trouble));
            let diagnostic =
                diagnostic.with_object(&id).with_location(self.locations.find(&id, ""));
            self.diagnostics.push(match trouble.hint {
                "" => diagnostic,
                hint => diagnostic.with_hint(hint),
            });
        }
    }

    fn collect_objects(&mut self) {
        let RuntimeStatus { routers, services, middlewares, .. } = self.runtime;
        for (name, info) in routers.iter().filter(|(_, info)| !info.errors.is_empty()) {
            let configured =
                ObjectId::new(ConfigObjectKind::Router, self.merged.configured_name(name));
            let mut errors = info.errors.clone();
            let end = errors.iter().position(is_last_good_note).unwrap_or(errors.len());
            errors.splice(end..end, info.additional_errors.iter().cloned());
            let begin = self.diagnostics.len();
            self.add_object_errors(
                &ObjectId::new(ConfigObjectKind::Router, name),
                &configured,
                info.status,
                &errors,
            );
            if let Some(first) = self.diagnostics.get_mut(begin)
                && info.fails_closed
                && !errors.iter().any(is_last_good_note)
            {
                add_hint(first, &fail_closed_hint(info.hidden_router.as_deref()));
            }
        }
        for (name, info) in services.iter().filter(|(_, info)| !info.errors.is_empty()) {
            let id = ObjectId::new(ConfigObjectKind::Service, name);
            self.add_object_errors(&id, &id, info.status, &info.errors);
        }
        for (name, info) in middlewares.iter().filter(|(_, info)| !info.errors.is_empty()) {
            let id = ObjectId::new(ConfigObjectKind::Middleware, name);
            self.add_object_errors(&id, &id, info.status, &info.errors);
        }
    }

    fn collect_layer4(&mut self) {
        let runtime = self.runtime;
        self.collect_layer4_objects(ConfigObjectKind::TcpRouter, &runtime.tcp_routers);
        self.collect_layer4_objects(ConfigObjectKind::TcpService, &runtime.tcp_services);
        self.collect_layer4_objects(ConfigObjectKind::TcpMiddleware, &runtime.tcp_middlewares);
        self.collect_layer4_objects(ConfigObjectKind::UdpRouter, &runtime.udp_routers);
        self.collect_layer4_objects(ConfigObjectKind::UdpService, &runtime.udp_services);
    }

    fn collect_layer4_objects<T>(
        &mut self,
        kind: ConfigObjectKind,
        infos: &ObjectMap<Layer4ObjectInfo<T>>,
    ) {
        for (name, info) in infos.iter().filter(|(_, info)| !info.errors.is_empty()) {
            let id = ObjectId::new(kind, name);
            let begin = self.diagnostics.len();
            self.add_object_errors(&id, &id, info.status, &info.errors);
            if let Some(first) = self.diagnostics.get_mut(begin)
                && info.fails_closed
            {
                add_hint(first, &layer4_closed_hint(info.hidden_router.as_deref()));
            }
        }
    }

    fn add_object_errors(
        &mut self,
        id: &ObjectId,
        configured: &ObjectId,
        status: ObjectStatus,
        errors: &[CompileError],
    ) {
        if self.builder.unreadable.ids.contains(configured) {
            return;
        }
        let is_kept = errors.last().is_some_and(is_last_good_note);
        for error in errors.iter().filter(|error| !is_last_good_note(error)) {
            let mut diagnostic = if status == ObjectStatus::Disabled || is_kept {
                Diagnostic::error(error.code, error.plain_message())
            } else {
                Diagnostic::warning(error.code, error.plain_message())
            };
            let place = self.locations.find(configured, &self.field_path(configured, error));
            diagnostic = diagnostic
                .with_object(id)
                .with_location(place)
                .caused_by(error.cause.as_deref().cloned());
            if let Some(hint) = self.build_hint(error, configured) {
                add_hint(&mut diagnostic, &hint);
            }
            if is_kept {
                add_hint(&mut diagnostic, self.last_good_hint(configured));
            }
            self.diagnostics.push(diagnostic);
        }
    }

    fn last_good_hint(&self, id: &ObjectId) -> &'static str {
        if self.unmatched_last_good.contains(id) {
            UNMATCHED_LAST_GOOD_HINT
        } else {
            LAST_GOOD_HINT
        }
    }

    /// Returns the path of the invalid field in the configured router. The lists of per-entry-point
    /// copies can differ from it.
    fn field_path(&self, configured: &ObjectId, error: &CompileError) -> String {
        let router = self.locations.configured_router(configured);
        let list = router.and_then(|router| match &*error.field {
            "entryPoints" => Some(&router.entry_points),
            "middlewares" => Some(&router.middlewares),
            "parentRefs" => Some(&router.parent_refs),
            _ => None,
        });
        let is_it = |name: &String| {
            *name == error.reference || qualify(name, &configured.name) == error.reference.as_str()
        };
        match list.and_then(|list| list.iter().position(is_it)) {
            Some(index) => format!("{}[{index}]", error.field),
            None => error.field.to_string(),
        }
    }

    /// Returns a hint for an error, such as the closest match for an unknown name.
    fn build_hint(&mut self, error: &CompileError, owner: &ObjectId) -> Option<String> {
        if error.hint.is_some() {
            return error.hint.clone();
        }
        let MergedConfig { routers, configuration, unparsable, .. } = self.merged;
        let Configuration { http, tcp, udp, tls } = configuration;
        let is_tcp = matches!(
            owner.kind,
            ConfigObjectKind::TcpRouter
                | ConfigObjectKind::TcpService
                | ConfigObjectKind::TcpMiddleware
        );
        let is_udp =
            matches!(owner.kind, ConfigObjectKind::UdpRouter | ConfigObjectKind::UdpService);
        let (kind, names): (_, Box<dyn Iterator<Item = &String>>) = match error.code {
            _ if error.reference.is_empty() => return None,
            "unknown-entry-point" if self.builder.entry_points.contains(&error.reference) => {
                return Some(match is_udp {
                    true => {
                        "it is a TCP entry point; use one whose address ends with /udp".to_owned()
                    }
                    false => {
                        "it is a UDP entry point; use a TCP entry point for this router".to_owned()
                    }
                });
            }
            "unknown-entry-point" => {
                let names = self.builder.entry_points.iter().map(String::as_str);
                let nearest = config::suggest::nearest(&error.reference, names)?;
                return Some(format!("did you mean {nearest:?}?"));
            }
            "unknown-service" if error.reference.ends_with("@internal") => {
                let section = match error.reference.strip_suffix("@internal")? {
                    "prometheus" => "metrics.prometheus",
                    "rest" => "providers.rest",
                    "ping" => "ping",
                    "api" | "dashboard" => "api",
                    _ => return None,
                };
                return Some(format!("enable {section} in the static configuration"));
            }
            "unknown-parent-router" => (ConfigObjectKind::Router, Box::new(routers.keys())),
            "unknown-service" if is_tcp => {
                (ConfigObjectKind::TcpService, Box::new(tcp.services.keys()))
            }
            "unknown-service" if is_udp => {
                (ConfigObjectKind::UdpService, Box::new(udp.services.keys()))
            }
            "unknown-service" => (ConfigObjectKind::Service, Box::new(http.services.keys())),
            "unknown-middleware" if is_tcp => {
                (ConfigObjectKind::TcpMiddleware, Box::new(tcp.middlewares.keys()))
            }
            "unknown-servers-transport" if is_tcp => {
                (ConfigObjectKind::TcpServersTransport, Box::new(tcp.servers_transports.keys()))
            }
            "unknown-middleware" => {
                (ConfigObjectKind::Middleware, Box::new(http.middlewares.keys()))
            }
            "unknown-servers-transport" => {
                (ConfigObjectKind::ServersTransport, Box::new(http.servers_transports.keys()))
            }
            "unknown-tls-options" => (ConfigObjectKind::TlsOptions, Box::new(tls.options.keys())),
            _ => return None,
        };
        if unparsable.contains(&ObjectId::new(kind, &*error.reference)) {
            return Some("it is defined, but failed to parse; fix its errors first".to_owned());
        }
        self.suggestion_budget = self.suggestion_budget.checked_sub(1)?;
        let (wanted, provider) = split_name(&error.reference);
        // The name may still exist as a last known good version.
        let names = names.filter(|name| **name != error.reference).map(|name| split_name(name));
        let (own, others): (Vec<_>, Vec<_>) = names.partition(|(_, of)| *of == provider);
        // A limited Docker host cannot refer to other providers.
        let is_limited = provider_of(&owner.name).starts_with("docker-");
        let others = if is_limited { Vec::new() } else { others };
        // The same name in another provider is a more likely match than a similar name.
        if let Some((name, of)) = others.iter().find(|(name, of)| *name == wanted && !of.is_empty())
        {
            return Some(format!("did you mean {:?}?", format!("{name}@{of}")));
        }
        let nearest = config::suggest::nearest(wanted, own.into_iter().map(|(name, _)| name))?;
        // Suggest the name as a user would write it, without the owner's provider.
        if provider.is_empty() || provider == provider_of(&owner.name) {
            return Some(format!("did you mean {nearest:?}?"));
        }
        Some(format!("did you mean {:?}?", format!("{nearest}@{provider}")))
    }
}

/// Qualifies a provider's `router "web"` as `router "web@provider"`.
fn qualified_object(object: &DiagnosticObject, provider: &str) -> DiagnosticObject {
    let is_shared = matches!(
        object.dynamic_identity(),
        Some((ConfigObjectKind::TlsOptions | ConfigObjectKind::TlsStore, DEFAULT_TLS_NAME))
    );
    match object.identity() {
        Some((kind, name)) if !is_shared && !name.contains('@') => {
            DiagnosticObject::new(kind, &format!("{name}@{provider}"))
        }
        _ => object.clone(),
    }
}

fn add_hint(diagnostic: &mut Diagnostic, text: &str) {
    diagnostic.hint = Some(match diagnostic.hint.take() {
        Some(hint) => format!("{hint}; {text}"),
        None => text.to_owned(),
    });
}

/// A nearest-name search over 10,000 names takes milliseconds.
const SUGGESTIONS_MAX: usize = 50;
