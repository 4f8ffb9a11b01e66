//! Keeps the slot of a request whose client has left, while its server works on it.
//!
//! Most WSGI and PHP applications finish such a request. If its slot were free at once, impatient
//! clients could load a server far beyond its `maxConnections`.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use http::Method;

use crate::upstream::attempt::Attempt;
use crate::upstream::is_interim;
use crate::upstream::non_multiplexed::send::poll_head;
use crate::upstream::pool::ConnectionLease;

/// A long poll or a hung request must not keep its slot for good.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Closes the connection. If the server has a limit, that waits for the response head.
#[cold]
pub(super) fn keep_slot_until_response(
    attempt: &Attempt<'_>,
    lease: ConnectionLease,
    method: Method,
) {
    let Some(slot) = attempt.balancer.pool.inherit_slot(attempt.index) else { return };
    let header_pool = Rc::clone(&attempt.worker.header_pool);
    let waiting = async move {
        let _slot = slot;
        // A server that can cancel its work learns from the half-close that the client has left.
        let socket = &lease.connection.socket;
        if poll_fn(|context| socket.borrow_mut().stream.poll_shutdown(context)).await.is_err() {
            return;
        }
        let next_head = || poll_fn(|context| poll_head(&lease, &method, &header_pool, context));
        while next_head().await.is_ok_and(|head| is_interim(head.status)) {
            tokio::task::yield_now().await;
        }
    };
    tokio::task::spawn_local(tokio::time::timeout(WAIT_MAX, waiting));
}
