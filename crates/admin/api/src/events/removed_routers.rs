//! Recently removed routers, such as those of a stopped container. `explain` reports the one that
//! would have matched a request.

use std::collections::VecDeque;
use std::time::SystemTime;

use routing::compile::{RouterInfo, RuntimeStatus};

/// Recently removed routers, newest first.
#[derive(Default)]
pub(super) struct RemovedRouters(VecDeque<RemovedRouter>);

struct RemovedRouter {
    name: String,
    info: RouterInfo,
    removed_at: SystemTime,
}

impl RemovedRouters {
    /// Records the routers of `before` that `after` does not have.
    pub(super) fn record(
        &mut self,
        before: &RuntimeStatus,
        after: &RuntimeStatus,
        removed_at: SystemTime,
    ) {
        self.0.retain(|removed| !after.routers.contains_key(&removed.name));
        for change in before.routers.diff(&after.routers, |_, _| true) {
            let Some(info) = change.old.filter(|info| !info.entry_points.is_empty()) else {
                continue;
            };
            self.0.push_front(RemovedRouter {
                name: change.name.clone(),
                info: info.clone(),
                removed_at,
            });
        }
        self.0.truncate(ROUTERS_MAX);
    }

    /// Maps `transform` over the removed routers.
    pub(super) fn map<T>(&self, transform: impl Fn(&str, &RouterInfo, SystemTime) -> T) -> Vec<T> {
        self.0
            .iter()
            .map(|removed| transform(&removed.name, &removed.info, removed.removed_at))
            .collect()
    }
}

/// Maximum number of removed routers retained.
const ROUTERS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn runtime(routers: &[&str]) -> RuntimeStatus {
        let info = RouterInfo { entry_points: vec!["web".into()], ..RouterInfo::default() };
        let routers = routers.iter().map(|name| ((*name).to_owned(), info.clone()));
        RuntimeStatus { routers: routers.collect(), ..RuntimeStatus::default() }
    }

    #[test]
    fn removed_router_is_listed_until_it_is_added_again() {
        let steps: [&[&str]; 4] = [&["a", "b"], &["b"], &[], &["a"]];
        let mut removed = RemovedRouters::default();
        let mut known = Vec::new();
        for step in steps.windows(2) {
            removed.record(&runtime(step[0]), &runtime(step[1]), SystemTime::now());
            known.push(removed.map(|name, _, _| name.to_owned()).join(" "));
        }
        assert_eq!(known, ["a", "b a", "b"]);
    }

    #[test]
    fn removed_router_list_is_bounded() {
        let names: Vec<String> = (0..2 * ROUTERS_MAX).map(|number| number.to_string()).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut removed = RemovedRouters::default();
        removed.record(&runtime(&names), &runtime(&[]), SystemTime::now());
        assert_eq!(removed.map(|_, _, _| ()).len(), ROUTERS_MAX);
    }
}
