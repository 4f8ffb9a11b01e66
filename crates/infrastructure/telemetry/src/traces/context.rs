//! Trace and span identifiers.

use std::fmt;

/// A trace ID. Never zero.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TraceId(pub u128);

/// A span ID within a trace. Zero means none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SpanId(pub u64);

/// Identifies a span and carries its sampling flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanContext {
    pub trace_id: TraceId,
    pub span_id: SpanId,
    /// The `traceparent` flags, plus the two B3 flags below.
    pub flags: u8,
}

impl TraceId {
    /// Generates a random ID.
    pub fn random() -> Self {
        Self(fastrand::u128(1..))
    }
}

impl SpanId {
    /// Generates a random ID.
    pub fn random() -> Self {
        Self(fastrand::u64(1..))
    }
}

impl SpanContext {
    /// The trace is sampled.
    pub const SAMPLED: u8 = 1;
    /// The sampling decision is deferred to the receiver (B3).
    pub const DEFERRED: u8 = 0x40;
    /// Sampling is forced (B3).
    pub const DEBUG: u8 = 0x80;

    /// Returns `true` if the trace is sampled.
    pub fn is_sampled(self) -> bool {
        self.flags & Self::SAMPLED != 0
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:032x}", self.0)
    }
}

impl fmt::Debug for TraceId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

impl fmt::Display for SpanId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

impl fmt::Debug for SpanId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}
