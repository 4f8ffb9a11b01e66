//! TLS client configurations that follow their files.
//!
//! A client lives as long as the process, and its certificate or CA may be renewed in place.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use config::static_config::ClientTls;
use rustls::ClientConfig;
use tls::{ClientSettings, PemFileSnapshot};
use tokio::time::Instant;

use crate::{HttpRequestError, HttpVersionPolicy};

/// A TLS client configuration, and the files that it was built from.
#[derive(Clone)]
pub struct ClientTlsConfig {
    config: Arc<ClientConfig>,
    /// `None` if the configuration has no files.
    origin: Option<Origin>,
}

#[derive(Clone)]
struct Origin {
    settings: Arc<ClientSettings>,
    /// The contents at the last check, valid or not.
    files: Arc<[PemFileSnapshot]>,
    checked_at: Instant,
}

impl ClientTlsConfig {
    /// Builds a configuration. Blocks on file reads.
    pub fn load(settings: &ClientSettings) -> Result<Self, tls::Error> {
        // Read before building, so that the next check sees a change in between.
        let files = settings.snapshot_files();
        let (config, warnings) = tls::build_client_config(settings)?;
        for warning in warnings {
            tracing::warn!("TLS settings: {warning}");
        }
        let origin = (!files.is_empty()).then(|| Origin {
            settings: Arc::new(settings.clone()),
            files: files.into(),
            checked_at: Instant::now(),
        });
        Ok(Self { config, origin })
    }
}

impl From<Arc<ClientConfig>> for ClientTlsConfig {
    fn from(config: Arc<ClientConfig>) -> Self {
        Self { config, origin: None }
    }
}

/// Builds a TLS client configuration. The default settings trust the system's CAs. Blocks on file
/// reads.
pub fn load_tls_config(settings: &ClientTls) -> Result<ClientTlsConfig, HttpRequestError> {
    Ok(ClientTlsConfig::load(&settings.clone().into())?)
}

/// Returns a configuration that trusts the system's CAs.
pub(crate) fn system_config() -> Result<Arc<ClientConfig>, HttpRequestError> {
    Ok(load_tls_config(&ClientTls::default())?.config)
}

/// The configuration that one client uses now.
pub(crate) struct CurrentTls {
    current: Mutex<ClientTlsConfig>,
    protocol: HttpVersionPolicy,
}

impl CurrentTls {
    pub(crate) fn new(mut tls: ClientTlsConfig, protocol: HttpVersionPolicy) -> Self {
        tls.config = with_alpn(tls.config, protocol);
        Self { current: Mutex::new(tls), protocol }
    }

    pub(crate) fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.lock().config)
    }

    /// Rebuilds the configuration if its files have changed, and then returns `true`. Unusable
    /// files, such as a new certificate whose key is not written yet, change nothing.
    pub(crate) async fn follow_files(&self) -> bool {
        let Some(Origin { settings, files: known, .. }) = self.claim_check() else { return false };
        let check = tasks::spawn_blocking(move || {
            let files = settings.snapshot_files();
            (*files != *known).then(|| (files, tls::build_client_config(&settings)))
        });
        // A network file system may hang.
        let Ok(Ok(Some((files, built)))) = tokio::time::timeout(CHECK_TIMEOUT, check).await else {
            return false;
        };
        let mut current = self.lock();
        if let Some(origin) = &mut current.origin {
            origin.files = files.into();
        }
        match built {
            Ok((config, _)) => {
                current.config = with_alpn(config, self.protocol);
                true
            }
            Err(error) => {
                tracing::warn!("TLS settings: {error}; keeping the previous certificates");
                false
            }
        }
    }

    /// Returns what to check, unless the last check is recent.
    fn claim_check(&self) -> Option<Origin> {
        let mut current = self.lock();
        let is_due = |origin: &&mut Origin| origin.checked_at.elapsed() >= CHECK_INTERVAL;
        let origin = current.origin.as_mut().filter(is_due)?;
        origin.checked_at = Instant::now();
        Some(origin.clone())
    }

    fn lock(&self) -> MutexGuard<'_, ClientTlsConfig> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sets the ALPN protocols. A configuration that already offers them is reused, which preserves its
/// session cache.
pub(crate) fn with_alpn(
    config: Arc<ClientConfig>,
    protocol: HttpVersionPolicy,
) -> Arc<ClientConfig> {
    let names: &[&str] = match protocol {
        HttpVersionPolicy::Any => &["h2", "http/1.1"],
        HttpVersionPolicy::Http1 => &["http/1.1"],
        HttpVersionPolicy::Http2 => &["h2"],
    };
    match config.alpn_protocols.iter().eq(names.iter().map(|name| name.as_bytes())) {
        true => config,
        false => tls::clone_with_alpn(&config, names),
    }
}

/// Only a client that is in use reads its files, and at most this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
