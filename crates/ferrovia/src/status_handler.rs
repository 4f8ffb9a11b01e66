//! The running instance's side of `ferrovia status`.

use std::sync::Arc;

use api::ApiService;
use cluster::Cluster;
use http::StatusCode;
use tokio::runtime::Handle;

use crate::api_nodes::ApiNodes;
use crate::state_and_builtins::ProcessState;
use crate::version;

/// Serves the status on the command socket. Each call builds its own API service, so that a node
/// without the `api` section keeps none. A reload calls this again, for the current request log.
pub(crate) fn serve(process: &ProcessState) {
    let alerts = Arc::clone(&process.alerts);
    let (state, orders) =
        (process.control_state.subscribe(), process.certificate_statuses.subscribe());
    let (traffic, probes) = (Arc::clone(&process.traffic), Arc::clone(&process.probes));
    let (journal, on_demand) = (process.journal.clone(), Arc::clone(&process.on_demand_certs));
    let started_at = process.started_at;
    let request_log = process.request_log.as_ref().map(Arc::downgrade).unwrap_or_default();
    process.cluster.set_status_handler(Arc::new(move |cluster: Cluster, site| {
        let (version, runtime) = (version::info(started_at), Handle::current());
        let service =
            ApiService::new(version, state.clone(), journal.clone(), Arc::clone(&traffic), runtime)
                .with_certificate_orders(orders.clone(), on_demand.clone())
                .with_probes(Arc::clone(&probes))
                .with_request_log(request_log.upgrade().as_ref())
                .with_alerts(Arc::clone(&alerts))
                .with_cluster(Arc::new(ApiNodes(cluster.clone())))
                .with_nodes(Arc::new(move || {
                    serde_json::to_vec(&cluster.nodes()).unwrap_or_default()
                }));
        let stopping = (StatusCode::SERVICE_UNAVAILABLE, "the instance is stopping".to_owned());
        Box::pin(async move {
            match site {
                Some(name) => service.site_report(name).await,
                None => service.status_report().await.ok_or(stopping),
            }
        })
    }));
}
