//! Builds transports to HTTP servers.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use codec::proxy_protocol::ProxyProtocolVersion;
use config::Cause;
use config::dynamic::{ClientTls, ProxyProtocol, ServersTransport, TlsCertificate};
use foldhash::{HashMap, HashMapExt};
use tls::{ClientSettings, DiagnosticSubject, PemFileSnapshot, TlsDiagnostic};

use super::CompileInput;
use super::error::CompileError;
use crate::{AttemptTimeouts, HttpServersTransport};

/// The name of the default transport.
pub(crate) const DEFAULT_TRANSPORT: &str = "default@internal";
/// The limit of idle connections that `maxIdleConnsPerHost: 0` selects in Go.
const GO_IDLE_CONNECTIONS_MAX: usize = 2;
/// Go's default HTTP/2 ping timeout.
const GO_PING_TIMEOUT: Duration = Duration::from_secs(15);
/// The ALPN list when HTTP/2 is disabled.
const HTTP1_ONLY_ALPN: [&str; 1] = ["http/1.1"];

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// A built transport and its inputs.
#[derive(Clone)]
pub(crate) struct CachedTransport {
    settings: ServersTransport,
    tls: CachedClientTls,
    transport: Arc<HttpServersTransport>,
}

/// A client TLS configuration and its inputs.
#[derive(Clone)]
pub(super) struct CachedClientTls {
    settings: ClientSettings,
    files: Arc<[PemFileSnapshot]>,
    /// Reported by every build that uses this configuration.
    warnings: Vec<String>,
    pub(super) config: Arc<rustls::ClientConfig>,
}

/// The result of building all transports.
pub(crate) struct TransportBuildOutput {
    pub(crate) cache: HashMap<String, CachedTransport>,
    pub(crate) diagnostics: Vec<TlsDiagnostic>,
    /// Files to watch, whether or not they are readable.
    pub(crate) watched_files: Vec<PathBuf>,
}

/// Builds transports on first use.
pub(crate) struct TransportBuilder<'a> {
    input: &'a CompileInput<'a>,
    previous_transports: &'a HashMap<String, CachedTransport>,
    transports: HashMap<String, CachedTransport>,
    diagnostics: Vec<TlsDiagnostic>,
    watched_files: Vec<PathBuf>,
}

impl<'a> TransportBuilder<'a> {
    pub(crate) fn new(
        input: &'a CompileInput<'a>,
        previous_transports: &'a HashMap<String, CachedTransport>,
    ) -> Self {
        Self {
            input,
            previous_transports,
            transports: HashMap::new(),
            diagnostics: Vec::new(),
            watched_files: Vec::new(),
        }
    }

    /// Returns the transport with this qualified name.
    pub(crate) fn get_or_build(
        &mut self,
        name: &str,
    ) -> Result<Arc<HttpServersTransport>, CompileError> {
        let settings = if name == DEFAULT_TRANSPORT {
            self.input.default_transport
        } else {
            self.input.configuration.http.servers_transports.get(name).ok_or_else(|| {
                let message = format!("servers transport not found {name}");
                CompileError::new("unknown-servers-transport", message).with_reference(name)
            })?
        };
        if let Some(Err(message)) = settings.proxy_protocol.as_ref().map(proxy_protocol_version) {
            return Err(CompileError::new("servers-transport", message));
        }
        self.build(name, settings).map_err(|error| tls_error(&error))
    }

    /// Builds a transport for a server that only one middleware calls.
    pub(crate) fn build_for_middleware(
        &mut self,
        name: &str,
        tls: Option<&ClientTls>,
    ) -> Result<Arc<HttpServersTransport>, String> {
        let mut settings = ServersTransport::default();
        if let Some(tls) = tls {
            settings.insecure_skip_verify = tls.insecure_skip_verify;
            settings.root_cas =
                Some(tls.ca.to_string()).filter(|ca| !ca.is_empty()).into_iter().collect();
            if !tls.cert.is_empty() {
                settings.certificates = vec![TlsCertificate {
                    cert_file: tls.cert.to_string(),
                    key_file: tls.key.to_string(),
                }];
            }
        }
        self.build(name, &settings).map_err(|error| error.to_string())
    }

    fn build(
        &mut self,
        name: &str,
        settings: &ServersTransport,
    ) -> Result<Arc<HttpServersTransport>, tls::Error> {
        let is_same = |cached: &&CachedTransport| cached.settings == *settings;
        if let Some(cached) = self.transports.get(name).filter(is_same) {
            return Ok(Arc::clone(&cached.transport));
        }
        let tls_settings = build_tls_settings(settings)?;
        let previous = self.previous_transports.get(name).filter(is_same).cloned();
        let subject = || DiagnosticSubject::ServersTransport(name.to_owned());
        let previous_tls = previous.as_ref().map(|previous| &previous.tls);
        let tls = build_client_tls(
            &tls_settings,
            previous_tls,
            subject,
            &mut self.diagnostics,
            &mut self.watched_files,
        )?;
        let cached = match previous {
            Some(previous) if Arc::ptr_eq(&previous.tls.config, &tls.config) => previous,
            _ => CachedTransport {
                settings: settings.clone(),
                transport: Arc::new(compile(name, settings, Arc::clone(&tls.config))),
                tls,
            },
        };
        let transport = Arc::clone(&cached.transport);
        self.transports.insert(name.to_owned(), cached);
        Ok(transport)
    }

    pub(crate) fn finish(self) -> TransportBuildOutput {
        TransportBuildOutput {
            cache: self.transports,
            diagnostics: self.diagnostics,
            watched_files: self.watched_files,
        }
    }
}

/// Returns a transport's TLS configuration, reusing the previous one if its settings and files are
/// unchanged.
pub(super) fn build_client_tls(
    settings: &ClientSettings,
    previous: Option<&CachedClientTls>,
    subject: impl Fn() -> DiagnosticSubject,
    diagnostics: &mut Vec<TlsDiagnostic>,
    files: &mut Vec<PathBuf>,
) -> Result<CachedClientTls, tls::Error> {
    let contents: Arc<[PemFileSnapshot]> = settings.snapshot_files().into();
    files.extend(contents.iter().map(|file| file.path.clone()));
    let previous = previous.filter(|previous| previous.settings == *settings);
    let built = match previous.filter(|previous| previous.files == contents) {
        Some(unchanged) => Ok(unchanged.clone()),
        None => tls::build_client_config(settings).map(|(config, warnings)| CachedClientTls {
            settings: settings.clone(),
            files: contents,
            warnings,
            config,
        }),
    };
    let active = match (built, previous) {
        (Ok(built), _) => built,
        // Files are replaced one at a time, so they can be briefly inconsistent.
        (Err(error), Some(previous)) => {
            let text = format!(
                "{error}; the previous file contents stay in use until this is fixed or \
                 Ferrovia restarts"
            );
            diagnostics.push(TlsDiagnostic::error(subject(), text).with_cause(&error));
            previous.clone()
        }
        (Err(error), None) => return Err(error),
    };
    diagnostics
        .extend(active.warnings.iter().map(|it| TlsDiagnostic::warning(subject(), it.clone())));
    Ok(active)
}

/// Returns the error of a transport whose TLS settings are unusable.
pub(super) fn tls_error(error: &tls::Error) -> CompileError {
    CompileError::new("servers-transport", error.to_string()).caused_by(Cause::from_error(error))
}

pub(super) fn proxy_protocol_version(
    settings: &ProxyProtocol,
) -> Result<ProxyProtocolVersion, String> {
    match settings.version {
        1 => Ok(ProxyProtocolVersion::V1),
        2 => Ok(ProxyProtocolVersion::V2),
        other => Err(format!("unknown proxyProtocol version: {other}")),
    }
}

fn build_tls_settings(settings: &ServersTransport) -> Result<ClientSettings, tls::Error> {
    let protocols: &[&str] =
        if settings.disable_http2 { &HTTP1_ONLY_ALPN } else { &["h2", "http/1.1"] };
    Ok(ClientSettings::try_from(settings)?.with_alpn(protocols))
}

fn compile(
    name: &str,
    settings: &ServersTransport,
    tls: Arc<rustls::ClientConfig>,
) -> HttpServersTransport {
    let timeouts = settings.forwarding_timeouts.clone().unwrap_or_default();
    let limit =
        |duration: config::Duration| Some(duration.as_std()).filter(|d| *d > Duration::ZERO);
    let idle_max =
        settings.max_idle_conns_per_host.unwrap_or(ServersTransport::DEFAULT_IDLE_CONNS_MAX);
    let http1_tls = match settings.disable_http2 {
        true => Arc::clone(&tls),
        false => tls::clone_with_alpn(&tls, &HTTP1_ONLY_ALPN),
    };
    HttpServersTransport {
        name: name.into(),
        tls,
        http1_tls,
        is_http2_disabled: settings.disable_http2,
        allows_missing_close_notify: settings.allow_missing_close_notify,
        proxy_protocol: settings
            .proxy_protocol
            .as_ref()
            .and_then(|it| proxy_protocol_version(it).ok()),
        server_name: Some(settings.server_name.as_str()).filter(|n| !n.is_empty()).map(Arc::from),
        dial_timeout: limit(timeouts.dial_timeout),
        // It could only preempt an attempt timeout of the same length, and log the wrong reason.
        response_header_timeout: limit(timeouts.response_header_timeout)
            .filter(|_| timeouts.response_header_timeout != timeouts.attempt_timeout),
        attempt_timeouts: AttemptTimeouts::new(&timeouts),
        idle_timeout: limit(timeouts.idle_conn_timeout),
        read_idle_timeout: limit(timeouts.read_idle_timeout),
        ping_timeout: limit(timeouts.ping_timeout).unwrap_or(GO_PING_TIMEOUT),
        max_idle_connections: match idle_max {
            0 => GO_IDLE_CONNECTIONS_MAX,
            max => usize::try_from(max).unwrap_or(0),
        },
        id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_upstream_tls_config_reports_its_warnings_again() {
        let settings = ClientSettings { insecure_skip_verify: true, ..Default::default() };
        let subject = || DiagnosticSubject::ServersTransport("a".to_owned());
        let (mut found, mut files) = (Vec::new(), Vec::new());
        let mut first =
            build_client_tls(&settings, None, subject, &mut found, &mut files).expect("valid");
        first.warnings.push("no CA".to_owned());
        let second = build_client_tls(&settings, Some(&first), subject, &mut found, &mut files)
            .expect("valid");
        assert!(Arc::ptr_eq(&first.config, &second.config));
        assert_eq!(found.len(), 1);
    }
}
