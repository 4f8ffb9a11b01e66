//! What the kernel and the clock show about a connection that has closed without a response.

use std::cell::RefCell;
use std::time::Duration;

use exchange::ProxyError;
use system::TcpDelivery;
use telemetry::ReasonCode;

use crate::net::BufferedSocket;

/// How much later than two round trips a stale connection may close. A busy server, or a forwarder in
/// front of it, passes the close on late.
const STALE_CLOSE_MARGIN: Duration = Duration::from_millis(100);
/// The wait for a reset that follows a TLS `close_notify`, or a half-close.
const LATE_RESET_WAIT: Duration = Duration::from_millis(10);

/// What a close without a response shows.
#[derive(Clone, Copy, Default)]
pub(crate) struct CloseEvidence {
    /// A pooled connection has closed right after the request, as a stale one does.
    pub(super) is_stale: bool,
    /// The connection was new, so it may have waited in the backlog of a server that has stopped.
    pub(super) was_new: bool,
    /// The kernel shows that the application has not read the request. An application can also read
    /// it and then reset, so this holds only for a request that may be duplicated.
    pub(super) is_unread: bool,
}

impl CloseEvidence {
    /// A connection that a firewall has forgotten.
    pub(super) const FORGOTTEN: Self = Self { is_stale: true, was_new: false, is_unread: true };
}

/// Returns `true` if a connection has closed within about one round trip of its request.
pub(super) fn has_closed_promptly(delivery: Option<TcpDelivery>, waited: Duration) -> bool {
    // The close was the last acknowledgment, and a busy worker may notice it late.
    let allowance = delivery.map(|it| 2 * it.round_trip_time + it.last_acknowledgment_age);
    waited <= STALE_CLOSE_MARGIN + allowance.unwrap_or_default()
}

/// Returns `true` if the server has closed a connection before its application read the request.
///
/// A kernel resets a connection that is closed with unread data, and does not acknowledge data that
/// arrives later. A crash after reading gives an orderly close that acknowledges everything.
pub(super) async fn is_unread(socket: &RefCell<BufferedSocket>, failure: &ProxyError) -> bool {
    {
        let socket = socket.borrow();
        let has_failed_to_write = !socket.is_drained();
        if failure.reason == ReasonCode::UpstreamResetBeforeHeaders
            || has_failed_to_write
            || system::tcp_delivery(socket.stream.tcp()).is_ok_and(|it| it.is_unacknowledged)
        {
            return true;
        }
    }
    tokio::time::sleep(LATE_RESET_WAIT).await;
    matches!(socket.borrow().stream.tcp().take_error(), Ok(Some(_)))
}
