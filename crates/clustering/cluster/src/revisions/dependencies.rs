//! What one version of an object refers to, and how it is protected.

use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::Configuration;
use config::protection::{Definition, ProtectionModel, RouterView};
use config::qualified_names::{qualify, split_name};
use config::wire_format::section_path;
use twox_hash::XxHash64;

use super::access_rules::DEFAULT_TLS_KEY;
use super::output::{object_kind, split_object_key};
use super::tree::ConfigObject;

/// All sets hold keys. The default describes an absent object.
#[derive(Default)]
pub(super) struct Dependencies {
    /// What it refers to, also indirectly.
    pub(super) references: BTreeSet<String>,
    /// The checks that its requests meet, which may include the object itself.
    pub(super) checks: BTreeSet<String>,
    /// Those of a router that are not its service's. A check can move between the two.
    router_checks: BTreeSet<String>,
    /// A hash of the checks, and of the clients that a router can match.
    pub(super) access_id: u64,
    /// Whether it is a router that denies all requests.
    pub(super) is_closed: bool,
}

impl Dependencies {
    /// `find` returns the objects of a node, or of a revision.
    pub(super) fn of<'a>(key: &str, find: impl Fn(&str) -> Option<&'a ConfigObject>) -> Self {
        let Some(kind) = object_kind(key).filter(|_| find(key).is_some()) else {
            return Self::default();
        };
        let (provider, _, local_name) = split_object_key(key);
        let root = (kind, format!("{local_name}@{provider}"));
        let mut objects = DecodedObjects::default();
        let (mut pending, mut routers) = (vec![root.clone()], Vec::new());
        while let Some((kind, name)) = pending.pop() {
            let key = object_key(kind, &name);
            if objects.0.contains_key(&key) {
                continue;
            }
            let object = find(&key).and_then(ConfigObject::decode).unwrap_or_default();
            let local_name = split_name(&name).0;
            let mut references = edit_history::written_references(&object, kind, local_name);
            if let Some(router) = RouterView::find(&object, kind, local_name) {
                let has_default_tls = router.tls_options == Some("");
                references.extend(has_default_tls.then(|| (Kind::TlsOptions, "default".into())));
                routers.push((kind, name.clone()));
            }
            pending.extend(references.iter().map(|(kind, it)| (*kind, qualify(it, &name).into())));
            objects.0.insert(key, object);
        }
        let checks = routers
            .iter()
            .chain([&root])
            .flat_map(|(kind, name)| objects.protection(*kind, name).checks);
        let checks = checks.map(|check| object_key(check.kind, &check.name)).collect();
        let router = objects.0.get(key).and_then(|it| RouterView::find(it, kind, local_name));
        let router = router.unwrap_or_default();
        let own = objects.router_protection(&root.1, RouterView { service: "", ..router }).checks;
        let router_checks = own.iter().map(|check| object_key(check.kind, &check.name)).collect();
        let (access_id, is_closed) =
            (access_id([&checks, &router_checks], &router), router.is_unreadable);
        objects.0.remove(key);
        Self {
            references: objects.0.into_keys().collect(),
            checks,
            router_checks,
            access_id,
            is_closed,
        }
    }

    /// Returns `true` if it has a check that `other` lacks.
    pub(super) fn adds_check(&self, other: &Self) -> bool {
        !self.checks.is_subset(&other.checks) || !self.router_checks.is_subset(&other.router_checks)
    }
}

/// Other releases compare this value.
fn access_id(checks: [&BTreeSet<String>; 2], router: &RouterView<'_>) -> u64 {
    let rule = router.limits_client_addresses().then_some(router.rule);
    let parts = (checks, router.entry_points, router.parents, router.is_tls, rule);
    XxHash64::oneshot(0, &serde_json::to_vec(&parts).unwrap_or_default())
}

/// By key.
#[derive(Default)]
struct DecodedObjects(BTreeMap<String, Configuration>);

impl ProtectionModel for DecodedObjects {
    fn find<'a>(&'a self, kind: Kind, name: &'a str, _: Option<usize>) -> Option<Definition<'a>> {
        Some(Definition::new(self.0.get(&object_key(kind, name))?, split_name(name).0))
    }

    /// Nodes may see a discovered service at different times.
    fn could_have_had_checks(&self, _: &str) -> bool {
        false
    }
}

fn object_key(kind: Kind, qualified: &str) -> String {
    match (kind, split_name(qualified)) {
        (Kind::TlsOptions, ("default", _)) => DEFAULT_TLS_KEY.to_owned(),
        (_, (name, provider)) => format!("{provider}/{}/{name}", section_path(kind).join(".")),
    }
}
