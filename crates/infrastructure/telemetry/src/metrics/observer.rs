//! hot path
//!
//! The observer that turns access records into metrics.

use http::HeaderValue;

use crate::metrics::labels::{MethodLabel, ProtocolLabel, grpc_code};
use crate::metrics::recorder::{MetricsRecorder, RequestMeasurement, RouteLabels, TlsLabels};
use crate::{
    AccessRecord, ClientRecord, IntermediateCallRecord, ObserverInterest, RequestObserver,
    TlsRecord,
};

/// Counts a worker's exchanges. As in Traefik, it skips routers and entry points with metrics
/// disabled, internal services, and requests that never reached routing.
pub struct MetricsObserver {
    recorder: MetricsRecorder,
    includes_internals: bool,
}

impl MetricsObserver {
    /// Creates an observer. With `includes_internals`, internal services are counted too.
    pub fn new(recorder: MetricsRecorder, includes_internals: bool) -> Self {
        Self { recorder, includes_internals }
    }
}

impl RequestObserver for MetricsObserver {
    fn interest(&self) -> ObserverInterest {
        let request_headers = !self.recorder.settings().header_labels.is_empty();
        ObserverInterest { request_headers, service_calls: true, ..ObserverInterest::default() }
    }

    fn observe(&mut self, client: &ClientRecord<'_>, record: &AccessRecord) {
        let observability = &record.enabled_observers;
        if !observability.metrics || observability.is_internal && !self.includes_internals {
            return;
        }
        let AccessRecord { request, response, route, .. } = record;
        if let Some(reason) = record.reason {
            let middleware = record.responsible_middleware();
            self.recorder.record_reason(client.entry_point, reason.as_str(), middleware);
        }
        // A request that failed validation has no target. Traefik rejects it before counting.
        if request.target.is_empty() {
            return;
        }
        let grpc_status = response.grpc_status.as_ref();
        let turn = RequestMeasurement {
            code: code_label(response.status.as_u16(), request.protocol, grpc_status),
            method: MethodLabel::from_method(&request.method),
            protocol: request.protocol,
            tls: client.tls.map(tls_labels),
            duration: record.duration,
            request_bytes: request.body_bytes,
            response_bytes: response.body_bytes,
            headers: &request.headers,
        };
        let service_and_server = record.service_and_server();
        let origin = record.origin.as_ref().filter(|_| service_and_server.is_some());
        let call = origin.map_or(turn, |origin| RequestMeasurement {
            code: code_label(origin.status.as_u16(), request.protocol, grpc_status),
            duration: origin.duration,
            response_bytes: origin.body_bytes,
            ..turn
        });
        let router = route.router.as_ref().map(|router| (&router.name, &router.service));
        self.recorder.record_route(
            &RouteLabels { entry_point: client.entry_point, router, service_and_server },
            &turn,
            &call,
        );
        for child in &route.child_routers {
            self.recorder.record_router(&child.name, &child.service, &turn);
        }
        if let Some((service, _)) = service_and_server {
            self.recorder.record_retries(service, u64::from(record.retry_count));
        }
    }

    fn observe_call(&mut self, client: &ClientRecord<'_>, call: &IntermediateCallRecord) {
        let turn = RequestMeasurement {
            code: code_label(call.origin.status.as_u16(), call.protocol, call.grpc_status.as_ref()),
            method: MethodLabel::from_method(&call.method),
            protocol: call.protocol,
            tls: client.tls.map(tls_labels),
            duration: call.origin.duration,
            request_bytes: call.request_bytes,
            response_bytes: call.origin.body_bytes,
            headers: &call.headers,
        };
        self.recorder.record_service(&call.service, &turn);
        self.recorder.record_server(&call.service, &call.server, &turn);
    }
}

fn tls_labels(tls: TlsRecord<'_>) -> TlsLabels {
    TlsLabels { version: tls.version, cipher: tls.cipher }
}

fn code_label(status: u16, protocol: ProtocolLabel, grpc_status: Option<&HeaderValue>) -> u16 {
    if protocol.is_grpc() { grpc_code(grpc_status) } else { status }
}
