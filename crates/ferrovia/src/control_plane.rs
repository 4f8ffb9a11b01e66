//! Connects the control plane to the rest of the process.

use std::sync::Arc;
use std::time::Duration;

use config::static_config::StaticConfiguration;
use control::{ControlPlaneState, SnapshotPublisher};
use node::DurableState;
use proxy::DataPlane;
use routing::RoutingSnapshot;
use routing::compile::{ObjectStatus, RuntimeStatus};
use tokio::sync::watch;

use crate::diagnostic_output::count;

/// Passes snapshots to the data plane. Neither plane depends on the other.
pub(crate) struct DataPlanePublisher {
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) durable: DurableState,
}

impl SnapshotPublisher for DataPlanePublisher {
    fn prepare(&self, runtime: &Arc<RuntimeStatus>) {
        self.durable.prepare(runtime);
    }

    fn publish(&self, snapshot: Arc<RoutingSnapshot>) {
        let replaced = self.data_plane.publish(snapshot);
        // Dropping the last reference takes milliseconds with thousands of routers. Keep that off
        // the workers, unless a stream runs for very long.
        tokio::spawn(async move {
            let mut looks = 0;
            while Arc::strong_count(&replaced) > 1 && looks < REPLACED_LOOKS_MAX {
                tokio::time::sleep(REPLACED_LOOK).await;
                looks += 1;
            }
        });
    }
}

/// The polling interval for workers to release a replaced snapshot. An idle worker releases it
/// within a second.
const REPLACED_LOOK: Duration = Duration::from_millis(50);
const REPLACED_LOOKS_MAX: u32 = 60;

/// Waits, with a timeout, until a static configuration is active. Returns `true` if it is.
pub(crate) async fn is_applied(
    configuration: &Arc<StaticConfiguration>,
    mut state: watch::Receiver<Arc<ControlPlaneState>>,
) -> bool {
    let in_force = state.wait_for(|state| Arc::ptr_eq(&state.static_configuration, configuration));
    tokio::time::timeout(TIMEOUT, in_force).await.is_ok()
}

/// Summarizes the user-defined objects:
/// `2 routers, 1 service, no middlewares (1 of them disabled)`.
pub(crate) fn facts(runtime: &RuntimeStatus) -> String {
    let is_users = |name: &String| !name.ends_with("@internal");
    let routers = runtime.routers.iter().filter(|(name, _)| is_users(name));
    let services = runtime.services.iter().filter(|(name, _)| is_users(name));
    let middlewares = runtime.middlewares.iter().filter(|(name, _)| is_users(name));
    let statuses: Vec<ObjectStatus> = (routers.clone().map(|(_, info)| info.status))
        .chain(services.clone().map(|(_, info)| info.status))
        .chain(middlewares.clone().map(|(_, info)| info.status))
        .collect();
    let disabled = statuses.iter().filter(|status| **status == ObjectStatus::Disabled).count();
    let mut text = format!(
        "{}, {}, {}",
        count(routers.count(), "router"),
        count(services.count(), "service"),
        count(middlewares.count(), "middleware"),
    );
    if disabled > 0 {
        text.push_str(&format!(" ({disabled} of them disabled)"));
    }
    text
}

/// Longer than the control plane waits for providers and DNS.
const TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use routing::compile::{RouterInfo, ServiceInfo};

    use super::*;

    fn check_facts(runtime: &RuntimeStatus, expected: &str) {
        assert_eq!(facts(runtime), expected);
    }

    #[test]
    fn the_users_objects_are_counted() {
        check_facts(&RuntimeStatus::default(), "no routers, no services, no middlewares");
        let bad = RouterInfo { status: ObjectStatus::Disabled, ..RouterInfo::default() };
        let runtime = RuntimeStatus {
            routers: [
                ("a@file".to_owned(), RouterInfo::default()),
                ("b@file".to_owned(), bad),
                ("api@internal".to_owned(), RouterInfo::default()),
            ]
            .into(),
            services: [("a@file".to_owned(), ServiceInfo::default())].into(),
            ..RuntimeStatus::default()
        };
        check_facts(&runtime, "2 routers, 1 service, no middlewares (1 of them disabled)");
    }
}
