//! Rate-limited logging of rejected client certificates. The client gets only a TLS alert, and the
//! access log has no request to record.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quinn_proto::ConnectionError;

/// Logs a failed handshake over TCP if the client's certificate caused it.
#[cold]
pub(crate) fn log_tls_failure(peer: Option<SocketAddr>, error: &io::Error) {
    let error = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    if let Some(error @ rustls::Error::InvalidCertificate(_)) = error {
        log_rejection(peer, &tls::handshake_error_text(error));
    }
}

/// Logs the end of a QUIC connection if the client's certificate caused it.
pub(crate) fn log_quic_failure(peer: SocketAddr, error: &ConnectionError) {
    // Only local errors have this variant, so the text is not the client's.
    if let ConnectionError::TransportError(error) = error {
        log_rejection(Some(peer), &error.reason);
    }
}

fn log_rejection(peer: Option<SocketAddr>, text: &str) {
    let Some(cause) = text.strip_prefix(tls::INVALID_CERTIFICATE_PREFIX) else { return };
    let client = peer.map(tracing::field::display);
    if LOGGED.with_borrow_mut(|logged| logged.try_record(cause, Instant::now())) {
        tracing::warn!(client, cause, "client certificate rejected");
    } else {
        tracing::debug!(client, cause, "client certificate rejected");
    }
}

/// The causes that this worker logged recently, and when.
#[derive(Default)]
pub(super) struct RecentCauses(Vec<(String, Instant)>);

impl RecentCauses {
    pub(super) fn try_record(&mut self, cause: &str, now: Instant) -> bool {
        self.0.retain(|(_, logged_at)| now.duration_since(*logged_at) < WARNING_INTERVAL);
        let is_due = self.0.len() < CAUSES_MAX && self.0.iter().all(|(recent, _)| recent != cause);
        if is_due {
            self.0.push((cause.to_owned(), now));
        }
        is_due
    }
}

thread_local! {
    static LOGGED: RefCell<RecentCauses> = RefCell::default();
}

/// Interval between warnings per worker and cause.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum warnings per worker and interval: clients can vary the text of some causes.
const CAUSES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_rejection_logs_once_per_cause_and_interval_with_capped_causes() {
        let (mut recent, now) = (RecentCauses::default(), Instant::now());
        assert!(recent.try_record("revoked", now));
        assert!(!recent.try_record("revoked", now + WARNING_INTERVAL / 2));
        assert!(recent.try_record("revoked", now + WARNING_INTERVAL));
        let others = (0..100)
            .filter(|it| recent.try_record(&it.to_string(), now + WARNING_INTERVAL))
            .count();
        assert_eq!(others, CAUSES_MAX - 1);
    }
}
