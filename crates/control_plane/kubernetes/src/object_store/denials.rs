//! Services and EndpointSlices that the role cannot list. They are unknown, not absent.

use super::{ClusterView, Kind};

/// A list that was denied, and has never succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeniedList {
    pub(crate) kind: Kind,
    /// Empty means all namespaces.
    pub(crate) namespace: String,
    /// Whether no other namespace is listed either. A role may leave out some on purpose.
    pub(crate) is_denied_everywhere: bool,
}

impl ClusterView<'_> {
    /// Returns `true` if a lookup of servers found nothing because its list is denied.
    pub(super) fn check_denied(&self, kind: Kind, namespace: &str) -> bool {
        let list = self.cluster.denied_lists.iter().find(|list| {
            list.kind == kind && (list.namespace.is_empty() || list.namespace == namespace)
        });
        if list.is_some_and(|list| list.is_denied_everywhere) {
            self.denied_kind.set(Some(kind));
        }
        list.is_some()
    }

    /// Returns a kind that this translation needs, and that the role denies in all namespaces.
    pub(crate) fn denied_kind(&self) -> Option<Kind> {
        self.denied_kind.get()
    }
}
