//! Reads and parses Docker's event stream.

use std::collections::HashMap;
use std::time::Instant;

use clients::ResponseStream;
use provider_api::ContainerEvent;
use serde::Deserialize;
use tokio::sync::mpsc::{self, Receiver};

use super::container::Health;

/// The relevant content of a Docker event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// A container received the signal with this number.
    Signal(String, usize),
    /// A container received a signal that Podman does not name.
    UnnamedSignal(String),
    /// Podman sends this before it stops a container to restart it, and Docker afterward.
    Restart(String),
    /// A step in the life of the container with this ID and name.
    Lifecycle(String, String, ContainerEvent),
    /// A container's health check has run.
    Checked(String, Health),
    /// A container keeps running, but its health may have changed.
    Updated(String),
    Changed,
    Other,
}

/// Events with the times of their arrival. The queue closes with the stream.
pub(super) type EventQueue = Receiver<(Event, Instant)>;

/// Reads a stream in a task of its own. A busy daemon sends hundreds of events during one list,
/// and the next list must come after all of them.
pub(super) fn read_in_background(mut stream: ResponseStream) -> EventQueue {
    let (sender, queue) = mpsc::channel(QUEUED_EVENTS_MAX);
    tasks::spawn(async move {
        loop {
            let line = tokio::select! {
                line = stream.next_line() => line,
                () = sender.closed() => return,
            };
            let Ok(Some(line)) = line else { return };
            let event = Event::parse(&line);
            if event != Event::Other && sender.send((event, Instant::now())).await.is_err() {
                return;
            }
        }
    });
    queue
}

/// Waits for an event. Returns `None` if the stream has ended, and never completes without a stream.
pub(super) async fn next_event(events: &mut Option<EventQueue>) -> Option<(Event, Instant)> {
    let Some(events) = events else { return std::future::pending().await };
    events.recv().await
}

impl Event {
    pub(super) fn parse(line: &[u8]) -> Self {
        #[derive(Default, Deserialize)]
        #[serde(rename_all = "PascalCase", default)]
        struct Message {
            #[serde(rename = "Type")]
            kind: String,
            action: String,
            actor: Actor,
            /// Set by Podman. Docker puts the status in the action.
            health_status: String,
        }
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Actor {
            #[serde(rename = "ID")]
            id: String,
            #[serde(rename = "Attributes")]
            attributes: HashMap<String, String>,
        }

        let Ok(Message { kind, action, actor, health_status }) = serde_json::from_slice(line)
        else {
            return Self::Other;
        };
        let signal = actor.attributes.get("signal").and_then(|signal| signal.parse().ok());
        let exit_code = ["exitCode", "containerExitCode"]
            .iter()
            .find_map(|name| actor.attributes.get(*name)?.parse().ok());
        let (action, outcome) = action.split_once(':').unwrap_or((&action, &health_status));
        let name = actor.attributes.get("name").cloned().unwrap_or_default();
        let lifecycle = |event| Self::Lifecycle(actor.id.clone(), name, event);
        match (kind.as_str(), action) {
            ("network", "connect" | "disconnect") => Self::Changed,
            ("container", "kill") => match signal {
                Some(signal) => Self::Signal(actor.id, signal),
                None => Self::UnnamedSignal(actor.id),
            },
            ("container", "restart") => Self::Restart(actor.id),
            ("container", "create") => lifecycle(ContainerEvent::Created),
            ("container", "start" | "restore") => lifecycle(ContainerEvent::Started),
            ("container", "health_status") if !outcome.is_empty() => {
                Self::Checked(actor.id, Health::parse(outcome.trim()))
            }
            ("container", "health_status" | "unpause" | "update") => Self::Updated(actor.id),
            ("container", "stop") => lifecycle(ContainerEvent::StopRequested),
            ("container", "oom") => lifecycle(ContainerEvent::OutOfMemory),
            ("container", "die" | "died") if let Some(code) = exit_code => {
                lifecycle(ContainerEvent::Exited(code))
            }
            // Podman has `remove` for `destroy`, and early versions have `died`.
            ("container", "cleanup") => lifecycle(ContainerEvent::CleanedUp),
            ("container", "destroy" | "remove") => lifecycle(ContainerEvent::Removed),
            ("container", "die" | "died" | "pause" | "rename") => Self::Changed,
            _ => Self::Other,
        }
    }
}

/// Further events wait in the connection.
const QUEUED_EVENTS_MAX: usize = 4096;
