//! Tracing settings: sampling and captured data.

use std::sync::Arc;

use header_list::HeaderList;
use http::HeaderName;

use super::span::Span;
use super::{Propagators, TraceId};

/// Tracing settings.
#[derive(Clone, Debug)]
pub struct TraceSettings {
    /// Sampling threshold for the IDs of traces that start here.
    sampling_threshold: u64,
    pub propagators: Propagators,
    captured_request_headers: Arc<[CapturedHeader]>,
    captured_response_headers: Arc<[CapturedHeader]>,
    /// Query parameters whose values are not redacted.
    pub(super) safe_query_params: Arc<[String]>,
    /// Whether to trace internal services.
    pub includes_internals: bool,
}

/// A captured header and its attribute name.
#[derive(Clone, Debug)]
struct CapturedHeader {
    header: HeaderName,
    attribute: Arc<str>,
}

impl TraceSettings {
    /// Creates settings that sample this fraction, from 0 to 1, of the traces that start here.
    /// Other traces follow the caller's decision.
    pub fn new(sample_rate: f64) -> Self {
        // Go's sampler uses 63 bits of the trace ID, so all services with the same rate sample the
        // same traces. The cast saturates.
        let sampled_below = (sample_rate * (1_u64 << 63) as f64) as u64;
        Self {
            sampling_threshold: if sample_rate >= 1.0 { u64::MAX } else { sampled_below },
            propagators: Propagators::default(),
            captured_request_headers: Arc::default(),
            captured_response_headers: Arc::default(),
            safe_query_params: Arc::default(),
            includes_internals: false,
        }
    }

    /// Sets the request and response headers to capture. Invalid header names are ignored.
    #[must_use]
    pub fn with_captured_headers(
        mut self,
        request_names: &[String],
        response_names: &[String],
    ) -> Self {
        let captured = |names: &[String], kind: &str| {
            let headers = names.iter().filter_map(|name| HeaderName::try_from(name).ok());
            headers
                .map(|header| {
                    let attribute = format!("http.{kind}.header.{header}").into();
                    CapturedHeader { header, attribute }
                })
                .collect()
        };
        self.captured_request_headers = captured(request_names, "request");
        // `User-Agent` has its own attribute.
        let is_user_agent = |it: &CapturedHeader| it.header == http::header::USER_AGENT;
        self.captured_request_headers =
            self.captured_request_headers.iter().filter(|it| !is_user_agent(it)).cloned().collect();
        self.captured_response_headers = captured(response_names, "response");
        self
    }

    /// Sets the query parameters whose values are recorded. All others are redacted.
    #[must_use]
    pub fn with_safe_query_params(mut self, names: &[String]) -> Self {
        self.safe_query_params = names.into();
        self
    }

    /// Returns `true` if any response header is captured.
    pub fn captures_response_headers(&self) -> bool {
        !self.captured_response_headers.is_empty()
    }

    /// Returns `true` if a trace that starts here is sampled.
    pub(super) fn should_sample(&self, trace_id: TraceId) -> bool {
        (trace_id.0 as u64) >> 1 < self.sampling_threshold
    }

    pub(super) fn capture_request_headers(&self, span: &mut Span, headers: &HeaderList) {
        capture_headers(&self.captured_request_headers, span, headers);
    }

    pub(super) fn capture_response_headers(&self, span: &mut Span, headers: &HeaderList) {
        capture_headers(&self.captured_response_headers, span, headers);
    }
}

fn capture_headers(captured: &[CapturedHeader], span: &mut Span, headers: &HeaderList) {
    for CapturedHeader { header, attribute } in captured {
        let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into();
        let values: Vec<String> = headers.get_all(header).map(text).collect();
        if !values.is_empty() {
            span.set_attribute(attribute, values);
        }
    }
}
