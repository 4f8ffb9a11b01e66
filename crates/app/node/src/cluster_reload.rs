//! Reloads the `cluster` section. Only `peers` can change while the process runs.

use anyhow::{bail, ensure};
use cluster::Cluster;
use config::static_config::{self, StaticConfiguration};

use crate::build_peer_settings;
use crate::cluster_secrets::ClusterSecrets;

/// The `cluster` section and the secrets that are in effect.
pub struct ActiveClusterSection {
    section: Option<static_config::Cluster>,
    secrets: Option<ClusterSecrets>,
}

impl ActiveClusterSection {
    /// Call this before [`crate::start`], which reports an invalid secret file.
    pub fn new(configuration: &StaticConfiguration) -> Self {
        let section = configuration.cluster.clone();
        Self { secrets: section.as_ref().and_then(|it| ClusterSecrets::read(it).ok()), section }
    }

    /// Applies a configuration's section. Otherwise puts the active one back, and returns the reason.
    pub async fn reload(
        &mut self,
        cluster: &Cluster,
        configuration: &mut StaticConfiguration,
    ) -> Option<String> {
        match self.check(configuration.cluster.as_ref()) {
            Ok(peers) => {
                cluster.set_peers(&peers).await;
                self.section.clone_from(&configuration.cluster);
                None
            }
            Err(error) => {
                configuration.cluster.clone_from(&self.section);
                let reason = format!(
                    "cannot apply the cluster settings; keeping the previous ones: {error:#}"
                );
                tracing::error!("{reason}");
                Some(reason)
            }
        }
    }

    /// Returns the new peers, if nothing else has changed.
    fn check(&self, new: Option<&static_config::Cluster>) -> anyhow::Result<Vec<String>> {
        let (active, new) = match (&self.section, new) {
            (None, None) => return Ok(Vec::new()),
            (Some(active), Some(new)) => (active, new),
            _ => bail!("joining or leaving a cluster requires a restart"),
        };
        let (peers, secret_file) = (active.peers.clone(), active.secret_file.clone());
        let rest = static_config::Cluster { peers, secret_file, ..new.clone() };
        ensure!(rest == *active, "changes other than to cluster.peers require a restart");
        ensure!(
            Some(ClusterSecrets::read(new)?) == self.secrets,
            "cluster.secretFile has changed, which requires a restart or `ferrovia upgrade`"
        );
        Ok(build_peer_settings(new)?.addresses)
    }
}
