//! Entry point models: the defaults that an entry point applies to its routers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::dynamic::{ObjectChange, ObjectMap, Router, RouterObservability, TraceVerbosity};
use routing::qualify;
use util::CompactSort;

use super::static_inputs::{EntryPointModel, EntryPointModels};

/// Routers with the entry point models applied.
///
/// As in Traefik, a root router is copied for each entry point that has a model. If the router has
/// several entry points, the copy is named `<entry point>-<router>`, or
/// `<entry point>-2-<router>` if another router has that name. Child routers attach to all copies of
/// their parents.
#[derive(Clone, Default)]
pub(crate) struct ExpandedRouters {
    /// The routers to compile.
    pub(super) routers: ObjectMap<Arc<Router>>,
    /// The configured name of each renamed router.
    pub(crate) configured_names: ObjectMap<String>,
    /// The input of the last update, and the child routers in it.
    configured: ObjectMap<Arc<Router>>,
    children: ObjectMap<Arc<Router>>,
    /// The copies that cannot have their usual name, by that name.
    displaced: BTreeMap<String, Vec<RouterCopy>>,
    /// The names that those have instead.
    numbered_names: Vec<String>,
}

/// A root router on one entry point.
#[derive(Clone)]
struct RouterCopy {
    origin: String,
    entry_point: String,
    router: Arc<Router>,
}

impl ExpandedRouters {
    /// Expands the routers that changed, and all child routers. `models` must not change between
    /// calls.
    pub(super) fn update(&mut self, routers: &ObjectMap<Arc<Router>>, models: &EntryPointModels) {
        let before = std::mem::replace(&mut self.configured, routers.clone());
        // A changed router may need one of these names.
        for name in std::mem::take(&mut self.numbered_names) {
            self.routers.set(&name, None);
            self.configured_names.set(&name, None);
        }
        for ObjectChange { name, new, .. } in before.diff(routers, Arc::ptr_eq) {
            self.children.set(name, new.filter(|it| !it.parent_refs.is_empty()).cloned());
            self.expand_root(name, models);
            copy_names(name, models).for_each(|copy| self.expand_root(&copy, models));
        }
        self.name_displaced_copies();
        for (name, router) in &self.children.clone() {
            let parents = router.parent_refs.iter();
            let parents = parents.flat_map(|it| self.served_names(&qualify(it, name), models));
            let mut child = Router { parent_refs: parents.collect(), ..Router::clone(router) };
            set_rule_syntax(&mut child, models);
            self.store(name, Some(child.into()));
        }
    }

    /// Derives the root router that is served under `name`. If several claim the name, the router
    /// that is configured under it keeps it.
    fn expand_root(&mut self, name: &str, models: &EntryPointModels) {
        let root = |name: &str| self.configured.get(name).filter(|it| it.parent_refs.is_empty());
        let copies = models.by_entry_point.iter().filter_map(|(entry_point, model)| {
            let origin = name.strip_prefix(entry_point.as_str())?.strip_prefix('-')?;
            let router = root(origin)?;
            let entry_points = models.entry_points(router);
            let is_copied = entry_points.len() > 1 && entry_points.contains(entry_point);
            is_copied.then(|| RouterCopy {
                origin: origin.to_owned(),
                entry_point: entry_point.clone(),
                router: apply_model(router, entry_point, model),
            })
        });
        let mut copies = Vec::from_iter(copies);
        copies.compact_sort_by(|one, other| one.origin.cmp(&other.origin));
        let own = root(name).and_then(|router| unrenamed_part(router, models));
        let is_child = self.configured.get(name).is_some_and(|it| !it.parent_refs.is_empty());
        let copy = if own.is_some() || is_child { None } else { copies.pop() };
        self.configured_names.set(name, copy.as_ref().map(|copy| copy.origin.clone()));
        self.store(name, own.or(copy.map(|copy| copy.router)));
        if copies.is_empty() {
            self.displaced.remove(name);
        } else {
            self.displaced.insert(name.to_owned(), copies);
        }
    }

    /// Traefik: drops one of two routers with the same name, together with its middlewares.
    fn name_displaced_copies(&mut self) {
        for RouterCopy { origin, entry_point, router } in self.displaced.values().flatten() {
            let mut names = (2_usize..).map(|number| format!("{entry_point}-{number}-{origin}"));
            let is_free =
                |it: &String| !self.routers.contains_key(it) && !self.configured.contains_key(it);
            let Some(name) = names.find(is_free) else { continue };
            self.routers.set(&name, Some(Arc::clone(router)));
            self.configured_names.set(&name, Some(origin.clone()));
            self.numbered_names.push(name);
        }
    }

    /// Returns the names under which a configured router is served.
    fn served_names(&self, name: &str, models: &EntryPointModels) -> Vec<String> {
        let is_copy =
            |copy: &String| self.configured_names.get(copy).is_some_and(|origin| origin == name);
        let copies: BTreeSet<String> = copy_names(name, models)
            .chain(self.numbered_names.iter().cloned())
            .filter(is_copy)
            .collect();
        // The copy of another router may have this name.
        let has_own_part =
            self.routers.contains_key(name) && !self.configured_names.contains_key(name);
        let own = (copies.is_empty() || has_own_part).then(|| name.to_owned());
        own.into_iter().chain(copies).collect()
    }

    /// An equal router keeps its `Arc`, so that it is not compiled again.
    fn store(&mut self, name: &str, router: Option<Arc<Router>>) {
        if self.routers.get(name) != router.as_ref() {
            self.routers.set(name, router);
        }
    }
}

/// Returns the names that copies of a router can have.
fn copy_names(name: &str, models: &EntryPointModels) -> impl Iterator<Item = String> {
    models.by_entry_point.keys().map(move |entry_point| format!("{entry_point}-{name}"))
}

/// Returns the part of a root router that is not renamed, if any.
fn unrenamed_part(router: &Router, models: &EntryPointModels) -> Option<Arc<Router>> {
    let entry_points = models.entry_points(router);
    if let [only] = entry_points
        && let Some(model) = models.by_entry_point.get(only)
    {
        return Some(apply_model(router, only, model));
    }
    let mut plain = entry_points.to_vec();
    plain.retain(|entry_point| !models.by_entry_point.contains_key(entry_point));
    (!plain.is_empty() || entry_points.is_empty()).then(|| apply_defaults(router, plain, models))
}

fn apply_model(router: &Router, entry_point: &str, model: &EntryPointModel) -> Arc<Router> {
    let mut copy = Router { entry_points: vec![entry_point.to_owned()], ..router.clone() };
    if copy.tls.is_none() {
        copy.tls.clone_from(&model.tls);
    }
    copy.middlewares.splice(0..0, model.middlewares.iter().cloned());
    let observability = copy.observability.get_or_insert_default();
    inherit_observability(observability, &model.observability);
    inherit_observability(observability, &default_observability());
    if copy.rule_syntax.is_empty() {
        copy.rule_syntax.clone_from(&model.rule_syntax);
    }
    copy.into()
}

fn apply_defaults(
    router: &Router,
    entry_points: Vec<String>,
    models: &EntryPointModels,
) -> Arc<Router> {
    let mut router = Router { entry_points, ..router.clone() };
    inherit_observability(router.observability.get_or_insert_default(), &default_observability());
    set_rule_syntax(&mut router, models);
    router.into()
}

/// If `core` is set, every entry point has a model, and all models have the same rule syntax.
fn set_rule_syntax(router: &mut Router, models: &EntryPointModels) {
    if router.rule_syntax.is_empty()
        && let Some(model) = models.by_entry_point.values().next()
    {
        router.rule_syntax.clone_from(&model.rule_syntax);
    }
}

/// Fills unset options from `from`.
fn inherit_observability(observability: &mut RouterObservability, from: &RouterObservability) {
    let RouterObservability { access_logs, metrics, tracing, trace_verbosity } = observability;
    *access_logs = access_logs.or(from.access_logs);
    *metrics = metrics.or(from.metrics);
    *tracing = tracing.or(from.tracing);
    *trace_verbosity = trace_verbosity.or(from.trace_verbosity);
}

/// Returns the default observability settings.
fn default_observability() -> RouterObservability {
    RouterObservability {
        access_logs: Some(true),
        metrics: Some(true),
        tracing: Some(true),
        trace_verbosity: Some(TraceVerbosity::Minimal),
    }
}
