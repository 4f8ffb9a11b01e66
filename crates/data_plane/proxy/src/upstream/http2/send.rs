//! hot path
//!
//! Sends a request on an upstream HTTP/2 stream, waits for the response, and decides whether a
//! failed stream may be retried.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use exchange::header_names::X_FORWARDED_FOR;
use exchange::{Body, Http2Refusal, ProxyError, Request, Response};
use h2::Reason as ResetReason;
use h2::client::ResponseFuture;
use http::header::{CONTENT_LENGTH, HeaderValue, TE};
use http::uri::{Authority, PathAndQuery, Scheme as UriScheme};
use http::{Method, StatusCode, Uri, Version};
use routing::{LoadBalancer, Server, ServerUrlScheme};
use telemetry::ReasonCode;

use crate::http::request_origin::Downstream;
use crate::http::{grpc, hop_by_hop};
use crate::net::Socket;
use crate::upstream::attempt::Attempt;
use crate::upstream::attempt_deadlines::{AttemptDeadlines, UpstreamWait};
use crate::upstream::http2::pool::{Checkout, StreamSlot, connect_http1};
use crate::upstream::http2::request_body::{Http2Upload, Http2UploadError};
use crate::upstream::http2::response_body::Http2ResponseBody;
use crate::upstream::http2::stream_errors::classify_stream_error;
use crate::upstream::http2::stream_window::HEAD_START_BYTES;
use crate::upstream::loop_detection::{self, HopCount};
use crate::upstream::non_multiplexed;
use crate::upstream::prepare_request::{
    join_paths, restore_hop_by_hop, strip_hop_by_hop, upstream_host,
};
use crate::upstream::response_timer::{ResponseTimer, SentOn};
use crate::upstream::{CONTINUE_TIMEOUT, is_interim};

/// Maximum attempts for a request that the server did not process.
const ATTEMPTS_MAX: u32 = 3;

/// Maximum further attempts behind other requests on a connection that the server then retired.
/// Waiting requests share each new connection, and the server may accept only a few on each.
const DISPLACEMENTS_MAX: u32 = 100;

/// Sends `request` over HTTP/2, or over HTTP/1.1 if the server chooses that, and reads the
/// response's head.
pub(crate) async fn forward(
    attempt: &Attempt<'_>,
    request: &mut Request,
) -> Result<Response, ProxyError> {
    let transport = &attempt.balancer.transport;
    let pool = attempt.connections.http2_pool(attempt.server, transport, &attempt.worker.clock);
    let over_http1 = async |request: &mut Request, connection| {
        let lease = attempt.connections.lease_new(connection, attempt.server, transport);
        non_multiplexed::send(attempt, request, lease).await
    };
    let (mut attempts, mut displacements) = (1, 0);
    loop {
        let slot = match attempt.await_connection(pool.checkout(attempt.server, transport)).await? {
            Checkout::Http2(slot) => slot,
            Checkout::Http1(connection) => return over_http1(request, connection).await,
        };
        let is_reused = slot.is_reused;
        let error = match send_attempt(attempt, request, slot).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let AttemptError { failure, is_connection_lost, needs_http1, body } = error;
        if is_connection_lost {
            pool.withdraw_offers();
        }
        let Some(body) = body else { return Err(failure) };
        request.body = body;
        if needs_http1 {
            let connection = attempt
                .await_connection(connect_http1(
                    attempt.server,
                    transport,
                    attempt.connections.client,
                ))
                .await?;
            let response = over_http1(request, connection).await?;
            // Record this only after success, so that a wrong error code cannot downgrade an
            // HTTP/2-only server.
            pool.require_http1();
            return Ok(response);
        }
        let was_displaced = is_reused && is_connection_lost && !failure.request_was_sent;
        if was_displaced && displacements < DISPLACEMENTS_MAX {
            displacements += 1;
            continue;
        }
        let is_upstream_close = matches!(
            failure.reason,
            ReasonCode::UpstreamClosedBeforeHeaders | ReasonCode::UpstreamResetBeforeHeaders
        );
        if !is_upstream_close || failure.request_was_sent || attempts >= ATTEMPTS_MAX {
            return Err(failure);
        }
        attempts += 1;
    }
}

/// A body up to this size is queued without checking the window.
const EAGER_SEND_MAX: usize = 16 * 1024;

/// A failed attempt.
struct AttemptError {
    failure: ProxyError,
    /// The connection closed during the request.
    is_connection_lost: bool,
    /// The server requires HTTP/1.1 for the request.
    needs_http1: bool,
    /// The complete body, if it can be replayed.
    body: Option<Body>,
}

impl AttemptError {
    fn new(failure: ProxyError, body: Option<Body>) -> Self {
        Self { failure, is_connection_lost: false, needs_http1: false, body }
    }
}

/// Sends the request on one stream.
async fn send_attempt(
    attempt: &Attempt<'_>,
    request: &mut Request,
    slot: StreamSlot,
) -> Result<Response, AttemptError> {
    let previous_count = attempt.downstream.connection.loop_count.as_ref();
    let loop_count = match slot
        .connection
        .self_connection()
        .map(|_| loop_detection::next_loop_count(previous_count))
    {
        None => None,
        Some(Some(loop_count)) => Some(HopCount::new(loop_count.into())),
        Some(None) => {
            return Err(AttemptError::new(
                loop_detection::loop_error(&attempt.server.endpoint),
                None,
            ));
        }
    };
    let head = match build_head(attempt.downstream, attempt.balancer, attempt.server, request) {
        Ok(head) => head,
        Err(failure) => return Err(AttemptError::new(failure, Some(request.body.take()))),
    };
    let replay_body = request.body.try_clone();
    let body = request.body.take();
    let connection = &slot.connection;
    let is_bodiless = body.is_empty();
    let (mut response_future, mut stream) = match connection.send_request(head, is_bodiless) {
        Ok(opened) => opened,
        Err(error) => {
            // The connection is unusable, for example because its stream IDs ran out after a
            // billion requests.
            connection.retire();
            let failure =
                ProxyError::refused(ReasonCode::UpstreamClosedBeforeHeaders, Http2Refusal::Stream)
                    .with_detail(error);
            return Err(AttemptError {
                is_connection_lost: true,
                ..AttemptError::new(failure, Some(body))
            });
        }
    };
    if let (Some(loop_count), Some(self_connection)) = (&loop_count, connection.self_connection()) {
        // Nothing is sent until the connection task runs.
        self_connection.set_stream_loop_count(stream.stream_id().as_u32(), loop_count);
    }
    if slot.head_start.is_some() {
        connection.grant_credit(stream.stream_id(), HEAD_START_BYTES);
    }
    let mut upload = match body {
        _ if is_bodiless => None,
        // A small buffered body need not wait for capacity.
        Body::Full(bytes) if bytes.len() <= EAGER_SEND_MAX => {
            // If the stream has already failed, the response future reports why.
            let _ = stream.send_data(bytes, true);
            None
        }
        body => Some(Http2Upload::new(
            stream,
            body,
            attempt.downstream.awaits_continue(request).then_some(CONTINUE_TIMEOUT),
        )),
    };
    if upload.is_some() {
        grpc::lift_default_read_timeout(attempt.downstream, request);
    }
    let deadlines = AttemptDeadlines::start(&attempt.worker.clock, &attempt.balancer.transport);
    let watched = deadlines.as_deref();
    match await_head(attempt, request, &slot, &mut response_future, &mut upload, watched).await {
        Ok(ResponseStart { head, .. })
            if head.status == StatusCode::LOOP_DETECTED
                && loop_count.as_ref().is_some_and(loop_detection::is_loop_signaled) =>
        {
            loop_detection::signal_loop(previous_count);
            Err(AttemptError::new(
                ProxyError {
                    request_was_sent: true,
                    ..loop_detection::loop_error(&attempt.server.endpoint)
                },
                None,
            ))
        }
        Ok(received) => Ok(build_response(received, &request.method, slot, upload, deadlines)),
        Err(AwaitHeadError::Local(failure)) if failure.is_connection_lost() => Err(AttemptError {
            is_connection_lost: true,
            ..AttemptError::new(failure, replay_body)
        }),
        Err(AwaitHeadError::Local(failure)) => Err(AttemptError::new(failure, None)),
        Err(AwaitHeadError::Stream(error)) => {
            let (mut failure, is_connection_lost) = classify_stream_error(&error, &slot.connection);
            let body = replay_body.or_else(|| upload?.into_replay_body());
            // Without its body the request cannot be retried.
            failure.request_was_sent |= body.is_none();
            let needs_http1 =
                error.is_remote() && error.reason() == Some(ResetReason::HTTP_1_1_REQUIRED);
            Err(AttemptError { failure, is_connection_lost, needs_http1, body })
        }
    }
}

impl SentOn for StreamSlot {
    fn with_socket(&self, inspect: &mut dyn FnMut(&Socket)) {
        if let Some(socket) = self.connection.socket.upgrade() {
            inspect(&socket.lock().socket);
        }
    }

    fn is_reused(&self) -> bool {
        self.is_reused
    }

    fn retire(&self) {
        self.connection.retire();
    }
}

/// Why no response head arrived.
enum AwaitHeadError {
    /// A client error or a timeout.
    Local(ProxyError),
    Stream(h2::Error),
}

/// A response head and the body received so far.
struct ResponseStart {
    head: http::response::Parts,
    stream: h2::RecvStream,
    /// The first body chunk, if it arrived with the head.
    first_chunk: Bytes,
}

/// Builds the upstream request head. The request stays as the middlewares left it.
fn build_head(
    downstream: &Downstream<'_>,
    balancer: &LoadBalancer,
    server: &Server,
    request: &mut Request,
) -> Result<http::Request<()>, ProxyError> {
    let host = upstream_host(balancer, server, &request.authority);
    let authority = Authority::try_from(host.as_bytes()).map_err(|error| {
        ProxyError::before_sending(ReasonCode::ClientMalformed)
            .with_detail(format_args!("invalid host for HTTP/2: {error}"))
    })?;
    let target = match &server.base_path {
        None => request.target.clone().into_text().into_bytes(),
        Some(base) => join_paths(base, request.target.as_str()).into(),
    };
    let target = PathAndQuery::from_maybe_shared(target)
        .map_err(|error| ProxyError::before_sending(ReasonCode::Internal).with_detail(error))?;
    let mut uri = http::uri::Parts::default();
    uri.scheme = Some(match server.scheme {
        ServerUrlScheme::Https => UriScheme::HTTPS,
        ServerUrlScheme::Http
        | ServerUrlScheme::H2c
        | ServerUrlScheme::FastCgi
        | ServerUrlScheme::Uwsgi => UriScheme::HTTP,
    });
    uri.authority = Some(authority);
    uri.path_and_query = Some(target);
    let uri = Uri::from_parts(uri)
        .map_err(|error| ProxyError::before_sending(ReasonCode::Internal).with_detail(error))?;
    let hop_headers = strip_hop_by_hop(&mut request.headers, downstream);
    let mut headers = request.headers.clone();
    restore_hop_by_hop(&mut request.headers, hop_headers);
    hop_by_hop::strip_framing(&mut headers);
    if downstream.forwarded_settings().is_some() {
        let received = headers.remove(X_FORWARDED_FOR);
        if let Some(value) =
            downstream.connection.forwarded_for(received.as_ref(), request.appends_forwarded_for)
        {
            headers.insert(X_FORWARDED_FOR, value);
        }
    }
    if request.accepts_trailers() {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if let Some(length) = content_length(request) {
        headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
    let mut head = http::Request::new(());
    *head.method_mut() = request.method.clone();
    *head.uri_mut() = uri;
    *head.version_mut() = Version::HTTP_2;
    *head.headers_mut() = headers.into();
    Ok(head)
}

/// Returns the Content-Length to send, as for HTTP/1.1.
fn content_length(request: &Request) -> Option<u64> {
    let method = &request.method;
    match (&request.body, request.body.length()) {
        (Body::Empty, _) => {
            matches!(*method, Method::POST | Method::PUT | Method::PATCH).then_some(0)
        }
        (_, length) => length,
    }
}

/// Sends the body and waits for the response head, while forwarding interim responses and watching
/// for client disconnects and timeouts.
async fn await_head(
    attempt: &Attempt<'_>,
    request: &Request,
    slot: &StreamSlot,
    response_future: &mut ResponseFuture,
    upload: &mut Option<Http2Upload>,
    deadlines: Option<&AttemptDeadlines>,
) -> Result<ResponseStart, AwaitHeadError> {
    let local_timer;
    let timer = match attempt.downstream.client {
        Some(client) => client.timer(),
        None => {
            local_timer = attempt.worker.clock.new_timer();
            &local_timer
        }
    };
    let mut timer = ResponseTimer::new(attempt, request, timer, slot);
    let local_error =
        |reason| Poll::Ready(Err(AwaitHeadError::Local(ProxyError::after_sending(reason))));
    let head = poll_fn(|context| {
        match upload.as_mut().filter(|upload| !upload.is_finished()).map(|o| o.poll(context)) {
            Some(Poll::Pending) => {}
            Some(Poll::Ready(Err(Http2UploadError::Client(error)))) => {
                return local_error(error.request_failure_reason());
            }
            // The server may have responded before it stopped reading, so check for that first.
            Some(Poll::Ready(Ok(()) | Err(Http2UploadError::Server))) | None => {
                timer.start();
            }
        }
        let is_client_behind = match attempt.downstream.poll_interim_sent(context) {
            Poll::Ready(Ok(())) => false,
            Poll::Ready(Err(failure)) => return Poll::Ready(Err(AwaitHeadError::Local(failure))),
            Poll::Pending => true,
        };
        if !is_client_behind {
            match response_future.poll_informational(context) {
                Poll::Ready(Some(Ok(interim))) => {
                    deadlines.into_iter().for_each(AttemptDeadlines::record_received);
                    let (head, ()) = interim.into_parts();
                    if head.status == StatusCode::CONTINUE
                        && let Some(upload) = upload
                    {
                        upload.on_continue();
                    }
                    if is_interim(head.status) {
                        attempt.downstream.forward_interim(
                            request.version,
                            head.status,
                            head.headers.into(),
                        );
                    }
                    context.waker().wake_by_ref();
                }
                Poll::Ready(None) => match poll_response_start(response_future, context) {
                    Poll::Ready(Ok(received)) => return Poll::Ready(Ok(received)),
                    Poll::Ready(Err(error)) => {
                        return Poll::Ready(Err(AwaitHeadError::Stream(error)));
                    }
                    Poll::Pending => {}
                },
                Poll::Ready(Some(Err(error))) => {
                    return Poll::Ready(Err(AwaitHeadError::Stream(error)));
                }
                Poll::Pending => {}
            }
        }
        if let Poll::Ready(failure) = timer.poll(context) {
            return Poll::Ready(Err(AwaitHeadError::Local(failure)));
        }
        let Some(deadlines) = deadlines else { return Poll::Pending };
        let read_progress = (timer.is_started() && !is_client_behind).then_some(0);
        let write_progress = upload.as_ref().and_then(Http2Upload::progress_if_blocked);
        local_error(ready!(deadlines.poll(UpstreamWait { read_progress, write_progress }, context)))
    })
    .await;
    // The kernel cannot tell which of a connection's requests were read, so only the time counts.
    match &head {
        Err(AwaitHeadError::Local(failure)) => timer.note_close(failure),
        Err(AwaitHeadError::Stream(error)) if error.is_io() => {
            timer.note_close(&classify_stream_error(error, &slot.connection).0);
        }
        _ => {}
    }
    head
}

/// Polls for the head and any available body data, so that small responses complete in one step.
fn poll_response_start(
    response_future: &mut ResponseFuture,
    context: &mut Context<'_>,
) -> Poll<Result<ResponseStart, h2::Error>> {
    let (head, mut stream) = ready!(Pin::new(response_future).poll(context))?.into_parts();
    let first_chunk = match stream.poll_data(context) {
        Poll::Ready(Some(Ok(data))) => {
            let _ = stream.flow_control().release_capacity(data.len());
            data
        }
        // Any other result recurs when the body is read.
        Poll::Ready(Some(Err(_)) | None) | Poll::Pending => Bytes::new(),
    };
    Poll::Ready(Ok(ResponseStart { head, stream, first_chunk }))
}

/// Converts the head into a response. An already complete body is buffered; a longer one streams.
fn build_response(
    received: ResponseStart,
    method: &Method,
    slot: StreamSlot,
    mut upload: Option<Http2Upload>,
    deadlines: Option<Box<AttemptDeadlines>>,
) -> Response {
    let ResponseStart { head, stream, first_chunk } = received;
    let mut response = Response::new(head.status);
    response.headers = head.headers.into();
    let headers = &mut response.headers;
    let is_complete = stream.is_end_stream();
    if is_complete && let Some(upload) = upload.take() {
        upload.send_final_chunk();
    }
    let has_no_body = method == Method::HEAD
        || matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if has_no_body {
        hop_by_hop::strip_response(headers, head.status, false);
        response.body = Body::Empty;
        return response;
    }
    let length = headers.remove(CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    hop_by_hop::strip_response(headers, head.status, length.is_none());
    if is_complete {
        response.body = Body::Full(first_chunk);
        return response;
    }
    // A server that responds without sending `100 Continue` does not get the body. The stream is
    // reset once the response is complete.
    let upload = upload
        .filter(|upload| !upload.is_awaiting_continue() && !upload.is_finished())
        .map(Http2Upload::without_replay_buffer);
    response.body = Body::Stream(Box::new(Http2ResponseBody::new(
        stream,
        first_chunk,
        length,
        upload,
        slot,
        deadlines,
    )));
    response
}
