//! What other nodes have seen of a site, router or service.

use std::collections::HashMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::code::Code;
use crate::counters::Rates;
use crate::verdict::{State, Verdict};

/// An item of a node's report. Only sites have `upstream` and `certificate`.
#[derive(Default, Serialize, Deserialize)]
pub struct Observation {
    pub status: Option<Arc<Verdict>>,
    pub upstream: Option<Arc<Verdict>>,
    pub certificate: Option<Arc<Verdict>>,
    pub rates: Rates,
}

/// The merged observations of all other nodes, for objects of one kind.
#[derive(Default)]
pub struct RemoteObservations {
    by_name: HashMap<String, Observation>,
    excludes_local: bool,
}

impl RemoteObservations {
    /// Takes each item with the name of its node.
    pub fn new<'a>(items: impl IntoIterator<Item = (&'a str, (String, Observation))>) -> Self {
        let mut by_name = HashMap::<String, Observation>::new();
        for (node, (name, other)) in items {
            let known = by_name.entry(name).or_default();
            known.rates.merge(&other.rates);
            for (known, other) in [
                (&mut known.status, other.status),
                (&mut known.upstream, other.upstream),
                (&mut known.certificate, other.certificate),
            ] {
                let other = other.filter(|it| known.as_ref().is_none_or(|old| outranks(it, old)));
                if let Some(other) = other {
                    *known = Some(Arc::new(Arc::unwrap_or_clone(other).with_node(node)));
                }
            }
        }
        Self { by_name, excludes_local: false }
    }

    /// Ignores what this node has seen.
    pub fn without_local(self) -> Self {
        Self { excludes_local: true, ..self }
    }

    /// Returns the cluster's verdict on one aspect of an object.
    pub(crate) fn verdict(
        &self,
        name: &str,
        aspect: fn(&Observation) -> &Option<Arc<Verdict>>,
        local: Arc<Verdict>,
    ) -> Arc<Verdict> {
        match self.by_name.get(name).and_then(|it| aspect(it).as_ref()) {
            Some(other) if self.excludes_local || outranks(other, &local) => Arc::clone(other),
            None if self.excludes_local => Arc::new(Verdict::unreported()),
            _ => local,
        }
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    /// Returns the cluster's traffic of an object.
    pub fn rates(&self, name: &str, local: Rates) -> Rates {
        let others = self.by_name.get(name).map(|it| it.rates);
        Rates::sum(others.into_iter().chain((!self.excludes_local).then_some(local)))
    }
}

impl Verdict {
    /// The verdict of a selected node that has sent none.
    pub fn unreported() -> Self {
        Self::new(State::Unchecked, Code::NodeUnchecked, "The node has reported no status.")
    }
}

/// Returns `true` if one node's verdict replaces another's in the view of a cluster.
///
/// A problem on any node counts. Otherwise one node's proof is enough, because a node without
/// traffic has none.
pub fn outranks(one: &Verdict, other: &Verdict) -> bool {
    let rank = |it: &Verdict| (it.state != State::Unchecked, it.state);
    rank(one) > rank(other)
}
