//! Resolves references for the protection model in the newest text, also of invalid objects.

use config::decode_dynamic::{ConfigObjectKind, WrittenAccess};
use config::dynamic::{AccessRestriction, Middleware};
use config::protection::{Definition, Protection, ProtectionModel, RouterView};
use routing::compile::MergedObjects;
use routing::split_name;

use crate::aggregate::{MergedConfig, ObjectId, StaticInputs};

pub(super) struct WrittenObjects<'a> {
    merged: &'a MergedConfig,
    active: MergedObjects<'a>,
    /// An object that is taken from an earlier configuration instead.
    earlier: Option<(&'a ObjectId, &'a MergedConfig)>,
}

impl<'a> WrittenObjects<'a> {
    pub(super) fn new(merged: &'a MergedConfig, inputs: &'a StaticInputs<'_>) -> Self {
        let active = inputs.compile_input(&merged.configuration).protection_model();
        Self { merged, active, earlier: None }
    }

    pub(super) fn with_earlier_version(self, id: &'a ObjectId, earlier: &'a MergedConfig) -> Self {
        Self { earlier: Some((id, earlier)), ..self }
    }

    /// Returns a router without the defaults of its entry points.
    pub(super) fn router(&self, id: &ObjectId) -> Option<RouterView<'a>> {
        match self.merged.written_access.get(id) {
            Some(access) => RouterView::find(access.readable()?, id.kind, split_name(&id.name).0),
            // A control node tells its data nodes separately if an unreadable part decides access.
            None => Some(RouterView { is_unreadable: false, ..self.merged.router(id)? }),
        }
    }

    pub(super) fn object_protection(&self, id: &ObjectId) -> Protection {
        match self.router(id) {
            Some(router) => self.router_protection(&id.name, router),
            None => self.protection(id.kind, &id.name),
        }
    }
}

impl ProtectionModel for WrittenObjects<'_> {
    fn find<'a>(
        &'a self,
        kind: ConfigObjectKind,
        name: &'a str,
        _: Option<usize>,
    ) -> Option<Definition<'a>> {
        let id = ObjectId::new(kind, name);
        if let Some((_, earlier)) = self.earlier.filter(|(replaced, _)| **replaced == id) {
            return Some(Definition::new(&earlier.configuration, name));
        }
        match self.merged.written_access.get(&id) {
            Some(WrittenAccess::Missing) | None => self.active.find(kind, name, None),
            Some(access) => Some(Definition::new(access.readable()?, split_name(name).0)),
        }
    }

    fn restriction(&self, middleware: &Middleware) -> Option<AccessRestriction> {
        self.active.restriction(middleware)
    }

    /// A misspelled service name is no change of access.
    fn could_have_had_checks(&self, service: &str) -> bool {
        let id = ObjectId::new(ConfigObjectKind::Service, service);
        self.merged.written_access.get(&id) == Some(&WrittenAccess::Invalid)
    }
}
