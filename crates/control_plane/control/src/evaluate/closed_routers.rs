//! Keeps the requests of a router whose match has broken, and lists the closed routers that no data
//! node may replace with its own last known good version.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind as Kind, WrittenAccess};
use config::protection::{ProtectionModel, RouterView};
use routing::compile::RuntimeStatus;
use routing::qualify;

use super::written_objects::WrittenObjects;
use crate::aggregate::{MergedConfig, ObjectId, StaticInputs};

/// Closes the broken routers that match nothing, or less than they did, on the requests of their
/// previous version. The routers in `without_previous` have none. Returns those that it has closed.
pub(super) fn close_dropped(
    merged: &mut MergedConfig,
    broken: &BTreeSet<ObjectId>,
    previous: Option<&MergedConfig>,
    without_previous: &BTreeSet<ObjectId>,
    inputs: &StaticInputs<'_>,
) -> Vec<ObjectId> {
    let can_match = |id: &ObjectId, version: &MergedConfig| {
        version.router(id).is_some_and(|router| matches_requests(id, &router, merged, inputs))
    };
    let mut closed = MergedConfig::default();
    let mut ids = Vec::new();
    for id in broken.iter().chain(&merged.unparsable).filter(|id| has_rule(id.kind)) {
        let previous = previous.filter(|_| !without_previous.contains(id));
        let earlier = previous.and_then(|previous| previous.router(id));
        let earlier = earlier.filter(|_| merged.unparsable.contains(id));
        let has_lost_match = merged.router(id).zip(earlier).is_some_and(|(own, earlier)| {
            own.priority < earlier.priority || earlier.is_tls && !own.is_tls
        });
        if can_match(id, merged) && !has_lost_match {
            continue;
        }
        let mut versions = [&*merged].into_iter().chain(previous);
        if let Some(version) = versions.find(|it| can_match(id, it)) {
            closed.restore_from(version, id);
            close(&mut closed, id, earlier);
            ids.push(id.clone());
        }
    }
    for id in &ids {
        merged.restore_from(&closed, id);
        merged.written_access.insert(id.clone(), WrittenAccess::Invalid);
    }
    merged.set_tcp_entry_points(inputs);
    ids
}

/// Returns the routers that fail closed and have access control. A data node must not roll them
/// back, because it cannot see the text of invalid objects.
pub(super) fn list_protected(
    merged: &MergedConfig,
    broken: &BTreeSet<ObjectId>,
    runtime: &RuntimeStatus,
    inputs: &StaticInputs<'_>,
) -> BTreeSet<ObjectId> {
    if broken.is_empty() {
        return BTreeSet::new();
    }
    let written = WrittenObjects::new(merged, inputs);
    let http = runtime.routers.iter().filter(|(_, info)| info.fails_closed);
    let http = http.filter_map(|(name, info)| {
        let id = ObjectId::new(Kind::Router, merged.configured_name(name));
        // This copy has the guards of its entry point.
        let copy = RouterView { is_unreadable: false, ..info.router.as_ref().into() };
        let is_protected = written.router_protection(name, copy).restricts_access()
            || copy.limits_client_addresses()
            || written.object_protection(&id).restricts_access();
        is_protected.then_some(id)
    });
    let tcp = broken.iter().filter(|id| {
        id.kind == Kind::TcpRouter
            && merged.router(id).is_some_and(|router| inputs.can_parse_rule(&router))
            && written.object_protection(id).restricts_access()
    });
    http.chain(tcp.cloned()).collect()
}

/// Returns the objects with access control that failed to parse, and have no usable version.
pub(super) fn list_unparsable_checks(
    merged: &MergedConfig,
    inputs: &StaticInputs<'_>,
) -> Vec<ObjectId> {
    let written = WrittenObjects::new(merged, inputs);
    let absent = merged.unparsable.iter().filter(|id| !merged.contains(id));
    absent.filter(|id| written.object_protection(id).restricts_access()).cloned().collect()
}

/// Makes a router deny its requests. It keeps the priority and TLS of an `earlier` version, because
/// they may be among the settings that failed to parse.
fn close(routers: &mut MergedConfig, id: &ObjectId, earlier: Option<RouterView<'_>>) {
    let own_priority = routers.router(id).map(|router| router.priority);
    let priority = earlier.map(|it| it.priority).filter(|priority| Some(*priority) > own_priority);
    macro_rules! close {
        ($router:expr) => {
            if let Some(router) = $router {
                (router.is_unreadable, router.service) = (true, String::new());
                router.priority = priority.unwrap_or(router.priority);
                if earlier.is_some_and(|earlier| earlier.is_tls) {
                    router.tls.get_or_insert_default();
                }
            }
        };
    }
    match id.kind {
        Kind::Router => close!(routers.routers.get_mut(&id.name).map(Arc::make_mut)),
        _ => close!(routers.configuration.tcp.routers.get_mut(&id.name)),
    }
}

fn has_rule(kind: Kind) -> bool {
    matches!(kind, Kind::Router | Kind::TcpRouter)
}

fn matches_requests(
    id: &ObjectId,
    router: &RouterView<'_>,
    merged: &MergedConfig,
    inputs: &StaticInputs<'_>,
) -> bool {
    let is_attached = match (router.parents, router.entry_points) {
        ([], []) => true,
        ([], listed) => inputs.entry_point_names().any(|name| listed.iter().any(|it| it == name)),
        (parents, _) => {
            parents.iter().any(|it| merged.routers.contains_key(&qualify(it, &id.name)))
        }
    };
    is_attached && inputs.can_parse_rule(router)
}
