//! hot path
//!
//! The request lifecycle common to all HTTP versions, from the head to the last response byte. A
//! [`Responder`] implements the version-specific parts.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use ::exchange::{Body, ClientConnectionInfo, Exchange, Response, UpgradedConnection};
use codec::RequestHead;
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};
use telemetry::{AccessRecord, ReasonCode, RequestId};

use crate::coarse_clock::WorkScope;
use crate::deadline::Deadline;
use crate::http::admission::{self, AdmissionContext, AdmissionError};
use crate::http::client_connection_state::ClientContext;
use crate::http::exchange_client::ClientSide;
use crate::http::local_responses::{advertise_http3, is_client_disconnected};
use crate::http::{client_address, exchange_loop, grpc, request_id, route_request};
use crate::observe::transfer_stats::TransferStats;
use crate::observe::{self, parse_error_reason, set_reason_header};
use crate::upstream::pool::ConnectionLease;
use crate::worker::Worker;
use crate::{overload, visits};

/// Writes the response to one request in one HTTP version.
pub(crate) trait Responder {
    /// The effect of the response on the connection.
    type End;

    /// The client as an exchange sees it.
    fn client(&self) -> ClientSide<'_>;

    /// Counts the bytes of both bodies.
    fn transfer_stats(&self) -> &TransferStats;

    /// Returns `true` for an extended CONNECT.
    fn expects_tunnel(&self) -> bool {
        false
    }

    /// Sends a response. Its headers are consumed unless `keeps_headers` is set.
    async fn send(&self, response: &mut Response, keeps_headers: bool) -> Self::End;

    /// Returns the body of the error for a malformed request.
    fn parse_error_text(status: StatusCode) -> &'static str {
        ::exchange::status_text(status)
    }

    /// Sends the error for a malformed request.
    async fn send_parse_error(&self, response: &mut Response) -> Self::End;

    /// Forwards the upstream's protocol upgrade, then relays bytes until both sides are done.
    async fn tunnel(&self, response: &mut Response, upgrade: UpgradedConnection) -> Self::End;

    /// Ends a request whose client has disconnected.
    fn finish_disconnected(&self) -> Self::End;

    /// Ends a request without sending a response.
    fn close_without_response(&self) -> Self::End;
}

/// Serves one request to completion.
///
/// The exchange is not moved and rare paths are boxed, because the future's size includes every
/// value and future that it holds.
#[expect(clippy::manual_async_fn, reason = "an async fn would store its arguments twice")]
#[expect(clippy::too_many_lines, reason = "a nested future would cost every request")]
pub(crate) fn serve<R: Responder>(
    client: &ClientContext<'_>,
    responder: &R,
    head: Box<RequestHead>,
    body: Body,
) -> impl Future<Output = R::End> {
    async move {
        let ClientContext { worker, connection, settings, trusts_peer } = *client;
        let mut record = worker.observers.begin_record(&head, settings);
        if let Some(ids) = &settings.http.request_id {
            record.request_id = Some(ids.assign(connection.peer.ip(), &head.headers));
        }
        // `grpcWeb` rewrites its requests, whose clients expect no such status.
        let is_grpc_call = grpc::expects_status(head.version, &head.method, &head.headers);
        if is_grpc_call {
            // A streaming call keeps its body open while it waits for the server.
            responder.client().upload_wait().stop();
        }
        let hostname = &worker.hostname;
        let (real_client, trusts_peer) =
            client_address::identify_client(&settings.http, connection, &head.headers, trusts_peer);
        let effective_connection = real_client.as_ref().unwrap_or(connection);
        let snapshot = worker.snapshot();
        let admitted = {
            let context = AdmissionContext {
                settings: &settings.http,
                connection: effective_connection,
                trusts_peer,
                hostname,
                needs_raw_head: snapshot.needs_raw_head,
            };
            admission::admit(&context, *head, body)
        };
        let mut exchange = match admitted {
            Ok(mut request) => {
                if let Some(real_client) = &real_client {
                    let extensions = request.extensions.get_or_insert_default();
                    extensions.balancing_key = Some(real_client.peer_ip.as_bytes().into());
                }
                if let Some(ids) = &settings.http.request_id {
                    ids.set_request_header(&record, &mut request);
                }
                exchange_loop::new_exchange(worker, effective_connection, request, record)
            }
            Err(error) => {
                return Box::pin(reject(client, effective_connection, responder, error, record))
                    .await;
            }
        };
        let work = WorkScope(responder.client().timer());
        observe::record_request(
            &mut exchange.record,
            &exchange.request,
            connection,
            &settings.http,
        );
        let rerouted =
            route_request::run(client, responder.client(), &mut exchange, &snapshot, None).await;
        drop(snapshot);
        if let Some(rerouted) = rerouted {
            Box::pin(route_request::route_afresh(
                client,
                responder.client(),
                &mut exchange,
                rerouted,
            ))
            .await;
        }
        reject_success_without_tunnel(responder, &mut exchange);
        if overload::admission::record_response(worker, work.0, &mut exchange) {
            responder.transfer_stats().is_refused.set(true);
        }
        let Exchange { response, record, .. } = &mut exchange;
        let visit = record.visit.take().and_then(|visit| visits::record_head(visit, response));
        set_reason_header(settings, connection, record, response);
        request_id::add_to_response(&settings.http, record, response);
        let is_disconnected = is_client_disconnected(&exchange);
        let grpc_error = is_grpc_call.then(|| grpc::translate_error(&exchange)).flatten();
        // A middleware may have determined the real client address.
        let (effective_connection, response) = (&exchange.connection, &mut exchange.response);
        let record =
            worker.observers.record_response(exchange.record, &mut exchange.request, response);
        if is_disconnected {
            worker.observers.finish_disconnected(
                record,
                effective_connection,
                response,
                responder.transfer_stats(),
            );
            return responder.finish_disconnected();
        }
        worker.header_pool.put(std::mem::take(&mut exchange.request.headers));
        drop(exchange.request);
        let end = match response.upgrade.take() {
            _ if response.drops_connection => responder.close_without_response(),
            Some(upgrade) => Box::pin(relay_tunnel(worker, responder, response, upgrade)).await,
            None if let Some(mut error) = grpc_error => {
                Box::pin(responder.send(&mut error, false)).await
            }
            None => {
                let keeps_headers =
                    record.as_ref().is_some_and(|record| record.needs_response_headers());
                responder.client().bandwidth().limit_download(&mut response.body);
                responder.send(response, keeps_headers).await
            }
        };
        if responder.transfer_stats().is_aborted()
            && let Some(reason) = responder.client().deadlines().expiry_reason()
        {
            responder.transfer_stats().record_timeout(reason);
        }
        if work.0.is_shed() {
            responder.transfer_stats().abort_reason.set(Some(ReasonCode::MemoryShort));
        }
        if let Some(visit) = visit {
            visits::record_body(&visit, responder.transfer_stats());
        }
        worker.observers.finish_record(
            record,
            effective_connection,
            response,
            responder.transfer_stats(),
        );
        end
    }
}

/// Replaces an ordinary page in response to CONNECT, where any 2xx status means that the tunnel is
/// open (RFC 9110, 9.3.6).
#[inline]
fn reject_success_without_tunnel(responder: &impl Responder, exchange: &mut Exchange) {
    if responder.expects_tunnel()
        && exchange.response.status.is_success()
        && exchange.response.upgrade.is_none()
    {
        exchange.response = Response::with_status_text(StatusCode::BAD_GATEWAY);
        exchange.record.reason.get_or_insert(ReasonCode::UpstreamMalformed);
    }
}

/// Relays an upgraded connection. Of the request's timeouts only the transport's `readTimeout`
/// continues; traffic in either direction restarts it, as in nginx.
async fn relay_tunnel<R: Responder>(
    worker: &Worker,
    responder: &R,
    response: &mut Response,
    upgrade: UpgradedConnection,
) -> R::End {
    responder.client().deadlines().clear();
    let lease = upgrade.0.downcast_ref::<ConnectionLease>();
    let timeout = lease.and_then(|lease| lease.transport.attempt_timeouts?.read);
    let idle = timeout
        .map(|timeout| Deadline::new(&worker.clock, timeout, ReasonCode::UpstreamReadTimeout));
    let transfer = responder.transfer_stats();
    let mut relayed = pin!(responder.tunnel(response, upgrade));
    poll_fn(|context| match (relayed.as_mut().poll(context), &idle) {
        (Poll::Pending, Some(idle)) => {
            let progress = transfer.received_bytes() + transfer.sent_bytes.get();
            let is_delayed = responder.client().bandwidth().has_delayed_within(Duration::ZERO);
            idle.poll_stalled((!is_delayed).then_some(progress), context).map(|reason| {
                transfer.record_timeout(reason);
                responder.close_without_response()
            })
        }
        (polled, _) => polled,
    })
    .await
}

/// Responds to a request that admission rejected.
async fn reject<R: Responder>(
    client: &ClientContext<'_>,
    effective_connection: &Rc<ClientConnectionInfo>,
    responder: &R,
    error: AdmissionError,
    mut record: Box<AccessRecord>,
) -> R::End {
    let AdmissionError::Answered(mut response, reason) = error else {
        let status = StatusCode::BAD_REQUEST;
        return reject_malformed_from(client, effective_connection, responder, status, record)
            .await;
    };
    let ClientContext { worker, connection, settings, .. } = *client;
    record.reason = reason;
    advertise_http3(settings, &mut response);
    set_reason_header(settings, connection, &record, &mut response);
    request_id::add_to_response(&settings.http, &mut record, &mut response);
    let record = worker.observers.filter_rejection_record(record);
    let keeps_headers = record.as_ref().is_some_and(|record| record.needs_response_headers());
    let end = responder.send(&mut response, keeps_headers).await;
    worker.observers.finish_record(
        record,
        effective_connection,
        &mut response,
        responder.transfer_stats(),
    );
    end
}

/// Responds to a malformed request.
pub(crate) async fn reject_malformed<R: Responder>(
    client: &ClientContext<'_>,
    responder: &R,
    status: StatusCode,
    record: Box<AccessRecord>,
) -> R::End {
    reject_malformed_from(client, client.connection, responder, status, record).await
}

/// Like [`reject_malformed`], if the headers have revealed the real client address.
async fn reject_malformed_from<R: Responder>(
    client: &ClientContext<'_>,
    effective_connection: &Rc<ClientConnectionInfo>,
    responder: &R,
    status: StatusCode,
    mut record: Box<AccessRecord>,
) -> R::End {
    let ClientContext { worker, connection, settings, .. } = *client;
    record.reason = Some(parse_error_reason(status));
    let mut response = Response::with_status_text(status);
    response.body = Body::Full(R::parse_error_text(status).as_bytes().into());
    let text_type = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers.insert(CONTENT_TYPE, text_type);
    advertise_http3(settings, &mut response);
    set_reason_header(settings, connection, &record, &mut response);
    if settings.http.request_id.is_some() {
        record.request_id.get_or_insert_with(RequestId::random);
        request_id::add_to_response(&settings.http, &mut record, &mut response);
    }
    let end = responder.send_parse_error(&mut response).await;
    response.headers.clear();
    let record = worker.observers.filter_rejection_record(record);
    worker.observers.finish_record(
        record,
        effective_connection,
        &mut response,
        responder.transfer_stats(),
    );
    end
}
