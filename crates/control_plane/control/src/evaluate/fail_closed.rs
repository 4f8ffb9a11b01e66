//! Decides which routers fail closed on a data node when they fail to build.
//!
//! On a single node, a broken object keeps its last known good version, and a router whose service is
//! absent may step aside. If a control node serves the router, either behavior would serve requests
//! without the protection that the control node applies.

use std::borrow::Cow;
use std::collections::BTreeSet;

use config::decode_dynamic::ConfigObjectKind;
use routing::provider_of;

use super::last_good::transitive_dependencies;
use super::missing_access::ClusterAccessRules;
use crate::ExportedProviderConfig;
use crate::aggregate::{MergedConfig, ObjectId};
use crate::router_summary::ROUTER_KINDS;

/// Decides which routers fail closed. The default is none.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct FailClosedPolicy {
    /// Providers that run on a control node.
    remote_providers: BTreeSet<String>,
    /// Routers that the control node does not serve either.
    pub(super) disabled_routers: BTreeSet<ObjectId>,
    /// Those of them that may keep their last known good version.
    restorable_routers: BTreeSet<ObjectId>,
    /// Objects with settings that this release does not support.
    unsupported: BTreeSet<ObjectId>,
    pub(super) cluster_rules: ClusterAccessRules,
}

impl FailClosedPolicy {
    pub(crate) fn for_control_node(
        rules: &[ExportedProviderConfig],
        borrowed: &[ExportedProviderConfig],
    ) -> Self {
        Self { cluster_rules: ClusterAccessRules::new(rules), ..Self::new(borrowed) }
    }

    pub(crate) fn new(all: &[ExportedProviderConfig]) -> Self {
        let mut new = Self::default();
        for remote in all {
            let id = |kind, name: &str| ObjectId::for_provider(kind, name, &remote.provider);
            new.remote_providers.insert(remote.provider.clone());
            new.unsupported.extend(remote.unsupported.iter().map(|it| id(it.kind, &it.name)));
            for kind in ROUTER_KINDS {
                for (name, may_restore) in remote.disabled.entries(kind) {
                    new.disabled_routers.insert(id(kind, name));
                    new.restorable_routers.extend(may_restore.then(|| id(kind, name)));
                }
            }
        }
        new
    }

    pub(super) fn is_remote(&self, provider: &str) -> bool {
        self.remote_providers.contains(provider)
    }

    /// Returns `true` if a router must not step aside, because its service may be absent only here.
    pub(super) fn keeps_requests(&self, id: &ObjectId, merged: &MergedConfig) -> bool {
        self.is_remote_router_outside(&self.disabled_routers, id, merged)
    }

    fn is_remote_router_outside(
        &self,
        routers: &BTreeSet<ObjectId>,
        id: &ObjectId,
        merged: &MergedConfig,
    ) -> bool {
        let needs_unsupported = || {
            !self.unsupported.is_empty()
                && !self.unsupported.is_disjoint(&transitive_dependencies(id, merged))
        };
        ROUTER_KINDS.contains(&id.kind)
            && self.is_remote(provider_of(&id.name))
            && (!routers.contains(id) || needs_unsupported())
    }

    /// Adds the unsupported objects to those that have no last known good version.
    pub(super) fn with_unsupported<'a>(
        &self,
        without: &'a BTreeSet<ObjectId>,
    ) -> Cow<'a, BTreeSet<ObjectId>> {
        match self.unsupported.is_empty() {
            true => Cow::Borrowed(without),
            false => Cow::Owned(without | &self.unsupported),
        }
    }

    /// Returns the closed routers in `broken` and their dependencies. No last known good version
    /// may reopen them.
    pub(super) fn rollback_exempt_objects(
        &self,
        broken: &BTreeSet<ObjectId>,
        merged: &MergedConfig,
    ) -> BTreeSet<ObjectId> {
        let closed = broken
            .iter()
            .filter(|id| self.is_remote_router_outside(&self.restorable_routers, id, merged));
        closed
            .flat_map(|id| transitive_dependencies(id, merged).into_iter().chain([id.clone()]))
            .collect()
    }
}

/// Returns `true` if a router leads to a service that failed to parse, on any kind of node.
/// The protection model takes that service for absent, but its settings may have had checks.
pub(super) fn needs_unparsable_service(router: &ObjectId, merged: &MergedConfig) -> bool {
    use ConfigObjectKind::{Service, TcpService, UdpService};
    let is_unparsable = |id: &ObjectId| {
        matches!(id.kind, Service | TcpService | UdpService) && merged.unparsable.contains(id)
    };
    !merged.unparsable.is_empty()
        && transitive_dependencies(router, merged).iter().any(is_unparsable)
}
