//! Incremental translation of Kubernetes objects to dynamic configuration.

use std::collections::HashSet;
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig};
use config::dynamic::{
    ApiOrder, CertificateAndStores, Configuration, Middleware, RouteClaim, Router, Service,
    StaticResponse, TlsCertificate, WeightedRoundRobin, WeightedService,
};
use config::{Diagnostic, SourceLocation};
use foldhash::{HashMap, HashMapExt};
use provider_api::{ConfigFragment, EntryPointsByName, FAIL_CLOSED_SERVICE, FailedInstance};
use util::CompactSort;

use crate::managed_objects::ManagedObject;
use crate::object_store::{ClusterState, ClusterView, DependencyKey, DependencySet, Kind, Object};
use crate::reference_policy::may_use_entry_point;
use crate::shortages::Shortages;
use crate::status::StatusUpdate;

/// Translates Kubernetes objects to dynamic configuration.
///
/// A translator holds only settings. A part is a unit that can be translated independently: an
/// Ingress, a route, or all Ingresses of a host. It is translated again if the part itself or any
/// object that it read has changed.
pub(crate) trait Translator {
    type Part: PartialEq;

    /// Returns all parts with stable names, in order of precedence.
    fn parts(&self, view: &ClusterView<'_>) -> Vec<(String, Self::Part)>;

    fn translate(&self, view: &ClusterView<'_>, part: &Self::Part) -> TranslationOutput;
}

/// The output of translating one part.
#[derive(Default)]
pub(crate) struct TranslationOutput {
    /// The configuration. `record_location` records the source object of each item; see
    /// `Object::location`.
    pub(crate) content: DecodedConfig,
    /// The statuses to write back.
    pub(crate) statuses: Vec<StatusUpdate>,
    /// The objects to create in the cluster.
    pub(crate) managed_objects: Vec<ManagedObject>,
    /// Entry points needed in addition to those of the static configuration.
    pub(crate) entry_points: EntryPointsByName,
}

impl TranslationOutput {
    pub(crate) fn add_router(&mut self, name: String, router: Router, place: &SourceLocation) {
        self.content.record_location(ConfigObjectKind::Router, &name, place);
        self.content.configuration.http.routers.insert(name, Arc::new(router));
    }

    /// Adds the router of a route that cannot be built. It answers its requests with an error, so that
    /// no wider route takes them, and no last known good version replaces it.
    pub(crate) fn add_closed_router(
        &mut self,
        name: String,
        router: Router,
        place: &SourceLocation,
    ) {
        self.add_router(name.clone(), router, place);
        self.content.fail_closed(ConfigObjectKind::Router, &name);
    }

    /// Notes that a closed router may have had a guard. As with that guard, it then
    /// keeps its paths from a site whose rule is longer.
    pub(crate) fn mark_lost_guards(&mut self, router: &str) {
        let rejected = self.content.rejected.iter_mut();
        let own = rejected.filter(|it| it.kind == ConfigObjectKind::Router && it.name == router);
        own.for_each(|rejected| rejected.has_lost_guards = true);
    }

    /// Returns `entry_points` without those of other namespaces' Gateways, and reports these. Returns
    /// `None` if it had no others, because an empty list would select the default ones.
    pub(crate) fn permitted_entry_points(
        &mut self,
        route: &Object,
        entry_points: Vec<String>,
    ) -> Option<Vec<String>> {
        let (permitted, foreign): (Vec<_>, Vec<_>) =
            entry_points.into_iter().partition(|name| may_use_entry_point(route, name));
        for name in &foreign {
            let problem = format!("entry point {name} belongs to a Gateway of another namespace");
            let hint = "attach an HTTPRoute to that Gateway instead";
            self.warn("invalid-router", problem, hint, route.location(""));
        }
        (foreign.is_empty() || !permitted.is_empty()).then_some(permitted)
    }

    pub(crate) fn add_service(&mut self, name: String, service: Service, place: &SourceLocation) {
        self.content.record_location(ConfigObjectKind::Service, &name, place);
        self.content.configuration.http.services.insert(name, Arc::new(service));
    }

    pub(crate) fn add_middleware(
        &mut self,
        name: String,
        middleware: Middleware,
        place: &SourceLocation,
    ) {
        self.content.record_location(ConfigObjectKind::Middleware, &name, place);
        self.content.configuration.http.middlewares.insert(name, Arc::new(middleware));
    }

    pub(crate) fn add_certificate(&mut self, certificate: TlsCertificate, place: &SourceLocation) {
        let certificates = &mut self.content.configuration.tls.certificates;
        let name = certificates.len().to_string();
        let TlsCertificate { cert_file, key_file } = certificate;
        certificates.push(CertificateAndStores { cert_file, key_file, stores: Vec::new() });
        self.content.record_location(ConfigObjectKind::Certificate, &name, place);
    }

    /// Adds the 404 service, and returns its name.
    pub(crate) fn add_not_found_service(&mut self, place: &SourceLocation) -> String {
        let answer = Some(StaticResponse { status: 404, ..StaticResponse::default() });
        self.add_service(
            FAIL_CLOSED_SERVICE.to_owned(),
            Service { answer, ..Service::default() },
            place,
        );
        FAIL_CLOSED_SERVICE.to_owned()
    }

    /// Adds the 400 service for requests with an ambiguous path, and returns its name.
    pub(crate) fn add_bad_request_service(&mut self, place: &SourceLocation) -> String {
        let answer = Some(StaticResponse { status: 400, ..StaticResponse::default() });
        self.add_service(
            BAD_REQUEST_SERVICE.to_owned(),
            Service { answer, ..Service::default() },
            place,
        );
        BAD_REQUEST_SERVICE.to_owned()
    }

    /// Reports a problem with an object. Its previous translation does not stay active.
    pub(crate) fn warn(
        &mut self,
        code: &'static str,
        problem: String,
        hint: &str,
        place: SourceLocation,
    ) {
        let found = Diagnostic::warning(code, problem).with_location(Some(place));
        let found = if hint.is_empty() { found } else { found.with_hint(hint) };
        self.content.diagnostics.push(found);
    }
}

/// Returns the claim for a router of this object.
pub(crate) fn route_claim(route: &Object, order: Option<ApiOrder>) -> Arc<RouteClaim> {
    Arc::new(RouteClaim { namespace: route.namespace.clone(), order })
}

/// Returns a part's objects with its closed routers, whose service is [`CLOSED`].
#[cfg(test)]
pub(crate) fn with_closed_routers(content: &DecodedConfig) -> Configuration {
    let mut all = content.configuration.clone();
    for closed in content.rejected.iter().filter_map(|it| it.valid_part.as_deref()) {
        all.http.routers.extend(closed.http.routers.clone());
        all.tcp.routers.extend(closed.tcp.routers.clone());
    }
    all
}

#[cfg(test)]
pub(crate) const CLOSED: &str = "";
const BAD_REQUEST_SERVICE: &str = "refused-path";

/// The parts of a translator and their cached translations.
pub(crate) struct TranslationCache<T: Translator> {
    translator: T,
    part_order: Vec<Arc<str>>,
    parts: HashMap<Arc<str>, CachedPart<T::Part>>,
    /// The dependencies of the part list. `None` until it is first built.
    list_dependencies: Option<DependencySet>,
    /// The parts that the last refresh translated.
    refreshed_parts: HashSet<Arc<str>>,
}

struct CachedPart<P> {
    part: P,
    translation: CachedTranslation,
}

/// The cached translation of a part.
struct CachedTranslation {
    /// Its dependencies.
    dependencies: Box<[DependencyKey]>,
    content: Arc<DecodedConfig>,
    statuses: Vec<StatusUpdate>,
    managed_objects: Vec<ManagedObject>,
    entry_points: EntryPointsByName,
    /// A kind that it needs, and that the role denies in all namespaces.
    denied_kind: Option<Kind>,
    shortages: Shortages,
}

impl<T: Translator> TranslationCache<T> {
    pub(crate) fn new(translator: T) -> Self {
        Self {
            translator,
            part_order: Vec::new(),
            parts: HashMap::new(),
            list_dependencies: None,
            refreshed_parts: HashSet::new(),
        }
    }

    /// Makes the next refresh translate all parts.
    pub(crate) fn clear(&mut self) {
        self.parts.clear();
        self.list_dependencies = None;
    }

    /// Retranslates the affected parts. Returns `true` if the configuration changed.
    pub(crate) fn refresh(&mut self, cluster: &ClusterState, touched: &DependencySet) -> bool {
        let mut has_changed = false;
        self.refreshed_parts.clear();
        if self.list_dependencies.as_ref().is_none_or(|seen| !seen.is_disjoint(touched)) {
            has_changed = self.rebuild_parts(cluster);
        }
        for (name, known) in &mut self.parts {
            let is_touched =
                known.translation.dependencies.iter().any(|mark| touched.contains(mark));
            if !is_touched || self.refreshed_parts.contains(name) {
                continue;
            }
            let mut next = CachedTranslation::new(&self.translator, cluster, &known.part);
            let previous = &mut known.translation;
            has_changed |= next.content != previous.content;
            has_changed |= next.shortages.follow(&mut previous.shortages, &previous.content);
            known.translation = next;
            self.refreshed_parts.insert(Arc::clone(name));
        }
        has_changed
    }

    /// Rebuilds the part list, and translates new or changed parts.
    fn rebuild_parts(&mut self, cluster: &ClusterState) -> bool {
        let view = ClusterView::new(cluster);
        let parts = self.translator.parts(&view);
        self.list_dependencies = Some(view.into_dependencies());
        let mut before = std::mem::take(&mut self.parts);
        let mut has_changed = before.len() != parts.len();
        self.part_order.clear();
        self.parts.reserve(parts.len());
        for (name, part) in parts {
            let (name, known) = match before.remove_entry(name.as_str()) {
                Some((name, known)) if known.part == part => (name, known),
                _ => {
                    has_changed = true;
                    let translation = CachedTranslation::new(&self.translator, cluster, &part);
                    let name: Arc<str> = name.into();
                    self.refreshed_parts.insert(Arc::clone(&name));
                    (name, CachedPart { part, translation })
                }
            };
            self.part_order.push(Arc::clone(&name));
            self.parts.insert(name, known);
        }
        has_changed
    }

    /// Returns the sources to publish to the control plane.
    pub(crate) fn sources(&self) -> Vec<ConfigFragment> {
        let source = |name: &Arc<str>| {
            let content = Ok(Arc::clone(&self.parts.get(name)?.translation.content));
            Some(ConfigFragment { name: Arc::clone(name), content })
        };
        self.part_order.iter().filter_map(source).collect()
    }

    /// Returns the parts with a Service that should have servers, but has none.
    pub(crate) fn failed_instances(&self) -> Vec<FailedInstance> {
        let failed = self.parts.iter().flat_map(|(name, CachedPart { translation, .. })| {
            translation.shortages.failed_instances(name, &translation.content)
        });
        let mut failed = Vec::from_iter(failed);
        failed.compact_sort_by(|one, other| one.name.cmp(&other.name));
        failed
    }

    /// Returns a kind that a route needs, and that the role denies in all namespaces.
    pub(crate) fn denied_kind(&self) -> Option<Kind> {
        let translations = || self.parts.values().map(|known| &known.translation);
        translations().find_map(|it| it.denied_kind)?;
        let routed = routed_services(translations().map(|it| &it.content.configuration).collect());
        let is_routed = |translation: &&CachedTranslation| {
            let Configuration { http, tcp, udp, .. } = &translation.content.configuration;
            http.routers.len() + tcp.routers.len() + udp.routers.len() > 0
                || http.services.keys().any(|name| routed.contains(name.as_str()))
        };
        translations().filter(is_routed).filter_map(|it| it.denied_kind).min()
    }

    /// Returns the objects to create in the cluster.
    pub(crate) fn managed_objects(&self) -> impl Iterator<Item = &ManagedObject> {
        self.parts.values().flat_map(|known| &known.translation.managed_objects)
    }

    /// Returns the additional entry points.
    pub(crate) fn entry_points(&self) -> EntryPointsByName {
        let all = self.parts.values().flat_map(|known| &known.translation.entry_points);
        all.map(|(name, entry_point)| (name.clone(), entry_point.clone())).collect()
    }

    /// Returns the statuses that may need writing after these objects changed.
    pub(crate) fn affected_statuses<'a>(
        &'a self,
        changed: &'a HashSet<String>,
    ) -> impl Iterator<Item = &'a StatusUpdate> {
        let may_differ = |name: &Arc<str>, status: &&StatusUpdate| {
            self.refreshed_parts.contains(name) || changed.contains(&status.key())
        };
        self.parts.iter().flat_map(move |(name, known)| {
            known.translation.statuses.iter().filter(move |status| may_differ(name, status))
        })
    }
}

impl CachedTranslation {
    fn new<T: Translator>(translator: &T, cluster: &ClusterState, part: &T::Part) -> Self {
        let view = ClusterView::new(cluster);
        let TranslationOutput { mut content, statuses, managed_objects, entry_points } =
            translator.translate(&view, part);
        content.diagnostics.extend(view.take_warnings());
        let denied_kind = view.denied_kind();
        let shortages = view.take_shortages();
        let (content, dependencies) =
            (Arc::new(content), view.into_dependencies().into_iter().collect());
        Self {
            dependencies,
            content,
            statuses,
            managed_objects,
            entry_points,
            denied_kind,
            shortages,
        }
    }
}

/// Returns the names of the HTTP services that a router leads to, without their providers.
fn routed_services(parts: Vec<&Configuration>) -> HashSet<&str> {
    let services = parts.iter().flat_map(|part| part.http.services.iter());
    let services: HashMap<&str, _> = services.map(|(name, it)| (name.as_str(), it)).collect();
    let routers = parts.iter().flat_map(|part| part.http.routers.values());
    let mut pending: Vec<&str> = routers.map(|router| router.service.as_str()).collect();
    let mut routed = HashSet::new();
    while let Some(reference) = pending.pop() {
        let name = reference.split_once('@').map_or(reference, |(name, _)| name);
        if routed.insert(name)
            && let Some(service) = services.get(name)
        {
            pending.extend(service.children());
        }
    }
    routed
}

/// A service that runs middlewares and then forwards to `target`, which another object defines.
// Traefik: ignores the filters and middlewares of a reference to a TraefikService.
pub(crate) fn build_wrapper_service(target: String, middlewares: Vec<String>) -> Service {
    let services = vec![WeightedService { name: target, weight: Some(1) }];
    let weighted = WeightedRoundRobin { services, ..WeightedRoundRobin::default() };
    Service { middlewares, weighted: Some(weighted), ..Service::default() }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use serde_json::{Map, json};

    use super::*;
    use crate::object_store;
    use crate::object_store::ObjectChange;
    use crate::status::DesiredStatus;

    /// Notes which objects it translates.
    #[derive(Default)]
    struct Noting(RefCell<Vec<String>>);

    impl Translator for &Noting {
        type Part = String;

        fn parts(&self, view: &ClusterView<'_>) -> Vec<(String, String)> {
            view.list(object_store::Kind::Ingress)
                .map(|it| (it.id.clone(), it.id.clone()))
                .collect()
        }

        fn translate(&self, view: &ClusterView<'_>, part: &String) -> TranslationOutput {
            let (kind, desired) = (object_store::Kind::Ingress, DesiredStatus::Fields(Map::new()));
            view.get(kind, "", part);
            self.0.borrow_mut().push(part.clone());
            let status = StatusUpdate { kind, id: part.clone(), desired };
            TranslationOutput { statuses: vec![status], ..TranslationOutput::default() }
        }
    }

    #[test]
    fn only_changed_objects_are_translated_again() {
        let translator = Noting::default();
        let (mut parts, mut cluster) =
            (TranslationCache::new(&translator), ClusterState::default());
        // Gives what is translated, and whose statuses are looked at.
        let mut change = |names: &[&str], spec: &str| {
            let set = |name: &&str| {
                let object = json!({"metadata": {"name": name}, "spec": {"x": spec}});
                let object = Object::parse(object_store::Kind::Ingress, object).expect("an object");
                ObjectChange::Set(Arc::new(object))
            };
            let touched = cluster.apply(names.iter().map(set));
            parts.refresh(&cluster, &touched);
            let changed = HashSet::new();
            let mut statuses: Vec<_> =
                parts.affected_statuses(&changed).map(|status| status.id.clone()).collect();
            statuses.sort();
            let mut output = translator.0.take();
            output.sort();
            (output, statuses)
        };
        let both = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(change(&["a", "b"], "old"), (both.clone(), both));
        let one = vec!["b".to_owned()];
        assert_eq!(change(&["b"], "new"), (one.clone(), one));
        assert_eq!(change(&["b"], "new"), (Vec::new(), Vec::new()));
    }
}
