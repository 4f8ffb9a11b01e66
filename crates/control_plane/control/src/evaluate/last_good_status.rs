//! Runtime status of objects that run on their last known good version.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::ObjectMap;
use provider_api::MergedProviderConfig;
use routing::compile::{
    CompileError, Layer4ObjectInfo, MiddlewareInfo, ObjectStatus, RouterInfo, RuntimeStatus,
    ServiceInfo,
};
use routing::split_name;

use super::last_good::has_no_status;
use super::references::references;
use crate::aggregate::{MergedConfig, ObjectId};

/// The hint on a finding whose object runs on its last known good version.
pub(super) const LAST_GOOD_HINT: &str = "the last known good version stays active";
/// The hint on a router that [`find_unmatched_last_good`] returns.
pub(super) const UNMATCHED_LAST_GOOD_HINT: &str =
    "the last known good version matches no request of the new rule, so it serves none";
/// The final entry in the API's error list of an object that runs on its last known good version.
pub(super) const LAST_GOOD_NOTE: &str = "the last good version stays in service";
/// The code of [`LAST_GOOD_NOTE`], which is not a separate finding.
const NOTE_CODE: &str = "last-good-version";

/// Returns `true` if the error is the trailing [`LAST_GOOD_NOTE`].
pub(super) fn is_last_good_note(error: &CompileError) -> bool {
    error.code == NOTE_CODE
}

/// Returns the routers whose last known good version serves nothing. It is limited to the requests of
/// the newest rule, which leaves none if the hostname has changed.
pub(super) fn find_unmatched_last_good(
    runtime: &RuntimeStatus,
    merged: &MergedConfig,
) -> HashSet<ObjectId> {
    let unmatched = runtime.routers.iter().filter(|(_, info)| {
        info.errors.last().is_some_and(is_last_good_note)
            && info.rule.as_ref().is_some_and(|rule| rule.never_matches())
    });
    unmatched
        .map(|(name, _)| ObjectId::new(ConfigObjectKind::Router, merged.configured_name(name)))
        .collect()
}

/// The objects rolled back to their last known good version.
pub(super) struct LastGoodRollback {
    /// The status of all objects before the rollback, if there was one.
    pub(super) configured_status: Option<Arc<RuntimeStatus>>,
    /// The rolled-back objects, and whether each still existed in the new configuration.
    pub(super) rolled_back: BTreeMap<ObjectId, bool>,
}

/// Objects that failed to parse. The runtime status lists their errors, but their provider has
/// already reported them.
#[derive(Default)]
pub(super) struct UnreadableObjects {
    pub(super) ids: HashSet<ObjectId>,
}

impl LastGoodRollback {
    /// Adds the errors of rolled-back objects to the runtime status, and lists the objects that
    /// failed to parse.
    pub(super) fn annotate_status(
        &self,
        runtime: &mut Arc<RuntimeStatus>,
        merged: &MergedConfig,
        updates: &[&MergedProviderConfig],
    ) -> UnreadableObjects {
        if let Some(configured_status) = &self.configured_status {
            self.annotate_rolled_back(Arc::make_mut(runtime), configured_status, merged);
        }
        if merged.last_good_ids.is_empty() && merged.unparsable.is_empty() {
            return UnreadableObjects::default();
        }
        let runtime = Arc::make_mut(runtime);
        annotate_parse_rollbacks(runtime, merged, updates);
        insert_unparsable(runtime, merged, updates);
        UnreadableObjects { ids: merged.last_good_ids.union(&merged.unparsable).cloned().collect() }
    }

    fn annotate_rolled_back(
        &self,
        runtime: &mut RuntimeStatus,
        configured_status: &RuntimeStatus,
        merged: &MergedConfig,
    ) {
        for (name, info) in runtime.routers.iter_mut() {
            let id = ObjectId::new(ConfigObjectKind::Router, merged.configured_name(name));
            let configured = configured_status.routers.get(name);
            let before = configured.map(|configured| (configured.status, &*configured.errors));
            if self.annotate_object(&id, before, &mut info.status, &mut info.errors, merged)
                && let Some(configured) = configured
            {
                info.router = configured.router.clone();
            }
        }
        for (name, info) in runtime.services.iter_mut() {
            let id = ObjectId::new(ConfigObjectKind::Service, name);
            let configured = configured_status.services.get(name);
            let before = configured.map(|configured| (configured.status, &*configured.errors));
            if self.annotate_object(&id, before, &mut info.status, &mut info.errors, merged)
                && let Some(configured) = configured
            {
                info.service = configured.service.clone();
            }
        }
        for (name, info) in runtime.middlewares.iter_mut() {
            let id = ObjectId::new(ConfigObjectKind::Middleware, name);
            let configured = configured_status.middlewares.get(name);
            let before = configured.map(|configured| (configured.status, &*configured.errors));
            if self.annotate_object(&id, before, &mut info.status, &mut info.errors, merged)
                && let Some(configured) = configured
            {
                info.middleware = configured.middleware.clone();
            }
        }
        self.annotate_layer4(
            ConfigObjectKind::TcpRouter,
            &mut runtime.tcp_routers,
            &configured_status.tcp_routers,
            merged,
        );
        let configured = &configured_status.tcp_services;
        self.annotate_layer4(
            ConfigObjectKind::TcpService,
            &mut runtime.tcp_services,
            configured,
            merged,
        );
        let configured = &configured_status.tcp_middlewares;
        self.annotate_layer4(
            ConfigObjectKind::TcpMiddleware,
            &mut runtime.tcp_middlewares,
            configured,
            merged,
        );
        self.annotate_layer4(
            ConfigObjectKind::UdpRouter,
            &mut runtime.udp_routers,
            &configured_status.udp_routers,
            merged,
        );
        let configured = &configured_status.udp_services;
        self.annotate_layer4(
            ConfigObjectKind::UdpService,
            &mut runtime.udp_services,
            configured,
            merged,
        );
    }

    fn annotate_layer4<T: Clone>(
        &self,
        kind: ConfigObjectKind,
        infos: &mut ObjectMap<Layer4ObjectInfo<T>>,
        configured_status: &ObjectMap<Layer4ObjectInfo<T>>,
        merged: &MergedConfig,
    ) {
        for (name, info) in infos.iter_mut() {
            let id = ObjectId::new(kind, name);
            let configured = configured_status.get(name);
            let before = configured.map(|configured| (configured.status, &*configured.errors));
            if self.annotate_object(&id, before, &mut info.status, &mut info.errors, merged)
                && let Some(configured) = configured
            {
                info.settings = configured.settings.clone();
            }
        }
    }

    /// Marks an object whose active version differs from the configured one. Returns `true` if it
    /// does.
    fn annotate_object(
        &self,
        id: &ObjectId,
        configured: Option<(ObjectStatus, &[CompileError])>,
        status: &mut ObjectStatus,
        errors: &mut Vec<CompileError>,
        merged: &MergedConfig,
    ) -> bool {
        let was_there = self.rolled_back.get(id).copied();
        let is_resolved = was_there.is_none()
            && configured.is_some_and(|(before, _)| before == ObjectStatus::Disabled)
            && *status != ObjectStatus::Disabled
            && self.depends_on_rolled_back(id, merged);
        if was_there.is_none() && !is_resolved {
            return false;
        }
        let written_errors = configured.map(|(_, errors)| errors.to_vec());
        mark_last_good(status, errors, written_errors, was_there.unwrap_or(true));
        true
    }

    /// Returns `true` if the object works only because a dependency without its own status was
    /// rolled back.
    fn depends_on_rolled_back(&self, id: &ObjectId, merged: &MergedConfig) -> bool {
        references(id, merged).iter().any(|reference| {
            let was_there = self.rolled_back.get(reference);
            was_there.is_some_and(|was_there| !was_there || has_no_status(reference))
        })
    }
}

/// Marks an object as running on its last known good version.
fn mark_last_good(
    status: &mut ObjectStatus,
    errors: &mut Vec<CompileError>,
    configured: Option<Vec<CompileError>>,
    exists: bool,
) {
    // The rollback did not help, so the object stays disabled.
    if *status == ObjectStatus::Disabled {
        if let Some(configured) = configured.filter(|errors| !errors.is_empty()) {
            *errors = configured;
        }
        return;
    }
    *status = ObjectStatus::Warning;
    *errors = configured.unwrap_or_default();
    if !exists {
        let message = "was deleted, but is still referred to";
        errors.push(CompileError::new("deleted-but-referred-to", message));
    } else if errors.is_empty() {
        let message = "references a missing or invalid object";
        errors.push(CompileError::new("broken-reference", message));
    }
    errors.push(CompileError::new(NOTE_CODE, LAST_GOOD_NOTE));
}

fn annotate_parse_rollbacks(
    runtime: &mut RuntimeStatus,
    merged: &MergedConfig,
    updates: &[&MergedProviderConfig],
) {
    let messages = provider_errors(merged.last_good_ids.iter(), updates);
    let errors = |id: &ObjectId| messages.get(id).cloned();
    for (name, info) in runtime.routers.iter_mut() {
        let id = ObjectId::new(ConfigObjectKind::Router, merged.configured_name(name));
        if merged.last_good_ids.contains(&id) {
            mark_last_good(&mut info.status, &mut info.errors, errors(&id), true);
        }
    }
    for id in &merged.last_good_ids {
        match id.kind {
            ConfigObjectKind::Service => {
                if let Some(info) = runtime.services.get_mut(&id.name) {
                    mark_last_good(&mut info.status, &mut info.errors, errors(id), true);
                }
            }
            ConfigObjectKind::Middleware => {
                if let Some(info) = runtime.middlewares.get_mut(&id.name) {
                    mark_last_good(&mut info.status, &mut info.errors, errors(id), true);
                }
            }
            ConfigObjectKind::TcpRouter => {
                mark_layer4_last_good(&mut runtime.tcp_routers, id, errors(id))
            }
            ConfigObjectKind::TcpService => {
                mark_layer4_last_good(&mut runtime.tcp_services, id, errors(id))
            }
            ConfigObjectKind::TcpMiddleware => {
                mark_layer4_last_good(&mut runtime.tcp_middlewares, id, errors(id))
            }
            ConfigObjectKind::UdpRouter => {
                mark_layer4_last_good(&mut runtime.udp_routers, id, errors(id))
            }
            ConfigObjectKind::UdpService => {
                mark_layer4_last_good(&mut runtime.udp_services, id, errors(id))
            }
            _ => {}
        }
    }
}

/// Lists objects that never parsed, with their errors but without settings.
fn insert_unparsable(
    runtime: &mut RuntimeStatus,
    merged: &MergedConfig,
    updates: &[&MergedProviderConfig],
) {
    let mut messages = provider_errors(merged.unparsable.iter(), updates);
    // Closed routers are listed under the names of their per-entry-point copies, with partial
    // settings.
    let closed: HashSet<String> = runtime
        .routers
        .iter()
        .filter(|(_, info)| info.router.is_unreadable)
        .map(|(name, _)| merged.configured_name(name).to_owned())
        .collect();
    runtime.routers.retain(|_, info| !info.router.is_unreadable);
    runtime.tcp_routers.retain(|_, info| !info.settings.is_unreadable);
    for id in &merged.unparsable {
        let errors = messages.remove(id).unwrap_or_default();
        let status = ObjectStatus::Disabled;
        let name = id.name.clone();
        match id.kind {
            ConfigObjectKind::Router => {
                let fails_closed = closed.contains(&name);
                let info = RouterInfo { status, errors, fails_closed, ..RouterInfo::default() };
                runtime.routers.insert_if_absent(name, info);
            }
            ConfigObjectKind::Service => {
                let info = ServiceInfo { status, errors, ..ServiceInfo::default() };
                runtime.services.insert_if_absent(name, info);
            }
            ConfigObjectKind::Middleware => {
                let info = MiddlewareInfo { status, errors, ..MiddlewareInfo::default() };
                runtime.middlewares.insert_if_absent(name, info);
            }
            ConfigObjectKind::TcpRouter => {
                insert_disabled_layer4(&mut runtime.tcp_routers, name, errors)
            }
            ConfigObjectKind::TcpService => {
                insert_disabled_layer4(&mut runtime.tcp_services, name, errors)
            }
            ConfigObjectKind::TcpMiddleware => {
                insert_disabled_layer4(&mut runtime.tcp_middlewares, name, errors)
            }
            ConfigObjectKind::UdpRouter => {
                insert_disabled_layer4(&mut runtime.udp_routers, name, errors)
            }
            ConfigObjectKind::UdpService => {
                insert_disabled_layer4(&mut runtime.udp_services, name, errors)
            }
            _ => {}
        }
    }
}

fn mark_layer4_last_good<T: Clone>(
    infos: &mut ObjectMap<Layer4ObjectInfo<T>>,
    id: &ObjectId,
    errors: Option<Vec<CompileError>>,
) {
    if let Some(info) = infos.get_mut(&id.name) {
        mark_last_good(&mut info.status, &mut info.errors, errors, true);
    }
}

fn insert_disabled_layer4<T: Clone + Default>(
    infos: &mut ObjectMap<Layer4ObjectInfo<T>>,
    name: String,
    errors: Vec<CompileError>,
) {
    let info =
        Layer4ObjectInfo { status: ObjectStatus::Disabled, errors, ..Layer4ObjectInfo::default() };
    infos.insert_if_absent(name, info);
}

/// Returns the errors that providers reported for these objects.
fn provider_errors<'a>(
    ids: impl Iterator<Item = &'a ObjectId>,
    updates: &[&MergedProviderConfig],
) -> HashMap<&'a ObjectId, Vec<CompileError>> {
    // Providers use unqualified names.
    let mut named: HashMap<(&str, ConfigObjectKind, &str), &ObjectId> = HashMap::new();
    for id in ids {
        let (name, provider) = split_name(&id.name);
        named.insert((provider, id.kind, name), id);
    }
    let mut messages: HashMap<&ObjectId, Vec<CompileError>> = HashMap::new();
    for update in updates {
        for diagnostic in update.diagnostics.iter().filter(|found| found.is_error()) {
            let Some((kind, name)) = diagnostic.dynamic_object() else { continue };
            if let Some(id) = named.get(&(&*update.provider, kind, name)) {
                let error = CompileError::new(diagnostic.code, &*diagnostic.message);
                messages.entry(id).or_default().push(error);
            }
        }
    }
    messages
}
