//! Detects conflicting references to a shared Service. All references to a Service port share one
//! service unless their settings differ, so that no route loses a middleware because another
//! object's settings win.

use std::collections::{BTreeSet, HashMap};

use config::located_tree::{ConfigTreeNode, ConfigTreeValue};
use config::stable_encoding::StableEncode;
use util::CompactSort;

use super::spec_to_nodes;
use crate::object_store::{Kind, Object, object_id};

/// A Service port, and the settings that one reference applies to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServiceRefSettings {
    port: String,
    pub(super) settings: String,
}

impl ServiceRefSettings {
    /// Parses a reference in an object of the namespace `from`.
    pub(super) fn new(reference: &ConfigTreeNode, from: &str) -> Self {
        let namespace = match spec_to_nodes::field_text(reference, "namespace") {
            "" => from,
            namespace => namespace,
        };
        let service = object_id(namespace, spec_to_nodes::field_text(reference, "name"));
        let port = format!("{service}:{}", spec_to_nodes::field_text(reference, "port"));
        let mut settings = String::new();
        if let ConfigTreeValue::Mapping(fields) = &reference.value {
            let fields = fields.iter().map(|(key, value)| (key.text.to_lowercase(), value));
            let mut fields: Vec<_> =
                fields.filter(|(name, _)| !IDENTITY_FIELDS.contains(&name.as_str())).collect();
            fields.compact_sort_by(|(one, _), (other, _)| one.cmp(other));
            for (name, value) in fields {
                settings.push_str(&name);
                serialize_node(value, &mut settings);
            }
        }
        Self { port, settings }
    }
}

/// Returns, for each object, the references whose settings differ from those of an older object.
/// These get a dedicated service.
pub(super) fn find_conflicts(
    mut objects: Vec<&Object>,
) -> HashMap<(Kind, String), BTreeSet<ServiceRefSettings>> {
    objects.compact_sort_by_key(|object| {
        (&object.created_at, object.kind != Kind::IngressRoute, &object.id)
    });
    let mut first: HashMap<String, String> = HashMap::new();
    let mut apart: HashMap<_, BTreeSet<ServiceRefSettings>> = HashMap::new();
    for object in objects {
        for reference in service_references(object) {
            let said = ServiceRefSettings::new(&reference, &object.namespace);
            let known = first.entry(said.port.clone()).or_insert_with(|| said.settings.clone());
            if *known != said.settings {
                apart.entry((object.kind, object.id.clone())).or_default().insert(said);
            }
        }
    }
    apart
}

/// Returns the references of an object whose services are named after the Service.
fn service_references(object: &Object) -> Vec<ConfigTreeNode> {
    let list = |of: &mut ConfigTreeNode, field: &str| {
        spec_to_nodes::list_items(spec_to_nodes::take_field(of, field))
    };
    let mut spec = spec_to_nodes::spec_tree(object);
    let mut references = Vec::new();
    for mut route in list(&mut spec, "routes") {
        let services = list(&mut route, "services");
        // The only service of a route is named after its router.
        references
            .extend(Some(services).filter(|services| services.len() > 1).into_iter().flatten());
    }
    for (section, fields) in REFERENCE_SECTIONS {
        let Some(mut section) = spec_to_nodes::take_field(&mut spec, section) else { continue };
        for field in fields {
            references.extend(list(&mut section, field));
        }
        // The main service of `mirroring` is inlined in the section.
        references.push(section);
    }
    references.retain(|it| {
        !spec_to_nodes::field_text(it, "name").is_empty()
            && spec_to_nodes::field_text(it, "kind") != Kind::TraefikService.name()
    });
    references
}

fn serialize_node(value: &ConfigTreeNode, to: &mut String) {
    match &value.value {
        ConfigTreeValue::Null => {}
        ConfigTreeValue::Scalar(scalar) => {
            to.push_str(&format!("={}", scalar.text.stable_encode()))
        }
        ConfigTreeValue::Sequence(items) => {
            to.push('[');
            items.iter().for_each(|item| serialize_node(item, to));
            to.push(']');
        }
        ConfigTreeValue::Mapping(fields) => {
            to.push('{');
            for (key, value) in fields {
                to.push_str(&key.text);
                serialize_node(value, to);
            }
            to.push('}');
        }
    }
}

/// Fields that identify the service or its traffic share, rather than how it is reached.
const IDENTITY_FIELDS: [&str; 9] = [
    "name",
    "namespace",
    "kind",
    "port",
    "weight",
    "percent",
    "mirrors",
    "mirrorbody",
    "maxbodysize",
];
/// The sections and fields of a TraefikService that contain references.
const REFERENCE_SECTIONS: [(&str, &[&str]); 4] = [
    ("weighted", &["services"]),
    ("mirroring", &["mirrors"]),
    ("highestRandomWeight", &["services"]),
    ("failover", &["service", "fallback"]),
];
