//! ListenerSets: listeners that other teams add to a Gateway.

use std::collections::HashMap;
use std::sync::Arc;

use util::CompactSort;

use super::conditions::Condition;
use super::listeners::{Listener, ListenerClaims, ListenerResolver, select_namespaces};
use super::managed_gateways::ListenerRouteCounts;
use super::spec::ListenerSetSpec;
use super::statuses::{listener_entries, parent_status};
use crate::object_store::{ClusterView, Kind, Object};
use crate::status::StatusUpdate;

/// A ListenerSet of a managed Gateway.
pub(super) struct ResolvedListenerSet {
    pub(super) object: Arc<Object>,
    /// Whether the Gateway allows ListenerSets from this namespace.
    pub(super) is_allowed: bool,
    pub(super) listeners: ListenerRouteCounts,
}

impl PartialEq for ResolvedListenerSet {
    fn eq(&self, other: &Self) -> bool {
        self.object.is_equivalent(&other.object)
            && (self.is_allowed, &self.listeners) == (other.is_allowed, &other.listeners)
    }
}

/// Groups ListenerSets by the `namespace/name` of their Gateway, sorted by age and then by name.
pub(super) fn group_by_gateway(
    view: &ClusterView<'_>,
) -> HashMap<String, Vec<(Arc<Object>, ListenerSetSpec)>> {
    let mut sets: HashMap<String, Vec<(Arc<Object>, ListenerSetSpec)>> = HashMap::new();
    for object in view.list(Kind::ListenerSet) {
        let Ok(spec) = object.parse_spec::<ListenerSetSpec>() else { continue };
        if let Some((Kind::Gateway, gateway)) = spec.parent_ref.parent(&object.namespace) {
            sets.entry(gateway).or_default().push((Arc::clone(object), spec));
        }
    }
    for sets in sets.values_mut() {
        sets.compact_sort_by(|(one, _), (other, _)| {
            (&one.created_at, &one.id).cmp(&(&other.created_at, &other.id))
        });
    }
    sets
}

/// Reads the listeners of a set. Returns `None` if the Gateway does not allow its namespace.
pub(super) fn resolve_listeners(
    reader: &ListenerResolver<'_>,
    spec: &ListenerSetSpec,
    taken: &mut ListenerClaims,
) -> Option<Vec<Listener>> {
    let allowed = &reader.gateway_spec.allowed_listeners.namespaces;
    let home = &reader.gateway.namespace;
    let allowed = select_namespaces(reader.view, allowed, "None", home).unwrap_or_default();
    let is_allowed = allowed.is_none_or(|allowed| allowed.contains(&reader.owner.namespace));
    is_allowed.then(|| reader.resolve_all(&spec.listeners, taken))
}

/// Builds the status of a set. It reveals nothing about other sets.
pub(super) fn build_status(set: &ResolvedListenerSet) -> StatusUpdate {
    let refuse = |reason, message: &str| {
        ["Accepted", "Programmed"].map(|kind| Condition::new_false(kind, reason, message)).to_vec()
    };
    let served = set.listeners.iter().filter(|(listener, _)| listener.is_programmed()).count();
    let conditions = match (set.is_allowed, served) {
        (false, _) => {
            refuse("NotAllowed", "the Gateway does not allow ListenerSets from this namespace")
        }
        (true, 0) => refuse("ListenersNotValid", "no listener is valid"),
        (true, served) => {
            let accepted = match served == set.listeners.len() {
                true => Condition::new_true("Accepted", "Accepted"),
                false => Condition {
                    message: "some listeners are not valid".to_owned(),
                    ..Condition::new_true("Accepted", "ListenersNotValid")
                },
            };
            vec![accepted, Condition::new_true("Programmed", "Programmed")]
        }
    };
    parent_status(&set.object, &conditions, listener_entries(&set.listeners, set.object.generation))
}
