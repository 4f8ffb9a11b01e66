//! What counts as a success. Avoidance and alerts share this definition.

use http::HeaderValue;

/// What a response shows about its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseClass {
    Success,
    /// A 4xx. It may be right, but a broken server gives it as readily.
    Rejection,
    /// A page that has worked returns 404. That is normal for single URLs.
    LostPage,
    Failure,
}

impl ResponseClass {
    /// Classifies an [`effective_status`]. `has_worked` returns `true` if the page has succeeded.
    pub fn new(status: u16, has_worked: impl Fn() -> bool) -> Self {
        match status {
            ..400 => Self::Success,
            400 | 404 | 421 if has_worked() => Self::LostPage,
            400..500 => Self::Rejection,
            500.. => Self::Failure,
        }
    }
}

/// Returns the status that a response amounts to. gRPC sends its errors with 200, and with a
/// `grpc-status` in the head or the trailers.
pub fn effective_status(status: u16, grpc_status: Option<&HeaderValue>) -> u16 {
    let Some(code) = grpc_status.filter(|_| status == 200) else { return status };
    match code.to_str().ok().and_then(|code| code.parse::<u8>().ok()) {
        Some(0) => 200,
        // UNIMPLEMENTED.
        Some(12) => 404,
        // The caller's own errors, such as NOT_FOUND and PERMISSION_DENIED.
        Some(1 | 3..=11 | 16) => 422,
        // UNKNOWN, INTERNAL, UNAVAILABLE and DATA_LOSS. An invalid code means UNKNOWN.
        _ => 500,
    }
}

#[cfg(test)]
mod tests {
    use super::ResponseClass::{Failure, LostPage, Rejection, Success};
    use super::*;

    fn check(status: u16, grpc_status: Option<&'static str>, expected: [ResponseClass; 2]) {
        let status = effective_status(status, grpc_status.map(HeaderValue::from_static).as_ref());
        let found = [false, true].map(|has_worked| ResponseClass::new(status, || has_worked));
        assert_eq!(found, expected, "{status} {grpc_status:?}");
    }

    #[test]
    fn page_is_lost_only_if_it_has_worked() {
        check(304, None, [Success; 2]);
        check(403, None, [Rejection; 2]);
        check(404, None, [Rejection, LostPage]);
        check(503, None, [Failure; 2]);
    }

    #[test]
    fn grpc_status_overrides_200() {
        check(200, Some("0"), [Success; 2]);
        check(200, Some("5"), [Rejection; 2]);
        check(200, Some("12"), [Rejection, LostPage]);
        check(200, Some("14"), [Failure; 2]);
        check(200, Some("x"), [Failure; 2]);
        check(503, Some("0"), [Failure; 2]);
    }
}
