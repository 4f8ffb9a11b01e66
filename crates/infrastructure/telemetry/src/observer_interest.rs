//! Which observers see a request, and what they need from it.

/// The observers that are enabled for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnabledObservers {
    pub access_logs: bool,
    pub metrics: bool,
    pub tracing: bool,
    /// Whether traces have a span for each middleware.
    pub has_detailed_traces: bool,
    /// Whether the router points to an internal service. These are skipped unless `addInternals` is
    /// set.
    pub is_internal: bool,
}

impl Default for EnabledObservers {
    fn default() -> Self {
        Self {
            access_logs: true,
            metrics: true,
            tracing: true,
            has_detailed_traces: false,
            is_internal: false,
        }
    }
}

/// Data that an observer needs and that would otherwise be gone when the exchange ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObserverInterest {
    /// Request headers after middlewares ran.
    pub request_headers: bool,
    /// Response headers as sent to the client.
    pub response_headers: bool,
    /// The server's response headers, before middlewares modified them.
    pub origin_headers: bool,
    /// Individual service calls, and the routers' configured services.
    pub service_calls: bool,
}

impl ObserverInterest {
    /// Returns the union of both.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self {
            request_headers: self.request_headers || other.request_headers,
            response_headers: self.response_headers || other.response_headers,
            origin_headers: self.origin_headers || other.origin_headers,
            service_calls: self.service_calls || other.service_calls,
        }
    }
}
