//! Remembers the instances that have left a list, so that the provider can query why.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::decode_dynamic::DecodedConfig;
use provider_api::{FailedInstance, InstanceFailure, UnmergedProviderConfig};
use util::CompactSort;

/// Instances by ID. `T` is what the provider needs for a query.
#[derive(Clone, Default)]
pub(crate) struct DepartedInstances<T> {
    listed: BTreeMap<Arc<str>, TrackedInstance<T>>,
    departed: BTreeMap<Arc<str>, TrackedInstance<T>>,
}

#[derive(Clone)]
struct TrackedInstance<T> {
    service: String,
    content: Arc<DecodedConfig>,
    handle: T,
    failure: Option<&'static str>,
}

/// The reason why an instance has left.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    Deliberate,
    /// With the predicate of a sentence.
    Failed(&'static str),
    /// The last known reason stays.
    Unknown,
}

impl<T> DepartedInstances<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.departed.is_empty()
    }

    /// Takes the current instances. Each new one replaces a departed one of its service.
    pub(crate) fn update(
        &mut self,
        delivery: &UnmergedProviderConfig,
        handle: impl Fn(&str) -> Option<T>,
    ) {
        let current = delivery.sources.iter().filter_map(|source| {
            let instance = TrackedInstance {
                service: delivery.service_names.get(&source.name)?.clone(),
                content: source.content.clone().ok()?,
                handle: handle(&source.name)?,
                failure: None,
            };
            Some((Arc::clone(&source.name), instance))
        });
        let mut previous = std::mem::replace(&mut self.listed, current.collect());
        let added = Vec::from_iter(self.listed.iter().filter(|(id, _)| {
            previous.remove(*id).is_none() && self.departed.remove(*id).is_none()
        }));
        self.departed.append(&mut previous);
        for (_, instance) in added {
            let replaced =
                self.departed.iter().find(|(_, other)| other.service == instance.service);
            if let Some(id) = replaced.map(|(id, _)| Arc::clone(id)) {
                self.departed.remove(&id);
            }
        }
        while self.departed.len() > DEPARTED_MAX {
            self.departed.pop_last();
        }
    }

    /// Queries the reasons, and returns the failures. Routing waits for this, so it has a deadline.
    pub(crate) async fn failures(
        &mut self,
        query: impl AsyncFn(&T) -> Departure,
    ) -> Vec<FailedInstance> {
        let mut pending = Vec::from_iter(self.departed.iter_mut());
        pending.compact_sort_by_key(|(_, instance)| instance.failure.is_some());
        let mut deliberate = Vec::new();
        let queries = async {
            for (id, instance) in pending {
                match query(&instance.handle).await {
                    Departure::Deliberate => deliberate.push(Arc::clone(id)),
                    Departure::Failed(predicate) => instance.failure = Some(predicate),
                    Departure::Unknown => {}
                }
            }
        };
        let _ = tokio::time::timeout(QUERIES_TIMEOUT, queries).await;
        self.departed.retain(|id, _| !deliberate.contains(id));
        let failed = self.departed.values().map(|instance| {
            let (kind, predicate) = match instance.failure {
                Some(predicate) => (InstanceFailure::Withdrawn, predicate),
                None => (InstanceFailure::Unconfirmed, "is not running"),
            };
            let cause = format!("A task of `{}` {predicate}.", instance.service);
            FailedInstance {
                name: instance.service.clone(),
                cause,
                content: Arc::clone(&instance.content),
                kind,
                gone_since: None,
            }
        });
        failed.collect()
    }
}

const DEPARTED_MAX: usize = 256;
const QUERIES_TIMEOUT: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failed_instance_stays_until_it_is_replaced_or_stopped() {
        let mut instances = DepartedInstances::default();
        for (ids, has_failed, expected) in
            [("a b", true, 0), ("", true, 2), ("c", true, 1), ("c", false, 0), ("c", true, 0)]
        {
            let mut delivery = UnmergedProviderConfig::default();
            ids.split_whitespace().for_each(|id| delivery.add_instance(id, "shop", Arc::default()));
            instances.update(&delivery, |_| Some(()));
            let query = async |_: &()| {
                if has_failed { Departure::Failed("has failed") } else { Departure::Deliberate }
            };
            assert_eq!(instances.failures(query).await.len(), expected);
        }
    }
}
