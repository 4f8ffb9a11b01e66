//! Starts the tasks that a node's role in a cluster needs.

use std::sync::Arc;

use config::static_config::StaticConfiguration;
use node::data_node::{self, DataNode};
use node::{cluster_findings, config_drift, peer_catalogs};

use crate::state_and_builtins::ProcessState;

/// On a data node, returns once it has a configuration.
pub(super) async fn start(configuration: &StaticConfiguration, process: &mut ProcessState) {
    if configuration.cluster.is_none() {
        return;
    }
    let (cluster, state) = (process.cluster.clone(), process.control_state.subscribe());
    let (challenges, overrides) =
        (Arc::clone(&process.challenges), process.durable_state.overrides.clone());
    if cluster.is_data_node() {
        let state_directory = std::env::var("STATE_DIRECTORY").ok();
        let data_dir = configuration.effective_data_dir(state_directory.as_deref());
        let lists = Arc::clone(&state.borrow().address_lists);
        let node = DataNode::start(&cluster, &data_dir, &challenges, &overrides, lists).await;
        (process.received_config, process.data_node_on_demand_certs) =
            (Some(node.subscribe_provider_configs()), Some(node.cert_caches()));
        tasks::spawn(node.run(state));
    } else {
        process.peer_catalogs =
            peer_catalogs::subscribe(&cluster, configuration, state.clone()).await;
        process.cluster_access_rules = Some(node::access_rules::subscribe(&cluster));
        tasks::spawn(super::node_events::record(cluster.clone(), process.journal.clone()));
        tasks::spawn(config_drift::monitor(cluster.clone(), state.clone()));
        let editor = Arc::clone(&process.editor);
        let lacks_files = move |state: &control::ControlPlaneState| {
            editor.get().is_some_and(|it| it.has_only_replicated_files(state))
        };
        let local_ca = process.local_ca.clone();
        tasks::spawn(data_node::run_publisher(
            cluster.clone(),
            state,
            challenges,
            lacks_files,
            move || local_ca.trust_by_common_name(),
        ));
        let caches = Arc::clone(&process.on_demand_certs);
        cluster.set_certificate_handler(Arc::new(move |path: String| {
            let caches = Arc::clone(&caches);
            Box::pin(async move { caches.serve_data_node(&path).await })
        }));
    }
    let editor = Arc::clone(&process.editor);
    let of_editor = move || editor.get().map(|it| it.cluster_findings()).unwrap_or_default();
    let state = process.control_state.subscribe();
    let alert_delay = move || state.borrow().static_configuration.alerts.delay.as_std();
    tasks::spawn(cluster_findings::run_reporter(
        cluster,
        process.cluster_diagnostics.clone(),
        of_editor,
        alert_delay,
    ));
}
