//! hot path
//!
//! Request forwarding: gets an upstream connection, and sends the request.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use exchange::{Body, LocalFuture, ProxyError, Request, Response};

use crate::http::grpc;
use crate::upstream::attempt::Attempt;
use crate::upstream::connect::{connect, may_speak_http2};
use crate::upstream::non_multiplexed::{late_end, send, send_at_once};
use crate::upstream::ntlm_pinning::{PinOwner, has_connection_credentials, is_pinned_to};
use crate::upstream::{http2, resend};

/// If connecting takes longer, the server's listen backlog may be full.
const SLOW_CONNECT_THRESHOLD: Duration = Duration::from_millis(100);

/// Sends `request` to `server` and reads the response head. The request body is taken once the
/// first byte is sent; until then a retry is possible.
pub(crate) async fn forward(
    attempt: &Attempt<'_>,
    request: &mut Request,
) -> Result<Response, ProxyError> {
    let transport = &attempt.balancer.transport;
    // A middleware may have added the credentials.
    request.uses_connection_auth |= has_connection_credentials(&request.headers);
    if request.uses_connection_auth && !needs_http2(attempt, request)
        || is_pinned_to(attempt.downstream.connection, attempt.server)
    {
        return Box::pin(forward_pinned(attempt, request)).await;
    }
    // One call of `recover`, outside the scope of both results, keeps every exchange future small.
    let failure = 'first_copy: {
        let mut is_replayable = can_replay(request);
        let now = attempt.worker.clock.now();
        // A request that cannot be replayed justifies a system call to check the connection.
        let Some(lease) =
            attempt.connections.checkout(attempt.server, transport, !is_replayable, now)
        else {
            match forward_unpooled(attempt, request).await {
                Err(failure)
                    if !request.body.is_spent() && resend::may_recover(attempt, request) =>
                {
                    break 'first_copy failure;
                }
                result => return result,
            }
        };
        // The server may close the connection meanwhile, so an empty request must be replayable.
        if late_end::needs_probe(request) {
            Box::pin(late_end::probe(&mut request.body)).await;
            is_replayable = can_replay(request);
        }
        let replay_body = is_replayable.then(|| request.body.clone_buffered());
        match send_at_once(attempt, request, lease).await {
            Err(failure) if replay_body.is_some() && resend::may_recover(attempt, request) => {
                request.body = replay_body.unwrap_or_default();
                failure
            }
            result => return result,
        }
    };
    Box::pin(resend::recover(attempt, request, failure)).await
}

/// Sends the request over HTTP/2, or over a new connection. Boxed, so that it does not enlarge every
/// exchange future.
pub(super) fn forward_unpooled<'a>(
    attempt: &'a Attempt<'a>,
    request: &'a mut Request,
) -> LocalFuture<'a, Result<Response, ProxyError>> {
    if request.upgrade().is_none() && may_speak_http2(attempt.server, &attempt.balancer.transport) {
        Box::pin(http2::forward(attempt, request))
    } else {
        Box::pin(connect_and_forward(attempt, request))
    }
}

/// Returns `true` for a gRPC call, which a pinned connection cannot carry, because that speaks
/// HTTP/1.1. Each call has its own credentials.
#[cold]
fn needs_http2(attempt: &Attempt<'_>, request: &Request) -> bool {
    grpc::is_grpc(&request.headers) && may_speak_http2(attempt.server, &attempt.balancer.transport)
}

#[inline]
fn can_replay(request: &Request) -> bool {
    request.method.is_idempotent()
        && (!matches!(request.body, Body::Stream(_)) || request.body.try_clone().is_some())
}

/// Races a new connection against one that another request releases. The server's backlog may be
/// full, and the kernel retransmits the SYN only after a second.
async fn connect_and_forward(
    attempt: &Attempt<'_>,
    request: &mut Request,
) -> Result<Response, ProxyError> {
    let transport = &attempt.balancer.transport;
    // Scoped, so that an abandoned attempt does not occupy the server's backlog.
    let connected = {
        let loop_count = attempt.downstream.connection.loop_count.as_ref();
        let mut connecting = pin!(attempt.await_connection(connect(
            attempt.server,
            transport,
            attempt.connections.client,
            loop_count
        )));
        match tokio::time::timeout(SLOW_CONNECT_THRESHOLD, connecting.as_mut()).await {
            Ok(connected) => Some(connected),
            Err(_) => {
                let mut waiter = attempt.connections.wait_for_idle(attempt.server, transport);
                poll_fn(|context| match connecting.as_mut().poll(context) {
                    Poll::Ready(connected) => Poll::Ready(Some(connected)),
                    Poll::Pending => waiter.poll(context).map(|()| None),
                })
                .await
            }
        }
    };
    let Some(connected) = connected else {
        // The released connection is now first in the pool.
        return forward(attempt, request).await;
    };
    let lease = attempt.connections.lease_new(Box::new(connected?), attempt.server, transport);
    send(attempt, request, lease).await
}

/// Sends the request over the client's pinned connection, or over a new one that is then pinned.
async fn forward_pinned(
    attempt: &Attempt<'_>,
    request: &mut Request,
) -> Result<Response, ProxyError> {
    let transport = &attempt.balancer.transport;
    let owner = PinOwner::for_request(attempt.downstream.connection, request);
    let pinned = owner
        .as_ref()
        .and_then(|owner| owner.take(attempt.server, transport, attempt.worker.clock.now()));
    let connection = match pinned {
        Some(connection) => connection,
        None => {
            let loop_count = attempt.downstream.connection.loop_count.as_ref();
            let connecting = Box::pin(connect(
                attempt.server,
                transport,
                attempt.connections.client,
                loop_count,
            ));
            Box::new(attempt.await_connection(connecting).await?)
        }
    };
    let lease = attempt.connections.lease_new(connection, attempt.server, transport);
    lease.pin_owner.replace(owner);
    send(attempt, request, lease).await
}
