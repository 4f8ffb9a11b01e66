//! hot path
//!
//! Sends a request over one connection and waits for the response head.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};

use codec::{BodyLength, ResponseHead};
use exchange::{Body, ProxyError, Request, Response};
use http::{Method, StatusCode};
use routing::ServerUrlScheme;
use telemetry::ReasonCode;

use crate::coarse_clock::DeadlineTimer;
use crate::header_pool::HeaderListPool;
use crate::net::{self, BufferedSocket, ReadSize, Socket};
use crate::upstream::attempt::Attempt;
use crate::upstream::attempt_deadlines::{AttemptDeadlines, UpstreamWait};
use crate::upstream::close_evidence::{self, CloseEvidence};
use crate::upstream::non_multiplexed::abandoned::keep_slot_until_response;
use crate::upstream::non_multiplexed::late_end;
use crate::upstream::non_multiplexed::response::build_response;
use crate::upstream::non_multiplexed::upload::{BodyUpload, UploadError, progress_if_blocked};
use crate::upstream::ntlm_pinning::{PinOwner, has_connection_challenge};
use crate::upstream::pool::ConnectionLease;
use crate::upstream::protocol_trait::{ForwardContext, UploadFraming};
use crate::upstream::response_timer::{ResponseTimer, SentOn};
use crate::upstream::{CONTINUE_TIMEOUT, is_interim, loop_detection};

/// Sends the request over a connection that was not idle in the pool.
pub(crate) async fn send(
    attempt: &Attempt<'_>,
    request: &mut Request,
    lease: ConnectionLease,
) -> Result<Response, ProxyError> {
    if late_end::needs_probe(request) {
        Box::pin(late_end::probe(&mut request.body)).await;
    }
    send_at_once(attempt, request, lease).await
}

/// The same without waiting for a late end of the request.
pub(crate) async fn send_at_once(
    attempt: &Attempt<'_>,
    request: &mut Request,
    lease: ConnectionLease,
) -> Result<Response, ProxyError> {
    if let Some(self_connection) = &lease.connection.self_connection
        && !self_connection.propagate_loop_count(attempt.downstream.connection.loop_count.as_ref())
    {
        return Err(loop_detection::loop_error(&attempt.server.endpoint));
    }
    let length = match &request.body {
        Body::Empty => BodyLength::None,
        body => body.length().map_or(BodyLength::Chunked, BodyLength::Fixed),
    };
    let upgrade = request.upgrade().cloned();
    let mut upload = {
        let mut socket = lease.connection.socket.borrow_mut();
        let Attempt { downstream, balancer, server, .. } = *attempt;
        let to = ForwardContext { downstream, balancer, server };
        let mut protocol = lease.connection.protocol.borrow_mut();
        socket.prepare_write_buffer();
        let framing = protocol.write_head(&mut socket.write_buffer, &to, request, length)?;
        match request.body.take() {
            Body::Empty => None,
            Body::Full(bytes) if framing == UploadFraming::Plain || bytes.is_empty() => {
                socket.queue_write(bytes, b"");
                None
            }
            body => Some(BodyUpload::new(
                body,
                framing,
                length,
                // FastCGI and uwsgi have no `100 Continue`.
                (downstream.awaits_continue(request) && !server.scheme.is_cgi_gateway())
                    .then_some(CONTINUE_TIMEOUT),
                &attempt.worker.pipes,
            )),
        }
    };
    let deadlines = AttemptDeadlines::start(&attempt.worker.clock, &attempt.balancer.transport);
    let head = match await_head(attempt, request, &lease, &mut upload, deadlines.as_deref()).await {
        Ok(head) => head,
        Err(failure) => {
            if failure.reason == ReasonCode::ClientGone && upload.is_none() {
                keep_slot_until_response(attempt, lease, request.method.clone());
            } else if !lease.connection.socket.borrow().read_buffer.is_empty() {
                // The server has begun to respond, so it has read the request.
                attempt.progress.close.take();
            } else if failure.is_dropped() && attempt.history.may_duplicate() {
                // A reload of php-fpm kills its workers, as a crash does. No request ends its master.
                let is_unread = attempt.server.scheme == ServerUrlScheme::FastCgi
                    || Box::pin(close_evidence::is_unread(&lease.connection.socket, &failure))
                        .await;
                attempt.progress.close.update(|close| CloseEvidence { is_unread, ..close });
            }
            return Err(failure);
        }
    };
    if head.status == StatusCode::LOOP_DETECTED
        && lease
            .connection
            .self_connection
            .as_ref()
            .is_some_and(|self_connection| self_connection.is_loop_signaled())
    {
        // Earlier hops must not retry.
        loop_detection::signal_loop(attempt.downstream.connection.loop_count.as_ref());
        return Err(ProxyError {
            request_was_sent: true,
            ..loop_detection::loop_error(&attempt.server.endpoint)
        });
    }
    // A server that has chosen HTTP/1.1 can get credentials on a connection that is not yet pinned.
    if request.uses_connection_auth
        || head.status == StatusCode::UNAUTHORIZED && has_connection_challenge(&head.headers)
    {
        lease.pin_owner.replace(PinOwner::for_request(attempt.downstream.connection, request));
    }
    if matches!(head.body_length, BodyLength::Fixed(1..))
        && lease.connection.socket.borrow().read_buffer.is_empty()
    {
        read_without_waiting(&lease.connection.socket).await;
    }
    build_response(attempt.worker, lease, head, upload, upgrade, deadlines)
}

/// Reads what has arrived since the last read. Many servers write the body microseconds after the
/// head. An idle worker wakes in between, and would then need two writes to the client.
async fn read_without_waiting(socket: &RefCell<BufferedSocket>) {
    // Resumes after the runtime has polled for I/O.
    tokio::task::yield_now().await;
    poll_fn(|context| {
        // The socket remembers EOF or an error, and the body reports it.
        let _ = socket.borrow_mut().poll_fill(context, ReadSize::Small);
        Poll::Ready(())
    })
    .await;
}

/// Sends the request and waits for the response head, while forwarding interim responses and
/// watching for client disconnects and timeouts.
async fn await_head(
    attempt: &Attempt<'_>,
    request: &Request,
    lease: &ConnectionLease,
    upload: &mut Option<BodyUpload>,
    deadlines: Option<&AttemptDeadlines>,
) -> Result<ResponseHead, ProxyError> {
    let mut local_timer = None;
    let timer: &DeadlineTimer = match attempt.downstream.client {
        Some(client) => client.timer(),
        None => local_timer.insert(attempt.worker.clock.new_timer()),
    };
    let mut timer = ResponseTimer::new(attempt, request, timer, lease);
    let failure_for = |reason| ProxyError::after_sending(reason);
    let head = poll_fn(|context| {
        match poll_send(lease, upload, context) {
            Poll::Ready(Err(UploadError::Client(error))) => {
                return Poll::Ready(Err(failure_for(error.request_failure_reason())));
            }
            // The server may have responded before it stopped reading, so check for that first.
            Poll::Ready(Err(UploadError::Upstream)) => *upload = None,
            Poll::Ready(Ok(())) => {
                *upload = None;
                timer.start();
            }
            Poll::Pending => {}
        }
        lease.connection.socket.borrow_mut().release_write_buffer();
        let is_client_behind = match attempt.downstream.poll_interim_sent(context) {
            Poll::Ready(Ok(())) => false,
            Poll::Ready(Err(failure)) => return Poll::Ready(Err(failure)),
            Poll::Pending => true,
        };
        let polled = if is_client_behind {
            Poll::Pending
        } else {
            poll_head(lease, &request.method, &attempt.worker.header_pool, context)
        };
        match polled {
            Poll::Ready(Ok(head)) if is_interim(head.status) => {
                if head.status == StatusCode::CONTINUE
                    && let Some(upload) = upload
                {
                    upload.on_continue();
                }
                deadlines.into_iter().for_each(AttemptDeadlines::record_received);
                attempt.downstream.forward_interim(request.version, head.status, head.headers);
                context.waker().wake_by_ref();
            }
            Poll::Ready(result) => return Poll::Ready(result),
            // Servers rarely respond before they have the body, which may be slow, so free the
            // buffers.
            Poll::Pending if upload.is_some() => {
                lease.connection.socket.borrow_mut().release_buffers();
            }
            Poll::Pending => {}
        }
        if let Poll::Ready(failure) = timer.poll(context) {
            return Poll::Ready(Err(failure));
        }
        let Some(deadlines) = deadlines else { return Poll::Pending };
        let socket = lease.connection.socket.borrow();
        let read_progress =
            (timer.is_started() && !is_client_behind).then_some(socket.read_buffer.len() as u64);
        let wait = UpstreamWait {
            read_progress,
            write_progress: progress_if_blocked(&socket, upload.as_ref()),
        };
        deadlines.poll(wait, context).map(|reason| Err(failure_for(reason)))
    })
    .await;
    if let Err(failure) = &head {
        timer.note_close(failure);
    }
    drop(timer);
    if let Some(local_timer) = local_timer {
        attempt.worker.clock.recycle_timer(local_timer);
    }
    head
}

impl SentOn for ConnectionLease {
    fn with_socket(&self, inspect: &mut dyn FnMut(&Socket)) {
        inspect(&self.connection.socket.borrow().stream);
    }

    fn is_reused(&self) -> bool {
        self.is_reused
    }
}

fn poll_send(
    lease: &ConnectionLease,
    upload: &mut Option<BodyUpload>,
    context: &mut Context<'_>,
) -> Poll<Result<(), UploadError>> {
    match upload {
        Some(upload) => upload.poll(&lease.connection.socket, context),
        None => {
            let mut socket = lease.connection.socket.borrow_mut();
            if socket.is_drained() {
                return Poll::Ready(Ok(()));
            }
            socket.poll_drain(context).map_err(|_| UploadError::Upstream)
        }
    }
}

pub(super) fn poll_head(
    lease: &ConnectionLease,
    method: &Method,
    header_pool: &HeaderListPool,
    context: &mut Context<'_>,
) -> Poll<Result<ResponseHead, ProxyError>> {
    let mut socket = lease.connection.socket.borrow_mut();
    let mut protocol = lease.connection.protocol.borrow_mut();
    loop {
        if !socket.read_buffer.is_empty()
            && let Some(head) =
                protocol.parse_head(&mut socket.read_buffer, method, &mut header_pool.take())?
        {
            return Poll::Ready(Ok(head));
        }
        match socket.poll_fill(context, ReadSize::Small) {
            Poll::Ready(Ok(0)) => {
                return Poll::Ready(Err(match protocol.eof_error_detail(&socket.read_buffer) {
                    None => ProxyError::after_sending(ReasonCode::UpstreamClosedBeforeHeaders),
                    Some(detail) => {
                        ProxyError::after_sending(ReasonCode::UpstreamMalformed).with_detail(detail)
                    }
                }));
            }
            Poll::Ready(Ok(_)) => {}
            Poll::Ready(Err(error)) => {
                let mut failure = ProxyError::after_sending(match error.kind() {
                    // A process that dies closes its connection without TLS's `close_notify`.
                    io::ErrorKind::UnexpectedEof => ReasonCode::UpstreamClosedBeforeHeaders,
                    _ => ReasonCode::UpstreamResetBeforeHeaders,
                });
                failure.is_abandoned = net::is_silence(&error);
                return Poll::Ready(Err(failure.with_detail(error)));
            }
            Poll::Pending => return Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use bytes::BytesMut;
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn second_read_finds_a_late_body_or_eof_and_does_not_wait() -> io::Result<()> {
        let (stream, mut server) = UnixStream::pair()?;
        stream.set_nonblocking(true)?;
        let stream = TcpStream::from_std(OwnedFd::from(stream).into())?;
        let socket = RefCell::new(BufferedSocket::new(Socket::Plain(stream), BytesMut::new()));

        read_without_waiting(&socket).await;
        assert!(socket.borrow().read_buffer.is_empty());

        server.write_all(b"body")?;
        read_without_waiting(&socket).await;
        assert_eq!(socket.borrow().read_buffer, "body");

        server.shutdown(std::net::Shutdown::Write)?;
        read_without_waiting(&socket).await;
        assert!(socket.borrow().is_read_closed);
        Ok(())
    }
}
