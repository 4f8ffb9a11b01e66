//! hot path
//!
//! Selection of TLS options by SNI.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::sign::CertifiedKey;

use crate::Certificate;
use crate::host_map::{HostMap, canonical_name};

use super::client_policy::ClientPolicy;
use super::options::{CompiledOptions, ServerConfigs};
use super::resolver::SniCertResolver;

/// Everything needed to terminate TLS on one entry point. Immutable.
pub struct ServerSettings {
    /// `None` rejects the host.
    options_by_host: HostMap<Option<Arc<CompiledOptions>>>,
    /// For all other names, and for clients without SNI.
    default_options: Option<Arc<CompiledOptions>>,
}

/// The outcome of selecting TLS options for a ClientHello.
#[derive(Clone, Debug)]
pub enum ServerConfigSelection {
    Options {
        /// The name of the TLS options, for the 421 check.
        name: Arc<str>,
        config: Arc<ServerConfig>,
        /// The [`ClientPolicy::id`] that the handshake enforces.
        policy_id: u64,
    },
    Refused(HandshakeRejection),
}

/// The reason for rejecting a client before the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeRejection {
    /// The host's TLS options are invalid or do not exist. Traefik closes the connection.
    BrokenOptions,
    /// `sniStrict` is set, and no certificate matches the name.
    UnrecognizedName,
    /// The client uses QUIC, and the host's options disable TLS 1.3.
    NoQuic,
}

impl ServerSettings {
    /// Binds hosts to TLS options.
    ///
    /// A host is a name, `*.name` for one extra label, `**.name` for any number, or `*` for any
    /// name and for no SNI. The first entry for a host wins. Options that are `None`, invalid or
    /// unknown reject only their own host. Unlisted hosts get the `default` options.
    pub fn new<Name: AsRef<str>>(
        configs: &ServerConfigs,
        hosts: impl IntoIterator<Item = (Name, Option<Name>)>,
    ) -> Self {
        let hosts = hosts
            .into_iter()
            .map(|(host, name)| (host, name.and_then(|name| configs.find(name.as_ref())).cloned()));
        Self {
            options_by_host: HostMap::new(hosts),
            default_options: configs.find("default").cloned(),
        }
    }

    /// Selects the configuration for a ClientHello.
    ///
    /// `server_name` is the raw SNI value, in any case and possibly with a trailing dot. `local_ip`
    /// is the address that the client connected to. It matters only without SNI: a certificate for
    /// that address then takes precedence over the default certificate.
    pub fn select(
        &self,
        server_name: Option<&str>,
        local_ip: Option<IpAddr>,
    ) -> ServerConfigSelection {
        match self.find_options(server_name, local_ip) {
            Ok((options, key)) => options.build_selection(&options.config, key),
            Err(refusal) => ServerConfigSelection::Refused(refusal),
        }
    }

    /// Like [`Self::select`], but presents `certificate`, which is not part of the configuration.
    pub fn select_with_certificate(
        &self,
        server_name: &str,
        certificate: &Certificate,
    ) -> ServerConfigSelection {
        match self
            .options_by_host
            .find(Some(&canonical_name(server_name)))
            .unwrap_or(&self.default_options)
        {
            Some(options) => {
                options.build_selection(&options.config, Some(certificate.served_key()))
            }
            None => ServerConfigSelection::Refused(HandshakeRejection::BrokenOptions),
        }
    }

    /// Like [`Self::select_with_certificate`], for QUIC.
    pub fn select_quic_with_certificate(
        &self,
        server_name: &str,
        certificate: &Certificate,
    ) -> ServerConfigSelection {
        match self
            .options_by_host
            .find(Some(&canonical_name(server_name)))
            .unwrap_or(&self.default_options)
        {
            Some(options) => match &options.quic {
                Some(config) => options.build_selection(config, Some(certificate.served_key())),
                None => ServerConfigSelection::Refused(HandshakeRejection::NoQuic),
            },
            None => ServerConfigSelection::Refused(HandshakeRejection::BrokenOptions),
        }
    }

    /// Returns `true` if a configured certificate matches `server_name`.
    pub fn has_certificate(&self, server_name: &str) -> bool {
        // All options have the same certificates.
        let name = canonical_name(server_name);
        let own = self.options_by_host.find(Some(&name)).and_then(Option::as_ref);
        own.or(self.default_options.as_ref())
            .is_some_and(|it| it.certificates.find(&name).is_some())
    }

    /// Selects the configuration for a ClientHello over QUIC.
    pub fn select_quic(
        &self,
        server_name: Option<&str>,
        local_ip: Option<IpAddr>,
    ) -> ServerConfigSelection {
        match self.find_options(server_name, local_ip) {
            Ok((options, key)) => match &options.quic {
                Some(config) => options.build_selection(config, key),
                None => ServerConfigSelection::Refused(HandshakeRejection::NoQuic),
            },
            Err(refusal) => ServerConfigSelection::Refused(refusal),
        }
    }

    /// Returns `true` if the options for a server name allow QUIC.
    pub fn allows_quic(&self, server_name: Option<&str>) -> bool {
        self.find_options(server_name, None).is_ok_and(|(options, _)| options.quic.is_some())
    }

    /// Finds the options, and the certificate for the IP address if that takes precedence.
    fn find_options(
        &self,
        server_name: Option<&str>,
        local_ip: Option<IpAddr>,
    ) -> Result<(&CompiledOptions, Option<Arc<CertifiedKey>>), HandshakeRejection> {
        let name = server_name.map(canonical_name).filter(|name| !name.is_empty());
        let name = name.as_deref();
        let Some(options) = self.options_by_host.find(name).unwrap_or(&self.default_options) else {
            return Err(HandshakeRejection::BrokenOptions);
        };
        let address = match name {
            None => local_ip,
            // RFC 6066 section 3 forbids IP addresses in SNI. rustls treats one as no name, Go as a
            // name.
            Some(name) => parse_ip_literal(name),
        };
        if let Some(address) = address
            && let Some(certificate) = options.certificates.find_by_ip(address)
        {
            return Ok((options, Some(certificate.served_key())));
        }
        if options.is_sni_strict()
            && !name.is_some_and(|name| options.certificates.has_certificate(name))
        {
            return Err(HandshakeRejection::UnrecognizedName);
        }
        let fallback = options.certificates.ip_fallback().filter(|_| name.is_none());
        Ok((options, fallback.map(|certificate| certificate.served_key())))
    }
}

impl ServerSettings {
    /// Returns `true` if this server name is bound to options, exactly or by wildcard.
    pub fn has_options_for(&self, server_name: &str) -> bool {
        self.options_by_host.find_specific(&canonical_name(server_name)).is_some()
    }

    /// Returns the name of the options that this server name is bound to, exactly or by wildcard.
    pub fn options_name_for(&self, server_name: &str) -> Option<&str> {
        let options = self.options_by_host.find_specific(&canonical_name(server_name))?.as_ref()?;
        Some(&options.name)
    }

    /// Returns the name of a server name's options, if they require a verified client certificate.
    pub fn mutual_tls_options(&self, server_name: &str) -> Option<&Arc<str>> {
        let own = self.options_by_host.find(Some(&canonical_name(server_name)));
        let options = own.unwrap_or(&self.default_options).as_ref()?;
        options.verifies_all_clients().then_some(&options.name)
    }

    /// Returns the policy for an open connection, or `None` if a new one would not get the options
    /// `options_name`.
    pub fn client_policy(
        &self,
        server_name: Option<&str>,
        options_name: &str,
    ) -> Option<&ClientPolicy> {
        let name = server_name.map(canonical_name);
        let options =
            self.options_by_host.find(name.as_deref()).unwrap_or(&self.default_options).as_ref()?;
        (*options.name == *options_name).then_some(&options.client_policy)
    }

    /// Returns `true` if there is a TLS-ALPN-01 challenge certificate for `server_name`.
    pub fn has_challenge_certificate(&self, server_name: &str) -> bool {
        let name = canonical_name(server_name);
        let own = self.options_by_host.find(Some(&name)).and_then(Option::as_ref);
        // All options have the same certificates.
        own.or(self.default_options.as_ref())
            .is_some_and(|it| it.certificates.has_challenge_certificate(&name))
    }

    /// Returns the hosts that have their own options, in arbitrary order, with wildcards as
    /// `*.name`.
    pub fn hosts(&self) -> impl Iterator<Item = String> {
        self.options_by_host.names()
    }

    /// Returns the certificate that is presented to a client that [`Self::select`] accepts. The
    /// generated certificate has another variant for clients without ECDSA.
    pub fn served_certificate(
        &self,
        server_name: Option<&str>,
        local_ip: Option<IpAddr>,
    ) -> Option<ServedCertificate<'_>> {
        let name = server_name.map(canonical_name).filter(|name| !name.is_empty());
        let options =
            self.options_by_host.find(name.as_deref()).unwrap_or(&self.default_options).as_ref()?;
        let certificates = &options.certificates;
        let address = match name.as_deref() {
            None => local_ip,
            Some(name) => parse_ip_literal(name),
        };
        let found = name.as_deref().and_then(|name| certificates.find(name));
        let found = found.or_else(|| certificates.find_by_ip(address?));
        let found = found.or_else(|| certificates.ip_fallback().filter(|_| name.is_none()));
        let is_default = found.is_none();
        let certificate = found.or_else(|| certificates.default_certificate())?;
        Some(ServedCertificate { certificate, is_default })
    }
}

/// A certificate that is presented to a client.
#[derive(Clone, Copy, Debug)]
pub struct ServedCertificate<'a> {
    pub certificate: &'a Certificate,
    /// Whether it is the fallback, because no certificate matches the name.
    pub is_default: bool,
}

impl CompiledOptions {
    fn build_selection(
        &self,
        config: &Arc<ServerConfig>,
        key: Option<Arc<CertifiedKey>>,
    ) -> ServerConfigSelection {
        let config = match key {
            Some(key) => self.config_with_fallback(config, key),
            None => Arc::clone(config),
        };
        ServerConfigSelection::Options {
            name: Arc::clone(&self.name),
            config,
            policy_id: self.client_policy.id(),
        }
    }

    /// Allocates per connection: a few hundred nanoseconds before a full handshake, and only for
    /// on-demand hostnames, or when a certificate matches the address. A cache would need a lock.
    fn config_with_fallback(
        &self,
        config: &ServerConfig,
        key: Arc<CertifiedKey>,
    ) -> Arc<ServerConfig> {
        let mut config = config.clone();
        config.cert_resolver = Arc::new(SniCertResolver {
            certificates: Arc::clone(&self.certificates),
            is_sni_strict: self.is_sni_strict(),
            fallback_certificate: Some(key),
        });
        Arc::new(config)
    }
}

impl HandshakeRejection {
    /// Returns the TLS alert record to send before closing, if any.
    pub fn alert(self) -> Option<&'static [u8]> {
        match self {
            Self::BrokenOptions | Self::NoQuic => None,
            Self::UnrecognizedName => Some(UNRECOGNIZED_NAME_ALERT),
        }
    }
}

fn parse_ip_literal(name: &str) -> Option<IpAddr> {
    let may_be = name.contains(':') || name.ends_with(|last: char| last.is_ascii_digit());
    if may_be { name.parse().ok() } else { None }
}

/// Record of type alert (21), version 3.3, two bytes: fatal (2), `unrecognized_name` (112).
const UNRECOGNIZED_NAME_ALERT: &[u8] = &[21, 3, 3, 0, 2, 2, 112];
