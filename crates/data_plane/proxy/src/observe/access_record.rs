//! hot path
//!
//! Fills in the access record of an exchange. Every function is a no-op if the exchange is not
//! observed.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use ::exchange::{
    Body, BodyError, BodyFrame, BodyStream, ClientConnectionInfo, ProxyError, Request, Response,
};
use exchange::header_names::X_FORWARDED_FOR;
use http::HeaderValue;
use routing::{Route, RouteTarget};
use telemetry::{
    AccessRecord, FailedAttempt, MatchedRouterRecord, OriginBodyProgress, OriginResponseRecord,
    ReasonCode,
};

use crate::entry_point_settings::HttpSettings;

pub(crate) const GRPC_STATUS: &str = "grpc-status";

/// Records the canonical request, before middlewares change it.
pub(crate) fn record_request(
    record: &mut AccessRecord,
    request: &Request,
    connection: &ClientConnectionInfo,
    settings: &HttpSettings,
) {
    if record.interest.is_none() {
        return;
    }
    let record = &mut record.request;
    record.path_length = request.target.path().len();
    record.target = request.target.clone().into_text();
    let host = request.authority.raw();
    // Usually it equals the Host header, which is already recorded.
    if record.host.as_ref() != Some(host) {
        record.host = Some(host.clone());
    }
    // Admission removes it for untrusted clients, so the lookup is usually unnecessary.
    // With `clientAddress`, the log names the resolved address instead of what the client claims.
    if settings.forwarded.has_trusted_peers() && settings.client_address.is_none() {
        record.forwarded_for = forwarded_client(request, connection);
    }
    record.upgrade = request.upgrade().cloned();
}

/// Returns the entry of `X-Forwarded-For` that a trusted proxy has added for its client.
fn forwarded_client(request: &Request, connection: &ClientConnectionInfo) -> Option<HeaderValue> {
    let entries = request.headers.get(X_FORWARDED_FOR)?;
    if !entries.as_bytes().contains(&b',') {
        return Some(entries.clone());
    }
    // Allocates: only for a list of addresses.
    let is_proxy = ClientConnectionInfo::is_trusted_proxy;
    let client = connection.forwarded_client(&request.headers, &X_FORWARDED_FOR, is_proxy)?;
    HeaderValue::try_from(client.to_string()).ok()
}

/// Records the matched router.
pub(crate) fn record_route(record: &mut AccessRecord, route: &Route) {
    record.router_id = route.name.as_ptr().addr();
    if record.interest.is_some() {
        record.enabled_observers = route.observability;
        record.route.router = Some(router_record(route));
        redact_credentials(record, route);
    }
}

/// Removes the credentials of a router's logins from the logged target, whatever responds.
#[inline]
fn redact_credentials(record: &mut AccessRecord, route: &Route) {
    if record.request.target.len() > record.request.path_length {
        redact_query(record, route);
    }
}

#[inline(never)]
fn redact_query(record: &mut AccessRecord, route: &Route) {
    route.stages.iter().for_each(|stage| stage.redact_log(record));
    if let RouteTarget::Service(service) = &route.target {
        service.stages.iter().for_each(|stage| stage.redact_log(record));
    }
}

/// Records a matched child router.
pub(crate) fn record_child_route(record: &mut AccessRecord, child: &Route) {
    record.router_id = child.name.as_ptr().addr();
    if record.interest.is_some() {
        record.route.child_routers.push(router_record(child));
        redact_credentials(record, child);
    }
}

fn router_record(route: &Route) -> MatchedRouterRecord {
    MatchedRouterRecord { name: Arc::clone(&route.name), service: Arc::clone(&route.service_name) }
}

/// Times an upstream request.
pub(crate) struct UpstreamTimer {
    started_at: Instant,
    /// How long the request had waited for its client's body by then.
    earlier_upload_wait: Duration,
}

impl UpstreamTimer {
    /// Starts the timer if the exchange is observed.
    pub(crate) fn start(record: &AccessRecord, upload_wait: Duration) -> Option<Self> {
        record
            .interest
            .map(|_| Self { started_at: Instant::now(), earlier_upload_wait: upload_wait })
    }

    /// Records the upstream response. `may_be_transformed` is set if middlewares may change the
    /// body afterward.
    pub(crate) fn record_response(
        self,
        record: &mut AccessRecord,
        response: &mut Response,
        may_be_transformed: bool,
        upload_wait: Duration,
    ) {
        let content_length = match &response.body {
            Body::Empty => None,
            body => body.length(),
        };
        let pending = match &response.body {
            _ if response.upgrade.is_some() => OriginBodyProgress::Sent,
            Body::Stream(_) if may_be_transformed => {
                OriginBodyProgress::Counted(CountingBody::wrap(&mut response.body))
            }
            Body::Stream(_) => OriginBodyProgress::Sent,
            Body::Empty | Body::Full(_) | Body::Spent => OriginBodyProgress::Nothing,
        };
        self.record_origin_response(record, response, content_length, pending, upload_wait);
    }

    /// Records an upstream failure and the error response that replaces it.
    pub(crate) fn record_failure(
        self,
        record: &mut AccessRecord,
        failure: &ProxyError,
        response: &Response,
        upload_wait: Duration,
    ) {
        let (server, detail) = (record.route.server.clone(), failure.detail.clone());
        let duration = self.started_at.elapsed();
        record.failed_attempts.push(FailedAttempt {
            server,
            reason: failure.reason,
            duration,
            detail,
        });
        // Without a server there is no upstream response.
        if failure.reason != ReasonCode::NoHealthyServer {
            self.record_origin_response(
                record,
                response,
                None,
                OriginBodyProgress::Nothing,
                upload_wait,
            );
        }
        if failure.reason == ReasonCode::ClientGone
            && let Some(origin) = &mut record.origin
        {
            // The response is never delivered.
            origin.body_bytes = 0;
        }
    }

    fn record_origin_response(
        self,
        record: &mut AccessRecord,
        response: &Response,
        content_length: Option<u64>,
        pending_body: OriginBodyProgress,
        upload_wait: Duration,
    ) {
        let is_complete = matches!(pending_body, OriginBodyProgress::Nothing);
        let elapsed = self.started_at.elapsed();
        let head_duration = match upload_wait.is_zero() {
            true => elapsed,
            false => (elapsed + self.earlier_upload_wait).saturating_sub(upload_wait),
        };
        let keeps_headers = record.interest.is_some_and(|interest| interest.origin_headers);
        record.origin = Some(OriginResponseRecord {
            is_unreported_call: record.route.server.is_some(),
            started_at: self.started_at,
            earlier_upload_wait: self.earlier_upload_wait,
            head_duration,
            duration: if is_complete { elapsed } else { Duration::ZERO },
            status: response.status,
            content_length,
            body_bytes: response.body.length().unwrap_or_default(),
            pending_body,
            headers: keeps_headers.then(|| response.headers.clone()),
        });
    }
}

/// A body that counts its bytes before middlewares see them.
struct CountingBody {
    stream: Box<dyn BodyStream>,
    byte_count: Rc<Cell<u64>>,
}

impl CountingBody {
    /// Starts counting the bytes of a streaming body.
    fn wrap(body: &mut Body) -> Rc<Cell<u64>> {
        let bytes = Rc::default();
        if let Body::Stream(stream) = body.take() {
            *body = Body::Stream(Box::new(Self { stream, byte_count: Rc::clone(&bytes) }));
        }
        bytes
    }
}

impl BodyStream for CountingBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        let frame = ready!(self.stream.poll_frame(context));
        if let Some(Ok(BodyFrame::Data(data))) = &frame {
            self.byte_count.set(self.byte_count.get() + data.len() as u64);
        }
        Poll::Ready(frame)
    }

    fn remaining(&self) -> Option<u64> {
        self.stream.remaining()
    }

    fn hint_read_size(&mut self, size: usize) {
        self.stream.hint_read_size(size);
    }

    fn poll_upload(&mut self, context: &mut Context<'_>) {
        self.stream.poll_upload(context);
    }
}
