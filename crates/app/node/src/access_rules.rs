//! Passes the cluster's access rules to the control plane of a node that may lack its files.

use std::sync::Arc;

use cluster::{AccessRules, Cluster};
use control::{ExportedProviderConfig, FragmentDecoder, WireFormatVersion};
use tokio::sync::watch;

/// Returns the decoded rules, and keeps them up to date.
pub fn subscribe(cluster: &Cluster) -> watch::Receiver<Arc<Vec<ExportedProviderConfig>>> {
    let mut rules = cluster.subscribe_access_rules();
    let (sender, receiver) = watch::channel(decode(&rules.borrow_and_update()));
    tasks::spawn(async move {
        while rules.changed().await.is_ok() {
            sender.send_replace(decode(&rules.borrow_and_update()));
        }
    });
    receiver
}

fn decode(rules: &AccessRules) -> Arc<Vec<ExportedProviderConfig>> {
    let fragments = rules.iter().map(|(key, it)| (key.as_str(), it.content())).collect();
    let decoded = FragmentDecoder::default().decode(&fragments, WireFormatVersion::CURRENT, None);
    if let Err(error) = &decoded {
        tracing::error!(%error, "failed to decode the access rules of the other control nodes");
    }
    Arc::new(decoded.unwrap_or_default())
}
