//! Follows containers through their events, and passes a site's failure on to its next container.
//!
//! A list can show the end of a run before its events arrive, but it cannot tell a stop from a
//! crash. So what it shows counts only until they do.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant, SystemTime};

use provider_api::{
    ContainerEvent, ContainerHistory, ContainerPhase, FailedInstance, InstanceFailure,
};
use serde_json::Value;
use util::CompactSort;

use super::container::Container;
use super::daemon::DockerClient;

#[derive(Clone, Default)]
pub(super) struct ContainerHistories {
    /// By container ID.
    tracked: HashMap<String, TrackedContainer>,
    /// Whether the event stream has been open since the last list.
    expects_events: bool,
}

#[derive(Clone)]
struct TrackedContainer {
    history: ContainerHistory,
    /// The history by events alone, while only the list has shown the end of its run.
    history_by_events: Option<ContainerHistory>,
    /// Its last entry in the list, once it or its predecessor has served a site.
    site: Option<Container>,
    was_healthy: bool,
    /// It has been started after a crash, so it has no `--rm`.
    has_restarted: bool,
    removed_at: Option<SystemTime>,
    /// Until then, it may get a start error, which has no event.
    polled_until: Option<Instant>,
}

pub(super) struct RemovedContainer {
    pub(super) container: Container,
    /// Of a sentence about its failure.
    pub(super) predicate: String,
    pub(super) removed_at: SystemTime,
}

impl ContainerHistories {
    /// With `--rm`, a container can come and go between two lists. Its name finds its predecessor.
    pub(super) fn record(&mut self, id: &str, name: &str, event: ContainerEvent, time: Instant) {
        let is_namesake = |tracked: &TrackedContainer| {
            tracked.removed_at.is_some()
                && tracked.site.as_ref().is_some_and(|it| it.name() == name)
        };
        if matches!(event, ContainerEvent::Created | ContainerEvent::Started)
            && !self.tracked.contains_key(id)
            && let Some((_, predecessor)) =
                { self.tracked.extract_if(|_, it| is_namesake(it)).next() }
        {
            self.tracked.insert(
                id.to_owned(),
                TrackedContainer { was_healthy: false, has_restarted: false, ..predecessor },
            );
        }
        if self.tracked.contains_key(id)
            || !matches!(event, ContainerEvent::Created | ContainerEvent::CleanedUp)
        {
            self.track(id).record(event, time);
        }
    }

    /// Notes that events may have been lost. What the lists have shown is then final.
    pub(super) fn record_gap(&mut self) {
        self.expects_events = false;
        self.tracked.values_mut().for_each(|tracked| tracked.history_by_events = None);
    }

    /// Returns `true` if no event has ended a container's run.
    pub(super) fn awaits_exit(&self, id: &str) -> bool {
        self.tracked.get(id).is_some_and(|it| it.history.is_running() || it.awaits_events())
    }

    /// Returns the next time at which a result may change without an event.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let now = Instant::now();
        let deadlines = self.tracked.values().flat_map(|tracked| {
            let poll = tracked.polled_until.map(|end| end.min(now + POLL_INTERVAL));
            [tracked.history.deadline(), poll]
        });
        deadlines.flatten().filter(|time| *time > now).min()
    }

    /// Inspects the containers of known sites that may have failed to start.
    pub(super) async fn find_start_errors(&mut self, daemon: &DockerClient, list: &[Container]) {
        let queries = async {
            for container in list.iter().filter(|it| it.may_have_start_error()) {
                let is_known = |it: &TrackedContainer| it.precedes(container);
                if !self.tracked.values().any(is_known)
                    || self.tracked.get(&container.id).is_some_and(|it| it.history.has_crashed())
                {
                    continue;
                }
                let path = format!("/containers/{}/json", container.id);
                // A socket proxy may only allow listing. Nothing then shows that all is well.
                let has_error = match daemon.get::<Value>(&path).await {
                    Ok(details) => {
                        details["State"]["Error"].as_str().is_some_and(|it| !it.is_empty())
                    }
                    Err(_) => {
                        self.tracked.get(&container.id).is_some_and(|it| it.has_been_polled())
                    }
                };
                let tracked = self.track(&container.id);
                tracked.polled_until.get_or_insert_with(|| Instant::now() + POLL_PERIOD);
                if has_error {
                    tracked.record(ContainerEvent::FailedToStart, Instant::now());
                }
            }
        };
        // Routing waits for this.
        let _ = tokio::time::timeout(QUERIES_TIMEOUT, queries).await;
    }

    /// Takes a new list. `has_events` is unset if the provider does not watch the daemon.
    pub(super) fn update(
        &mut self,
        list: &[Container],
        is_site: impl Fn(&Container) -> bool,
        has_events: bool,
    ) {
        let expects_events = std::mem::replace(&mut self.expects_events, has_events);
        let listed: HashSet<_> = list.iter().map(|container| &container.id).collect();
        for (_, tracked) in self.tracked.iter_mut().filter(|(id, _)| !listed.contains(id)) {
            if tracked.removed_at.is_none() {
                tracked.infer(ContainerEvent::Removed, expects_events);
            }
        }
        for container in list {
            if container.is_running() || self.tracked.contains_key(&container.id) {
                self.track(&container.id).update(container, has_events, expects_events);
                if !self.tracked[&container.id].was_healthy && is_site(container) {
                    self.succeed(container);
                }
            }
        }
        self.evict(&listed);
    }

    pub(super) fn judge(&mut self, container: &Container) -> Option<(InstanceFailure, String)> {
        match self.tracked.get_mut(&container.id) {
            Some(tracked) if tracked.removed_at.is_some() => None,
            Some(tracked) => tracked.history.judge(container.phase(), Instant::now()),
            None => Some((InstanceFailure::Unconfirmed, "is not running".to_owned())),
        }
    }

    /// Returns the containers that were removed automatically after a failure.
    pub(super) fn removed_failures(&mut self) -> Vec<RemovedContainer> {
        let failure = |tracked: &mut TrackedContainer| {
            let removed_at = tracked.removed_at?;
            let (_, predicate) = tracked.history.judge(ContainerPhase::Inactive, Instant::now())?;
            Some(RemovedContainer { container: tracked.site.clone()?, predicate, removed_at })
        };
        let mut failures = Vec::from_iter(self.tracked.values_mut().filter_map(failure));
        failures.compact_sort_by_key(|failure| failure.removed_at);
        failures
    }

    fn track(&mut self, id: &str) -> &mut TrackedContainer {
        self.tracked.entry(id.to_owned()).or_insert_with(|| TrackedContainer {
            history: ContainerHistory::new(Instant::now()),
            history_by_events: None,
            site: None,
            was_healthy: false,
            has_restarted: false,
            removed_at: None,
            polled_until: None,
        })
    }

    /// Lets a container that has not been healthy yet replace those of its site that have ended.
    fn succeed(&mut self, container: &Container) {
        let Some(mut own) = self.tracked.remove(&container.id) else { return };
        let now = Instant::now();
        own.was_healthy = container.phase() == ContainerPhase::Serving;
        let mut has_served = own.was_healthy;
        self.tracked.retain(|_, other| {
            if other.history.is_running() || !other.precedes(container) {
                return true;
            }
            has_served = true;
            if other.awaits_events() && !own.was_healthy {
                // Its failure may yet turn out to be a stop.
                return true;
            }
            if other.removed_at.is_some() || other.history.is_stopped() {
                own.history.inherit(&other.history, now);
            } else if own.was_healthy
                && other.site.iter().all(|it| it.phase() == ContainerPhase::Inactive)
            {
                other.history = ContainerHistory::stopped(now);
            }
            other.removed_at.is_none()
        });
        if has_served {
            own.site = Some(container.clone());
        }
        self.tracked.insert(container.id.clone(), own);
    }

    fn evict(&mut self, listed: &HashSet<&String>) {
        let removed =
            self.tracked.iter().filter(|(id, it)| it.site.is_some() && !listed.contains(id));
        let mut times = Vec::from_iter(removed.filter_map(|(_, it)| it.removed_at));
        times.sort_unstable();
        let excess = times.iter().rev().nth(REMOVED_MAX).copied();
        let cutoff = excess.max(SystemTime::now().checked_sub(FailedInstance::GONE_TTL));
        self.tracked
            .retain(|id, it| listed.contains(id) || it.site.is_some() && it.removed_at > cutoff);
    }
}

impl TrackedContainer {
    /// Records an event. One about the end of the run replaces what the list has suggested.
    fn record(&mut self, event: ContainerEvent, time: Instant) {
        use ContainerEvent::{Exited, OutOfMemory, StopRequested};
        let explains_end = matches!(event, StopRequested | OutOfMemory | Exited(_));
        let Some(history) = self.history_by_events.take().filter(|_| explains_end) else {
            return self.apply(event, time);
        };
        self.history = history;
        let was_removed = self.removed_at.take().is_some();
        self.apply(event, time);
        if was_removed && !self.history.is_running() {
            self.apply(ContainerEvent::Removed, time);
        }
    }

    /// Records what a list shows.
    fn infer(&mut self, event: ContainerEvent, expects_events: bool) {
        if expects_events && self.history.is_running() {
            self.history_by_events = Some(self.history.clone());
        }
        self.apply(event, Instant::now());
    }

    fn awaits_events(&self) -> bool {
        self.history_by_events.is_some()
    }

    fn apply(&mut self, event: ContainerEvent, time: Instant) {
        self.has_restarted |= event == ContainerEvent::Started
            && self.history.has_crashed()
            && self.removed_at.is_none();
        // `rm -f` between two runs sends no signal.
        if event == ContainerEvent::Removed && self.has_restarted {
            self.history.record(ContainerEvent::StopRequested, time);
        }
        // The list shows a removal when it begins. Its event may come much later.
        let is_known = event == ContainerEvent::Removed && self.removed_at.is_some();
        if !(is_known && self.history.has_crashed()) {
            self.history.record(event, time);
        }
        match event {
            ContainerEvent::Removed => self.removed_at = Some(SystemTime::now()),
            ContainerEvent::Created | ContainerEvent::Started => self.polled_until = None,
            _ => {}
        }
    }

    fn update(&mut self, container: &Container, has_events: bool, expects_events: bool) {
        if let Some(site) = self.site.as_mut().filter(|site| *site != container) {
            // A successor is listed for the first time.
            self.removed_at.take_if(|_| site.id != container.id);
            site.clone_from(container);
        }
        if container.is_being_removed() && self.removed_at.is_none() {
            self.infer(ContainerEvent::Removed, expects_events);
        }
        // Events get lost while the daemon is unreachable. No stop event means no stop.
        if let Some(code) = container.status.exit_code.filter(|_| self.history.is_running()) {
            self.infer(ContainerEvent::Exited(if has_events { code } else { 0 }), expects_events);
        }
    }

    /// Returns `true` if it has served the site of a container that is not older.
    fn precedes(&self, container: &Container) -> bool {
        let is_earlier = |site: &Container| site.created <= container.created;
        !container.is_one_off()
            && self.site.as_ref().is_some_and(|it| is_earlier(it) && it.is_replica_of(container))
    }

    fn has_been_polled(&self) -> bool {
        self.polled_until.is_some_and(|end| end <= Instant::now())
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(3);
const POLL_PERIOD: Duration = Duration::from_secs(30);
const QUERIES_TIMEOUT: Duration = Duration::from_millis(500);
const REMOVED_MAX: usize = 256;
