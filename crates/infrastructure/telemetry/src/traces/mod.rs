//! Distributed tracing: Traefik-compatible spans and context propagation.
//!
//! The data plane starts a [`Trace`] for every traced request and reports routers, middlewares,
//! services and servers as the request passes them. When the exchange ends, it passes the [`Span`]s
//! to the tracing observer. An unsampled request has no spans, but its context is still propagated.
//! This module neither reads the clock nor sends anything.

mod attributes;
mod context;
mod propagation;
mod settings;
mod span;
#[cfg(test)]
mod tests;
mod trace;

pub use self::attributes::{ClientSpanRequest, ServerSpanRequest};
pub use self::context::{SpanContext, SpanId, TraceId};
pub use self::propagation::{Propagators, TraceHeaderBackup};
pub use self::settings::TraceSettings;
pub use self::span::{AttributeValue, Span, SpanAttribute, SpanKind, SpanString};
pub use self::trace::{ParentSpan, Trace};
