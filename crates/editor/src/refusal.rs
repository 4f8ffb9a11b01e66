//! Why a call is refused, in the words of docs/editor.md.

use api_http::answer::Answer;
use config::Place;
use config::edit::Declined;
use http::StatusCode;
use serde_json::{Map, Value, json};

/// A refused call: nothing was written.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) status: StatusCode,
    pub(crate) reason: &'static str,
    message: String,
    /// Where, and what else there is to say.
    more: Map<String, Value>,
}

impl Refused {
    fn new(status: StatusCode, reason: &'static str, message: impl Into<String>) -> Self {
        Self { status, reason, message: message.into(), more: Map::new() }
    }

    /// The body is not as it must be.
    pub(crate) fn request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "request", message)
    }

    pub(crate) fn file(file: &str, problem: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "file", format!("{file:?} {problem}")).with("file", file)
    }

    pub(crate) fn name(name: &str) -> Self {
        let message = format!(
            "{name:?} cannot be a name: it is empty, or has a control character, a backtick or @"
        );
        Self::new(StatusCode::BAD_REQUEST, "name", message)
    }

    /// Nobody is logged in.
    pub(crate) fn login(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "login", message)
    }

    /// The second factor is missing or wrong.
    pub(crate) fn code() -> Self {
        Self::new(
            StatusCode::UNAUTHORIZED,
            "code",
            "the code of the second factor is missing or wrong",
        )
    }

    pub(crate) fn role(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "role", message)
    }

    pub(crate) fn other_site(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "other_site", message)
    }

    pub(crate) fn content_type() -> Self {
        let message = "the content type must be application/json";
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content_type", message)
    }

    pub(crate) fn number(number: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "number", format!("there is no change {number}"))
    }

    pub(crate) fn changed_since(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "changed_since", message)
    }

    pub(crate) fn changed(files: Value) -> Self {
        let message = "a file has changed since it was read";
        Self::new(StatusCode::PRECONDITION_FAILED, "changed", message).with("files", files)
    }

    pub(crate) fn if_match() -> Self {
        let message =
            "this call needs If-Match: the hashes of the files that it changes, in quotes, or *";
        Self::new(StatusCode::PRECONDITION_REQUIRED, "if_match", message)
    }

    pub(crate) fn findings(findings: Value) -> Self {
        let message = "the change adds errors to the configuration";
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "findings", message).with("findings", findings)
    }

    /// The text cannot be changed there.
    pub(crate) fn text(reason: &'static str, file: &str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, reason, message).with("file", file)
    }

    /// The edit as a whole exceeds a limit.
    pub(crate) fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "too_large", message)
    }

    pub(crate) fn too_many() -> Self {
        let message = "too many wrong passwords: wait a minute";
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many", message)
    }

    pub(crate) fn too_many_codes(wait_seconds: u64) -> Self {
        let message = format!(
            "too many wrong codes: wait {wait_seconds} seconds, or ask an owner to reset the password"
        );
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many", message)
    }

    /// What nobody asked for went wrong, such as a full disk.
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", message)
    }

    #[must_use]
    pub(crate) fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.more.insert(key.to_owned(), value.into());
        self
    }

    /// Says which place of a file is in the way.
    pub(crate) fn declined(declined: Declined, file: &str) -> Self {
        let refused = Self::text(declined.reason.word(), file, declined.message);
        match declined.place {
            Some(Place { line, column, .. }) if line > 0 => {
                refused.with("line", line).with("column", column)
            }
            _ => refused,
        }
    }
}

impl From<Refused> for Answer {
    fn from(refused: Refused) -> Self {
        let Refused { status, reason, message, more } = refused;
        let mut body = json!({"message": message, "reason": reason});
        if let Value::Object(body) = &mut body {
            body.extend(more);
        }
        Self { status, ..Self::json(&body) }
    }
}
