//! Decides whether the loss of an edit may have discarded access control.

use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::Configuration;
use config::protection::{Definition, ProtectionModel, RouterView};
use config::qualified_names::{qualify, split_name};

use crate::references::{ObjectId, decode, list_objects};
use crate::repository::Repository;
use crate::revision::Edit;

impl Repository {
    /// Returns `true` if an edit writes an object that restricts access, or that refers to one.
    /// `active` has the configuration of each provider. What cannot be read counts as a restriction.
    pub fn writes_access_control(
        &self,
        edit: &Edit,
        active: &BTreeMap<&str, &Configuration>,
    ) -> bool {
        let mut written = Vec::new();
        let mut pending: Vec<ObjectId> = Vec::new();
        for (file, change) in &edit.changes {
            let read = |hash: &String| Some(decode(file, &self.text(hash)?).configuration);
            let Some((before, after)) = read(&change.before).zip(read(&change.after)) else {
                return true;
            };
            let objects = list_objects(&after).into_iter();
            pending.extend(
                objects.filter(|(kind, name)| !after.has_equal_object(&before, *kind, name)),
            );
            written.push(after);
        }
        let objects = EditedObjects { written, active };
        let mut visited = BTreeSet::new();
        while let Some((kind, name)) = pending.pop() {
            let name = qualify(&name, "@file");
            // The default TLS options apply to every router, so no edit of a router adds them.
            if objects.protection(kind, &name).checks.iter().any(|check| check.name != "default") {
                return true;
            }
            let definition = objects.find(kind, &name, None);
            let router = definition.and_then(|it| RouterView::find(it.objects, kind, it.key));
            if router.is_some_and(|router| router.limits_client_addresses()) {
                return true;
            }
            for parent in router.iter().flat_map(|router| router.parents) {
                let parent = qualify(parent, &name).into_owned();
                if visited.insert(parent.clone()) {
                    pending.push((kind, parent));
                }
            }
        }
        false
    }
}

/// The files of an edit, on top of the active configuration.
pub(crate) struct EditedObjects<'a> {
    pub(crate) written: Vec<Configuration>,
    pub(crate) active: &'a BTreeMap<&'a str, &'a Configuration>,
}

impl ProtectionModel for EditedObjects<'_> {
    fn find<'a>(&'a self, kind: Kind, name: &'a str, _: Option<usize>) -> Option<Definition<'a>> {
        let (key, provider) = split_name(name);
        let own = self.written.iter().filter(|_| provider == "file");
        let mut sources = own.chain(self.active.get(provider).copied());
        Some(Definition::new(sources.find(|source| source.contains(kind, key))?, key))
    }

    /// The edit that wrote the service is judged by itself.
    fn could_have_had_checks(&self, _: &str) -> bool {
        false
    }
}
