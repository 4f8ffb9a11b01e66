//! Loads the imported configuration for `--prove`.

use std::path::Path;
use std::time::{Duration, Instant};

use config_check::{load_config, offline_evaluation};
use control::GuardLookup;
use explain::diff::{DiffInput, compare_with_deadline};
use import_verify::LoadedImportedConfig;

/// Evaluates the static configuration in `file`, whose paths are relative to `root`.
pub(super) fn load_imported_config(
    file: &Path,
    root: &Path,
) -> Result<LoadedImportedConfig, String> {
    let flags = [format!("--configFile={}", file.display())];
    let loaded = load_config::load(&flags);
    let mut configuration =
        loaded.configuration.ok_or("failed to load the imported configuration")?;
    if let Some(files) = &mut configuration.providers.file {
        files.directory = root.join(files.directory.trim_start_matches('/')).display().to_string();
    }
    // The original server has no equivalent of the API and ping.
    if configuration.api.as_ref().is_some_and(|api| api.insecure) {
        (configuration.api, configuration.ping) = (None, None);
        configuration.entry_points.remove("traefik");
    }
    // Comparing with an empty configuration yields an example request for each router.
    let (evaluated, _) = offline_evaluation::evaluate(&configuration);
    let (nothing, _) = offline_evaluation::evaluate_providers(&configuration, Vec::new());
    let sites = (
        offline_evaluation::build_explainable(&configuration, &nothing),
        offline_evaluation::build_explainable(&configuration, &evaluated),
    );
    let default_transport = &configuration.servers_transport;
    let old = DiffInput {
        explainable: &sites.0,
        configuration: nothing.configuration(),
        guards: GuardLookup::new(&nothing, &configuration),
        default_transport,
        default_tcp_transport: &configuration.tcp_servers_transport,
    };
    let new = DiffInput {
        explainable: &sites.1,
        configuration: evaluated.configuration(),
        guards: GuardLookup::new(&evaluated, &configuration),
        default_transport,
        default_tcp_transport: &configuration.tcp_servers_transport,
    };
    let changes = compare_with_deadline(&old, &new, Some(Instant::now() + SEARCH_TIMEOUT)).changes;
    let requests = changes.into_iter().map(|change| change.request).collect();
    let dynamic_configuration = evaluated.configuration().clone();
    Ok(LoadedImportedConfig {
        static_configuration: configuration,
        dynamic_configuration,
        requests,
    })
}

/// The search is exhaustive for a router that gets no requests, which can take minutes.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
