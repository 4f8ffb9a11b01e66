//! Limits that several routers share, such as those of all paths of an ingress-nginx Ingress.

use std::collections::HashMap;
use std::sync::Arc;

use config::dynamic::Middleware;
use exchange::{ChainOwner, Stage, StageConstructor};

use super::{MiddlewareCache, Parts};

/// The one instance of each group, with its settings.
#[derive(Default)]
pub(super) struct LimitGroups(HashMap<String, (Arc<Middleware>, Stage)>);

impl LimitGroups {
    /// Returns the groups that the middlewares of a run use.
    pub(super) fn new(cache: &MiddlewareCache) -> Self {
        let members = cache.by_name.values().filter_map(|cached| {
            let (group, Parts::Stage(stage)) =
                (cached.settings.limit_group()?, &cached.built_parts)
            else {
                return None;
            };
            Some((group.to_owned(), (Arc::clone(&cached.settings), stage.clone())))
        });
        Self(members.collect())
    }

    /// Returns the parts of a middleware with counters: its group's instance, if it has a group.
    pub(super) fn join(
        &mut self,
        name: &str,
        settings: &Arc<Middleware>,
        constructor: StageConstructor,
    ) -> Parts {
        let Some(group) = settings.limit_group() else { return Parts::PerOwner(constructor) };
        let existing = self.0.get(group).filter(|(own, _)| own == settings);
        let mut stage =
            existing.map_or_else(|| constructor(ChainOwner::Router(group)), |(_, it)| it.clone());
        self.0.insert(group.to_owned(), (Arc::clone(settings), stage.clone()));
        let (Stage::Sync { name: shown, .. } | Stage::Async { name: shown, .. }) = &mut stage;
        *shown = name.into();
        Parts::Stage(stage)
    }
}

impl MiddlewareCache {
    /// Returns the stages with counters, under names that are the same in all processes.
    pub(super) fn counting_stages(&self) -> impl Iterator<Item = (String, &Stage)> {
        let grouped = self.by_name.values().filter_map(|cached| match &cached.built_parts {
            Parts::Stage(stage) => Some((cached.settings.limit_group()?, stage)),
            _ => None,
        });
        let grouped = HashMap::<&str, &Stage>::from_iter(grouped).into_iter();
        let own = self.instances.iter().map(|(key, (_, stage))| (key.stable_name(), stage));
        own.chain(grouped.map(|(group, stage)| (format!("group {group}"), stage)))
    }
}
