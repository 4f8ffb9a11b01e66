//! Background tasks of the API: traffic sampling and event recording.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use control::ControlPlaneState;
use telemetry::traffic::{STEP, TrafficScope, TrafficStats};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::traffic_owners::{TrafficOwners, has_new_trial, serves_other_site};
use crate::{EventJournal, events};

/// Records events in the journal, forever. Only one instance may run, even while older services
/// still handle requests.
pub async fn run_event_recorder(
    state: watch::Receiver<Arc<ControlPlaneState>>,
    journal: EventJournal,
) {
    events::watch(state, journal).await;
}

/// Ends each traffic step and collects the workers' counts for it, forever. Only one instance may
/// run.
pub async fn run_traffic_sampler(
    traffic: Arc<TrafficStats>,
    state: watch::Receiver<Arc<ControlPlaneState>>,
) {
    let owners = TrafficOwners::attach(traffic.archive(), state.clone());
    let mut generation = 0;
    let mut steps = tokio::time::interval(STEP);
    steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick completes immediately.
    steps.tick().await;
    loop {
        steps.tick().await;
        let end = SystemTime::now();
        traffic.end_step();
        tokio::time::sleep(WORKER_FLUSH_DELAY).await;
        let (state, previous) = (Arc::clone(&state.borrow()), owners.previous());
        let has_changed = std::mem::replace(&mut generation, state.generation) != state.generation;
        if has_changed && has_new_trial(&previous, &state.runtime) {
            traffic.archive().start_block(end);
        }
        traffic.merge_batches(end);
        owners.set_previous(&state.runtime);
        if has_changed {
            traffic.retain(|kind, name| match kind {
                TrafficScope::EntryPoint => {
                    state.static_configuration.entry_points.contains_key(name)
                }
                TrafficScope::Router => {
                    state.runtime.routers.contains_key(name)
                        && !serves_other_site(&previous, &state.runtime, name)
                }
                TrafficScope::Service => state.runtime.services.contains_key(name),
            });
            traffic.retain_servers(|name| {
                let service = state.runtime.services.get(name).into_iter();
                service.flat_map(|info| info.servers()).map(|server| &*server.url).collect()
            });
        }
    }
}

/// Time for workers to flush their counts. They check every 50 ms.
const WORKER_FLUSH_DELAY: Duration = Duration::from_millis(150);
