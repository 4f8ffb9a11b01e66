//! The new process's side of a [binary upgrade](crate::binary_upgrade) or a restart after a crash.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use control::handover::{Handover, INVENTORY_SECTION};
use control::{ControlPlaneState, LastGoodStore, ServedInventory};
use rustix::net::RecvFlags;
use rustix::process::getppid;
use tokio::sync::watch;

use crate::binary_upgrade::{
    AWAITED_PROVIDERS_ENV, LAST_GOOD_DIR_ENV, PREDECESSOR_PID_ENV, SUPERVISOR_SOCKET,
};
use crate::socket_passing::{self, NamedSocket};
use crate::state_channel::StateChannel;
use crate::supervisor::SupervisorChannel;
use crate::upgrade_request::UpgradeRequest;

/// The state inherited from the previous process.
pub struct InheritedState {
    /// Empty on the first start.
    pub sockets: Vec<NamedSocket>,
    pub supervisor_channel: SupervisorChannel,
    /// `None` on the first start and after a crash, when there is nothing to lose.
    pub predecessor: Option<Predecessor>,
}

impl InheritedState {
    /// Receives the state, if this process was started to take over from its parent.
    pub fn receive() -> Option<Self> {
        if !is_successor() {
            return None;
        }
        let mut received = socket_passing::receive(std::io::stdin(), RecvFlags::empty())?;
        let state_channel = StateChannel::take_inherited(&mut received);
        let (channels, sockets): (Vec<NamedSocket>, _) =
            received.into_iter().partition(|(name, _)| name == SUPERVISOR_SOCKET);
        let supervisor_channel = SupervisorChannel(channels.into_iter().next().map(|(_, it)| it));
        let predecessor = std::env::var(AWAITED_PROVIDERS_ENV).ok().map(|names| Predecessor {
            providers: names.split_terminator(',').map(str::to_owned).collect(),
            last_good_dir: std::env::var_os(LAST_GOOD_DIR_ENV).map(PathBuf::from),
            state_channel,
            has_handover_failed: false,
        });
        Some(Self { sockets, supervisor_channel, predecessor })
    }
}

/// Tells the previous process and `ferrovia upgrade` that this process accepts connections.
pub async fn report_serving() {
    // Connect first: once the previous process has reported, the next command may be listening.
    let request = if is_upgrade() {
        UpgradeRequest::connect_to_command().await
    } else {
        UpgradeRequest::default()
    };
    let _ = rustix::io::write(std::io::stdin(), b"!");
    request.report_result(Ok(std::process::id())).await;
}

/// Tells `ferrovia upgrade` why this process failed to start. Must be called outside a runtime.
pub fn report_failure(cause: &str) {
    if is_upgrade()
        && let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build()
    {
        runtime.block_on(async {
            UpgradeRequest::connect_to_command().await.report_result(Err(cause.to_owned())).await
        });
    }
}

fn is_successor() -> bool {
    let parent = std::env::var(PREDECESSOR_PID_ENV).ok().and_then(|pid| pid.parse().ok());
    getppid().is_some_and(|own| Some(own.as_raw_nonzero().get()) == parent)
}

fn is_upgrade() -> bool {
    is_successor() && std::env::var_os(AWAITED_PROVIDERS_ENV).is_some()
}

/// The old process of a binary upgrade. It keeps serving if this one fails to start.
pub struct Predecessor {
    /// The providers whose objects it serves.
    pub providers: Vec<String>,
    /// Where it stored its last known good versions, if any is active.
    last_good_dir: Option<PathBuf>,
    /// `None` once the state has been requested, or if its release is unsupported.
    state_channel: Option<StateChannel>,
    has_handover_failed: bool,
}

impl Predecessor {
    /// Waits until all its providers have loaded here. The error names the missing ones.
    pub async fn wait_for_providers(
        &self,
        state: watch::Receiver<Arc<ControlPlaneState>>,
    ) -> anyhow::Result<()> {
        await_providers(&self.providers, state, PROVIDERS_TIMEOUT).await
    }

    /// Fails unless this process has the last known good versions that it serves.
    pub fn check_last_good(&self, store: &LastGoodStore) -> anyhow::Result<()> {
        match self.last_good_dir.as_deref() {
            Some(directory) if store.restored_from() != Some(directory) => bail!(
                "the last known good version would be lost, because it was not restored from {}",
                directory.display()
            ),
            _ => Ok(()),
        }
    }

    /// Returns its runtime state, or an empty one. Must be the last slow step before accepting.
    pub async fn request_state(&mut self) -> Handover {
        let Some(channel) = self.state_channel.take() else { return Handover::default() };
        let handover = channel.request().await;
        self.has_handover_failed = handover.is_none();
        handover.unwrap_or_default()
    }

    /// Fails unless this process serves the routers and certificates that it serves.
    pub fn check_routers(
        &self,
        handover: &Handover,
        current: &ControlPlaneState,
    ) -> anyhow::Result<()> {
        let inventory = handover.section::<ServedInventory>(INVENTORY_SECTION);
        let (summary, mut losses) = match &inventory {
            Some(served) if served.is_from_supported_release() => (
                "the new process cannot serve what the old one serves",
                served.describe_losses(current),
            ),
            None if self.has_handover_failed => (
                "the old process cannot tell what it serves, and the new one cannot build everything",
                ServedInventory::describe_possible_losses(current, &self.providers),
            ),
            _ => bail!(
                "the old process is older than version 0.3.0, and routes could lose their access \
                 control; upgrade to 0.3.0 first"
            ),
        };
        if losses.len() > LISTED_LOST_OBJECTS_MAX {
            let more = losses.split_off(LISTED_LOST_OBJECTS_MAX).len();
            losses.push(format!("and {more} more"));
        }
        if !losses.is_empty() && inventory.is_some_and(|it| it.loses_guarded_router(current)) {
            let consequence = "the old process still admits the clients of an earlier \
                               configuration, and a restart closes these routers";
            losses.push(consequence.to_owned());
        }
        let losses: Vec<_> = losses.iter().map(|loss| util::terminal::escape_line(loss)).collect();
        ensure!(losses.is_empty(), "{summary}:\n  {}", losses.join("\n  "));
        Ok(())
    }
}

async fn await_providers(
    awaited: &[String],
    mut state: watch::Receiver<Arc<ControlPlaneState>>,
    timeout: Duration,
) -> anyhow::Result<()> {
    // The new configuration may have different providers.
    let missing = |state: &ControlPlaneState| {
        let pending = state.providers.iter().filter(|provider| provider.updated_at.is_none());
        let names = pending.map(|provider| provider.name.to_string());
        let loading = state.updates.iter().filter(|update| update.is_loading());
        let names = names.chain(loading.map(|update| update.provider.to_string()));
        names.filter(|name| awaited.contains(name)).collect::<Vec<_>>()
    };
    let all = state.wait_for(|state| state.generation > 0 && missing(state).is_empty());
    if tokio::time::timeout(timeout, all).await.is_ok() {
        return Ok(());
    }
    let missing = missing(&state.borrow()).join(", ");
    ensure!(!missing.is_empty(), "no configuration is active yet");
    bail!("routes would be missing, because these providers sent no configuration: {missing}")
}

const LISTED_LOST_OBJECTS_MAX: usize = 10;
/// How long the new process waits for its providers. The old one waits twice as long.
const PROVIDERS_TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use provider_api::{ProviderHealth, ProviderStatusReport};

    use super::*;

    async fn check(awaited: &str, expected: Result<(), &str>) {
        let provider = |name: &str, updated_at| ProviderStatusReport {
            name: name.into(),
            health: ProviderHealth::Delivering,
            updated_at,
        };
        let there = Some(std::time::SystemTime::UNIX_EPOCH);
        let providers = vec![provider("file", there), provider("consul", None)];
        let state = ControlPlaneState { generation: 1, providers, ..ControlPlaneState::default() };
        let (_sender, state) = watch::channel(Arc::new(state));
        let found = await_providers(&[awaited.to_owned()], state, Duration::ZERO).await;
        assert_eq!(found.map_err(|error| error.to_string()), expected.map_err(str::to_owned));
    }

    #[tokio::test]
    async fn upgrade_fails_if_a_configured_provider_that_had_routes_sends_no_config() {
        check("file", Ok(())).await;
        check("gone", Ok(())).await;
        let missing =
            "routes would be missing, because these providers sent no configuration: consul";
        check("consul", Err(missing)).await;
    }
}
