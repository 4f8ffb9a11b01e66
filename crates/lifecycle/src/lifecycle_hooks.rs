//! Lifecycle hooks: user commands that run when this node enters or leaves service.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use config::static_config::Hooks;
use tokio::process::Command;
use tokio::sync::Mutex;

/// Whether this node is in service, as last reported to the hooks. Some hooks count calls, so
/// `onReady` and `preDrain` strictly alternate.
pub struct HookState {
    has_work: Mutex<bool>,
}

impl HookState {
    pub fn new(has_work: bool) -> Self {
        Self { has_work: Mutex::new(has_work) }
    }

    /// Runs `onReady`, unless the node is already in service.
    pub async fn take_up(&self, hooks: Option<&Hooks>) {
        let mut has_work = self.has_work.lock().await;
        if !std::mem::replace(&mut *has_work, true) {
            run(hooks, "onReady", |hooks| &hooks.on_ready).await;
        }
    }

    /// Runs `preDrain` on a drain or shutdown, unless the node is already out of service.
    pub async fn give_up(&self, hooks: Option<&Hooks>) {
        let mut has_work = self.has_work.lock().await;
        if std::mem::replace(&mut *has_work, false) {
            run(hooks, "preDrain", |hooks| &hooks.pre_drain).await;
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

/// Runs the hooks when an operator drains or undrains this node.
pub async fn follow_drain(hooks: Hooks, duty: Arc<HookState>, is_drained: Arc<AtomicBool>) {
    let mut was_drained = is_drained.load(Ordering::Relaxed);
    loop {
        tokio::time::sleep(PAUSE).await;
        let now = is_drained.load(Ordering::Relaxed);
        if std::mem::replace(&mut was_drained, now) != now {
            match now {
                true => duty.give_up(Some(&hooks)).await,
                false => duty.take_up(Some(&hooks)).await,
            }
        }
    }
}

const PAUSE: Duration = Duration::from_millis(100);
