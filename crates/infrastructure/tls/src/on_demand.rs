//! The interface for on-demand TLS. Another crate loads or orders certificates for unlisted domains
//! during the handshake.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use crate::Certificate;

/// A source of on-demand certificates.
pub trait OnDemandCertificates: Send + Sync {
    /// Returns `true` if any resolver currently has on-demand TLS.
    fn is_enabled(&self) -> bool {
        true
    }

    /// Looks up the certificate for a server name that belongs to `resolver`.
    fn find(&self, resolver: &str, server_name: &str, client: IpAddr) -> OnDemandLookupOutcome;

    /// Like `find`, for a handshake that cannot wait. Never triggers an order.
    fn find_without_waiting(&self, resolver: &str, server_name: &str) -> OnDemandLookupOutcome;
}

/// The result of an on-demand certificate lookup.
pub enum OnDemandLookupOutcome {
    /// On-demand TLS does not apply to the name, so the client gets the default certificate.
    Usual,
    Certificate(Arc<Certificate>),
    Refused,
    /// The result is pending, and `None` if there is no certificate. Must be awaited on a runtime
    /// with timers.
    Later(Pin<Box<dyn Future<Output = Option<Arc<Certificate>>> + Send>>),
}
