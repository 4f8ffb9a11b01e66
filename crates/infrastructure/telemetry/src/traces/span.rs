//! The span data model for export.

use std::sync::Arc;
use std::time::Instant;

use http::HeaderValue;

use super::{SpanContext, SpanId};

/// A finished span.
#[derive(Clone, Debug)]
pub struct Span {
    pub context: SpanContext,
    /// The parent span, or `None` for a root span.
    pub parent: Option<SpanId>,
    /// Whether the parent is in another process.
    pub has_remote_parent: bool,
    /// The `tracestate` header as received.
    pub trace_state: Option<HeaderValue>,
    pub name: SpanString,
    pub kind: SpanKind,
    pub started_at: Instant,
    pub ended_at: Instant,
    pub attributes: Vec<SpanAttribute>,
    /// Error description, if the span failed.
    pub error: Option<SpanString>,
}

/// The OpenTelemetry span kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    Internal,
    /// Handles a client request.
    Server,
    /// Calls an upstream.
    Client,
}

/// A span attribute.
#[derive(Clone, Debug, PartialEq)]
pub struct SpanAttribute {
    pub name: SpanString,
    pub value: AttributeValue,
}

#[derive(Clone, Debug, PartialEq)]
pub enum AttributeValue {
    Text(SpanString),
    Integer(i64),
    Texts(Vec<String>),
}

/// A static, shared or owned string, which avoids needless copies.
#[derive(Clone, Debug)]
pub enum SpanString {
    Static(&'static str),
    Shared(Arc<str>),
    Own(String),
}

impl Span {
    /// Returns the approximate size, in memory or encoded.
    pub fn estimated_size(&self) -> usize {
        let attributes = self.attributes.iter().map(|attribute| {
            let value = match &attribute.value {
                AttributeValue::Text(text) => text.estimated_size(),
                AttributeValue::Integer(_) => 0,
                AttributeValue::Texts(texts) => texts.iter().map(|text| text.len() + 24).sum(),
            };
            size_of::<SpanAttribute>() + attribute.name.estimated_size() + value
        });
        let error = self.error.as_ref().map_or(0, SpanString::estimated_size);
        let state = self.trace_state.as_ref().map_or(0, HeaderValue::len);
        size_of::<Self>() + self.name.estimated_size() + error + state + attributes.sum::<usize>()
    }

    pub(super) fn set_attribute(
        &mut self,
        name: impl Into<SpanString>,
        value: impl Into<AttributeValue>,
    ) {
        self.attributes.push(SpanAttribute { name: name.into(), value: value.into() });
    }
}

impl SpanString {
    pub fn as_str(&self) -> &str {
        match self {
            Self::Static(text) => text,
            Self::Shared(text) => text,
            Self::Own(text) => text,
        }
    }

    /// Counts shared strings too, because an encoded message repeats them.
    fn estimated_size(&self) -> usize {
        self.as_str().len()
    }
}

impl PartialEq for SpanString {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl From<&'static str> for SpanString {
    fn from(text: &'static str) -> Self {
        Self::Static(text)
    }
}

impl From<&Arc<str>> for SpanString {
    fn from(text: &Arc<str>) -> Self {
        Self::Shared(Arc::clone(text))
    }
}

impl From<String> for SpanString {
    fn from(text: String) -> Self {
        Self::Own(text)
    }
}

impl<T: Into<SpanString>> From<T> for AttributeValue {
    fn from(text: T) -> Self {
        Self::Text(text.into())
    }
}

impl From<i64> for AttributeValue {
    fn from(number: i64) -> Self {
        Self::Integer(number)
    }
}

impl From<Vec<String>> for AttributeValue {
    fn from(texts: Vec<String>) -> Self {
        Self::Texts(texts)
    }
}
