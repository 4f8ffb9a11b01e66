//! Certificates, SNI selection and TLS options, as rustls configurations.
//!
//! This crate builds three immutable values, all on the control plane:
//!
//! - [`CertificateStore`]: all certificates of one configuration, indexed by server name.
//! - [`ServerConfigs`] and [`ServerSettings`]: the TLS options, and their selection by server name.
//! - A rustls client configuration, from [`ClientSettings`].
//!
//! [`quic`] runs handshakes inside QUIC, where rustls cannot select a configuration by server name.
//!
//! The only I/O is reading PEM files. There are no sockets and no runtime, and no rustls provider
//! is installed process-wide. Other crates accept and dial connections, watch files and order
//! certificates.
//!
//! Outside tests, all rustls configurations are built here, except the one that `lettre` builds
//! for email alerts. Start at `server/`, or at `client/` for upstreams.
//!
//! - Certificates and their selection: `certificates/`, `on_demand.rs`
//! - Client certificate revocation: `revocation/`, called by `trust_store.rs`;
//!   `crates/data_plane/proxy/src/observe/certificate_rejection_log.rs` logs the causes
//! - What clients would make of a site: `chain_validation.rs`, `name_validation.rs`,
//!   `server/self_check.rs`
//! - Clusters: `cluster_auth.rs`, `session_tickets.rs`
//! - Algorithms: `crypto_provider.rs` selects AWS-LC, and *ring* for the TLS 1.3 suites on CPUs
//!   with VAES but without AVX-512. Remove *ring* once AWS-LC has vector AES code for those CPUs

mod aead;
mod algorithms;
mod certificate;
mod certificates;
mod chain_trust;
mod chain_validation;
mod client;
mod cluster_auth;
mod crypto_provider;
mod deferred_client_auth;
mod diagnostic;
mod error;
mod handshake_signatures;
mod host_map;
mod key_encoding;
mod key_usage;
mod missing_issuer;
mod name_validation;
mod ocsp;
mod on_demand;
mod pem_source;
pub mod quic;
mod revocation;
mod rsa_size;
mod server;
mod session;
mod session_tickets;
mod subject;
#[cfg(test)]
mod testing;
mod thread_rng_init;
mod trust_store;

pub use aead::StoreCipher;
pub use certificate::{Certificate, CertificateInfo, DistinguishedNameParts, KeyKind};
pub use certificates::{CertificateStore, LOCAL_CA_ORGANIZATION};
pub use chain_trust::{ChainTrust, ChainValidation};
pub use client::{
    ClientSettings, PemFileSnapshot, UpstreamPin, build_client_config, clone_with_alpn,
    pinned_client_config,
};
pub use cluster_auth::{
    ClusterKeyring, ClusterPeer, ClusterTlsConfigs, control_node_configs, data_node_config,
    derive_data_node_token, derive_ticket_seed,
};
pub use deferred_client_auth::ClientTrustStore;
pub use diagnostic::{DiagnosticSubject, TlsDiagnostic};
pub use error::{
    Error, INVALID_CERTIFICATE_PREFIX, handshake_error_text, is_ca_used_as_leaf, rejection_cause,
};
pub use key_encoding::{decode_pem, encode_pem, unwrap_pkcs8};
pub use name_validation::is_top_level_wildcard;
pub use ocsp::{OcspError, OcspResponse, OcspStatus};
pub use on_demand::{OnDemandCertificates, OnDemandLookupOutcome};
pub use rsa_size::RsaSizeError;
pub use server::{
    ClientPolicy, HandshakeRejection, ServedCertificate, ServerConfigSelection, ServerConfigs,
    ServerSettings, build_server_config,
};
pub use session::{SessionInfo, session_info};
pub use session_tickets::{set_ticket_seeds, shared_ticket_seed, shared_ticket_seeds};
pub use subject::{attribute_text, format_issuer, format_subject};
pub use thread_rng_init::init_thread_rng;
