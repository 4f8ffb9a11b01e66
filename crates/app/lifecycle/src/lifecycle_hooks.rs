//! Lifecycle hooks: user commands that run when this node enters or leaves service.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use config::static_config::Hooks;
use control::Readiness;
use tokio::process::Command;
use tokio::sync::{Mutex, watch};

/// Tells the hooks whether this node is in service: ready, and not drained. Some hooks count calls,
/// so `onReady` and `preDrain` strictly alternate.
pub struct HookState {
    hooks: watch::Sender<Option<Hooks>>,
    readiness: Readiness,
    is_drained: Arc<AtomicBool>,
    /// The state that the hooks know. Locked while a hook runs.
    is_in_service: Mutex<bool>,
    is_stopped: AtomicBool,
}

impl HookState {
    /// `was_ready` is the readiness of the previous process, which has run its hooks.
    pub fn new(readiness: Readiness, is_drained: Arc<AtomicBool>, was_ready: bool) -> Self {
        let is_in_service = Mutex::new(was_ready && !is_drained.load(Ordering::Relaxed));
        let hooks = watch::Sender::new(None);
        Self { hooks, readiness, is_drained, is_in_service, is_stopped: AtomicBool::new(false) }
    }

    /// Sets the commands for later changes, as after a reload.
    pub fn set_hooks(&self, hooks: Option<Hooks>) {
        self.hooks.send_replace(hooks);
    }

    /// Runs the hook that is due now, and follows later changes in the background.
    pub async fn start(self: Arc<Self>, hooks: Option<Hooks>) {
        self.set_hooks(hooks);
        self.run_due_hook().await;
        tasks::spawn(async move {
            self.readiness.wait().await;
            self.run_due_hook().await;
            let mut hooks = self.hooks.subscribe();
            while !self.is_stopped.load(Ordering::Relaxed) {
                // Without hooks, there is no need to poll.
                let _ = hooks.wait_for(Option::is_some).await;
                tokio::time::sleep(POLL_INTERVAL).await;
                self.run_due_hook().await;
            }
        });
    }

    /// Stops following changes, as when another process has taken over.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Runs `preDrain` for a shutdown, unless the node is out of service.
    pub async fn shut_down(&self, hooks: Option<&Hooks>) {
        self.stop();
        if *self.is_in_service.lock().await {
            run(hooks, "preDrain", |hooks| &hooks.pre_drain).await;
        }
    }

    async fn run_due_hook(&self) {
        let mut known = self.is_in_service.lock().await;
        let current = self.readiness.is_ready() && !self.is_drained.load(Ordering::Relaxed);
        if *known == current || self.is_stopped.load(Ordering::Relaxed) {
            return;
        }
        *known = current;
        let hooks = self.hooks.borrow().clone();
        match current {
            true => run(hooks.as_ref(), "onReady", |hooks| &hooks.on_ready).await,
            false => run(hooks.as_ref(), "preDrain", |hooks| &hooks.pre_drain).await,
        }
    }
}

/// Runs a hook and waits for it, with a timeout. A failure is logged and blocks nothing.
pub async fn run(hooks: Option<&Hooks>, name: &str, choose: fn(&Hooks) -> &Vec<String>) {
    let Some(hooks) = hooks else { return };
    let Some((program, arguments)) = choose(hooks).split_first() else { return };
    tracing::info!("hooks.{name}: running {program}");
    let mut command = Command::new(program);
    command.args(arguments).env("FERROVIA_HOOK", name).stdin(Stdio::null()).kill_on_drop(true);
    let limit = hooks.timeout.as_std();
    let problem = match tokio::time::timeout(limit, command.output()).await {
        Ok(Ok(output)) if output.status.success() => return,
        Ok(Ok(output)) => {
            let said = String::from_utf8_lossy(&output.stderr);
            format!("{}: {}", output.status, said.trim())
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("timed out after {limit:?}"),
    };
    tracing::error!("hooks.{name}: {program}: {problem}");
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
