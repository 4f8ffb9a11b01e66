//! Merges the objects of all providers into one configuration.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, RejectedObject, WrittenAccess};
use config::dynamic::{Configuration, Named, ObjectMap, Router, TcpRouter};
use config::{Diagnostic, SourceLocation};
use provider_api::MergedProviderConfig;
use routing::compile::CompileError;
use routing::qualify;
use rule_language::SyntaxTree;

use super::entry_point_defaults::ExpandedRouters;
use super::flag_guards::FlagGuards;
use super::object_id::DEFAULT_TLS_NAME;
use super::qualified_objects::QualifiedObjects;
use super::site_paths::SitePaths;
use super::static_inputs::EntryPointModels;
use super::{
    Claimant, INTERNAL_PROVIDER, ObjectId, PreviousConfig, StaticInputs, hostname_limits,
    internal_provider, label_secrets, optional_health_checks,
};
use crate::broken_text::requires_default_client_auth;

/// All objects under their qualified names, with their origins.
#[derive(Clone, Default)]
pub(crate) struct MergedConfig {
    /// Routers as configured, before entry point models are applied.
    pub(crate) routers: ObjectMap<Arc<Router>>,
    /// The configuration to compile.
    pub(crate) configuration: Configuration,
    /// The entry point defaults applied to routers.
    pub(crate) models: Arc<EntryPointModels>,
    pub(crate) flag_guards: FlagGuards,
    /// Intermediate results, which the next run patches.
    qualified: QualifiedObjects,
    pub(crate) expanded_routers: ExpandedRouters,
    pub(crate) site_paths: SitePaths,
    /// The provider of each certificate, and its index in that provider's list.
    pub(crate) certificate_origins: Vec<(Arc<str>, usize)>,
    /// Objects that failed to parse and use their last known good version.
    pub(crate) last_good_ids: HashSet<ObjectId>,
    /// Objects that failed to parse and have no good version.
    pub(crate) unparsable: HashSet<ObjectId>,
    /// What each object that failed to parse says about access.
    pub(crate) written_access: HashMap<ObjectId, WrittenAccess>,
    /// The middlewares of labels that would disclose a local secret.
    pub(crate) denied_middlewares: HashMap<String, CompileError>,
    /// The closed routers that were derived from broken text.
    pub(crate) claims: BTreeMap<ObjectId, Claimant>,
    pub(crate) diagnostics: Vec<Diagnostic>,
    /// Providers whose old addresses may have been reassigned to other servers.
    pub(super) address_reusing_providers: HashSet<Arc<str>>,
}

/// Merges all providers, including the internal one. Objects that fail to parse are taken from the
/// previous run.
pub(crate) fn merge(
    inputs: &StaticInputs<'_>,
    updates: &[&MergedProviderConfig],
    previous: Option<&PreviousConfig<'_>>,
) -> MergedConfig {
    let mut merged = MergedConfig::default();
    let mut defaults = DefaultTlsProviders::default();
    let (own, diagnostics) = internal_provider::build_configuration(inputs);
    merged.diagnostics = diagnostics;
    let providers = updates.iter().map(|update| (&*update.provider, &update.configuration));
    let qualified = previous.map(|previous| previous.merged.qualified.clone()).unwrap_or_default();
    merged.set_http_objects(
        qualified.apply_changes([(INTERNAL_PROVIDER, &own)].into_iter().chain(providers)),
    );
    merged.add_remaining_objects(INTERNAL_PROVIDER, &own, &mut defaults);
    for update in updates {
        if update.reuses_addresses {
            merged.address_reusing_providers.insert(Arc::clone(&update.provider));
        }
        merged.add_remaining_objects(&update.provider, &update.configuration, &mut defaults);
        for rejected in &update.rejected_objects {
            let id = ObjectId::for_provider(rejected.kind, &rejected.name, &update.provider);
            merged.written_access.insert(id, rejected.access.clone());
        }
    }
    merged.configuration.tls.options.entry(DEFAULT_TLS_NAME.to_owned()).or_default();
    merged.denied_middlewares = label_secrets::find_denied(inputs, updates);
    for name in merged.denied_middlewares.keys() {
        // No last known good version may replace it.
        let id = ObjectId::new(ConfigObjectKind::Middleware, name);
        merged.written_access.insert(id, WrittenAccess::Invalid);
    }
    for update in updates {
        merged.roll_back_rejected(update, previous);
    }
    merged.close_for_unloaded_client_auth(inputs, updates);
    merged.drop_conflicting_defaults(defaults);
    merged.drop_unusable_health_checks();
    merged.set_tcp_entry_points(inputs);
    merged.flag_guards = FlagGuards::new(inputs.static_configuration, updates);
    merged.apply_models(inputs, previous.map(|previous| previous.merged));
    merged
}

/// The providers that define the shared `default` TLS options and store.
#[derive(Default)]
struct DefaultTlsProviders {
    options: Vec<String>,
    stores: Vec<String>,
}

impl MergedConfig {
    /// Stands for the middlewares that a router's text fails to list. A missing one counts as a guard.
    pub(crate) const UNREADABLE_GUARD: &str = "~unreadable";

    /// Qualifies the objects of one provider, without applying any defaults.
    pub(crate) fn from_provider(provider: &str, configuration: &Configuration) -> Self {
        let mut merged = Self::default();
        merged.set_http_objects(
            QualifiedObjects::default().apply_changes([(provider, configuration)]),
        );
        merged.add_remaining_objects(provider, configuration, &mut DefaultTlsProviders::default());
        merged
    }

    /// Gives TCP routers without entry points the default ones.
    pub(crate) fn set_tcp_entry_points(&mut self, inputs: &StaticInputs<'_>) {
        for router in self.configuration.tcp.routers.values_mut() {
            if router.entry_points.is_empty() {
                router.entry_points.clone_from(&inputs.models.default_entry_points);
            }
        }
    }

    pub(crate) fn drop_unusable_health_checks(&mut self) {
        let services = &mut self.configuration.http.services;
        self.diagnostics.extend(optional_health_checks::drop_unusable(services));
    }

    /// Derives the routers to compile from the configured ones.
    pub(crate) fn apply_models(&mut self, inputs: &StaticInputs<'_>, previous: Option<&Self>) {
        hostname_limits::enforce(self, inputs.static_configuration);
        self.flag_guards = self.find_flag_guards(inputs, previous);
        let models = &self.flag_guards.add_to(&inputs.models);
        let previous = previous.filter(|previous| previous.models == *models);
        self.expanded_routers =
            previous.map(|previous| previous.expanded_routers.clone()).unwrap_or_default();
        let mut site_paths = previous.map(|it| it.site_paths.clone()).unwrap_or_default();
        let routers = site_paths.protect(self, inputs);
        self.site_paths = site_paths;
        self.expanded_routers.update(&routers, models);
        self.configuration.http.routers = self.expanded_routers.routers.clone();
        self.models = Arc::clone(models);
    }

    /// Returns `true` if the provider may reassign a removed server's address.
    pub(crate) fn reuses_addresses(&self, provider: &str) -> bool {
        self.address_reusing_providers.contains(provider)
    }

    /// Returns the configured name of a compiled router.
    pub(crate) fn configured_name<'a>(&'a self, router: &'a str) -> &'a str {
        self.expanded_routers.configured_names.get(router).map_or(router, String::as_str)
    }

    /// Qualifies the middlewares that `owner` lists, and replaces chains with their members. Chains
    /// may be circular, so those beyond a limit stay as they are.
    pub(crate) fn flatten_chain(&self, owner: &str, listed: &[String]) -> Vec<String> {
        let qualified = |names: &[String], owner: &str| -> Vec<String> {
            names.iter().rev().map(|it| qualify(it, owner).into_owned()).collect()
        };
        let (mut names, mut pending) = (Vec::new(), qualified(listed, owner));
        let mut budget = CHAIN_LENGTH_MAX;
        while let Some(name) = pending.pop() {
            let settings = self.configuration.http.middlewares.get(&name);
            match settings.and_then(|it| it.chain_members()).filter(|it| it.len() <= budget) {
                Some(members) => {
                    budget -= members.len();
                    pending.extend(qualified(members, &name));
                }
                None => names.push(name),
            }
        }
        names
    }

    fn set_http_objects(&mut self, qualified: QualifiedObjects) {
        self.routers = qualified.merged.routers.clone();
        self.configuration.http.services = qualified.merged.services.clone();
        self.configuration.http.middlewares = qualified.merged.middlewares.clone();
        self.qualified = qualified;
    }

    /// Adds the objects that [`QualifiedObjects`] does not cover.
    fn add_remaining_objects(
        &mut self,
        provider: &str,
        from: &Configuration,
        defaults: &mut DefaultTlsProviders,
    ) {
        let Configuration { http, tcp, udp, tls } = from;
        let into = &mut self.configuration;
        add_qualified(&mut into.http.servers_transports, &http.servers_transports, provider);
        add_qualified(&mut into.tcp.routers, &tcp.routers, provider);
        add_qualified(&mut into.tcp.services, &tcp.services, provider);
        add_qualified(&mut into.tcp.middlewares, &tcp.middlewares, provider);
        add_qualified(&mut into.tcp.servers_transports, &tcp.servers_transports, provider);
        add_qualified(&mut into.udp.routers, &udp.routers, provider);
        add_qualified(&mut into.udp.services, &udp.services, provider);
        add_with_shared_default(
            &mut into.tls.options,
            &tls.options,
            provider,
            &mut defaults.options,
        );
        add_with_shared_default(&mut into.tls.stores, &tls.stores, provider, &mut defaults.stores);
        let origin: Arc<str> = provider.into();
        for (position, certificate) in tls.certificates.iter().enumerate() {
            // The ACME challenge store is reserved for the ACME provider.
            let is_challenge = certificate.stores.iter().any(|store| store == ACME_TLS_ALPN);
            if is_challenge && provider != ACME_PROVIDER {
                continue;
            }
            into.tls.certificates.push(certificate.clone());
            self.certificate_origins.push((Arc::clone(&origin), position));
        }
    }

    /// Returns `true` if a last known good version replaces an object that failed to parse.
    pub(crate) fn uses_last_good(&self) -> bool {
        let mut certificates = self.certificate_origins.iter();
        !self.last_good_ids.is_empty() || certificates.any(|(_, position)| *position == usize::MAX)
    }

    /// Substitutes the last known good version of each object that failed to parse.
    fn roll_back_rejected(
        &mut self,
        update: &MergedProviderConfig,
        previous: Option<&PreviousConfig<'_>>,
    ) {
        for rejected in &update.rejected_objects {
            if rejected.kind == ConfigObjectKind::Certificate {
                continue;
            }
            let id = ObjectId::for_provider(rejected.kind, &rejected.name, &update.provider);
            match previous.filter(|it| it.has_good_version(&id) && (it.may_restore)(&id, self)) {
                Some(previous) => {
                    self.roll_back(previous.merged, &id);
                    self.last_good_ids.insert(id);
                }
                None => {
                    if let Some(legible) = &rejected.valid_part {
                        self.fail_closed(legible, &id, &rejected.name);
                        self.list_lost_guards(rejected, &id, previous.map(|it| it.merged));
                    }
                    self.unparsable.insert(id);
                }
            }
        }
        // The invalid certificate cannot be identified in the list, so keep all previous ones.
        if update
            .rejected_objects
            .iter()
            .any(|rejected| rejected.kind == ConfigObjectKind::Certificate)
            && let Some(previous) = previous
        {
            self.restore_certificates(&update.provider, previous.merged);
        }
    }

    /// Makes a partially parsed router fail closed, so that its requests reach no other.
    fn fail_closed(&mut self, partial: &Configuration, id: &ObjectId, name: &str) {
        let routers = partial.http.routers.get(name);
        self.routers.extend(routers.map(|router| (id.name.clone(), Arc::clone(router))));
        let routers = partial.tcp.routers.get(name).filter(|it| !would_close_every_site(it));
        let tcp = &mut self.configuration.tcp.routers;
        tcp.extend(routers.map(|router| (id.name.clone(), router.clone())));
    }

    /// Makes a closed HTTP router list the guards that its valid part lacks. It then takes its paths
    /// from a wider router that precedes it, on data nodes too.
    fn list_lost_guards(
        &mut self,
        rejected: &RejectedObject,
        id: &ObjectId,
        previous: Option<&Self>,
    ) {
        let router = self.routers.get_mut(&id.name).filter(|_| id.kind == ConfigObjectKind::Router);
        let Some(router) = router else { return };
        if rejected.has_lost_guards {
            Arc::make_mut(router).middlewares.push(Self::UNREADABLE_GUARD.to_owned());
        } else if rejected.access == WrittenAccess::Invalid
            && router.middlewares.is_empty()
            // In Kubernetes, the same objects give the same routes, whatever preceded them.
            && !routing::provider_of(&id.name).starts_with("kubernetes")
            && let Some(earlier) = previous.and_then(|it| it.routers.get(&id.name))
        {
            Arc::make_mut(router).middlewares.clone_from(&earlier.middlewares);
        }
    }

    fn restore_certificates(&mut self, provider: &Arc<str>, previous: &Self) {
        let before =
            previous.certificate_origins.iter().zip(&previous.configuration.tls.certificates);
        for ((origin, _), certificate) in before {
            let certificates = &mut self.configuration.tls.certificates;
            if origin == provider && !certificates.contains(certificate) {
                certificates.push(certificate.clone());
                self.certificate_origins.push((Arc::clone(provider), usize::MAX));
            }
        }
    }

    /// Treats the default TLS options as invalid, if a requirement of client certificates is written
    /// where it has no effect: in the static file, or in a file that has never loaded.
    fn close_for_unloaded_client_auth(
        &mut self,
        inputs: &StaticInputs<'_>,
        updates: &[&MergedProviderConfig],
    ) {
        let options = self.configuration.tls.options.get(DEFAULT_TLS_NAME);
        if options.is_some_and(|options| options.client_auth.is_required()) {
            return;
        }
        let settings = inputs.static_configuration;
        // The file provider may read the static file too.
        let awaits_files =
            settings.providers.file.is_some() && updates.iter().all(|it| &*it.provider != "file");
        let in_static_file = settings.misplaced_client_auth.clone().filter(|_| !awaits_files);
        let mut files = updates.iter().flat_map(|update| &update.unloaded_files);
        let (place, hint) =
            match (in_static_file, files.find(|it| requires_default_client_auth(&it.text))) {
                (Some(place), _) => {
                    (place, "move the tls section to a file of providers.file, or remove it")
                }
                (None, Some(file)) => {
                    (SourceLocation::without_line(Arc::clone(&file.name)), "correct the file")
                }
                (None, None) => return,
            };
        let id = ObjectId::new(ConfigObjectKind::TlsOptions, DEFAULT_TLS_NAME);
        let message =
            "this clientAuth is not in effect, so the routers with these options fail closed";
        let finding = Diagnostic::error("unknown-tls-options", message).with_object(&id);
        self.diagnostics.push(finding.with_location(Some(place)).with_hint(hint));
        self.written_access.insert(id.clone(), WrittenAccess::Invalid);
        self.unparsable.insert(id);
    }

    /// Drops the `default` options or store if several providers define them, as Traefik does.
    fn drop_conflicting_defaults(&mut self, defaults: DefaultTlsProviders) {
        let DefaultTlsProviders { options, stores } = defaults;
        let conflict = |what: &str, kind: ConfigObjectKind, providers: &[String]| {
            let message = format!(
                "default TLS {what} are defined by several providers: {}",
                providers.join(", ")
            );
            let diagnostic = Diagnostic::error("conflicting-defaults", message);
            diagnostic
                .with_object((kind, DEFAULT_TLS_NAME))
                .with_hint("all of them are ignored; define them in one provider only")
        };
        let tls = &mut self.configuration.tls;
        if options.len() > 1 {
            self.diagnostics.push(conflict("options", ConfigObjectKind::TlsOptions, &options));
            tls.options.remove(DEFAULT_TLS_NAME);
        } else if self
            .unparsable
            .contains(&ObjectId::new(ConfigObjectKind::TlsOptions, DEFAULT_TLS_NAME))
        {
            // The invalid options may have required client certificates. Without default options,
            // compilation rejects the routers that need them.
            tls.options.remove(DEFAULT_TLS_NAME);
        }
        if stores.len() > 1 {
            self.diagnostics.push(conflict("stores", ConfigObjectKind::TlsStore, &stores));
            tls.stores.remove(DEFAULT_TLS_NAME);
        }
    }
}

/// Returns `true` for an invalid TCP catch-all whose mistake may be in its entry points. On the
/// default ones it would come last among the TCP routers, but before every plain HTTP site.
fn would_close_every_site(router: &TcpRouter) -> bool {
    router.entry_points.is_empty()
        && router.priority <= 0
        && SyntaxTree::parse(&router.rule).is_some_and(|rule| rule.matches_everything())
}

/// Collects and appends, which takes linear time, unlike individual inserts.
fn add_qualified<T: Clone>(into: &mut Named<T>, from: &Named<T>, provider: &str) {
    let qualified = from.iter().map(|(name, object)| {
        let mut qualified = String::with_capacity(name.len() + 1 + provider.len());
        qualified.extend([name.as_str(), "@", provider]);
        (qualified, object.clone())
    });
    into.append(&mut qualified.collect());
}

/// Like [`add_qualified`], but the object named `default` is shared by all providers.
fn add_with_shared_default<T: Clone>(
    into: &mut Named<T>,
    from: &Named<T>,
    provider: &str,
    defining: &mut Vec<String>,
) {
    for (name, object) in from {
        if name == DEFAULT_TLS_NAME {
            defining.push(provider.to_owned());
            into.insert(name.clone(), object.clone());
        } else {
            into.insert(format!("{name}@{provider}"), object.clone());
        }
    }
}

/// Only a circular chain is longer than this.
const CHAIN_LENGTH_MAX: usize = 1000;
const ACME_TLS_ALPN: &str = "acme-tls/1";
/// The provider of the certificates that resolvers obtain.
pub(crate) const ACME_PROVIDER: &str = "acme";
