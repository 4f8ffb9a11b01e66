//! The steps between loading the configuration and accepting connections in a binary upgrade.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use control::ControlPlaneState;
use control::handover::Handover;
use lifecycle::takeover::Predecessor;
use lifecycle::upgrade_request::UpgradeRequest;
use node::handover;
use providers::RestProvider;

use crate::state_and_builtins::ProcessState;

/// Checks that this process can replace the old one, and imports its runtime state. Returns whether
/// the old process was ready.
pub(super) async fn take_over(
    mut old: Predecessor,
    process: &ProcessState,
) -> anyhow::Result<bool> {
    UpgradeRequest::announce_version(crate::version::VERSION).await;
    let request = UpgradeRequest::connect_to_command().await;
    let routes = old.wait_for_providers(process.control_state.subscribe()).await;
    let has_all_providers = routes.is_ok();
    request.enforce_unless_forced(routes)?;
    // The handover is newer than the disk, so it must be applied last.
    process.durable_state.flush().await;
    request.enforce_unless_forced(old.check_last_good(&process.last_good_store))?;
    let handover = old.request_state().await;
    request.enforce_unless_forced(restore_rest_provider(&old, &handover, process).await)?;
    let state = Arc::clone(&process.control_state.borrow());
    request.enforce_unless_forced(handover::check_addresses(&handover, &state))?;
    let routers = old.check_routers(&handover, &state);
    let is_complete = has_all_providers && routers.is_ok();
    request.enforce_unless_forced(routers)?;
    let was_ready = handover.section(handover::READY_SECTION);
    if was_ready == Some(true) && is_complete {
        state.readiness.set_ready();
    }
    let (cluster, traffic) = (process.cluster.clone(), Arc::clone(&process.traffic));
    let import = move || handover::import(&handover, &state, &cluster, traffic.archive());
    match tasks::spawn_blocking(import).await {
        Ok(()) => tracing::debug!("imported the runtime state of the previous process"),
        Err(error) => tracing::warn!(%error, "failed to import the runtime state"),
    }
    // After a failed handover, assume that the old process has run `onReady`.
    Ok(was_ready.unwrap_or(true))
}

/// Activates the configuration of the REST provider, which exists only in the old process's memory.
async fn restore_rest_provider(
    old: &Predecessor,
    handover: &Handover,
    process: &ProcessState,
) -> anyhow::Result<()> {
    const REST_LOST_MESSAGE: &str = "the configuration of the REST provider would be lost";
    let mut state = process.control_state.subscribe();
    if state.borrow().static_configuration.providers.rest.is_none() {
        return Ok(());
    }
    let Some(text) = handover.section::<String>(handover::REST_SECTION) else {
        let is_in_use = old.providers.iter().any(|name| name == RestProvider::NAME);
        ensure!(!is_in_use, "{REST_LOST_MESSAGE}, because the old process does not hand it over");
        return Ok(());
    };
    let decoded =
        api::decode_rest_config(text).map_err(|error| anyhow!("{REST_LOST_MESSAGE}: {error}"))?;
    process.rest_config.send_replace(Some(Arc::new(decoded)));
    let is_active = |state: &Arc<ControlPlaneState>| {
        let mut updates = state.updates.iter();
        updates.any(|it| &*it.provider == RestProvider::NAME && !it.locations.sources.is_empty())
    };
    tokio::time::timeout(REST_TIMEOUT, state.wait_for(is_active))
        .await
        .context(REST_LOST_MESSAGE)??;
    Ok(())
}

/// Includes `providersThrottleDuration`.
const REST_TIMEOUT: Duration = Duration::from_secs(20);
