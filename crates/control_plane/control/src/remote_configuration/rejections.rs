//! What a node fails to serve of the configuration that it has received.

use routing::compile::{CompileError, ObjectStatus, RuntimeStatus};
use routing::{provider_of, split_name};

use crate::aggregate::INTERNAL_PROVIDER;
use crate::router_summary::RouterSummary;
use crate::{ControlPlaneState, ExportedProviderConfig};

impl ControlPlaneState {
    /// Describes the decoding errors, and the routers that only a control node could build.
    pub fn remote_rejections(&self) -> Vec<String> {
        describe(&self.remote_configs, &self.runtime)
    }
}

pub(crate) fn describe(remotes: &[ExportedProviderConfig], runtime: &RuntimeStatus) -> Vec<String> {
    let is_rejected = |router: &RouterSummary<'_>| {
        let (name, provider) = split_name(router.name);
        // Data nodes need not have the dashboard, ping or metrics.
        let is_site = provider_of(router.service) != INTERNAL_PROVIDER
            || split_name(router.service).0 == "noop";
        let remote = remotes.iter().find(|it| it.provider == provider);
        is_site && remote.is_some_and(|it| !it.disabled.mentions(router.kind, name))
    };
    let routers = RouterSummary::iter_all(runtime);
    let routers = routers.filter(|it| it.status == ObjectStatus::Disabled && is_rejected(it));
    let routers = routers.map(|it| {
        let cause = it.errors.first().map(CompileError::plain_message).unwrap_or_default();
        format!("{} {}: {cause}", it.kind, it.name)
    });
    let undecoded = remotes.iter().flat_map(|it| &it.diagnostics);
    undecoded.map(|it| it.message.clone()).chain(routers).collect()
}
