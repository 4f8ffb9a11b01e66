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

impl<'a> ClusterView<'a> {
    /// Returns the cause if a route found no object of this kind because its list is denied. The
    /// route then counts as held back.
    pub(crate) fn check_denied(&self, kind: Kind, namespace: &str) -> Option<String> {
        let lists = &self.cluster.denied_lists;
        let index = lists.iter().position(|list| {
            list.kind == kind && (list.namespace.is_empty() || list.namespace == namespace)
        })?;
        if lists[index].is_denied_everywhere || self.needed_denied_list.get().is_none() {
            self.needed_denied_list.set(Some(index));
        }
        Some(format!("no permission to list {} in namespace {namespace}", kind.plural()))
    }

    /// Returns a denied list that holds back a route of this translation.
    pub(crate) fn needed_denied_list(&self) -> Option<&'a DeniedList> {
        self.cluster.denied_lists.get(self.needed_denied_list.get()?)
    }
}
