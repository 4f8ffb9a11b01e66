//! Starts, reconfigures and stops the control loop.

use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{ControlPlaneSettings, run};
use crate::{ControlPlaneState, SnapshotPublisher};

/// A running control plane. Dropping it stops the loop.
pub struct ControlPlane {
    settings: watch::Sender<ControlPlaneSettings>,
    tasks_stopped: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl ControlPlane {
    /// Starts a control plane that publishes to `publisher` and keeps `state` up to date. The first
    /// snapshot waits briefly for all providers, so that requests at startup do not get a 404 while
    /// their routers load. Must be called within a tokio runtime.
    pub fn start(
        settings: ControlPlaneSettings,
        publisher: Arc<dyn SnapshotPublisher>,
        state: watch::Sender<Arc<ControlPlaneState>>,
    ) -> Self {
        let (settings, receiver) = watch::channel(settings);
        let (tasks_stopped, resting) = watch::channel(false);
        let task = tasks::spawn(run(receiver, resting, publisher, state));
        Self { settings, tasks_stopped, task }
    }

    /// Applies new settings. Providers whose settings changed are started, stopped or restarted;
    /// the others reload.
    pub fn apply_settings(&self, settings: ControlPlaneSettings) {
        self.settings.send_replace(settings);
    }

    /// Reloads all providers.
    pub fn reload(&self) {
        self.settings.send_modify(|_| {});
    }

    /// Stops background tasks of middlewares, such as fetching blocklists. Another process has
    /// taken over, and some services deliver each update only once.
    pub fn stop_background_tasks(&self) {
        self.tasks_stopped.send_replace(true);
    }

    /// Stops the providers, with a short timeout. The last snapshot stays active.
    pub async fn shutdown(self) {
        let Self { settings, tasks_stopped: _rests, task } = self;
        drop(settings);
        let _ = task.await;
    }
}
