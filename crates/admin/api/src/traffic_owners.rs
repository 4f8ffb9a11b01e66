//! Keeps the traffic of a site or a trial apart from that of an earlier one with the same names.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use config::dynamic::ObjectMap;
use control::ControlPlaneState;
use control::sites::trial_start;
use routing::compile::RuntimeStatus;
use site_status::router_hostnames;
use telemetry::traffic::TrafficArchive;
use tokio::sync::watch;

/// A step's requests are counted after it has ended, when their router may be gone or reused.
pub(crate) struct TrafficOwners {
    state: watch::Receiver<Arc<ControlPlaneState>>,
    /// The configuration at the end of the last step.
    previous: Mutex<Arc<RuntimeStatus>>,
}

impl TrafficOwners {
    /// Tells the archive the hostnames of routers, until the result is dropped.
    pub(crate) fn attach(
        archive: &TrafficArchive,
        state: watch::Receiver<Arc<ControlPlaneState>>,
    ) -> Arc<Self> {
        let previous = Mutex::new(Arc::clone(&state.borrow().runtime));
        let owners = Arc::new(Self { state, previous });
        let weak = Arc::downgrade(&owners);
        archive.set_hostname_lookup(Arc::new(move |router, time| {
            weak.upgrade().map(|owners| owners.hostnames_at(router, time)).unwrap_or_default()
        }));
        owners
    }

    pub(crate) fn previous(&self) -> Arc<RuntimeStatus> {
        Arc::clone(&self.previous.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn set_previous(&self, runtime: &Arc<RuntimeStatus>) {
        *self.previous.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(runtime);
    }

    fn hostnames_at(&self, router: &str, time: SystemTime) -> Vec<String> {
        let (state, previous) = (Arc::clone(&self.state.borrow()), self.previous());
        let is_earlier = Some(time) < state.published_at && previous.routers.contains_key(router);
        let is_removed = !state.runtime.routers.contains_key(router);
        router_hostnames(if is_earlier || is_removed { &previous } else { &state.runtime }, router)
    }
}

/// Returns `true` if a router has kept none of its hostnames.
pub(crate) fn serves_other_site(old: &RuntimeStatus, new: &RuntimeStatus, router: &str) -> bool {
    let [old_rule, new_rule] =
        [old, new].map(|it| it.routers.get(router).map(|it| &it.router.rule));
    if old_rule == new_rule {
        return false;
    }
    let (old, new) = (router_hostnames(old, router), router_hostnames(new, router));
    !old.is_empty() && !new.is_empty() && new.iter().all(|it| old.binary_search(it).is_err())
}

/// Returns `true` if a site has begun a trial of staging.
pub(crate) fn has_new_trial(old: &RuntimeStatus, new: &RuntimeStatus) -> bool {
    has_new_start(&old.routers, &new.routers, |it| &it.router.description)
        || has_new_start(&old.services, &new.services, |it| &it.service.description)
}

fn has_new_start<T>(old: &ObjectMap<T>, new: &ObjectMap<T>, description: fn(&T) -> &str) -> bool {
    let changes = old.diff(new, |old, new| description(old) == description(new));
    changes.iter().any(|change| change.new.map(description).and_then(trial_start).is_some())
}
