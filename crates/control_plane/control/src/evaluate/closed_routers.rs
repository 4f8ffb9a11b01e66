//! Keeps the requests of broken routers with access control from reaching broader routers, here and
//! on data nodes.

use std::collections::BTreeSet;

use config::decode_dynamic::{ConfigObjectKind as Kind, WrittenAccess};
use config::protection::{ProtectionModel, RouterView};
use routing::compile::RuntimeStatus;
use routing::{provider_of, qualify};

use super::written_objects::WrittenObjects;
use crate::aggregate::{MergedConfig, ObjectId, StaticInputs};

/// Closes the broken routers with access control that compilation would drop, because they are
/// absent or match nothing. They match what they were written to, or else what they last did.
/// Returns those routers.
pub(super) fn close_dropped(
    merged: &mut MergedConfig,
    broken: &BTreeSet<ObjectId>,
    previous: Option<&MergedConfig>,
    inputs: &StaticInputs<'_>,
) -> Vec<ObjectId> {
    let written = WrittenObjects::new(merged, inputs);
    let can_match = |id: &ObjectId, version: &MergedConfig| {
        version.router(id).is_some_and(|router| matches_requests(id, &router, merged, inputs))
    };
    let mut closed = MergedConfig::default();
    let mut ids = Vec::new();
    for id in broken.iter().chain(&merged.unparsable).filter(|id| has_checks(id.kind)) {
        // A parent that does not exist may have been meant to have a guard.
        let is_child = merged
            .router(id)
            .is_some_and(|router| !router.parents.is_empty() && inputs.can_parse_rule(&router));
        if can_match(id, merged) || !(is_child || written.object_protection(id).restricts_access())
        {
            continue;
        }
        let readable = merged.written_access.get(id).and_then(|access| access.readable());
        let readable = readable.map(|it| MergedConfig::from_provider(provider_of(&id.name), it));
        if let Some(version) = readable.iter().chain(previous).find(|it| can_match(id, it)) {
            closed.restore_from(version, id);
            ids.push(id.clone());
        }
    }
    for id in &ids {
        merged.restore_from(&closed, id);
        merged.close_router(id);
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

fn has_checks(kind: Kind) -> bool {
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
