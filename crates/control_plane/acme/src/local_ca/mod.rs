//! The local CA: certificate resolvers that sign with a root of their own.
//!
//! Roots and certificates are records of the replicated store, so control nodes share them and
//! backups have them. Data nodes get only the issued certificates, as configuration.
//!
//! Any node may create a root without coordination, and none is ever deleted. Nodes converge
//! because they pick the active root by the same rule (`roots.rs`).

mod issuer;
mod offline;
mod provider;
mod requests;
mod roots;
#[cfg(test)]
mod tests;
mod x509;

pub use self::offline::{check_local_resolvers, find_local_resolver, load_local_certificates};
pub use self::provider::LocalCaProvider;
pub use self::roots::{LocalCa, LocalCaError, LocalRootSummary, is_local_root_record};
