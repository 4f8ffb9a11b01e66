//! The section `middlewares`: rate limit buckets and open circuit breakers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use control::ControlPlaneState;

use super::{limit_entries, millis};

/// The keys of each middleware instance, with their remaining milliseconds. See
/// [`exchange::HandoverState`].
pub(super) type MiddlewareSection = BTreeMap<String, Vec<(String, u64)>>;

pub(super) fn export(state: &ControlPlaneState) -> MiddlewareSection {
    let instances = state.handover_states().into_iter().map(|(name, instance)| {
        let entries = instance.export().into_iter().map(|(key, left)| (key, millis(left)));
        (name, entries.collect::<Vec<_>>())
    });
    let mut section: MiddlewareSection = instances.filter(|(_, it)| !it.is_empty()).collect();
    limit_entries(section.values_mut().collect(), |(_, left)| Reverse(*left));
    section
}

pub(super) fn import(section: &MiddlewareSection, state: &ControlPlaneState) {
    for (name, instance) in state.handover_states() {
        for (key, left) in section.get(&name).into_iter().flatten() {
            instance.import(key, Duration::from_millis(*left));
        }
    }
}
