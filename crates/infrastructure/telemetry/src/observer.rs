//! The request observer trait and the data that observers can ask for.

use std::sync::Arc;

use header_list::HeaderList;
use http::{HeaderValue, Method};

use crate::metrics::ProtocolLabel;
use crate::observer_interest::ObserverInterest;
use crate::traces::{Span, TraceSettings};
use crate::{AccessRecord, ClientRecord, ConnectionRecord, OriginResponseRecord};

/// Receives the records of exchanges. Each worker owns its observers on its own thread, so no lock
/// is needed. Implementations must not block or take a lock that another thread may hold for long.
pub trait RequestObserver {
    /// Returns the optional data that must be captured for this observer.
    fn interest(&self) -> ObserverInterest {
        ObserverInterest::default()
    }

    /// Records a finished exchange.
    fn observe(&mut self, client: &ClientRecord<'_>, record: &AccessRecord);

    /// Records a service call that has no access record of its own: a retried attempt, a mirrored
    /// request or a middleware's subrequest. Requires [`ObserverInterest::service_calls`].
    fn observe_call(&mut self, client: &ClientRecord<'_>, call: &IntermediateCallRecord) {
        let _ = (client, call);
    }

    /// Records a finished TCP connection or UDP session.
    fn observe_connection(&mut self, client: &ClientRecord<'_>, record: &ConnectionRecord<'_>) {
        let _ = (client, record);
    }

    /// Returns the tracing settings, or `None` if this observer takes no spans. At most one
    /// observer does.
    fn trace_settings(&self) -> Option<TraceSettings> {
        None
    }

    /// Receives finished spans. Requires [`Self::trace_settings`].
    fn observe_spans(&mut self, spans: Vec<Span>) {
        let _ = spans;
    }

    /// Returns `true` if the observer buffers records until a flush, so delivery may be batched.
    fn is_buffered(&self) -> bool {
        false
    }

    /// Flushes buffered data. Called about every 50 ms while the worker is active, and when it stops.
    fn flush(&mut self) {}

    /// Returns `true` if it holds data for a later flush. The worker then stays active.
    fn has_pending_data(&self) -> bool {
        false
    }
}

/// Record of a service call that did not produce the exchange's final response.
#[derive(Debug)]
pub struct IntermediateCallRecord {
    pub service: Arc<str>,
    /// The server's URL.
    pub server: Arc<str>,
    pub method: Method,
    pub protocol: ProtocolLabel,
    /// Request headers.
    pub headers: HeaderList,
    /// Request body bytes.
    pub request_bytes: u64,
    pub origin: OriginResponseRecord,
    pub grpc_status: Option<HeaderValue>,
}
