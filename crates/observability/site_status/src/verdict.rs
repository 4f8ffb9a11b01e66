//! A status with its cause.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::SystemTime;

use serde::{Deserialize, Serialize, Serializer};
use util::unix_seconds;

use crate::code::Code;
use crate::timestamp::parse_optional_time;

/// A status, its cause, and what the operator can do about it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Verdict {
    pub state: State,
    /// Stable, and prefixed with the aspect, such as `upstream-unreachable`.
    pub code: Code,
    pub cause: Cow<'static, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<Cow<'static, str>>,
    /// The original error, if `cause` interprets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// When the cause was observed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "parse_optional_time")]
    time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectRef>,
    /// Only this node's orders, so that no other node can suggest an action.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub order: Option<Arc<OrderRef>>,
    /// The node that reported it, unless that is this one.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    node: Option<String>,
}

/// In ascending order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Verified to work.
    Ok,
    Unchecked,
    /// Works as configured, but may explain a visitor's complaint. Only alerts have this state.
    Notice,
    Warning,
    Error,
}

/// The object that causes a status.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ObjectRef {
    protocol: Protocol,
    kind: ObjectKind,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Protocol {
    Http,
    Tcp,
}

/// Serialized as in API paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ObjectKind {
    Routers,
    Services,
    Middlewares,
}

/// An ACME order that the operator can retry or renew.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OrderRef {
    pub(crate) resolver: String,
    pub(crate) domains: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_try: Option<String>,
}

impl Verdict {
    pub fn new(state: State, code: Code, cause: impl Into<Cow<'static, str>>) -> Self {
        Self {
            state,
            code,
            cause: cause.into(),
            fix: None,
            detail: None,
            time: None,
            object: None,
            order: None,
            node: None,
        }
    }

    pub fn with_fix(self, fix: impl Into<Cow<'static, str>>) -> Self {
        Self { fix: Some(fix.into()), ..self }
    }

    pub fn with_node(self, node: &str) -> Self {
        Self { node: Some(node.to_owned()), ..self }
    }

    pub fn with_time(self, time: SystemTime) -> Self {
        Self { time: Some(util::rfc3339::format(unix_seconds(time).cast_signed())), ..self }
    }

    /// Names the HTTP object that causes the status.
    pub fn with_object(self, kind: ObjectKind, name: &str) -> Self {
        Self {
            object: Some(ObjectRef { protocol: Protocol::Http, kind, name: name.to_owned() }),
            ..self
        }
    }

    pub fn with_tcp_service(self, name: &str) -> Self {
        let (kind, name) = (ObjectKind::Services, name.to_owned());
        Self { object: Some(ObjectRef { protocol: Protocol::Tcp, kind, name }), ..self }
    }

    pub fn is_problem(&self) -> bool {
        self.state >= State::Warning
    }

    /// Returns the first of the most severe verdicts.
    pub(crate) fn worst(all: impl IntoIterator<Item = Arc<Self>>) -> Option<Arc<Self>> {
        all.into_iter().reduce(|worst, next| if next.state > worst.state { next } else { worst })
    }
}

impl State {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Unchecked => "unchecked",
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// Turns a log-style message into a sentence.
pub(crate) fn to_sentence(message: &str) -> String {
    let mut text = message.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    if !text.ends_with(['.', '?']) {
        text.push('.');
    }
    text
}
