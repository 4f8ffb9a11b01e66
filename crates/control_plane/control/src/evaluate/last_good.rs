//! Selects the objects to roll back to their last known good version.

use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::ObjectMap;
use routing::compile::{CompileOutput, Layer4ObjectInfo, ObjectStatus, RuntimeStatus};

use super::references::references;
use crate::aggregate::{MergedConfig, ObjectId, PreviousConfig};

/// Returns the objects that failed to build.
pub(super) fn broken_objects(runtime: &RuntimeStatus, merged: &MergedConfig) -> BTreeSet<ObjectId> {
    let routers = runtime.routers.iter().filter(|(_, info)| info.status == ObjectStatus::Disabled);
    let services =
        runtime.services.iter().filter(|(_, info)| info.status == ObjectStatus::Disabled);
    let middlewares =
        runtime.middlewares.iter().filter(|(_, info)| info.status == ObjectStatus::Disabled);
    let layer4 = [
        broken_layer4_objects(ConfigObjectKind::TcpRouter, &runtime.tcp_routers),
        broken_layer4_objects(ConfigObjectKind::TcpService, &runtime.tcp_services),
        broken_layer4_objects(ConfigObjectKind::TcpMiddleware, &runtime.tcp_middlewares),
        broken_layer4_objects(ConfigObjectKind::UdpRouter, &runtime.udp_routers),
        broken_layer4_objects(ConfigObjectKind::UdpService, &runtime.udp_services),
    ];
    routers
        .map(|(name, _)| ObjectId::new(ConfigObjectKind::Router, merged.configured_name(name)))
        .chain(services.map(|(name, _)| ObjectId::new(ConfigObjectKind::Service, name)))
        .chain(middlewares.map(|(name, _)| ObjectId::new(ConfigObjectKind::Middleware, name)))
        .chain(layer4.into_iter().flatten())
        .collect()
}

fn broken_layer4_objects<T>(
    kind: ConfigObjectKind,
    infos: &ObjectMap<Layer4ObjectInfo<T>>,
) -> Vec<ObjectId> {
    // As in Traefik, such a service is built, and closes its connections.
    let has_no_valid_address = |info: &Layer4ObjectInfo<T>| {
        let balancer = info.compiled.as_ref().and_then(|service| service.0.load_balancer());
        balancer.is_some_and(|balancer| balancer.servers.is_empty())
            && info.errors.iter().any(|error| error.code == "invalid-server-url")
    };
    let broken = infos
        .iter()
        .filter(|(_, info)| info.status == ObjectStatus::Disabled || has_no_valid_address(info));
    broken.map(|(name, _)| ObjectId::new(kind, name)).collect()
}

/// Selects the next objects to roll back. Root causes come first, so a router whose service broke
/// gets the old service and keeps its own changes.
pub(super) fn plan_rollback(
    broken: &BTreeSet<ObjectId>,
    merged: &MergedConfig,
    good: &PreviousConfig<'_>,
    done: &BTreeMap<ObjectId, bool>,
) -> Vec<ObjectId> {
    let can_go_back = |id: &ObjectId| {
        !done.contains_key(id)
            && good.has_good_version(id)
            && !merged.has_same_object(good.merged, id)
            && (good.may_restore)(id, merged)
    };
    let changed: Vec<&ObjectId> = broken.iter().filter(|id| can_go_back(id)).collect();
    let is_cause = |id: &&&ObjectId| {
        let below = transitive_dependencies(id, merged);
        !below.iter().any(|below| broken.contains(below) && can_go_back(below))
    };
    let causes: Vec<ObjectId> = changed.iter().filter(is_cause).map(|id| (**id).clone()).collect();
    if !causes.is_empty() {
        return causes;
    }
    // A cycle has no root cause.
    if !changed.is_empty() {
        return changed.into_iter().cloned().collect();
    }
    // The remaining objects are unchanged: a dependency was deleted, or is invalid and has no
    // status.
    let mut below = BTreeSet::new();
    for id in broken.iter().filter(|id| good.has_good_version(id)) {
        below.extend(transitive_dependencies(id, merged).into_iter().filter(can_go_back));
    }
    below.into_iter().filter(|id| !merged.contains(id) || has_no_status(id)).collect()
}

/// Lets a rollback end when a file that the broken version needs appears or changes.
pub(super) fn keep_watching(
    failed: &CompileOutput,
    broken: &BTreeSet<ObjectId>,
    rollback: &mut CompileOutput,
) {
    let files = &mut rollback.certificate_files;
    files.extend_from_slice(&failed.certificate_files);
    for (name, source) in &failed.watched_sources {
        if broken.contains(&ObjectId::new(ConfigObjectKind::Middleware, name)) {
            files.extend(source.location.paths_to_watch());
        }
    }
    files.sort_unstable();
    files.dedup();
}

/// Returns `true` if objects of this kind have no runtime status, so that only their users can be
/// reported as broken.
pub(super) fn has_no_status(id: &ObjectId) -> bool {
    matches!(
        id.kind,
        ConfigObjectKind::ServersTransport
            | ConfigObjectKind::TcpServersTransport
            | ConfigObjectKind::TlsOptions
    )
}

/// Returns the transitive dependencies of an object.
pub(super) fn transitive_dependencies(id: &ObjectId, merged: &MergedConfig) -> BTreeSet<ObjectId> {
    let mut found = BTreeSet::new();
    let mut next = vec![id.clone()];
    while let Some(id) = next.pop() {
        for reference in references(&id, merged) {
            if found.insert(reference.clone()) {
                next.push(reference);
            }
        }
    }
    found
}
