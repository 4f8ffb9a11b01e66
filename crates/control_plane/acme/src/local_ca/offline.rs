//! The local CA for `check` and `explain`, which write nothing.

use std::io;
use std::sync::Arc;

use config::Diagnostic;
use config::static_config::{LocalResolver, StaticConfiguration};
use control::local_ca_names::PROVIDER;
use provider_api::MergedProviderConfig;
use replication::{ReplicatedStore, SegmentFiles, StoreSettings};
use routing::compile::RuntimeStatus;

use super::issuer::stored_leaves;
use super::requests::CertificateRequests;
use super::roots::{KEY_PREFIX, LocalCa, unix_now};
use crate::dashboard_resolvers::data_dir;
use crate::x509_and_csr::covers;

/// Reports the names that `local` resolvers would reject.
pub fn check_local_resolvers(
    configuration: &StaticConfiguration,
    runtime: &RuntimeStatus,
) -> Vec<Diagnostic> {
    configuration
        .local_resolvers()
        .flat_map(|(resolver, settings)| requests(runtime, resolver, settings).rejections)
        .collect()
}

/// Returns the `local` resolver that would issue a certificate for a hostname.
pub fn find_local_resolver<'a>(
    configuration: &'a StaticConfiguration,
    runtime: &RuntimeStatus,
    hostname: &str,
) -> Option<&'a str> {
    configuration.local_resolvers().find_map(|(resolver, settings)| {
        let accepted = requests(runtime, resolver, settings).accepted;
        accepted.iter().any(|names| covers(names, hostname)).then_some(resolver)
    })
}

/// Returns the stored certificates as the provider would deliver them, if `dataDir` is readable.
/// Must be called outside a runtime.
pub fn load_local_certificates(
    configuration: &StaticConfiguration,
) -> Option<MergedProviderConfig> {
    configuration.local_resolvers().next()?;
    let ca = read_journal(configuration).ok()?;
    let now = unix_now();
    let mut update = MergedProviderConfig::new(PROVIDER.into());
    for (resolver, settings) in configuration.local_resolvers() {
        let Some(root) = ca.roots(resolver, settings, now).active else { continue };
        for leaf in stored_leaves(&ca.store, &root, now) {
            update.configuration.tls.certificates.push(leaf.to_config());
            update.locations.certificates.push(None);
        }
    }
    Some(update)
}

fn requests(
    runtime: &RuntimeStatus,
    resolver: &str,
    settings: &LocalResolver,
) -> CertificateRequests {
    let constraints = [settings.name_constraints.as_slice()];
    CertificateRequests::collect(runtime, resolver, &constraints, unix_now())
}

fn read_journal(configuration: &StaticConfiguration) -> io::Result<LocalCa> {
    let mut options = StoreSettings::new("");
    options.is_persistent = |key| key.starts_with(KEY_PREFIX);
    options.disk = Some(Arc::new(SegmentFiles::new(data_dir(configuration).join("journal"))));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let store = runtime.block_on(ReplicatedStore::open(options))?;
    store.stop();
    Ok(LocalCa::new(store))
}
