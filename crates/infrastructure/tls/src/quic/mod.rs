//! TLS for QUIC (RFC 9001).
//!
//! quinn-proto needs the TLS configuration before the first byte, but the server name selects it. A
//! session therefore buffers input until the ClientHello is complete, and only then starts rustls.

mod session;
mod tokens;
mod unpadding_key;

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use quinn_proto::ConnectionId;
use quinn_proto::crypto::rustls::QuicServerConfig;
use quinn_proto::crypto::{self, Keys, UnsupportedVersion};
use quinn_proto::transport_parameters::TransportParameters;
use rustls::server::ResolvesServerCertUsingSni;
use rustls::version::TLS13;

use crate::algorithms::PROVIDER;
use crate::{
    Error, HandshakeRejection, OnDemandLookupOutcome, ServerConfigSelection, ServerSettings,
};

pub use self::session::QuicHandshakeData;
pub use self::tokens::{QuicTokenKeys, generate_secret, set_persistent_secret};

/// The supported QUIC version (RFC 9000, 15).
pub const VERSION: u32 = 1;

/// Initial keys do not depend on the configuration (RFC 9001, 5.2), but quinn-proto needs one to
/// derive them.
static INITIAL_KEYS_CONFIG: LazyLock<Result<Arc<QuicServerConfig>, Error>> = LazyLock::new(|| {
    let config = rustls::ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
    QuicServerConfig::try_from(config).map(Arc::new).map_err(|_| Error::NoCipherSuite)
});

/// Returns a configuration that derives Initial keys, for use before the acceptor is known.
///
/// # Errors
/// Fails if the crypto provider lacks the cipher suite that QUIC requires.
pub fn initial_keys_config() -> Result<Arc<dyn crypto::ServerConfig>, &'static Error> {
    Ok(Arc::<QuicServerConfig>::clone(INITIAL_KEYS_CONFIG.as_ref()?))
}

/// Accepts TLS on a QUIC connection to one address of an entry point.
pub struct QuicAcceptor {
    settings: Arc<ServerSettings>,
    local_ip: Option<IpAddr>,
    initial_config: Arc<QuicServerConfig>,
    on_demand: Option<OnDemandLookupFn>,
}

/// Looks up an on-demand certificate by server name, without waiting.
pub type OnDemandLookupFn = Box<dyn Fn(&str) -> OnDemandLookupOutcome + Send + Sync>;

impl QuicAcceptor {
    /// # Errors
    /// Fails if the crypto provider lacks the cipher suite that QUIC requires.
    pub fn new(
        settings: Arc<ServerSettings>,
        local_ip: Option<IpAddr>,
    ) -> Result<Self, &'static Error> {
        let initial_config = Arc::clone(INITIAL_KEYS_CONFIG.as_ref()?);
        Ok(Self { settings, local_ip, initial_config, on_demand: None })
    }

    /// Sets the on-demand lookup, which is tried first.
    #[must_use]
    pub fn with_on_demand(mut self, on_demand: Option<OnDemandLookupFn>) -> Self {
        self.on_demand = on_demand;
        self
    }

    /// Selects the TLS options and certificate for a client.
    fn select(&self, server_name: Option<&str>) -> ServerConfigSelection {
        let on_demand = server_name.zip(self.on_demand.as_ref());
        match on_demand.map(|(name, find)| (name, find(name))) {
            None | Some((_, OnDemandLookupOutcome::Usual)) => {
                self.settings.select_quic(server_name, self.local_ip)
            }
            Some((name, OnDemandLookupOutcome::Certificate(certificate))) => {
                self.settings.select_quic_with_certificate(name, &certificate)
            }
            Some((_, OnDemandLookupOutcome::Refused | OnDemandLookupOutcome::Later(_))) => {
                ServerConfigSelection::Refused(HandshakeRejection::UnrecognizedName)
            }
        }
    }
}

impl crypto::ServerConfig for QuicAcceptor {
    fn initial_keys(
        &self,
        version: u32,
        connection: &ConnectionId,
    ) -> Result<Keys, UnsupportedVersion> {
        self.initial_config.initial_keys(version, connection)
    }

    fn retry_tag(&self, version: u32, connection: &ConnectionId, packet: &[u8]) -> [u8; 16] {
        self.initial_config.retry_tag(version, connection, packet)
    }

    fn start_session(
        self: Arc<Self>,
        _: u32,
        parameters: &TransportParameters,
    ) -> Box<dyn crypto::Session> {
        let mut own = Vec::new();
        parameters.write(&mut own);
        Box::new(session::Session::new(self, own))
    }
}
