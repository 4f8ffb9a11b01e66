//! TLS termination: rustls server configurations for TLS options, and their selection per client.

mod client_auth;
mod client_policy;
mod options;
mod resolver;
mod self_check;
mod sni_selection;
#[cfg(test)]
mod tests;

pub use client_policy::ClientPolicy;
pub use options::{ServerConfigs, build_server_config};
pub use sni_selection::{
    HandshakeRejection, ServedCertificate, ServerConfigSelection, ServerSettings,
};
