//! TLS client configuration, for upstreams and authentication servers.

mod identity;
mod pinned;
mod settings;
#[cfg(test)]
mod tests;
mod upstream_pin;
mod verifier;

pub use pinned::pinned_client_config;
pub use settings::{ClientSettings, PemFileSnapshot, build_client_config, clone_with_alpn};
pub use upstream_pin::UpstreamPin;
