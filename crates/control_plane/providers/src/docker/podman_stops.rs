//! Asks Podman's own API whether an exit was a stop. `podman stop` often sends no event.
//!
//! Podman sets `StoppedByUser` for `stop`, but also for `kill` with any signal, and clears it only at
//! the next start. After a reload by SIGHUP, the flag alone would hide every crash.

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use provider_api::ContainerEvent;
use serde::Deserialize;

use super::container::Container;
use super::daemon::DockerClient;
use super::podman_inspect::{HealthState, inspect_all};
use crate::label_routes::null_as_default;

/// By container ID.
#[derive(Default)]
pub(super) struct PodmanStops {
    /// The code and the time of each exit that Podman has not been asked about.
    exits: HashMap<String, (i32, Instant)>,
    /// The containers that had the flag while they were still running.
    signaled: HashSet<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct LibpodInspect {
    state: State,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct State {
    stopped_by_user: bool,
    #[serde(rename = "OOMKilled")]
    oom_killed: bool,
    #[serde(deserialize_with = "null_as_default")]
    health: HealthState,
}

impl PodmanStops {
    pub(super) fn record(&mut self, id: &str, event: ContainerEvent, time: Instant) {
        match event {
            ContainerEvent::Exited(0) => {}
            ContainerEvent::Exited(code) => _ = self.exits.insert(id.to_owned(), (code, time)),
            ContainerEvent::Started | ContainerEvent::Removed => {
                self.exits.remove(id);
                self.signaled.remove(id);
            }
            _ => {}
        }
    }

    pub(super) fn record_signal(&mut self, id: String) {
        self.signaled.insert(id);
    }

    /// Finds the running containers that got a signal while there was no event stream.
    pub(super) async fn find_missed_signals(&mut self, daemon: &DockerClient, list: &[Container]) {
        let running = list.iter().filter(|it| it.is_running()).map(|it| it.id.as_str());
        let flagged = find_flagged(daemon, running.collect()).await;
        self.signaled = flagged.into_iter().map(str::to_owned).collect();
    }

    /// Returns the exits since the last call that were stops, with their times.
    pub(super) async fn take_stops(&mut self, daemon: &DockerClient) -> Vec<(String, Instant)> {
        let mut exits = std::mem::take(&mut self.exits);
        exits.retain(|id, (code, _)| {
            !self.signaled.contains(id) || SIGNAL_EXIT_CODES.contains(code)
        });
        let stopped = find_flagged(daemon, exits.keys().map(String::as_str).collect()).await;
        stopped.into_iter().map(|id| (id.to_owned(), exits[id].1)).collect()
    }
}

/// Returns the containers that have `StoppedByUser` and no sign of a failure. A failed query shows no stop.
async fn find_flagged<'a>(daemon: &DockerClient, ids: Vec<&'a str>) -> Vec<&'a str> {
    let has_flag = |LibpodInspect { state }| {
        // `--health-on-failure` lets Podman itself stop an unhealthy container.
        let has_failed = state.oom_killed || state.health.status == "unhealthy";
        state.stopped_by_user && !has_failed
    };
    let responses = inspect_all(daemon, "/libpod/containers", ids).await.into_iter();
    responses.filter_map(|(id, response)| response.is_ok_and(has_flag).then_some(id)).collect()
}

/// SIGINT and SIGTERM. SIGKILL has too many other causes.
const SIGNAL_EXIT_CODES: [i32; 2] = [130, 143];
