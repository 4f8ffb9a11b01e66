//! hot path
//!
//! The access record, which collects everything about an exchange from the request head to the last
//! response byte, and the JSON log fields derived from it. Both are in this file, so that a new
//! field needs only one line elsewhere: where the data plane sets its value.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytestring::ByteString;
use header_list::HeaderList;
use http::{HeaderValue, Method, StatusCode, Version};

use super::field_format::authority;
use super::json_fields::{JsonFieldWriter, fields};
use super::timestamps::{Fraction, Timestamp, TimestampFormatter};
use super::waf_record::WafRecord;
use crate::metrics::ProtocolLabel;
use crate::traces::{SpanContext, Trace};
use crate::visits::ActiveVisit;
use crate::{
    BrowserCheckOutcome, EnabledObservers, ObserverInterest, ReasonCode, RequestId, redact_url,
};

/// Record of an exchange. Observers receive it after the last byte is sent or the exchange is
/// aborted.
#[derive(Debug)]
pub struct AccessRecord {
    /// The data that observers need. `None` if the exchange is not observed.
    pub interest: Option<ObserverInterest>,
    /// The observers that the router and entry point enable.
    pub enabled_observers: EnabledObservers,
    /// When the request head was received.
    pub started_at: Instant,
    /// The same instant as wall-clock time.
    pub wall_started_at: SystemTime,
    /// Time until the last response byte was sent.
    pub duration: Duration,
    pub request: RequestRecord,
    pub route: RouteRecord,
    /// Tells the matched router from all others in use. It is set even without an observer.
    pub router_id: usize,
    /// The service's response. `None` if no service was called.
    pub origin: Option<OriginResponseRecord>,
    pub response: ResponseRecord,
    /// The user authenticated by a middleware.
    pub user: Option<String>,
    /// Present if the entry point assigns IDs, or the WAF denied the request.
    pub request_id: Option<RequestId>,
    /// The entry point assigned the ID. Only then does a common log line end with it.
    pub has_request_id_header: bool,
    /// Number of retries.
    pub retry_count: u32,
    /// The time spent waiting for a server below its `maxConnections`.
    pub queue_duration: Option<Duration>,
    /// Why Ferrovia generated the response itself, or why the response was aborted.
    pub reason: Option<ReasonCode>,
    /// The last middleware that responded in place of the service, as `name@provider`.
    pub responding_middleware: Option<Arc<str>>,
    /// Failed attempts, in order. A later retry may have succeeded.
    pub failed_attempts: Vec<FailedAttempt>,
    /// The spans, if the request is traced.
    pub trace: Option<Box<Trace>>,
    /// WAF rule matches.
    pub waf_record: Option<Box<WafRecord>>,
    /// Outcome of the bot challenge.
    pub browser_check: Option<BrowserCheckOutcome>,
    /// Set if the request is sampled for the status of its site.
    pub visit: Option<Box<ActiveVisit>>,
}

/// Details of a client connection.
#[derive(Clone, Copy, Debug)]
pub struct ClientRecord<'a> {
    pub entry_point: &'a Arc<str>,
    /// The peer address, or the address from a trusted PROXY header.
    pub address: SocketAddr,
    /// The IP address, preformatted.
    pub ip: &'a HeaderValue,
    /// Negotiated TLS parameters. `None` for plaintext connections.
    pub tls: Option<TlsRecord<'a>>,
}

/// Details of a client's TLS session.
#[derive(Clone, Copy, Debug)]
pub struct TlsRecord<'a> {
    /// Such as `1.3`.
    pub version: &'static str,
    /// The cipher suite's IANA name.
    pub cipher: &'static str,
    /// The SNI server name, in lowercase.
    pub server_name: Option<&'a str>,
    /// Subject of the client certificate, in Go's distinguished name format.
    pub client_subject: Option<&'a str>,
}

/// Details of a request.
#[derive(Debug, Default)]
pub struct RequestRecord {
    pub method: Method,
    /// Path and query before middlewares modified them. Empty if they failed to parse.
    pub target: ByteString,
    /// Length of the path within the target.
    pub path_length: usize,
    /// Host and port, as sent by the client.
    pub host: Option<HeaderValue>,
    pub version: Version,
    pub protocol: ProtocolLabel,
    /// The client that a trusted peer names in `X-Forwarded-For`.
    pub forwarded_for: Option<HeaderValue>,
    /// The protocol of an `Upgrade`, such as `websocket`.
    pub upgrade: Option<HeaderValue>,
    /// Headers after middlewares ran, if an observer needs them. Excludes `Host` and framing
    /// headers.
    pub headers: HeaderList,
    /// Declared body length.
    pub content_length: Option<u64>,
    /// Body bytes read.
    pub body_bytes: u64,
}

/// The routers, service and server that handled a request.
#[derive(Debug, Default)]
pub struct RouteRecord {
    /// The matched router.
    pub router: Option<MatchedRouterRecord>,
    /// Matched child routers, in multi-layer routing.
    pub child_routers: Vec<MatchedRouterRecord>,
    /// The service that responded, as `name@provider`.
    pub service: Option<Arc<str>>,
    /// The URL of the server that was tried last.
    pub server: Option<Arc<str>>,
}

/// A matched router, as `name@provider`.
#[derive(Clone, Debug)]
pub struct MatchedRouterRecord {
    pub name: Arc<str>,
    /// The router's service. A router with child routers reports the placeholder `<router>-muxer`,
    /// as in Traefik.
    pub service: Arc<str>,
}

/// The service's response, before middlewares modified it.
#[derive(Debug)]
pub struct OriginResponseRecord {
    /// Whether the server in [`RouteRecord::server`] responded. Cleared once the call has been
    /// reported to observers.
    pub is_unreported_call: bool,
    /// When the server was selected.
    pub started_at: Instant,
    /// The time before that which was spent waiting for the client's body, as in `buffering`.
    pub earlier_upload_wait: Duration,
    /// Time until the head of its response was received, without waits for the client's body.
    pub head_duration: Duration,
    /// Time until the last byte of its response was received.
    pub duration: Duration,
    pub status: StatusCode,
    /// Declared body length.
    pub content_length: Option<u64>,
    /// Body bytes received.
    pub body_bytes: u64,
    /// The body that `duration` and `body_bytes` are still waiting for.
    pub pending_body: OriginBodyProgress,
    /// Response headers, if an observer needs them.
    pub headers: Option<HeaderList>,
}

/// The part of a service's response that is still in flight.
#[derive(Clone, Debug, Default)]
pub enum OriginBodyProgress {
    #[default]
    Nothing,
    /// A body that streams to the client unmodified, or a tunnel.
    Sent,
    /// A body that streams through middlewares, which may change its length. Its bytes are counted
    /// here.
    Counted(Rc<Cell<u64>>),
}

/// The response as sent to the client.
#[derive(Debug, Default)]
pub struct ResponseRecord {
    /// 499 if the client disconnected before a response was sent.
    pub status: StatusCode,
    /// Body bytes sent. For tunnels, the bytes relayed from the server.
    pub body_bytes: u64,
    /// The server's declared length, if the body reached the client unmodified.
    pub content_length: Option<u64>,
    /// Response headers, if an observer needs them.
    pub headers: Option<HeaderList>,
    /// The gRPC status from headers or trailers.
    pub grpc_status: Option<HeaderValue>,
}

/// A failed attempt to reach a server.
#[derive(Clone, Debug)]
pub struct FailedAttempt {
    /// The server's URL. `None` if no server was available.
    pub server: Option<Arc<str>>,
    pub reason: ReasonCode,
    /// Duration of the attempt.
    pub duration: Duration,
    /// Error message from the operating system or the TLS library.
    pub detail: Option<Box<str>>,
}

impl RequestRecord {
    /// Returns the path, optionally with the query.
    pub fn path(&self, with_query: bool) -> &str {
        if with_query {
            &self.target
        } else {
            self.target.get(..self.path_length).unwrap_or_default()
        }
    }
}

impl OriginResponseRecord {
    /// Finalizes the record when the response ends. `bytes_sent` is the number of bytes sent to the
    /// client.
    pub fn finish(&mut self, now: Instant, bytes_sent: u64) {
        match std::mem::take(&mut self.pending_body) {
            OriginBodyProgress::Nothing => return,
            OriginBodyProgress::Sent => self.body_bytes = bytes_sent,
            OriginBodyProgress::Counted(bytes) => self.body_bytes = bytes.get(),
        }
        self.duration = now.saturating_duration_since(self.started_at);
    }
}

impl Default for AccessRecord {
    /// Starts a record at the current time.
    fn default() -> Self {
        Self::new(Instant::now())
    }
}

impl AccessRecord {
    /// Starts an unobserved record.
    pub fn new(started_at: Instant) -> Self {
        Self {
            interest: None,
            enabled_observers: EnabledObservers::default(),
            started_at,
            wall_started_at: SystemTime::UNIX_EPOCH,
            duration: Duration::ZERO,
            request: RequestRecord::default(),
            route: RouteRecord::default(),
            router_id: 0,
            origin: None,
            response: ResponseRecord::default(),
            user: None,
            request_id: None,
            has_request_id_header: false,
            retry_count: 0,
            queue_duration: None,
            reason: None,
            responding_middleware: None,
            failed_attempts: Vec::new(),
            trace: None,
            waf_record: None,
            browser_check: None,
            visit: None,
        }
    }

    /// Resets the record of an unobserved exchange, which is cheaper than creating a new one.
    pub fn clear_unobserved(&mut self) {
        debug_assert!(self.interest.is_none() && self.request.target.is_empty());
        self.route = RouteRecord::default();
        self.origin = None;
        self.user = None;
        self.request_id = None;
        self.has_request_id_header = false;
        self.retry_count = 0;
        self.queue_duration = None;
        self.reason = None;
        self.responding_middleware = None;
        self.failed_attempts.clear();
        self.trace = None;
        self.waf_record = None;
        self.browser_check = None;
        self.visit = None;
    }

    /// Notes that a middleware's external service has failed. If a middleware then responds, that
    /// is an outage and no policy denial.
    pub fn record_dependency_failure(&self) {
        if let Some(visit) = &self.visit {
            visit.has_failed_dependency.set(true);
        }
    }

    /// Returns `true` if an observer needs the response headers.
    pub fn needs_response_headers(&self) -> bool {
        self.interest.is_some_and(|interest| interest.response_headers)
    }

    /// Finalizes the record when the exchange ends. `abort_reason` is the reason if the response
    /// was aborted.
    pub fn finish(&mut self, now: Instant, abort_reason: Option<ReasonCode>) {
        self.duration = now.saturating_duration_since(self.started_at);
        self.reason = self.reason.or(abort_reason);
        if let Some(origin) = &mut self.origin {
            origin.finish(now, self.response.body_bytes);
            let is_unchanged = origin.body_bytes == self.response.body_bytes;
            self.response.content_length = origin.content_length.filter(|_| is_unchanged);
        }
    }

    /// Returns the request ID, or else the one that a WAF in detect mode gave its findings.
    fn logged_request_id(&self) -> Option<&str> {
        let of_findings = || self.waf_record.as_ref()?.request_id.as_ref();
        self.request_id.as_ref().or_else(of_findings).map(RequestId::as_str)
    }

    /// Returns the time not spent waiting for the service.
    pub fn overhead(&self) -> Duration {
        let origin = self.origin.as_ref();
        self.duration.saturating_sub(origin.map_or(Duration::ZERO, |origin| origin.duration))
    }

    /// Returns the middleware that responded in place of a service, or aborted its response.
    pub fn responsible_middleware(&self) -> Option<&Arc<str>> {
        self.reason.filter(|reason| *reason == ReasonCode::Middleware)?;
        self.responding_middleware
            .as_ref()
            .or_else(|| self.waf_record.as_ref()?.aborted_by.as_ref())
    }

    /// Returns the service and server that produced [`Self::origin`], or `None` for an internal
    /// response.
    pub fn service_and_server(&self) -> Option<(&Arc<str>, &Arc<str>)> {
        self.origin.as_ref().filter(|origin| origin.is_unreported_call)?;
        self.route.service.as_ref().zip(self.route.server.as_ref())
    }

    /// Returns the entry point's span if the request is traced, whether or not it is sampled.
    pub fn span_context(&self) -> Option<SpanContext> {
        self.trace.as_ref().map(|trace| trace.context())
    }
}

// The table is split into groups so that parts shared by many requests can be cached in serialized
// form (`json_fragment_cache.rs`).
fields! {
    fn client_and_response(client: &ClientRecord<'_>, record: &AccessRecord) {
        /// Ferrovia extension: outcome of the bot challenge.
        BrowserCheck: write_optional(record.browser_check.map(BrowserCheckOutcome::as_str)),
        ClientAddr: write_socket_address(client.address, client.ip),
        ClientHost: write_client_host(record.request.forwarded_for.as_ref(), client.ip),
        ClientPort: write_port(client.address.port()),
        ClientUsername: write_string(record.user.as_deref().unwrap_or("-")),
        DownstreamContentSize: write_number(record.response.body_bytes),
        DownstreamStatus: write_number(record.response.status.as_u16()),
        Duration: write_nanos(record.duration),
        /// Ferrovia extension: the WAF rules that matched, and their targets.
        Firewall: write_waf_findings(record.waf_record.as_deref()),
        /// Ferrovia extension: the WAF anomaly score.
        FirewallScore: write_waf_score(record.waf_record.as_deref()),
        GzipRatio: write_compression_ratio(record.origin.as_ref().map_or(0, |origin| origin.body_bytes), record.response.body_bytes),
        OriginContentSize: write_number(record.origin.as_ref().map_or(0, |origin| origin.body_bytes)),
        OriginDuration: write_nanos(record.origin.as_ref().map_or(Duration::ZERO, |origin| origin.duration)),
        OriginStatus: write_number(record.origin.as_ref().map_or(0, |origin| origin.status.as_u16())),
        Overhead: write_nanos(record.overhead()),
        /// Ferrovia extension: the time spent waiting for a server below its `maxConnections`.
        QueueDuration: write_optional_nanos(record.queue_duration),
        /// Ferrovia extension: why Ferrovia generated the response itself, or why the response was
        /// aborted.
        Reason: write_reason(record.reason, record.responsible_middleware().map(|name| &**name)),
    }
    fn host_address(host: &[u8]) {
        RequestAddr: write_string(host),
    }
    fn request_size(record: &AccessRecord, number: u64) {
        RequestContentSize: write_number(record.request.body_bytes),
        RequestCount: write_number(number),
    }
    fn host_name(name: &[u8]) {
        RequestHost: write_string(name),
    }
    fn method_and_path(record: &AccessRecord, keeps_query: bool) {
        /// Ferrovia extension: the request ID.
        RequestId: write_optional(record.logged_request_id()),
        RequestMethod: write_string(record.request.method.as_str()),
        RequestPath: write_string(record.request.path(keeps_query)),
    }
    fn host_port(port: &[u8]) {
        RequestPort: write_string(port),
    }
    fn route(client: &ClientRecord<'_>, record: &AccessRecord) {
        RequestProtocol: write_unescaped(util::version_text(record.request.version)),
        RequestScheme: write_unescaped(if client.tls.is_some() { "https" } else { "http" }),
        RetryAttempts: write_number(record.retry_count),
        RouterName: write_routers(&record.route),
        ServiceAddr: write_optional(record.route.server.as_deref().map(authority)),
        ServiceName: write_optional(record.route.service.as_deref()),
        ServiceURL: write_optional(record.route.server.as_deref().map(redact_url).as_deref()),
    }
    fn start(record: &AccessRecord, stamps: &mut TimestampFormatter, started: Timestamp, fraction: &Fraction) {
        SpanId: write_id(record.span_context().map(|span| span.span_id)),
        StartLocal: write_quoted(|out| stamps.write_local(out, started, fraction)),
        StartUTC: write_quoted(|out| stamps.write_utc(out, started, fraction)),
    }
    fn tls_and_tries(client: &ClientRecord<'_>, record: &AccessRecord) {
        TLSCipher: write_optional(client.tls.map(|tls| tls.cipher)),
        TLSClientSubject: write_optional(client.tls.and_then(|tls| tls.client_subject)),
        TLSVersion: write_optional(client.tls.map(|tls| tls.version)),
        TraceId: write_id(record.span_context().map(|span| span.trace_id)),
        /// Ferrovia extension: failed attempts, with server, reason and duration.
        Tried: write_failed_attempts(&record.failed_attempts),
    }
    fn entry_point(client: &ClientRecord<'_>) {
        entryPointName: write_string(client.entry_point.as_bytes()),
    }
    fn otel_span(record: &AccessRecord) {
        /// Same as `SpanId`, under the OpenTelemetry name.
        span_id: write_id(record.span_context().map(|span| span.span_id)),
    }
    fn otel_trace(record: &AccessRecord) {
        trace_id: write_id(record.span_context().map(|span| span.trace_id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_of_all_access_log_fields_is_sorted_by_name() {
        assert!(Field::ALL.is_sorted_by_key(|field| field.name()));
    }
}
