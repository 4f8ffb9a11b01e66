//! Lists the files of a configuration that must never be served.

use std::path::{Path, PathBuf, absolute};
use std::sync::Arc;
use std::{env, fs};

use clients::TlsVariables;
use config::SourceLocation;
use config::dynamic::{Configuration, Middleware};
use config::load_static::StaticConfigSource;
use config::secret_resource_refs::{LocalResource, StringOptionKind};
use config::static_config::StaticConfiguration;
use exchange::WatchedPath;
use provider_api::{MergedProviderConfig, without_invalid_objects};
use serde_json::Value;
use static_files::page_file;
use static_files::protected::{self, ProtectedPath};

use crate::evaluate::EvaluatedConfig;

/// Protects the static configuration file.
pub fn protect_config_file(source: &StaticConfigSource) {
    if let StaticConfigSource::File(path) = source {
        protected::add_static([ProtectedPath::File(path.clone())]);
    }
}

/// Protects the state, the dynamic configuration and the secrets that static options name.
pub fn protect_static_paths(configuration: &StaticConfiguration) {
    let data_dir = configuration.effective_data_dir(env::var("STATE_DIRECTORY").ok().as_deref());
    let mut paths = logs_in_data_dir(&data_dir, configuration);
    paths.push(ProtectedPath::DataDir(data_dir));
    for acme in configuration.certificates_resolvers.values().flat_map(|it| &it.acme) {
        match acme.storage.ends_with('/') {
            true => paths.push(ProtectedPath::KeyDir(PathBuf::from(&acme.storage))),
            false => paths.extend(protected_file(&acme.storage)),
        }
    }
    paths.extend(env::var("ACME_DNS_STORAGE_PATH").ok().as_deref().and_then(protected_file));
    if let Some(provider) = &configuration.providers.file {
        paths.push(ProtectedPath::ConfigDir(PathBuf::from(&provider.directory)));
        paths.extend(protected_file(&provider.filename));
    }
    paths.extend(configuration.api.as_ref().and_then(|it| protected_file(&it.token_file)));
    paths.extend(configuration.cluster.as_ref().and_then(|it| protected_file(&it.secret_file)));
    let store_tls = configuration.cluster.as_ref().and_then(|it| it.store_tls.as_ref());
    paths.extend(store_tls.and_then(|it| protected_file(&it.key)));
    for variables in [TlsVariables::CONSUL, TlsVariables::ETCD, TlsVariables::NOMAD] {
        paths.extend(env::var(variables.key).ok().as_deref().and_then(protected_file));
    }
    add_client_keys(&serde_json::to_value(configuration).unwrap_or_default(), &mut paths);
    protected::add_static(paths);
}

/// Protects the files of the dynamic configuration, and the keys and secrets that it names.
pub fn protect_dynamic_paths(
    evaluated: &Arc<EvaluatedConfig>,
    updates: Vec<Arc<MergedProviderConfig>>,
) {
    let evaluated = Arc::clone(evaluated);
    protected::set_dynamic(move || {
        let configuration = &evaluated.merged().configuration;
        let mut paths = private_keys(configuration);
        for (name, middleware) in configuration.http.middlewares.iter() {
            add_secrets(evaluated.compiled.plugin_settings(name).unwrap_or(middleware), &mut paths);
        }
        // A typo in an object must not publish the secrets that it names.
        let invalid = updates.iter().filter(|update| !update.rejected_objects.is_empty());
        for legible in invalid.filter_map(|update| without_invalid_objects(update)) {
            paths.extend(private_keys(&legible.configuration));
            for middleware in legible.configuration.http.middlewares.values() {
                add_secrets(middleware, &mut paths);
            }
        }
        // These may be symlinks that leave the provider's directory.
        let updates = updates.iter().filter(|update| *update.provider == *"file");
        let sources = updates.flat_map(|update| &update.locations.sources);
        paths.extend(sources.filter_map(|it| {
            protected_file(it.file().trim_end_matches(SourceLocation::RENDERED_SUFFIX))
        }));
        paths
    });
}

/// Returns `true` if a middleware names a protected file as its page.
///
/// Middlewares load their pages before [`protect_dynamic_paths`] can list the secrets of the same
/// configuration. The caller must then evaluate it again.
pub(crate) async fn has_protected_page(evaluated: &EvaluatedConfig) -> bool {
    let sources = evaluated.compiled.watched_sources.iter().map(|(_, source)| source);
    let pages: Vec<WatchedPath> = sources
        .filter(|source| page_file::is_page_option(source.option_name))
        .map(|source| source.location.clone())
        .collect();
    if pages.is_empty() {
        return false;
    }
    let check = tasks::spawn_blocking(move || {
        pages
            .iter()
            .any(|it| matches!(it, WatchedPath::File(path) if page_file::is_protected(path)))
    });
    check.await.unwrap_or(true)
}

/// Logs elsewhere may be published on purpose.
fn logs_in_data_dir(data_dir: &Path, configuration: &StaticConfiguration) -> Vec<ProtectedPath> {
    let log = configuration.log.iter().map(|it| &it.file_path);
    let logs = log.chain(configuration.access_log.iter().map(|it| &it.file_path));
    let is_inside = |log: &PathBuf| absolute(data_dir).is_ok_and(|it| log.starts_with(it));
    let inside = logs.filter_map(|it| absolute(it).ok()).filter(is_inside);
    // Rotated files have a timestamp before the extension.
    inside.flat_map(|log| [log.with_extension(""), log]).map(ProtectedPath::File).collect()
}

/// Adds `tls.key` of all providers and exporters.
fn add_client_keys(section: &Value, paths: &mut Vec<ProtectedPath>) {
    paths.extend(section["tls"]["key"].as_str().and_then(protected_file));
    for (_, child) in section.as_object().into_iter().flatten() {
        add_client_keys(child, paths);
    }
}

fn private_keys(Configuration { http, tcp, tls, .. }: &Configuration) -> Vec<ProtectedPath> {
    let tcp = tcp.servers_transports.values().filter_map(|it| it.tls.as_ref());
    let others = (tls.stores.values().filter_map(|it| it.default_certificate.as_ref()))
        .chain(http.servers_transports.values().flat_map(|it| &it.certificates))
        .chain(tcp.flat_map(|it| &it.certificates));
    let served = tls.certificates.iter().map(|it| (&it.cert_file, &it.key_file));
    let mut paths = Vec::new();
    for (certificate, key) in served.chain(others.map(|it| (&it.cert_file, &it.key_file))) {
        if !key.is_empty() {
            paths.extend(protected_file(key));
        } else if let Ok(entries) = fs::read_dir(certificate) {
            paths.push(ProtectedPath::KeyDir(certificate.into()));
            // The entries may be symlinks that leave the directory.
            let links = entries.flatten().map(|it| it.path()).filter(|it| it.is_symlink());
            paths.extend(links.map(ProtectedPath::File));
        } else {
            paths.extend(protected_file(certificate));
        }
    }
    paths
}

fn add_secrets(middleware: &Middleware, paths: &mut Vec<ProtectedPath>) {
    middleware.visit_references(&mut |reference| {
        let Some(LocalResource::File(path)) = reference.local_resource() else { return };
        let option = reference.path.rsplit('.').next().unwrap_or_default();
        let is_secret = reference.role == StringOptionKind::Secret
            || option != "publicKey"
                && config::redact::is_secret_name(option.trim_end_matches("File"));
        paths.extend(protected_file(path).filter(|_| is_secret));
    });
}

/// Returns `None` for an option that is unset or has inline content.
fn protected_file(text: &str) -> Option<ProtectedPath> {
    (!text.is_empty() && !text.contains("-----BEGIN")).then(|| ProtectedPath::File(text.into()))
}
