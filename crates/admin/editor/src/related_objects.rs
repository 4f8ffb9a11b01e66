//! Reduces two large configurations to the objects that their difference can interact with: the
//! routers that use a changed object, the routers that share a hostname with those, and everything
//! that they reference.

use std::collections::{BTreeSet, HashMap, HashSet};

use config::Diagnostic;
use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Router;
use config::static_config::StaticConfiguration;
use provider_api::MergedProviderConfig;
use routing::split_name;
use rule_language::{Rule, RuleSyntax};

use crate::object_graph::{HttpObject, ObjectGraph, ObjectId};

/// Returns `None` if the configuration is small, or if the change may affect any hostname.
pub(crate) fn select(
    updates: &[Vec<MergedProviderConfig>; 2],
    [old, new]: [&ObjectGraph; 2],
    configuration: &StaticConfiguration,
) -> Option<[Vec<MergedProviderConfig>; 2]> {
    if new.0.len() < OBJECTS_MIN {
        return None;
    }
    let mut changed = candidate_changes(updates)?;
    changed.retain(|id| old.0.get(id) != new.0.get(id));
    let users = Users::new(new);
    let affected: BTreeSet<&ObjectId> = users.ancestors(&changed).collect();
    let defaults = configuration.entry_points.values().flat_map(|it| &it.http.middlewares);
    let defaults: HashSet<&str> = defaults.map(|name| split_name(name).0).collect();
    let is_default = |id: &ObjectId| {
        id.0 == ConfigObjectKind::Middleware && defaults.contains(split_name(&id.1).0)
    };
    if affected.iter().any(|id| is_default(id)) {
        return None;
    }
    let mut hosts = HashSet::new();
    for graph in [old, new] {
        for router in graph.routers().filter(|it| affected.contains(it.0)) {
            hosts.extend(hostnames(graph, router)?);
        }
    }
    if concerns_redirect(new, &affected, &hosts) {
        return None;
    }
    let wildcards: HashSet<String> = hosts.iter().map(|it| wildcard_for(it)).collect();
    let overlaps = |host: &String| {
        hosts.contains(host) || wildcards.contains(host) || hosts.contains(&wildcard_for(host))
    };
    let mut roots = affected.clone();
    let neighbors =
        new.routers().filter(|it| hostnames(new, *it).is_none_or(|it| it.iter().any(overlaps)));
    roots.extend(neighbors.map(|it| it.0));
    roots.extend(new.0.keys().filter(|id| is_default(id)));
    // Routes to the API decide whether the change publishes it, or locks out its author.
    roots.extend(users.ancestors(users.0.keys().filter(|id| id.1.ends_with("@internal"))));
    // An object that loses a user must not look unused if it has another.
    let released = old.reachable_from(changed.iter().cloned());
    for id in released.iter().filter(|id| !affected.contains(id)) {
        roots.extend(users.ancestors([id]).find(|it| it.0 == ConfigObjectKind::Router));
    }
    // A parent is invalid without its children.
    let routers =
        Vec::from_iter(roots.iter().copied().filter(|it| it.0 == ConfigObjectKind::Router));
    roots.extend(users.ancestors(routers));
    let roots = || roots.iter().copied().cloned();
    let kept = &old.reachable_from(roots()) | &new.reachable_from(roots());
    Some(updates.each_ref().map(|side| side.iter().map(|it| retain(it, &kept)).collect()))
}

/// Returns `true` if an affected object redirects, or if a redirect may lead to one of `hosts`.
/// Following it needs the sites on its way.
fn concerns_redirect(
    graph: &ObjectGraph,
    affected: &BTreeSet<&ObjectId>,
    hosts: &HashSet<String>,
) -> bool {
    let used = graph.reachable_from(affected.iter().copied().cloned());
    graph.0.iter().any(|(id, object)| {
        let HttpObject::Middleware(middleware) = object else { return false };
        middleware.redirect_target().is_some_and(|target| {
            let destination = target.to_ascii_lowercase();
            used.contains(id)
                || hosts.iter().any(|it| destination.contains(it.trim_start_matches('*')))
        })
    })
}

/// Returns `true` if a finding, or its hint, depends on objects that [`select`] omits.
pub(crate) fn needs_all_objects(finding: &Diagnostic) -> bool {
    matches!(
        finding.code,
        "unknown-service"
            | "unknown-middleware"
            | "unused-certificate"
            | "unused-servers-transport"
            | "unused-tls-options"
    )
}

/// The objects that reference each object.
struct Users<'a>(HashMap<ObjectId, Vec<&'a ObjectId>>);

impl<'a> Users<'a> {
    fn new(graph: &'a ObjectGraph) -> Self {
        let mut users: HashMap<_, Vec<_>> = HashMap::with_capacity(graph.0.len());
        for id in graph.0.keys() {
            graph.references(id).into_iter().for_each(|it| users.entry(it).or_default().push(id));
        }
        Self(users)
    }

    /// Returns `objects` and their transitive users.
    fn ancestors(
        &'a self,
        objects: impl IntoIterator<Item = &'a ObjectId>,
    ) -> impl Iterator<Item = &'a ObjectId> {
        let (mut pending, mut seen) = (Vec::from_iter(objects), HashSet::new());
        std::iter::from_fn(move || {
            let id = std::iter::from_fn(|| pending.pop()).find(|id| seen.insert(*id))?;
            pending.extend(self.0.get(id).into_iter().flatten().copied());
            Some(id)
        })
    }
}

/// Lists the HTTP objects that may differ. Returns `None` if anything else does.
fn candidate_changes([old, new]: &[Vec<MergedProviderConfig>; 2]) -> Option<Vec<ObjectId>> {
    let mut ids = Vec::new();
    for (old, new) in old.iter().zip(new) {
        let (before, after) = (&old.configuration, &new.configuration);
        let [one, other] =
            [before, after].map(|it| (&it.tcp, &it.udp, &it.tls, &it.http.servers_transports));
        if one != other || old.provider != new.provider {
            return None;
        }
        let id = |kind, name: &String| (kind, format!("{name}@{}", new.provider));
        for kind in
            [ConfigObjectKind::Router, ConfigObjectKind::Service, ConfigObjectKind::Middleware]
        {
            ids.extend(before.changed_names(after, kind).into_iter().map(|name| id(kind, name)));
        }
        let rejected = old.rejected_objects.iter().chain(&new.rejected_objects);
        ids.extend(rejected.map(|it| id(it.kind, &it.name)));
    }
    Some(ids)
}

/// Returns the names that a router serves or orders certificates for. `None` means any.
fn hostnames(graph: &ObjectGraph, (id, router): (&ObjectId, &Router)) -> Option<Vec<String>> {
    let router = graph.site_router(id, router).map_or(router, |it| it.1);
    let rule = Rule::parse(&router.rule, RuleSyntax::from_name(&router.rule_syntax)).ok()?;
    let mut names = rule.matched_hostnames().filter(|_| router.parent_refs.is_empty())?;
    let domains = router.tls.iter().flat_map(|tls| &tls.domains);
    names.extend(
        domains.flat_map(|it| it.sans.iter().chain([&it.main])).map(|it| it.to_lowercase()),
    );
    Some(names)
}

fn wildcard_for(host: &str) -> String {
    ["*.", host.split_once('.').map_or("", |it| it.1)].concat()
}

fn retain(update: &MergedProviderConfig, kept: &BTreeSet<ObjectId>) -> MergedProviderConfig {
    let mut part = update.clone();
    let http = &mut part.configuration.http;
    (http.routers, http.services, http.middlewares) = Default::default();
    let suffix = format!("@{}", update.provider);
    for (kind, name) in kept {
        if let Some(name) = name.strip_suffix(&suffix) {
            part.configuration.copy_object(&update.configuration, *kind, name);
        }
    }
    part
}

/// Fewer objects are built in a few milliseconds.
const OBJECTS_MIN: usize = 100;
