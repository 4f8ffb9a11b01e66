//! Reads a control node's active configuration after each change, and commits it for data nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use cluster::{Cluster, ProviderOutput, SnapshotPublisher};
use control::{ControlPlaneState, FragmentExporter, WireFormatVersion, modified_at};
use exchange::AcmeHttpChallenges;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::message::ConfigMessage;
use super::{FILE_CHECK_INTERVAL, objects};
use crate::server_overrides::ServerOverrides;

/// Runs for the life of the process. It also runs without data nodes, because the first one needs
/// to know which control node has missed a change. `lacks_own_files` returns `true` if the editor
/// has supplied all files.
pub async fn run_publisher(
    cluster: Cluster,
    mut state: watch::Receiver<Arc<ControlPlaneState>>,
    challenges: Arc<AcmeHttpChallenges>,
    overrides: ServerOverrides,
    lacks_own_files: impl Fn(&ControlPlaneState) -> bool,
) {
    let mut override_changes = overrides.subscribe();
    let (mut last, mut snapshots) = (None::<Read>, SnapshotPublisher::new(ConfigMessage::encode));
    loop {
        let current = Arc::clone(&state.borrow_and_update());
        let read_at = current.published_at.unwrap_or_else(SystemTime::now);
        // The objects of a provider that has not delivered would count as deleted.
        let is_complete = current.generation > 0
            && current.readiness.is_ready()
            && current
                .providers
                .iter()
                .all(|it| current.updates.iter().any(|update| update.provider == it.name));
        let inputs = Inputs::new(&current, &challenges);
        if is_complete && !last.as_ref().is_some_and(|it| it.is_current(&inputs)) {
            let lacks_files = lacks_own_files(&current);
            last = spawn_blocking(move || {
                last.unwrap_or_default().repeat(&current, inputs, lacks_files)
            })
            .await
            .ok();
            if let Some(read) = &last {
                cluster.commit_output(Arc::clone(&read.output)).await;
            }
        }
        if let Some(read) = &last {
            let list = || overrides.list().iter().map(|it| json!(it)).collect();
            snapshots.update(&cluster, &read.output, list, read_at).await;
        }
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            _ = override_changes.changed() => {}
            () = tokio::time::sleep(FILE_CHECK_INTERVAL) => {}
        }
    }
}

/// What a read depends on, apart from files.
#[derive(Default, PartialEq)]
struct Inputs {
    generation: u64,
    thumbprints: BTreeMap<String, Arc<str>>,
    seeds: Vec<[u8; 32]>,
    failing_providers: BTreeSet<String>,
}

impl Inputs {
    fn new(state: &ControlPlaneState, challenges: &AcmeHttpChallenges) -> Self {
        let failing = state.providers.iter().filter(|it| it.error().is_some()).map(|it| &it.name);
        let partial = state.updates.iter().filter(|it| it.source_failures().next().is_some());
        Self {
            generation: state.generation,
            thumbprints: challenges
                .thumbprints()
                .iter()
                .map(|(host, it)| (host.clone(), Arc::clone(it)))
                .collect(),
            seeds: tls::shared_ticket_seeds(),
            failing_providers: failing
                .chain(partial.map(|it| &it.provider))
                .map(ToString::to_string)
                .collect(),
        }
    }
}

#[derive(Default)]
struct Read {
    inputs: Inputs,
    exporter: FragmentExporter,
    output: Arc<ProviderOutput>,
}

impl Read {
    fn is_current(&self, inputs: &Inputs) -> bool {
        self.inputs == *inputs
            && self.exporter.file_times.iter().all(|(file, time)| modified_at(file) == *time)
    }

    /// Blocks on file reads.
    fn repeat(mut self, state: &ControlPlaneState, inputs: Inputs, lacks_files: bool) -> Self {
        self.exporter.update(state);
        let settings = json!({
            "format": WireFormatVersion::CURRENT,
            "seeds": inputs.seeds,
            "on_demand": state.on_demand_resolvers(),
        });
        let objects =
            objects::collect(&self.exporter, &settings, &inputs.thumbprints, self.output.objects());
        let accounts: BTreeSet<_> = inputs.thumbprints.values().collect();
        let names =
            state.runtime.certificates.as_ref().map(|it| it.challenge_names()).unwrap_or_default();
        let mut output = ProviderOutput::new(objects);
        output.ready_challenges = json!({"accounts": accounts, "names": names});
        output.failing_providers.clone_from(&inputs.failing_providers);
        output.failing_providers.extend(lacks_files.then(|| "file".to_owned()));
        Self { inputs, exporter: self.exporter, output: Arc::new(output) }
    }
}
