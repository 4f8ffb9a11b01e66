//! Decides what follows when a server closes a connection without a response.
//!
//! The request may have crashed the server, so it must not be passed on. But servers also close
//! connections that are idle, and all of them when they stop. The request then goes once more to the
//! *same* server, and moves only if that has gone away.

use exchange::{ProxyError, Request, Response};
use telemetry::ReasonCode;

use crate::upstream::application_probe::{self, ProbeFailure};
use crate::upstream::attempt::Attempt;
use crate::upstream::forward::forward_unpooled;

/// Returns `true` if [`recover`] applies to a failed request whose body is still there.
pub(super) fn may_recover(attempt: &Attempt<'_>, request: &Request) -> bool {
    let close = attempt.progress.close.get();
    !attempt.progress.is_repeated.get()
        && (close.is_stale && request.method.is_idempotent()
            || attempt.history.may_duplicate() && (close.is_unread || close.was_new))
}

/// Sends a request to the same server again, or finds out whether that has gone away. If the result
/// is a failure before sending, the request may move or wait like one that no server has received.
pub(super) async fn recover(
    attempt: &Attempt<'_>,
    request: &mut Request,
    first_failure: ProxyError,
) -> Result<Response, ProxyError> {
    let Attempt { progress, history, .. } = attempt;
    let first = progress.close.take();
    let mut is_unread = first.is_unread;
    progress.is_repeated.set(true);
    progress.may_have_been_read.set(!is_unread);
    if first.is_stale || is_unread {
        let failure = match forward_unpooled(attempt, request).await {
            Ok(response) => return Ok(response),
            Err(failure) => failure,
        };
        let second = progress.close.get();
        if failure.request_was_sent {
            if !second.was_new {
                return Err(failure);
            }
            is_unread &= second.is_unread;
        } else if is_unread {
            history.has_moved.set(true);
            return Err(failure);
        }
    }
    if !history.may_duplicate() {
        return Err(first_failure);
    }
    let Some(detail) = attempt.downstream.cancel_on_disconnect(absence(attempt, is_unread)).await?
    else {
        return Err(first_failure);
    };
    history.has_moved.set(true);
    Err(ProxyError::before_sending(ReasonCode::ConnectRefused).with_detail(detail))
}

/// Describes the absence of the server's application, unless the request may have caused it.
async fn absence(attempt: &Attempt<'_>, is_unread: bool) -> Option<&'static str> {
    let mut outcome = application_probe::probe(&attempt.server.endpoint, || ()).await;
    if matches!(outcome, Err(ProbeFailure::Closed)) {
        // A process that is exiting also closes one last connection.
        outcome = application_probe::probe(&attempt.server.endpoint, || ()).await;
    }
    match outcome {
        Ok(()) => None,
        // A forwarder such as Docker's published port reads each request itself. Behind it, a graceful
        // stop cannot be told from a crash.
        Err(ProbeFailure::Closed) => Some("the port closes each connection"),
        Err(_) => is_unread.then_some("the server has stopped"),
    }
}
