//! The last known good versions of a provider's objects, across a restart.
//!
//! The stored files hold most of them. An [`ObjectsRecord`] holds the difference: the objects that
//! run on an earlier version than their file has, and those that never worked.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use provider_api::{MergedProviderConfig, ObjectLocations};
use routing::compile::RuntimeStatus;
use routing::provider_of;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::EvaluatedConfig;
use super::last_good::has_no_status;
use super::references::references;
use crate::aggregate::{MergedConfig, ObjectId, StaticInputs, set_addresses};
use crate::dns_discovery::ResolvedAddresses;
use crate::remote_configuration::section_path;
use crate::{ExportedProviderConfig, WireFormatVersion, decode_providers, encode_providers};

/// How a provider's active objects differ from its files. Names are qualified.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ObjectsRecord {
    format: WireFormatVersion,
    /// The active versions of rolled-back objects, encoded as for data nodes.
    rolled_back: Vec<Value>,
    /// Those of them that were deleted, but are still referenced.
    deleted: Vec<ObjectKey>,
    /// The objects without a good version.
    broken: Vec<ObjectKey>,
}

/// An object's section, such as `http.routers`, and its name.
#[derive(Serialize, Deserialize)]
pub(crate) struct ObjectKey(String, String);

/// The good objects of an earlier process.
#[derive(Clone)]
pub(crate) struct RestoredObjects {
    provider: Arc<str>,
    objects: MergedConfig,
    /// The stored files, which say whose each object was.
    pub(super) locations: ObjectLocations,
    /// The objects that may still be needed.
    needed_ids: BTreeSet<ObjectId>,
    /// The objects that were active although they had been deleted.
    deleted: BTreeSet<ObjectId>,
}

impl ObjectsRecord {
    pub(crate) fn new(evaluated: &EvaluatedConfig, update: &MergedProviderConfig) -> Self {
        let (merged, defined) = (evaluated.good_versions(), DefinedObjects::new(update));
        // A closed router is stored too, because only that version says which requests it matches.
        let is_kept =
            |id: &&ObjectId| !evaluated.broken_objects.contains(id) || merged.router(id).is_some();
        let own = evaluated.rolled_back.iter().filter(is_kept).filter(|id| defined.owns(id));
        let mut kept = MergedConfig::default();
        own.clone().for_each(|id| kept.restore_from(merged, id));
        let mut configuration = kept.configuration;
        configuration.http.routers = kept.routers;
        let certificates =
            merged.certificate_origins.iter().zip(&merged.configuration.tls.certificates);
        let certificates = certificates.filter(|((provider, position), _)| {
            *provider == update.provider && *position == usize::MAX
        });
        configuration.tls.certificates = certificates.map(|(_, it)| it.clone()).collect();
        let provider = update.provider.to_string();
        let exported = ExportedProviderConfig { provider, configuration, ..Default::default() };
        let key = |id: &ObjectId| ObjectKey::new(id.kind, &id.name);
        Self {
            format: WireFormatVersion::CURRENT,
            rolled_back: encode_providers(&[exported]),
            deleted: own.filter(|id| !defined.contains(id)).map(key).collect(),
            broken: evaluated
                .broken_objects
                .iter()
                .filter(|id| defined.owns(id) && !evaluated.merged.claims.contains_key(id))
                .map(key)
                .collect(),
        }
    }
}

impl ObjectKey {
    pub(crate) fn new(kind: ConfigObjectKind, name: &str) -> Self {
        Self(section_path(kind).join("."), name.to_owned())
    }

    /// Returns `None` for a kind that this release does not know.
    pub(crate) fn parse(self) -> Option<(ConfigObjectKind, String)> {
        let mut kinds = ConfigObjectKind::ALL.into_iter();
        Some((kinds.find(|kind| section_path(*kind).join(".") == self.0)?, self.1))
    }
}

impl RestoredObjects {
    /// Combines the objects of the stored files with the record. Returns `None` unless this release
    /// understands the whole record.
    pub(crate) fn new(
        provider: Arc<str>,
        files: MergedProviderConfig,
        record: ObjectsRecord,
    ) -> Option<Self> {
        let kept = decode_providers(record.rolled_back.into(), record.format, None).ok()?.pop()?;
        if !kept.diagnostics.is_empty() {
            return None;
        }
        let parse = |keys: Vec<ObjectKey>| -> BTreeSet<ObjectId> {
            let parsed = keys.into_iter().filter_map(ObjectKey::parse);
            parsed.map(|(kind, name)| ObjectId::new(kind, name)).collect()
        };
        let mut objects = MergedConfig::from_provider(&provider, &files.configuration);
        let mut needed_ids = &object_ids(&objects) - &parse(record.broken);
        let mut rolled_back = MergedConfig::default();
        rolled_back.configuration = kept.configuration;
        rolled_back.routers = std::mem::take(&mut rolled_back.configuration.http.routers);
        for id in object_ids(&rolled_back) {
            objects.restore_from(&rolled_back, &id);
            needed_ids.insert(id);
        }
        objects.configuration.tls.certificates.extend(rolled_back.configuration.tls.certificates);
        Some(Self {
            provider,
            objects,
            locations: files.locations,
            needed_ids,
            deleted: parse(record.deleted),
        })
    }

    /// Returns the previous configuration and its broken objects, extended by the restored objects
    /// that have not been deleted since. Returns `None` until their provider has delivered.
    pub(super) fn extend_previous(
        &self,
        previous: Option<&EvaluatedConfig>,
        inputs: &StaticInputs<'_>,
        updates: &[&MergedProviderConfig],
        addresses: Option<&ResolvedAddresses>,
    ) -> Option<(MergedConfig, BTreeSet<ObjectId>)> {
        let defined = DefinedObjects::new(updates.iter().find(|it| it.provider == self.provider)?);
        let (mut merged, mut broken) = previous
            .map(|it| (it.good_versions().clone(), it.broken_objects.clone()))
            .unwrap_or_default();
        for id in
            self.needed_ids.iter().filter(|id| defined.contains(id) || self.deleted.contains(id))
        {
            merged.restore_from(&self.objects, id);
            broken.remove(id);
        }
        for certificate in &self.objects.configuration.tls.certificates {
            merged.configuration.tls.certificates.push(certificate.clone());
            merged.certificate_origins.push((Arc::clone(&self.provider), usize::MAX));
        }
        merged.set_tcp_entry_points(inputs);
        if let Some(known) = addresses {
            set_addresses(&mut merged.configuration, known);
        }
        Some((merged, broken))
    }

    pub(crate) fn provider(&self) -> &str {
        &self.provider
    }

    /// Keeps only the objects that still lack a good version, which a late provider may supply the
    /// dependencies for. Returns `None` if there are none.
    pub(crate) fn prune(
        mut self,
        evaluated: &EvaluatedConfig,
        update: &MergedProviderConfig,
    ) -> Option<Self> {
        let (active, broken) = (&evaluated.merged, &evaluated.broken_objects);
        let defined = DefinedObjects::new(update);
        let works = |id: &ObjectId| {
            active.contains(id) && !broken.contains(id) && !is_unbuilt(id, &evaluated.runtime)
        };
        self.needed_ids.retain(|id| !works(id) && (defined.contains(id) || active.contains(id)));
        self.objects.configuration.tls.certificates.clear();
        (!self.needed_ids.is_empty()).then_some(self)
    }
}

impl EvaluatedConfig {
    /// Returns `true` if the stored objects of this provider restore all active last known good
    /// objects.
    pub(crate) fn is_restorable_from(&self, update: &MergedProviderConfig) -> bool {
        let defined = DefinedObjects::new(update);
        let mut certificates = self.merged.certificate_origins.iter();
        // Such a dependency is rolled back only for a user that is known to have worked.
        let needs_good_user = |id: &ObjectId| {
            self.rolled_back.contains(id) && (has_no_status(id) || !defined.contains(id))
        };
        let mut others = object_ids(&self.merged).into_iter().filter(|id| !defined.owns(id));
        self.rolled_back.iter().all(|id| defined.owns(id))
            && certificates.all(|(it, position)| *position != usize::MAX || *it == update.provider)
            && !others.any(|id| references(&id, &self.merged).iter().any(needs_good_user))
    }
}

/// The objects that a provider defines, valid or not.
struct DefinedObjects<'a> {
    update: &'a MergedProviderConfig,
    rejected: HashSet<(ConfigObjectKind, &'a str)>,
}

impl<'a> DefinedObjects<'a> {
    fn new(update: &'a MergedProviderConfig) -> Self {
        Self {
            update,
            rejected: update.rejected_objects.iter().map(|it| (it.kind, &*it.name)).collect(),
        }
    }

    fn contains(&self, id: &ObjectId) -> bool {
        let name = id.name.rsplit_once('@').map_or(&*id.name, |(name, _)| name);
        self.update.configuration.contains(id.kind, name)
            || self.rejected.contains(&(id.kind, name))
    }

    /// Returns `true` if the object is, or was, this provider's.
    fn owns(&self, id: &ObjectId) -> bool {
        match id.name.contains('@') {
            true => provider_of(&id.name) == &*self.update.provider,
            false => self.contains(id),
        }
    }
}

/// Returns `true` if no router got as far as building the object, so that its errors are unknown.
fn is_unbuilt(id: &ObjectId, runtime: &RuntimeStatus) -> bool {
    let name = &id.name;
    let is_compiled = match id.kind {
        ConfigObjectKind::Service => runtime.services.get(name).map(|it| it.is_build_attempted),
        ConfigObjectKind::Middleware => {
            runtime.middlewares.get(name).map(|it| it.is_build_attempted)
        }
        ConfigObjectKind::TcpService => {
            runtime.tcp_services.get(name).map(|it| it.is_build_attempted)
        }
        ConfigObjectKind::TcpMiddleware => {
            runtime.tcp_middlewares.get(name).map(|it| it.is_build_attempted)
        }
        ConfigObjectKind::UdpService => {
            runtime.udp_services.get(name).map(|it| it.is_build_attempted)
        }
        _ => None,
    };
    is_compiled == Some(false)
}

fn object_ids(merged: &MergedConfig) -> BTreeSet<ObjectId> {
    let names = |kind| match kind {
        ConfigObjectKind::Router => merged.routers.keys().collect(),
        kind => merged.configuration.names(kind),
    };
    let ids = |kind| names(kind).into_iter().map(move |name: &String| ObjectId::new(kind, name));
    ConfigObjectKind::ALL.into_iter().flat_map(ids).collect()
}
