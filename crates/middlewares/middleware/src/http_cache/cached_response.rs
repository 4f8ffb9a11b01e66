//! hot path
//!
//! Builds client responses from cached ones, including 304 and range responses.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cache::{CachedBody, CachedBodyReader, CachedChunk};
use exchange::preconditions::{CacheValidators, PreconditionResult};
use exchange::range_requests;
use exchange::{Body, BodyError, BodyFrame, BodyStream, Response};
use header_list::HeaderList;
use http::header::{AGE, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_RANGE, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};

use super::request_cacheability::RequestInfo;

/// Maximum lag of the worker's clock.
const CLOCK_LAG_MAX: Duration = Duration::from_millis(50);

/// Builds the response to a request from a cached response.
pub(super) fn build_response(
    stored: &cache::CachedResponse,
    info: &RequestInfo<'_>,
    now: Instant,
) -> Response {
    let request = info.request;
    let mut response = Response::new(stored.status);
    let age = stored.age(now + CLOCK_LAG_MAX).as_secs();
    response.headers.append(AGE, HeaderValue::from(age));
    stored.append_headers_to(&mut response.headers);
    if stored.status == StatusCode::OK {
        if info.is_conditional && is_not_modified(stored, &request.headers) {
            make_not_modified(&mut response);
            return response;
        }
        if let Some(range) = info.range.filter(|_| request.method == Method::GET)
            && validators(stored).satisfies_if_range(&request.headers)
            && apply_range(&mut response, range, &stored.body)
        {
            return response;
        }
    }
    response.body = match stored.body.as_contiguous() {
        Some(bytes) => Body::Full(bytes.clone()),
        None => build_body(&stored.body, None),
    };
    response
}

fn validators(stored: &cache::CachedResponse) -> CacheValidators {
    CacheValidators { etag: stored.etag.clone(), last_modified: stored.last_modified }
}

/// Returns `true` if the request's conditions show that the client's copy is current.
fn is_not_modified(stored: &cache::CachedResponse, request: &HeaderList) -> bool {
    validators(stored).evaluate_preconditions(request) == PreconditionResult::Known
}

/// Converts a response to `304 Not Modified` (RFC 9110, 15.4.5).
pub(super) fn make_not_modified(response: &mut Response) {
    response.status = StatusCode::NOT_MODIFIED;
    response.headers.retain(|name, _| {
        !matches!(*name, CONTENT_ENCODING | CONTENT_LANGUAGE | CONTENT_RANGE | CONTENT_TYPE)
    });
    response.body = Body::Empty;
}

/// Converts a response to a range response. Returns `false` if the whole body must be sent.
/// Multi-range requests are rare, and a server may ignore them.
pub(super) fn apply_range(
    response: &mut Response,
    range: &HeaderValue,
    content: &Arc<CachedBody>,
) -> bool {
    let Some(length) = content.length() else { return false };
    let range = match range_requests::RangeRequest::parse(range.as_bytes(), length) {
        range_requests::RangeRequest::Parts(parts) if parts.len() == 1 => {
            let (start, end) = (parts[0].start, parts[0].end);
            response.status = StatusCode::PARTIAL_CONTENT;
            response.body = build_body(content, Some((start, end)));
            format!("bytes {start}-{}/{length}", end - 1)
        }
        range_requests::RangeRequest::Nothing => {
            response.status = StatusCode::RANGE_NOT_SATISFIABLE;
            response.headers.remove(CONTENT_TYPE);
            response.body = Body::Full(Bytes::new());
            format!("bytes */{length}")
        }
        _ => return false,
    };
    if let Ok(range) = HeaderValue::try_from(range) {
        response.headers.insert(CONTENT_RANGE, range);
    }
    true
}

/// Returns the body or a range of it. The content may still be arriving.
pub(super) fn build_body(content: &Arc<CachedBody>, range: Option<(u64, u64)>) -> Body {
    let (start, end) = range.map_or((0, None), |(start, end)| (start, Some(end)));
    if let (Some(bytes), Some(end)) = (content.as_contiguous(), end) {
        return Body::Full(bytes.slice(start as usize..end as usize));
    }
    Body::Stream(Box::new(StoredBody(content.range_reader(start, end))))
}

struct StoredBody(CachedBodyReader);

impl BodyStream for StoredBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        Poll::Ready(match ready!(self.0.poll_chunk(context)) {
            CachedChunk::Data(data) => Some(Ok(BodyFrame::Data(data))),
            CachedChunk::End => None,
            CachedChunk::Broken => Some(Err(BodyError::Cut)),
        })
    }

    fn remaining(&self) -> Option<u64> {
        self.0.remaining()
    }

    fn poll_upload(&mut self, _context: &mut Context<'_>) {}
}
