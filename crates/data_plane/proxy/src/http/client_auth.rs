//! hot path
//!
//! Applies changed client CAs and revocation lists to new requests on open connections.

use ::exchange::{ClientConnectionInfo, TlsInfo};
use routing::RoutingSnapshot;

/// Returns `true` if the snapshot's TLS options admit the connection. Otherwise marks it as
/// revoked, so that it shuts down gracefully.
#[inline]
pub(super) fn is_admitted(snapshot: &RoutingSnapshot, connection: &ClientConnectionInfo) -> bool {
    connection.tls.as_ref().is_none_or(|tls| {
        tls.client_auth.generation.get() == snapshot.generation
            || revalidate(snapshot, &connection.entry_point, tls)
    })
}

/// Runs once per connection and snapshot. Verifies the chain only if the options have changed.
#[cold]
fn revalidate(snapshot: &RoutingSnapshot, entry_point: &str, tls: &TlsInfo) -> bool {
    let state = &tls.client_auth;
    if !state.is_revoked.get()
        && let Some(routes) = snapshot.entry_points.get(entry_point)
        && let Some(policy) =
            routes.tls.client_policy(tls.server_name.as_deref(), &tls.options_name)
        && (policy.id() == state.policy_id.get() || policy.verify(&tls.peer_certificates).is_ok())
    {
        state.policy_id.set(policy.id());
        state.generation.set(snapshot.generation);
        return true;
    }
    state.is_revoked.set(true);
    false
}
