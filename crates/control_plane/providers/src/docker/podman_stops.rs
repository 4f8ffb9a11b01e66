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
use super::podman_inspect::inspect_all;

/// By container ID.
#[derive(Default)]
pub(super) struct PodmanStops {
    /// The code and the time of each exit that Podman has not been asked about.
    exits: HashMap<String, (i32, Instant)>,
    /// The containers that had the flag while they were still running.
    signaled: HashSet<String>,
    may_have_missed_signals: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct LibpodInspect {
    state: State,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct State {
    running: bool,
    stopped_by_user: bool,
    #[serde(rename = "OOMKilled")]
    oom_killed: bool,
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

    /// Notes that there was no event stream until now.
    pub(super) fn record_gap(&mut self) {
        self.signaled.clear();
        self.may_have_missed_signals = true;
    }

    /// Returns the exits since the last call that were stops. A failed query shows no stop.
    pub(super) async fn find(
        &mut self,
        daemon: &DockerClient,
        list: &[Container],
    ) -> Vec<(String, Instant)> {
        let mut ids = Vec::from_iter(self.exits.keys().map(String::as_str));
        if self.may_have_missed_signals {
            ids.extend(list.iter().filter(|it| it.is_running()).map(|it| it.id.as_str()));
        }
        let mut stops = Vec::new();
        for (id, response) in inspect_all(daemon, "/libpod/containers", ids).await {
            let LibpodInspect { state } = response.unwrap_or_default();
            if !state.stopped_by_user || state.oom_killed {
                continue;
            }
            if state.running {
                self.signaled.insert(id.to_owned());
            } else if let Some((code, time)) = self.exits.get(id)
                && (!self.signaled.contains(id) || SIGNAL_EXIT_CODES.contains(code))
            {
                stops.push((id.to_owned(), *time));
            }
        }
        self.exits.clear();
        self.may_have_missed_signals = false;
        stops
    }
}

/// SIGINT, SIGKILL and SIGTERM.
const SIGNAL_EXIT_CODES: [i32; 3] = [130, 137, 143];
