//! A provider's object store, with dependency tracking.

mod denials;
mod endpoints;
mod kind;
mod name_collisions;
mod object;
mod secrets;
mod service;
mod service_annotations;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::sync::Arc;

use config::Diagnostic;
use foldhash::fast::FixedState;
use util::CompactSort;

pub(crate) use self::denials::DeniedList;
pub(crate) use self::endpoints::{
    ResolveOptions, ResolvedPort, ServiceResolveError, TrafficKind, UpstreamAddress,
};
pub(crate) use self::kind::Kind;
use self::name_collisions::{NameIndex, normalized_id};
pub(crate) use self::object::{Object, object_id};
pub(crate) use self::secrets::{
    find_secret, load_certificate, read_ca, read_crl, read_pem, read_value, resolve_secret_refs,
};
pub(crate) use self::service::{EndpointSlice, Service, ServicePort, ServicePortRef};
pub(crate) use self::service_annotations::BalancerOptions;
use crate::shortages::{Shortages, Vacancies};

/// All objects of the kinds that a provider watches.
#[derive(Default)]
pub(crate) struct ClusterState {
    /// Whether the objects come from manifest files, which may omit Services, pods and Secrets.
    pub(crate) is_partial: bool,
    /// The namespace that Ferrovia runs in, if it is known.
    pub(crate) proxy_namespace: Option<String>,
    pub(crate) denied_lists: Vec<DeniedList>,
    objects: HashMap<Kind, BTreeMap<String, Arc<Object>>>,
    /// EndpointSlices by Service, then by name.
    slices_by_service: HashMap<String, BTreeMap<String, Arc<Object>>>,
    name_index: NameIndex,
}

/// The hash of a dependency. A collision only causes an unnecessary retranslation.
pub(crate) type DependencyKey = u64;
pub(crate) type DependencySet = foldhash::HashSet<DependencyKey>;

impl ClusterState {
    /// Applies changes and returns the dependencies that they invalidate.
    pub(crate) fn apply(
        &mut self,
        changes: impl IntoIterator<Item = ObjectChange>,
    ) -> DependencySet {
        let mut invalidated = DependencySet::default();
        for change in changes {
            match change {
                ObjectChange::Set(object) => self.upsert(object, &mut invalidated),
                ObjectChange::Gone(kind, id) => {
                    let known = self.objects.get_mut(&kind).and_then(|known| known.remove(&id));
                    if let Some(object) = known {
                        self.remove_slice(&object);
                        self.name_index.remove(&object);
                        invalidate(&object, &mut invalidated);
                    }
                }
            }
        }
        invalidated
    }

    fn upsert(&mut self, object: Arc<Object>, invalidated: &mut DependencySet) {
        let known = self.objects.entry(object.kind).or_default();
        let before = known.insert(object.id.clone(), Arc::clone(&object));
        if let Some(before) = &before {
            if before.is_equivalent(&object) {
                return;
            }
            self.remove_slice(before);
            invalidate(before, invalidated);
        } else {
            self.name_index.add(&object);
        }
        invalidate(&object, invalidated);
        if let Some(service) = object.owning_service() {
            self.slices_by_service.entry(service).or_default().insert(object.id.clone(), object);
        }
    }

    fn remove_slice(&mut self, object: &Object) {
        let Some(service) = object.owning_service() else { return };
        if let Some(slices) = self.slices_by_service.get_mut(&service) {
            slices.remove(&object.id);
            if slices.is_empty() {
                self.slices_by_service.remove(&service);
            }
        }
    }

    /// Returns the latest version of an object without recording a dependency.
    pub(crate) fn get_untracked(&self, kind: Kind, id: &str) -> Option<&Arc<Object>> {
        self.objects.get(&kind)?.get(id)
    }
}

/// Invalidates every lookup that can return the object.
fn invalidate(object: &Object, invalidated: &mut DependencySet) {
    invalidated.insert(dependency_key(object.kind, ""));
    invalidated.insert(dependency_key(object.kind, &object.id));
    if let Some((namespace, _)) = object.id.split_once('/') {
        invalidated.insert(dependency_key(object.kind, &format!("{namespace}/")));
    }
    if let Some(service) = object.owning_service() {
        invalidated.insert(dependency_key(Kind::EndpointSlice, &service));
    }
    if let Some(word) = normalized_id(object) {
        invalidated.insert(dependency_key(object.kind, &format!("={word}")));
    }
}

fn dependency_key(kind: Kind, what: &str) -> DependencyKey {
    FixedState::default().hash_one((kind, what))
}

/// A view of the cluster for one translation. It records every lookup as a dependency, including
/// misses.
pub(crate) struct ClusterView<'a> {
    cluster: &'a ClusterState,
    dependencies: RefCell<DependencySet>,
    /// Warnings about the objects that were looked up.
    warnings: RefCell<Vec<Diagnostic>>,
    denied_kind: Cell<Option<Kind>>,
    /// See [`Self::has_met_reassigned_name`].
    has_met_reassigned_name: Cell<bool>,
    /// Why a Service that was looked up has no servers, unless it has no pods.
    outage: Cell<Option<String>>,
    /// Names those without pods. They may have been scaled to zero, or evicted.
    vacancies: RefCell<Vacancies>,
}

impl<'a> ClusterView<'a> {
    pub(crate) fn new(cluster: &'a ClusterState) -> Self {
        Self {
            cluster,
            dependencies: RefCell::default(),
            warnings: RefCell::default(),
            denied_kind: Cell::new(None),
            has_met_reassigned_name: Cell::new(false),
            outage: Cell::new(None),
            vacancies: RefCell::default(),
        }
    }

    pub(crate) fn take_warnings(&self) -> Vec<Diagnostic> {
        self.warnings.take()
    }

    pub(crate) fn take_shortages(&self) -> Shortages {
        Shortages::new(self.outage.take(), self.vacancies.take())
    }

    pub(crate) fn warn(&self, warning: Diagnostic) {
        let mut warnings = self.warnings.borrow_mut();
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    pub(crate) fn into_dependencies(self) -> DependencySet {
        self.dependencies.into_inner()
    }

    fn record_dependency(&self, kind: Kind, what: &str) {
        self.dependencies.borrow_mut().insert(dependency_key(kind, what));
    }

    /// Returns `true` if missing objects may exist outside the manifest files.
    pub(crate) fn is_partial(&self) -> bool {
        self.cluster.is_partial
    }

    pub(crate) fn proxy_namespace(&self) -> Option<&'a str> {
        self.cluster.proxy_namespace.as_deref()
    }

    /// Returns one object. `namespace` is empty for cluster-scoped kinds.
    pub(crate) fn get(&self, kind: Kind, namespace: &str, name: &str) -> Option<&'a Arc<Object>> {
        let id = object_id(namespace, name);
        self.record_dependency(kind, &id);
        self.cluster.get_untracked(kind, &id)
    }

    /// Returns all objects of a kind, sorted by namespace and name.
    pub(crate) fn list(&self, kind: Kind) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.record_dependency(kind, "");
        self.cluster.objects.get(&kind).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns all objects of a kind in a namespace, sorted by name.
    pub(crate) fn list_in_namespace(
        &self,
        kind: Kind,
        namespace: &str,
    ) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        let start = format!("{namespace}/");
        self.record_dependency(kind, &start);
        // `0` is the character after `/`.
        let end = format!("{namespace}0");
        let objects = self.cluster.objects.get(&kind);
        objects
            .into_iter()
            .flat_map(move |objects| objects.range(start.clone()..end.clone()).map(|(_, it)| it))
    }

    /// Returns the EndpointSlices of a Service, oldest first.
    pub(crate) fn endpoint_slices(&self, namespace: &str, service: &str) -> Vec<&'a EndpointSlice> {
        let id = object_id(namespace, service);
        self.record_dependency(Kind::EndpointSlice, &id);
        let slices = self.cluster.slices_by_service.get(&id);
        let mut slices: Vec<_> = slices.into_iter().flat_map(BTreeMap::values).collect();
        slices.compact_sort_by_key(|slice| &slice.created_at);
        slices.into_iter().filter_map(|slice| slice.as_endpoint_slice()).collect()
    }
}

pub(crate) fn object_key(kind: Kind, id: &str) -> String {
    format!("{} {id}", kind.name())
}

#[derive(Clone, Debug)]
pub(crate) enum ObjectChange {
    Set(Arc<Object>),
    Gone(Kind, String),
}

impl ObjectChange {
    /// Returns the key that identifies the object in status updates.
    pub(crate) fn key(&self) -> String {
        match self {
            Self::Set(object) => object_key(object.kind, &object.id),
            Self::Gone(kind, id) => object_key(*kind, id),
        }
    }
}
