//! Builds rustls server configurations from TLS options.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use config::dynamic::TlsOptions;
use config::stable_encoding::StableEncode;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use util::hex;

use crate::algorithms::AlgorithmSettings;
use crate::certificate::{Digest, sha256};
use crate::revocation::{RevocationLists, RevocationSources};
use crate::{
    CertificateStore, DiagnosticSubject, Error, TlsDiagnostic, session_tickets, trust_store,
};

use super::client_auth;
use super::client_policy::ClientPolicy;
use super::resolver::SniCertResolver;

/// The rustls configurations for all TLS options of one configuration. Immutable.
pub struct ServerConfigs {
    /// `None` for invalid options. `default` is always present.
    by_name: BTreeMap<Arc<str>, Option<Arc<CompiledOptions>>>,
    files: Vec<PathBuf>,
}

/// One compiled TLS options object.
pub(super) struct CompiledOptions {
    pub(super) name: Arc<str>,
    pub(super) config: Arc<ServerConfig>,
    /// The configuration for QUIC. `None` if the options disable TLS 1.3, which QUIC requires.
    pub(super) quic: Option<Arc<ServerConfig>>,
    pub(super) certificates: Arc<CertificateStore>,
    pub(super) client_policy: ClientPolicy,
    /// The inputs, for change detection.
    inputs: BuildInputs,
    revocation_lists: Arc<RevocationLists>,
    warnings: Vec<String>,
}

#[derive(Clone, PartialEq)]
struct BuildInputs {
    settings: TlsOptions,
    /// The contents of `caFiles`.
    client_cas: Vec<CertificateDer<'static>>,
    /// The digests of the lists in `crlFiles`.
    revocation_digests: Vec<Digest>,
    /// The ALPN protocols that the caller supports.
    alpn: Vec<String>,
}

impl ServerConfigs {
    /// Builds a configuration for each named TLS options object, and adds `default` if it is
    /// missing.
    ///
    /// `alpn` lists the protocols that the caller supports. Unchanged options keep their ticketer
    /// from `previous`, and the same configuration if the certificates are unchanged too. Changed
    /// options get a new ticketer, so that no session outlives the rules it was established under.
    /// Invalid options fail closed instead of keeping older rules. The previous CAs are kept only
    /// if reading `caFiles` is the sole failure. Previous revocation lists are never kept.
    pub fn build(
        options: &BTreeMap<String, TlsOptions>,
        certificates: &Arc<CertificateStore>,
        alpn: &[&str],
        previous: Option<&Self>,
    ) -> (Self, Vec<TlsDiagnostic>) {
        let mut problems = Vec::new();
        let mut by_name = BTreeMap::new();
        let mut files = Vec::new();
        let built_in = TlsOptions::default();
        let missing = (!options.contains_key(DEFAULT_OPTIONS_NAME))
            .then_some((DEFAULT_OPTIONS_NAME, &built_in));
        let given = options.iter().map(|(name, settings)| (name.as_str(), settings));
        for (name, settings) in given.chain(missing) {
            files.extend(trust_store::file_paths(&settings.client_auth.ca_files));
            files.extend(trust_store::file_paths(&settings.client_auth.crl_files));
            let previous = previous.and_then(|previous| previous.find(name));
            let subject = || DiagnosticSubject::Options(name.to_owned());
            let built = match CompiledOptions::build(name, settings, certificates, alpn, previous) {
                Ok((options, kept_for)) => {
                    if let Some(error) = kept_for {
                        let message = format!("{error}; the previous CA certificates stay in use");
                        problems.push(TlsDiagnostic::error(subject(), message).with_cause(&error));
                    }
                    let authorities = &options.inputs.client_cas;
                    let of_lists = options.revocation_lists.warnings(authorities, UnixTime::now());
                    let warnings = options.warnings.iter().chain(&of_lists);
                    problems.extend(warnings.map(|text| TlsDiagnostic::warning(subject(), text)));
                    Some(Arc::new(options))
                }
                Err(error) => {
                    let message = format!("{error}; its hosts are refused");
                    problems.push(TlsDiagnostic::error(subject(), message).with_cause(&error));
                    None
                }
            };
            by_name.insert(Arc::from(name), built);
        }
        files.sort_unstable();
        files.dedup();
        (Self { by_name, files }, problems)
    }

    /// Returns `true` if options with this name exist and are valid.
    pub fn is_usable(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Marks options as invalid, so that the next build keeps nothing of them.
    pub fn invalidate(&mut self, name: &str) {
        self.by_name.insert(name.into(), None);
    }

    /// Returns the client CA and CRL files to watch, readable or not.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// Returns `None` for invalid or unknown options.
    pub(super) fn find(&self, name: &str) -> Option<&Arc<CompiledOptions>> {
        self.by_name.get(name)?.as_ref()
    }
}

/// Builds the rustls configuration for TLS options, with a warning for each value without effect.
///
/// Only the `alpnProtocols` that the caller supports are offered. If `sniStrict` leaves a client
/// without a certificate, rustls sends `access_denied`. [`super::ServerSettings::select`] detects
/// that earlier, so that the alert can be `unrecognized_name`.
pub fn build_server_config(
    options: &TlsOptions,
    certificates: Arc<CertificateStore>,
    alpn: &[&str],
) -> Result<(Arc<ServerConfig>, Vec<String>), Error> {
    let (built, _) =
        CompiledOptions::build(DEFAULT_OPTIONS_NAME, options, &certificates, alpn, None)?;
    Ok((built.config, built.warnings))
}

impl CompiledOptions {
    /// Returns `true` if only clients with a certificate from a listed CA can connect.
    pub(super) fn verifies_all_clients(&self) -> bool {
        let settings = &self.inputs.settings.client_auth;
        matches!(settings.client_auth_type.as_str(), "" | "RequireAndVerifyClientCert")
            && !settings.ca_files.is_empty()
    }

    /// Also returns the error that forced the previous CAs to be kept, if any.
    fn build(
        name: &str,
        settings: &TlsOptions,
        certificates: &Arc<CertificateStore>,
        alpn: &[&str],
        previous: Option<&Arc<Self>>,
    ) -> Result<(Self, Option<Error>), Error> {
        let lists = RevocationSources::read(&settings.client_auth.crl_files)?;
        let mut inputs = BuildInputs {
            settings: settings.clone(),
            client_cas: Vec::new(),
            revocation_digests: lists.digests(),
            alpn: alpn.iter().map(|&protocol| protocol.to_owned()).collect(),
        };
        let kept_for = match trust_store::read_certificates(&settings.client_auth.ca_files) {
            Ok(authorities) => {
                inputs.client_cas = authorities;
                None
            }
            Err(error) => match previous {
                Some(previous) if previous.inputs.settings == *settings => {
                    inputs.client_cas.clone_from(&previous.inputs.client_cas);
                    Some(error)
                }
                _ => return Err(error),
            },
        };
        if let Some(previous) = previous
            && previous.inputs == inputs
        {
            return Ok((previous.with_certificates(certificates), kept_for));
        }
        let revocation_lists = Arc::new(RevocationLists::new(&lists, &inputs.client_cas)?);
        let (config, client_policy, warnings) =
            build_config(&inputs, &revocation_lists, Arc::clone(certificates))?;
        let options = Self {
            name: name.into(),
            quic: quic_config(settings, &config),
            config: Arc::new(config),
            certificates: Arc::clone(certificates),
            client_policy,
            inputs,
            revocation_lists,
            warnings,
        };
        Ok((options, kept_for))
    }

    /// Returns the same options with other certificates. The ticketer is kept, so sessions resume.
    fn with_certificates(&self, certificates: &Arc<CertificateStore>) -> Self {
        let (config, quic) = if Arc::ptr_eq(certificates, &self.certificates) {
            (Arc::clone(&self.config), self.quic.clone())
        } else {
            let mut config = ServerConfig::clone(&self.config);
            config.cert_resolver = Arc::new(SniCertResolver {
                certificates: Arc::clone(certificates),
                is_sni_strict: self.is_sni_strict(),
                fallback_certificate: None,
            });
            let quic = quic_config(&self.inputs.settings, &config);
            (Arc::new(config), quic)
        };
        Self {
            name: Arc::clone(&self.name),
            config,
            quic,
            certificates: Arc::clone(certificates),
            client_policy: self.client_policy.clone(),
            inputs: self.inputs.clone(),
            revocation_lists: Arc::clone(&self.revocation_lists),
            warnings: self.warnings.clone(),
        }
    }

    pub(super) fn is_sni_strict(&self) -> bool {
        self.inputs.settings.sni_strict
    }
}

fn build_config(
    inputs: &BuildInputs,
    revocation: &Arc<RevocationLists>,
    certificates: Arc<CertificateStore>,
) -> Result<(ServerConfig, ClientPolicy, Vec<String>), Error> {
    let BuildInputs { settings: options, client_cas, revocation_digests, alpn } = inputs;
    let mut warnings = Vec::new();
    let wanted = AlgorithmSettings {
        min_version: &options.min_version,
        max_version: &options.max_version,
        cipher_suites: &options.cipher_suites,
        curves: &options.curve_preferences,
    };
    let algorithms = wanted.resolve(&mut warnings)?;
    let verifier =
        client_auth::build_verifier(&options.client_auth, client_cas, revocation, &mut warnings)?;
    let resolver = SniCertResolver {
        certificates,
        is_sni_strict: options.sni_strict,
        fallback_certificate: None,
    };
    let mut config = ServerConfig::builder_with_provider(algorithms.provider)
        .with_protocol_versions(&algorithms.versions)?
        .with_client_cert_verifier(Arc::clone(&verifier))
        .with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = options
        .alpn_protocols
        .iter()
        .filter(|protocol| alpn.contains(*protocol))
        .map(|protocol| protocol.as_bytes().to_vec())
        .collect();
    // Sessions resume only with tickets, as in Go. A session cache would be a lock shared by all
    // workers.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    let policy = ClientPolicy::new(verifier);
    if options.disable_session_tickets {
        config.send_tls13_tickets = 0;
    } else {
        let terms = ticket_key_context(options, client_cas, revocation_digests);
        let ticketer = session_tickets::build_ticketer(terms, revocation.earliest_expiry())?;
        config.ticketer = policy.guard_tickets(ticketer);
    }
    Ok((config, policy, warnings))
}

/// Returns the context for ticket key derivation, which is the same on all nodes of a cluster. It
/// includes digests because the contents of `caFiles` and `crlFiles` can change: revoked clients
/// and those of a removed CA must not resume their sessions.
fn ticket_key_context(
    options: &TlsOptions,
    authorities: &[CertificateDer<'_>],
    lists: &[Digest],
) -> String {
    let digests =
        authorities.iter().map(|authority| sha256(authority)).chain(lists.iter().copied());
    let digests = digests.map(|digest| hex::encode(&digest));
    std::iter::once(options.stable_encode()).chain(digests).collect::<Vec<_>>().join(" ")
}

/// Derives the QUIC configuration. `alpnProtocols` applies only to TCP: as in Traefik, QUIC always
/// offers `h3`.
fn quic_config(options: &TlsOptions, config: &ServerConfig) -> Option<Arc<ServerConfig>> {
    // Lower versions were rejected earlier.
    (options.max_version != "VersionTLS12").then(|| {
        let mut config = ServerConfig::clone(config);
        config.alpn_protocols = vec![b"h3".to_vec()];
        Arc::new(config)
    })
}

const DEFAULT_OPTIONS_NAME: &str = "default";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_ticket_context_changes_with_cas_and_crls() {
        let options = TlsOptions::default();
        let authorities = ["one", "two"].map(|der| CertificateDer::from(der.as_bytes()));
        let both = ticket_key_context(&options, &authorities, &[]);
        assert_eq!(both, ticket_key_context(&options, &authorities.clone(), &[]));
        assert_ne!(both, ticket_key_context(&options, &authorities[..1], &[]));
        assert_ne!(both, ticket_key_context(&options, &[], &[]));
        assert_ne!(both, ticket_key_context(&options, &authorities, &[[7; 32]]));
    }

    #[test]
    fn session_ticket_context_is_stable_across_releases() {
        let mut options = TlsOptions::default();
        let expected = concat!(
            r#"TlsOptions { min_version: "", max_version: "", cipher_suites: [], "#,
            r#"curve_preferences: [], client_auth: ClientAuth { ca_files: [], "#,
            r#"client_auth_type: "" }, sni_strict: false, "#,
            r#"alpn_protocols: ["h2", "http/1.1", "acme-tls/1"], "#,
            "disable_session_tickets: false, prefer_server_cipher_suites: None }",
        );
        assert_eq!(ticket_key_context(&options, &[], &[]), expected);

        options.min_version = "VersionTLS13".to_owned();
        options.curve_preferences = vec!["X25519".to_owned()];
        options.client_auth.ca_files = vec!["é'\"\\\n".to_owned()];
        options.client_auth.crl_files = vec!["a.crl".to_owned()];
        options.sni_strict = true;
        options.alpn_protocols.clear();
        options.prefer_server_cipher_suites = Some(true);
        let expected = concat!(
            r#"TlsOptions { min_version: "VersionTLS13", max_version: "", cipher_suites: [], "#,
            r#"curve_preferences: ["X25519"], client_auth: ClientAuth { ca_files: ["é'\"\\\n"], "#,
            r#"client_auth_type: "", crl_files: ["a.crl"] }, sni_strict: true, "#,
            "alpn_protocols: [], disable_session_tickets: false, ",
            "prefer_server_cipher_suites: Some(true) } ",
        );
        assert_eq!(
            ticket_key_context(&options, &[], &[[7; 32]]),
            expected.to_owned() + &"07".repeat(32)
        );
    }
}
