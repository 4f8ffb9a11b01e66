//! hot path
//!
//! Builds the spans of one exchange as the request passes through the proxy.
//!
//! There is a span for the entry point and one for each upstream call. With verbosity `detailed`,
//! routers, middlewares and services also get nested spans. Only sampled traces allocate here.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use header_list::HeaderList;
use http::{HeaderName, HeaderValue, StatusCode};

use super::attributes::method_name;
use super::span::{AttributeValue, Span, SpanKind, SpanString};
use super::{
    ClientSpanRequest, ServerSpanRequest, SpanContext, SpanId, TraceHeaderBackup, TraceId,
    TraceSettings,
};

/// The spans of one exchange or middleware subrequest.
#[derive(Debug)]
pub struct Trace {
    parent_span: ParentSpan,
    /// The span ID that appears in the access log.
    root_span_id: SpanId,
    /// Spans in start order. Empty if the trace is not sampled.
    spans: Vec<Span>,
    /// Stack of open router, middleware and service spans.
    open_spans: Vec<OpenSpan>,
    /// The upstream call in flight.
    call_span_index: Option<usize>,
}

/// The parent under which subrequests are traced.
#[derive(Clone, Debug)]
pub struct ParentSpan {
    settings: Rc<TraceSettings>,
    trace_id: TraceId,
    flags: u8,
    trace_state: Option<HeaderValue>,
    has_remote_parent: bool,
    is_detailed: bool,
    /// Parent of any span that starts now.
    current_span_id: Rc<Cell<Option<SpanId>>>,
}

#[derive(Clone, Copy, Debug)]
struct OpenSpan {
    /// Index into `spans`.
    span_index: usize,
    /// Position in the chain: two levels per middleware, the first for the routers before it.
    level: usize,
}

impl Trace {
    /// Starts the trace of a client request, or continues the propagated one.
    pub fn begin(
        tracing: &Rc<TraceSettings>,
        request: &ServerSpanRequest<'_>,
        is_detailed: bool,
        now: Instant,
    ) -> Self {
        let caller = tracing.propagators.extract(request.headers);
        let trace_id = caller.map_or_else(TraceId::random, |caller| caller.trace_id);
        let sampled = || if tracing.should_sample(trace_id) { SpanContext::SAMPLED } else { 0 };
        // Some callers send only a trace ID or only a decision not to sample.
        let parent = caller.map(|caller| caller.span_id).filter(|span| span.0 != 0);
        let branch = ParentSpan {
            settings: Rc::clone(tracing),
            trace_id,
            flags: match caller {
                Some(caller) if caller.flags & SpanContext::DEFERRED == 0 => caller.flags,
                _ => sampled(),
            },
            trace_state: caller.and_then(|_| request.headers.get(TRACESTATE)).cloned(),
            has_remote_parent: parent.is_some(),
            is_detailed,
            current_span_id: Rc::new(Cell::new(parent)),
        };
        let mut trace = branch.start_subrequest();
        let (context, span) = trace.start_span(method_name(request.method), SpanKind::Server, now);
        if let Some(span) = span {
            request.set_attributes(tracing, &mut trace.spans[span]);
        }
        trace.root_span_id = context.span_id;
        trace.parent_span.has_remote_parent = false;
        trace.parent_span.current_span_id.set(Some(context.span_id));
        trace
    }

    /// Returns the context of the entry point's span.
    pub fn context(&self) -> SpanContext {
        self.parent_span.context(self.root_span_id)
    }

    /// Returns `true` if routers, middlewares and services get spans.
    pub fn is_detailed(&self) -> bool {
        self.parent_span.is_detailed && self.parent_span.context(self.root_span_id).is_sampled()
    }

    /// Returns the parent handle for current and future middleware subrequests.
    pub fn parent_span(&self) -> ParentSpan {
        self.parent_span.clone()
    }

    /// Starts a router span after `depth` middlewares.
    pub fn enter_router(
        &mut self,
        depth: usize,
        [router, rule, service]: [&Arc<str>; 3],
        now: Instant,
    ) {
        if let Some(span) = self.enter_span("Router".into(), 2 * depth, now) {
            span.set_attribute("traefik.service.name", service);
            span.set_attribute("traefik.router.name", router);
            span.set_attribute("http.route", rule);
        }
    }

    /// Starts the span of the middleware at position `position`.
    pub fn enter_middleware(
        &mut self,
        position: usize,
        kind: &'static str,
        name: &Arc<str>,
        now: Instant,
    ) {
        if kind.is_empty() {
            return;
        }
        if let Some(span) = self.enter_span(kind.into(), 2 * position + 1, now) {
            span.set_attribute(MIDDLEWARE_NAME_ATTRIBUTE, name);
        }
    }

    /// Makes the middleware at `position` the parent again when the response returns to it.
    pub fn resume_middleware(&self, position: usize) {
        self.resume_level(2 * position + 1);
    }

    /// Restores the parent when the response returns to a service after `depth` middlewares.
    pub fn resume_service(&self, depth: usize) {
        self.resume_level(2 * depth);
    }

    fn resume_level(&self, level: usize) {
        if !self.open_spans.is_empty() {
            self.set_parent(self.open_spans.iter().rev().find(|open| open.level <= level).copied());
        }
    }

    /// Records that the middleware responded in place of the service.
    pub fn record_middleware_response(&mut self, kind: &str, status: StatusCode) {
        // Traefik's messages, where they do not depend on the request.
        let reason = match kind {
            "BasicAuth" => "Authentication failed",
            "digestAuth" => "Digest authentication failed",
            "IPAllowLister" | "IPWhiteLister" => "Rejecting IP",
            "CircuitBreaker" => "blocked by circuit-breaker",
            "ForwardAuth" if status.is_server_error() => "the authentication server failed",
            _ => return,
        };
        let span = self.open_spans.last().map_or(0, |open| open.span_index);
        if let Some(span) = self.spans.get_mut(span) {
            span.error = Some(reason.into());
        }
    }

    /// Ends the spans after `depth` middlewares when another service takes over.
    pub fn switch_service(&mut self, depth: usize, now: Instant) {
        self.exit_spans(2 * depth + 1, now);
    }

    /// Records a retry by the middleware at position `position`.
    pub fn record_retry(&mut self, position: usize, now: Instant) {
        let level = 2 * position + 1;
        let of_middleware = self.open_spans.iter().find(|open| open.level == level).copied();
        self.exit_spans(level, now);
        let Some(open) = of_middleware else { return };
        let tried = &self.spans[open.span_index];
        let (kind, name) = (tried.name.clone(), tried.attributes.first().cloned());
        let resent = tried.attributes.iter().find_map(|it| match &it.value {
            AttributeValue::Integer(count) if it.name.as_str() == RESEND_COUNT_ATTRIBUTE => {
                Some(*count)
            }
            _ => None,
        });
        if let Some(span) = self.enter_span(kind, level, now) {
            span.attributes.extend(name);
            span.set_attribute(RESEND_COUNT_ATTRIBUTE, resent.unwrap_or(0) + 1);
        }
    }

    /// Starts the span of an upstream call. Without a service, the upstream belongs to a
    /// middleware. The context stays in the request headers until [`TraceHeaderBackup::restore`].
    pub fn start_upstream_call(
        &mut self,
        service: Option<&Arc<str>>,
        request: &ClientSpanRequest<'_>,
        now: Instant,
    ) -> SpanContext {
        if let Some(service) = service
            && let Some(span) = self.enter_span("Service".into(), usize::MAX, now)
        {
            span.set_attribute("traefik.service.name", service);
        }
        let name = if service.is_some() { "ReverseProxy" } else { AUTH_SPAN_NAME };
        let (context, span) = self.start_span(name.into(), SpanKind::Client, now);
        if let Some(span) = span {
            request.set_attributes(&self.parent_span.settings, &mut self.spans[span]);
        }
        self.call_span_index = span;
        context
    }

    /// Injects a context into the upstream request headers.
    pub fn inject_context(
        &self,
        context: SpanContext,
        headers: &mut HeaderList,
    ) -> TraceHeaderBackup {
        self.parent_span.settings.propagators.inject(context, headers)
    }

    /// Ends the upstream call with the server's response or its locally generated substitute.
    pub fn end_upstream_call(
        &mut self,
        status: StatusCode,
        headers: Option<&HeaderList>,
        now: Instant,
    ) {
        let Some(span) = self.call_span_index.take().and_then(|call| self.spans.get_mut(call))
        else {
            return;
        };
        span.ended_at = now;
        // Traefik: does not record the response of an authentication server.
        if span.name.as_str() == AUTH_SPAN_NAME {
            return;
        }
        let is_error = status.is_client_error() || status.is_server_error();
        span.error = is_error.then_some(SpanString::Static(""));
        span.set_attribute(STATUS_CODE_ATTRIBUTE, i64::from(status.as_u16()));
        if let Some(headers) = headers {
            self.parent_span.settings.capture_response_headers(span, headers);
        }
    }

    /// Ends the trace after the last response byte and returns its spans.
    pub fn finish(
        mut self,
        status: StatusCode,
        headers: Option<&HeaderList>,
        now: Instant,
    ) -> Vec<Span> {
        if let Some(span) = self.spans.first_mut() {
            span.ended_at = now;
            span.set_attribute(STATUS_CODE_ATTRIBUTE, i64::from(status.as_u16()));
            if status.is_server_error() {
                span.error = Some(SpanString::Static(""));
            }
            if let Some(headers) = headers {
                self.parent_span.settings.capture_response_headers(span, headers);
            }
        }
        self.finish_subrequest(now)
    }

    /// Ends the trace of a subrequest and returns its spans.
    pub fn finish_subrequest(mut self, now: Instant) -> Vec<Span> {
        self.exit_spans(0, now);
        self.spans
    }

    /// Starts a nesting span, if the verbosity is `detailed`.
    fn enter_span(&mut self, name: SpanString, level: usize, now: Instant) -> Option<&mut Span> {
        if !self.parent_span.is_detailed {
            return None;
        }
        let (context, span) = self.start_span(name, SpanKind::Internal, now);
        let span = span?;
        self.open_spans.push(OpenSpan { span_index: span, level });
        self.parent_span.current_span_id.set(Some(context.span_id));
        self.spans.get_mut(span)
    }

    /// Ends all spans at or beyond `level`.
    fn exit_spans(&mut self, level: usize, now: Instant) {
        let mut is_any = false;
        while let Some(open) = self.open_spans.pop_if(|open| open.level >= level) {
            self.spans[open.span_index].ended_at = now;
            is_any = true;
        }
        if is_any {
            self.set_parent(self.open_spans.last().copied());
        }
    }

    fn set_parent(&self, open: Option<OpenSpan>) {
        let id = open.map_or(self.root_span_id, |open| self.spans[open.span_index].context.span_id);
        self.parent_span.current_span_id.set(Some(id));
    }

    /// Starts a span. It is stored only if the trace is sampled.
    fn start_span(
        &mut self,
        name: SpanString,
        kind: SpanKind,
        now: Instant,
    ) -> (SpanContext, Option<usize>) {
        let branch = &self.parent_span;
        let context = branch.context(SpanId::random());
        if !context.is_sampled() || self.spans.len() >= SPANS_MAX {
            return (context, None);
        }
        self.spans.push(Span {
            context,
            parent: branch.current_span_id.get(),
            has_remote_parent: branch.has_remote_parent,
            trace_state: branch.trace_state.clone(),
            name,
            kind,
            started_at: now,
            ended_at: now,
            attributes: Vec::new(),
            error: None,
        });
        (context, Some(self.spans.len() - 1))
    }
}

impl ParentSpan {
    /// Starts the trace of a subrequest.
    pub fn start_subrequest(&self) -> Trace {
        let parent = self.current_span_id.get();
        let parent_span = Self { current_span_id: Rc::new(Cell::new(parent)), ..self.clone() };
        let root_span_id = parent.unwrap_or(SpanId(0));
        Trace {
            parent_span,
            root_span_id,
            spans: Vec::new(),
            open_spans: Vec::new(),
            call_span_index: None,
        }
    }

    fn context(&self, span_id: SpanId) -> SpanContext {
        SpanContext { trace_id: self.trace_id, span_id, flags: self.flags }
    }
}

/// Maximum spans per exchange, so that a thousand retries are not all recorded.
const SPANS_MAX: usize = 256;

const AUTH_SPAN_NAME: &str = "AuthRequest";
const MIDDLEWARE_NAME_ATTRIBUTE: &str = "traefik.middleware.name";
const RESEND_COUNT_ATTRIBUTE: &str = "http.request.resend_count";
const STATUS_CODE_ATTRIBUTE: &str = "http.response.status_code";
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
