//! hot path
//!
//! What gRPC calls need beyond HTTP/2: no timeout while they are quiet, and a status at their end.

use exchange::{Exchange, Request, Response};
use header_list::HeaderList;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue, TE};
use http::{Method, StatusCode, Version};

use crate::http::request_origin::Downstream;
use crate::observe::access_record::GRPC_STATUS;

/// Returns `false` for gRPC-Web, which has its status in the body.
pub(crate) fn is_grpc(headers: &HeaderList) -> bool {
    let suffix =
        headers.get(CONTENT_TYPE).and_then(|it| it.as_bytes().strip_prefix(b"application/grpc"));
    matches!(suffix, Some([] | [b'+' | b';', ..]))
}

#[inline]
fn is_call(version: Version, method: &Method, headers: &HeaderList) -> bool {
    version >= Version::HTTP_2 && method == Method::POST && is_grpc(headers)
}

/// Returns `true` if an error may be sent as 200 with a gRPC status. An authentication subrequest
/// can have a call's method and type, and takes 200 for consent. It never has `te: trailers`.
#[inline]
pub(crate) fn expects_status(version: Version, method: &Method, headers: &HeaderList) -> bool {
    is_call(version, method, headers) && headers.get(TE).is_some_and(|value| value == "trailers")
}

/// Lets a forwarded call wait for its client. Its server may send no head until it has a message.
pub(crate) fn lift_default_read_timeout(downstream: &Downstream<'_>, request: &Request) {
    if let (Some(client), Some(settings)) = (downstream.client, downstream.settings)
        && settings.is_read_timeout_default
        && is_call(request.version, &request.method, &request.headers)
    {
        client.stop_timing_body();
    }
}

/// Translates a locally generated error to a gRPC status, if clients would misreport it. They
/// already map 400, 401, 403, 404, 429 and 502 to 504.
pub(crate) fn translate_error(exchange: &Exchange) -> Option<Box<Response>> {
    let Exchange { response, failure, record, .. } = exchange;
    if record.reason.is_none() || response.headers.contains_key(GRPC_STATUS) {
        return None;
    }
    let code: u16 = match response.status.as_u16() {
        502 if failure.as_ref().is_some_and(|it| it.is_cancelled) => CANCELLED,
        408 => DEADLINE_EXCEEDED,
        413 | 414 | 431 | 507 => RESOURCE_EXHAUSTED,
        405 | 501 | 505 => UNIMPLEMENTED,
        500 | 508 => INTERNAL,
        421 => UNAVAILABLE,
        _ => return None,
    };
    let message = match code {
        CANCELLED => "the upstream cancelled the call",
        _ => exchange::status_text(response.status),
    };
    let mut translated = Box::new(Response::new(StatusCode::OK));
    translated.headers = response.headers.clone();
    translated.headers.remove(http::header::CONTENT_ENCODING);
    translated.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    append_status(&mut translated.headers, code, message);
    Some(translated)
}

pub(crate) fn append_status(fields: &mut HeaderList, code: u16, message: &'static str) {
    fields.append(HeaderName::from_static(GRPC_STATUS), HeaderValue::from(code));
    fields.append(HeaderName::from_static("grpc-message"), HeaderValue::from_static(message));
}

const CANCELLED: u16 = 1;
const DEADLINE_EXCEEDED: u16 = 4;
const RESOURCE_EXHAUSTED: u16 = 8;
const UNIMPLEMENTED: u16 = 12;
const INTERNAL: u16 = 13;
pub(crate) const UNAVAILABLE: u16 = 14;
