//! Follows one Docker daemon: its events, and the lists that they trigger.

use std::collections::HashSet;
use std::time::Duration;

use config::Diagnostic;
use provider_api::{ContainerEvent, UnmergedProviderConfig};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::watch;
use tokio::time::Instant;

use super::container::Container;
use super::daemon::DockerClient;
use super::events::{self, Event, EventQueue, next_event};
use super::podman_inspect::{self, Engine, PodmanInspector};
use super::podman_stops::PodmanStops;
use super::{ContainerTranslator, RETRY_DELAY, stop_signals};
use crate::remote_source::{RemoteSource, unreachable_diagnostic};

/// The watch state of a Docker daemon.
pub(super) struct DockerWatcher<'a> {
    daemon: DockerClient,
    pub(super) translator: ContainerTranslator<'a>,
    events: Option<EventQueue>,
    engine: Engine,
    inspector: PodmanInspector,
    podman_stops: PodmanStops,
    /// Whether the reader's container list is current.
    is_list_current: bool,
    relist_interval: Duration,
    next_relist_at: Instant,
    relist_requests: watch::Receiver<u64>,
    /// The value of `relist_requests` before the last list.
    relist_count: u64,
    /// Whether an event has arrived since the last list.
    has_new_events: bool,
    /// When a list showed other containers without an event, if none has arrived since.
    unannounced_change_at: Option<Instant>,
}

impl<'a> DockerWatcher<'a> {
    pub(super) fn new(
        daemon: DockerClient,
        translator: ContainerTranslator<'a>,
        relist_interval: Duration,
        relist_requests: watch::Receiver<u64>,
    ) -> Self {
        Self {
            daemon,
            translator,
            events: None,
            engine: Engine::Docker,
            inspector: PodmanInspector::default(),
            podman_stops: PodmanStops::default(),
            is_list_current: false,
            relist_interval,
            next_relist_at: Instant::now(),
            relist_requests,
            relist_count: 0,
            has_new_events: false,
            unannounced_change_at: None,
        }
    }

    async fn list_containers(&mut self) -> Result<(), clients::HttpRequestError> {
        self.relist_count = *self.relist_requests.borrow_and_update();
        self.drain_events().await;
        // This cannot wait for the list: after a crash, a systemd unit may soon run `podman stop`.
        for (id, exited_at) in self.podman_stops.take_stops(&self.daemon).await {
            self.translator.histories.record(&id, "", ContainerEvent::StopRequested, exited_at);
        }
        // Subscribe before listing, so that no event is missed.
        let had_no_stream = self.events.is_none();
        if had_no_stream {
            if self.translator.settings.watch {
                let stream = self.daemon.stream_events(&["container", "network"]).await?;
                self.events = Some(events::read_in_background(stream));
            }
            self.engine = podman_inspect::find_engine(&self.daemon).await;
            self.inspector.invalidate_all();
            self.translator.histories.record_gap();
            self.translator.stopping.record_gap();
        }
        let mut containers: Vec<Container> = self.daemon.get("/containers/json?all=1").await?;
        // A socket proxy may deny `/version`.
        if self.daemon.has_podman_header() {
            self.engine = Engine::Podman;
        }
        self.translator.is_podman = self.engine != Engine::Docker;
        if self.translator.is_podman {
            self.inspector.enrich_containers(&self.daemon, &mut containers).await;
        }
        if self.engine == Engine::Podman && had_no_stream && self.events.is_some() {
            self.podman_stops.find_missed_signals(&self.daemon, &containers).await;
        }
        self.translator.histories.find_start_errors(&self.daemon, &containers).await;
        let is_announced = std::mem::take(&mut self.has_new_events) || had_no_stream;
        if !is_announced && ids(&containers) != ids(&self.translator.containers) {
            self.unannounced_change_at = Some(Instant::now());
        }
        self.translator.containers = containers;
        let delay = self.inspector.retry_delay().unwrap_or(self.relist_interval);
        self.next_relist_at = Instant::now() + delay.min(self.relist_interval);
        Ok(())
    }

    /// Drains pending events. One list then reflects all of them.
    async fn drain_events(&mut self) {
        while let Some(events) = &mut self.events {
            match events.try_recv() {
                Ok((event, arrived_at)) => _ = self.handle_event(event, arrived_at).await,
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Disconnected) => self.events = None,
            }
        }
    }

    /// Handles an event. Returns `true` if the configuration may have changed.
    pub(super) async fn handle_event(
        &mut self,
        event: Event,
        arrived_at: std::time::Instant,
    ) -> bool {
        self.has_new_events = true;
        self.unannounced_change_at = None;
        let is_podman = self.engine == Engine::Podman;
        let histories = &mut self.translator.histories;
        match event {
            Event::Other => false,
            Event::Changed => true,
            // Podman emits an event for every health check.
            Event::Checked(id, health) => {
                let mut containers = self.translator.containers.iter();
                let is_same = containers.any(|it| it.id == id && it.status.health == health);
                if !is_same {
                    self.inspector.invalidate(&id);
                }
                !is_same
            }
            Event::Updated(id) => {
                self.inspector.invalidate(&id);
                true
            }
            Event::Lifecycle(id, name, event) => {
                let event = if self.daemon.lacks_stop_events() { event.on_podman() } else { event };
                histories.record(&id, &name, event, arrived_at);
                if is_podman {
                    self.podman_stops.record(&id, event, arrived_at);
                }
                if event == ContainerEvent::Started {
                    self.inspector.invalidate(&id);
                    self.translator.stopping.record_start(&id);
                }
                true
            }
            Event::Signal(id, signal) => {
                let certainty = stop_signals::classify_signal(&self.daemon, &id, signal).await;
                if let Some(certainty) = certainty {
                    histories.record(&id, "", ContainerEvent::StopRequested, arrived_at);
                    self.translator.stopping.record_signal(id, certainty);
                }
                certainty.is_some()
            }
            Event::UnnamedSignal(id) => {
                if is_podman {
                    self.podman_stops.record_signal(id);
                }
                false
            }
            Event::Restart(id) => {
                // A restart policy acts only after the exit.
                if is_podman && histories.awaits_exit(&id) {
                    histories.record(&id, "", ContainerEvent::StopRequested, arrived_at);
                }
                false
            }
        }
    }
}

impl RemoteSource for DockerWatcher<'_> {
    async fn read(&mut self) -> Result<UnmergedProviderConfig, Diagnostic> {
        if !std::mem::take(&mut self.is_list_current)
            && let Err(error) = self.list_containers().await
        {
            self.events = None;
            return Err(unreachable_diagnostic(&error, &self.daemon.error_hint(&error)));
        }
        if let Some(deadline) = self.translator.histories.next_deadline() {
            self.next_relist_at = self.next_relist_at.min(deadline.into());
        }
        Ok(UnmergedProviderConfig {
            relist_count: self.relist_count,
            ..self.translator.translate()
        })
    }

    async fn changed(&mut self) -> Result<(), Diagnostic> {
        loop {
            let stream_deadline = self.unannounced_change_at.map(|at| at + EVENT_DELAY_MAX);
            let happened = tokio::select! {
                happened = next_event(&mut self.events) => happened,
                Ok(()) = self.relist_requests.changed() => return Ok(()),
                () = tokio::time::sleep_until(self.next_relist_at), if self.events.is_some() => return Ok(()),
                () = tokio::time::sleep_until(stream_deadline.unwrap_or_else(Instant::now)),
                    if stream_deadline.is_some() => None,
            };
            match happened {
                Some((event, arrived_at)) => {
                    let is_signal = matches!(event, Event::Signal(..));
                    if self.handle_event(event, arrived_at).await {
                        self.is_list_current = is_signal;
                        return Ok(());
                    }
                }
                // Docker closed the stream, is unreachable, or no longer sends events on it.
                None => {
                    self.unannounced_change_at = None;
                    self.events = None;
                    tokio::time::sleep(RETRY_DELAY).await;
                    return Ok(());
                }
            }
        }
    }

    /// Keeps the stream, because a gap in the events makes crashes harder to tell from stops.
    fn start_over(&mut self) {
        self.is_list_current = false;
    }

    fn expects_reregistration(&self) -> bool {
        false
    }
}

fn ids(containers: &[Container]) -> HashSet<&str> {
    containers.iter().map(|container| container.id.as_str()).collect()
}

/// A stream that has not announced a listed change after this time is dead.
const EVENT_DELAY_MAX: Duration = Duration::from_secs(5);
