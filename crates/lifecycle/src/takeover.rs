//! The new process's side of a [binary upgrade](crate::binary_upgrade) or a restart after a crash.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use cluster::Cluster;
use control::{ControlPlaneState, LastGoodStore};
use rustix::net::RecvFlags;
use rustix::process::getppid;
use telemetry::traffic::TrafficStats;
use tokio::sync::watch;

use crate::binary_upgrade::{AWAITS, LAST_GOOD, SUPERVISOR_SOCKET, TAKES_OVER};
use crate::socket_passing::{self, NamedSocket};
use crate::state_channel::StateChannel;
use crate::supervisor::SupervisorChannel;

/// The state inherited from the previous process.
pub struct InheritedState {
    /// Empty on the first start.
    pub sockets: Vec<NamedSocket>,
    pub supervisor_channel: SupervisorChannel,
    /// The providers whose routes the previous process serves. Empty after a crash.
    awaited: Vec<String>,
    /// Where the previous process stored its last known good versions, if any is active.
    last_good: Option<PathBuf>,
    /// `None` after a crash, or if the previous release hands over no state.
    state_channel: Option<StateChannel>,
}

impl InheritedState {
    /// Receives the state, if this process was started to take over from its parent.
    pub fn find() -> Option<Self> {
        let parent: i32 = std::env::var(TAKES_OVER).ok()?.parse().ok()?;
        if getppid().is_none_or(|own| own.as_raw_nonzero().get() != parent) {
            return None;
        }
        let mut received = socket_passing::receive(std::io::stdin(), RecvFlags::empty())?;
        let state_channel = StateChannel::take(&mut received);
        let (keepers, sockets): (Vec<NamedSocket>, _) =
            received.into_iter().partition(|(name, _)| name == SUPERVISOR_SOCKET);
        let supervisor_channel = keepers.into_iter().next().map(|(_, channel)| channel);
        let awaited = std::env::var(AWAITS).unwrap_or_default();
        let awaited =
            awaited.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
        let supervisor_channel = SupervisorChannel(supervisor_channel);
        let last_good = std::env::var_os(LAST_GOOD).map(PathBuf::from);
        Some(Self { sockets, supervisor_channel, awaited, last_good, state_channel })
    }

    /// Waits until all providers that the previous process serves have loaded. On error, which
    /// names the missing ones, the previous process keeps serving.
    pub async fn await_routes(
        &self,
        state: watch::Receiver<Arc<ControlPlaneState>>,
    ) -> anyhow::Result<()> {
        await_providers(&self.awaited, state, PROVIDERS_TIME).await
    }

    /// Fails unless this process has the last known good versions that the previous one serves.
    pub fn check_last_good(&self, store: &LastGoodStore) -> anyhow::Result<()> {
        match self.last_good.as_deref() {
            Some(directory) if store.restored_from() != Some(directory) => bail!(
                "the last known good version would be lost, because it was not restored from {}",
                directory.display()
            ),
            _ => Ok(()),
        }
    }

    /// Imports the previous process's runtime state. Must be the last slow step before accepting.
    pub async fn import_state(
        &mut self,
        state: Arc<ControlPlaneState>,
        cluster: Cluster,
        traffic: Arc<TrafficStats>,
    ) {
        if let Some(channel) = self.state_channel.take() {
            channel.import(state, cluster, traffic).await;
        }
    }

    /// Signals readiness to the previous process.
    pub fn serves() {
        let _ = rustix::io::write(std::io::stdin(), b"!");
    }
}

async fn await_providers(
    awaited: &[String],
    mut state: watch::Receiver<Arc<ControlPlaneState>>,
    limit: Duration,
) -> anyhow::Result<()> {
    if awaited.is_empty() {
        return Ok(());
    }
    // The new configuration may have different providers.
    let missing = |state: &ControlPlaneState| {
        let silent = state.providers.iter().filter(|provider| provider.updated.is_none());
        let names = silent.map(|provider| provider.name.to_string());
        names.filter(|name| awaited.contains(name)).collect::<Vec<_>>()
    };
    let all = state.wait_for(|state| state.generation > 0 && missing(state).is_empty());
    if tokio::time::timeout(limit, all).await.is_ok() {
        return Ok(());
    }
    let missing = missing(&state.borrow()).join(", ");
    ensure!(!missing.is_empty(), "no configuration is active yet");
    bail!("routes would be missing, because these providers sent no configuration: {missing}")
}

/// How long the new process waits for its providers. The old one waits twice as long.
const PROVIDERS_TIME: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use provider_api::{ProviderHealth, ProviderStatusReport};

    use super::*;

    async fn check(awaited: &str, expected: Result<(), &str>) {
        let provider = |name: &str, updated| ProviderStatusReport {
            name: name.into(),
            activity: ProviderHealth::Delivering,
            updated,
        };
        let there = Some(std::time::SystemTime::UNIX_EPOCH);
        let providers = vec![provider("file", there), provider("consul", None)];
        let state = ControlPlaneState { generation: 1, providers, ..ControlPlaneState::default() };
        let (_sender, state) = watch::channel(Arc::new(state));
        let found = await_providers(&[awaited.to_owned()], state, Duration::ZERO).await;
        assert_eq!(found.map_err(|error| error.to_string()), expected.map_err(str::to_owned));
    }

    #[tokio::test]
    async fn only_providers_with_routes_are_awaited() {
        check("file", Ok(())).await;
        check("gone", Ok(())).await;
        let missing =
            "routes would be missing, because these providers sent no configuration: consul";
        check("consul", Err(missing)).await;
    }
}
