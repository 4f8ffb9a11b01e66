//! The request and response as a guest sees and modifies them.

use std::net::SocketAddr;

use bytes::Bytes;
use exchange::{
    Authority, Body, DotSegmentError, EditedHeaders, Exchange, RequestTarget, Response,
};
use header_list::HeaderList;
use http::header::{CONTENT_LENGTH, HOST, HeaderName, HeaderValue, SET_COOKIE, VARY};
use http::{Method, StatusCode, Version};
use spool::prepend_bytes;

/// A request and its response while a guest holds them. Both return to the exchange afterward.
pub(super) struct GuestExchange {
    pub(super) method: Method,
    pub(super) target: RequestTarget,
    version: Version,
    host: HeaderValue,
    pub(super) client: SocketAddr,
    pub(super) request_headers: HeaderList,
    /// The request headers that the guest has set or removed.
    edited_headers: Vec<HeaderName>,
    pub(super) response_headers: HeaderList,
    pub(super) status: Option<StatusCode>,
    /// Total size of the headers that the guest has set.
    pub(super) added_header_bytes: usize,
    /// The request body and the response body.
    pub(super) bodies: [GuestBody; 2],
}

/// The part of a body read so far, and the guest's replacement.
#[derive(Default)]
pub(super) struct GuestBody {
    pub(super) buffer: Vec<u8>,
    /// Offset in `buffer` up to which the guest has consumed it.
    pub(super) position: usize,
    pub(super) is_eof: bool,
    pub(super) replacement: Option<Vec<u8>>,
}

/// Bounds the work for a guest that edits headers in a loop.
const EDITED_HEADERS_MAX: usize = 256;

impl Default for GuestExchange {
    fn default() -> Self {
        Self {
            method: Method::GET,
            target: RequestTarget::from_validated("/".into(), 1),
            version: Version::HTTP_11,
            host: HeaderValue::from_static(""),
            client: SocketAddr::from(([0, 0, 0, 0], 0)),
            request_headers: HeaderList::new(),
            edited_headers: Vec::new(),

            response_headers: HeaderList::new(),
            status: None,
            added_header_bytes: 0,
            bodies: Default::default(),
        }
    }
}

impl GuestExchange {
    /// Takes the request head from the exchange.
    pub(super) fn take_request(exchange: &mut Exchange) -> Self {
        let (request, peer) = (&mut exchange.request, exchange.connection.peer);
        let mut message = Self {
            method: request.method.clone(),
            target: request.target.clone(),
            version: request.version,
            host: request.authority.raw().clone(),
            client: SocketAddr::new(peer.ip().to_canonical(), peer.port()),
            request_headers: std::mem::take(&mut request.headers),
            ..Self::default()
        };
        message.bodies[0].is_eof = request.body.is_empty();
        message.bodies[1].is_eof = true;
        message
    }

    /// Takes the response head too. Headers that the guest set earlier are added unless the
    /// upstream sent them. `Set-Cookie` and `Vary` are always added.
    pub(super) fn take_with_response(
        exchange: &mut Exchange,
        mut early_headers: HeaderList,
    ) -> Self {
        let mut message = Self::take_request(exchange);
        let response = &mut exchange.response;
        message.response_headers = std::mem::take(&mut response.headers);
        early_headers.retain(|name, _| {
            *name == SET_COOKIE || *name == VARY || !message.response_headers.contains_key(name)
        });
        for (name, value) in &early_headers {
            message.response_headers.append(name.clone(), value.clone());
        }
        message.status = Some(response.status);
        message.bodies[0].is_eof = true;
        message.bodies[1].is_eof = response.body.is_empty();
        message
    }

    /// Moves the modified request back to the exchange. Returns the original body if the guest read
    /// and replaced it, or an error if it has set an unsafe path.
    pub(super) fn restore_request(
        &mut self,
        exchange: &mut Exchange,
    ) -> Result<Option<Bytes>, DotSegmentError> {
        let request = &mut exchange.request;
        request.method = std::mem::take(&mut self.method);

        request.headers = std::mem::take(&mut self.request_headers);
        if *request.authority.raw() != self.host {
            request.authority = Authority::new(self.host.clone());
        }
        let body = &mut self.bodies[0];
        let is_replaced = body.is_eof && body.replacement.is_some();
        let before = is_replaced.then(|| std::mem::take(&mut body.buffer).into());
        if body.restore_or_replace(&mut request.body) {
            request.mark_body_edited();
        }
        if !self.edited_headers.is_empty() {
            EditedHeaders::new(std::mem::take(&mut self.edited_headers), &[])
                .remove_other_copies(request);
        }
        if *request.target != self.target {
            request.replace_target(self.target.clone())?;
        }
        Ok(before)
    }

    /// Moves the modified response back.
    pub(super) fn restore_response(&mut self, response: &mut Response) {
        response.headers = std::mem::take(&mut self.response_headers);
        response.status = self.status.unwrap_or(response.status);
        if self.bodies[1].restore_or_replace(&mut response.body) {
            response.headers.remove(CONTENT_LENGTH);
        }
    }

    /// Builds the response of a guest that handles the request itself.
    pub(super) fn build_response(&mut self) -> Response {
        let body = self.bodies[1].replacement.take().unwrap_or_default();
        let mut response = Response::with_body(self.status.unwrap_or(StatusCode::OK), body);
        response.headers = std::mem::take(&mut self.response_headers);
        response.headers.remove(CONTENT_LENGTH);
        response
    }

    pub(super) fn protocol(&self) -> &'static str {
        util::version_text(self.version)
    }

    /// Returns the headers of a kind. Trailers are not exposed.
    pub(super) fn headers_mut(&mut self, kind: i32) -> Option<&mut HeaderList> {
        match kind {
            0 => Some(&mut self.request_headers),
            1 => Some(&mut self.response_headers),
            _ => None,
        }
    }

    /// Like [`Self::headers_mut`], to set or remove a header.
    pub(super) fn edit_header(&mut self, kind: i32, name: &HeaderName) -> Option<&mut HeaderList> {
        let edited = &mut self.edited_headers;
        if kind == 0 && edited.len() < EDITED_HEADERS_MAX && !edited.contains(name) {
            edited.push(name.clone());
        }
        self.headers_mut(kind)
    }

    /// Returns the host if `name` is the request's `Host` header.
    pub(super) fn host_mut(&mut self, kind: i32, name: &HeaderName) -> Option<&mut HeaderValue> {
        (kind == 0 && *name == HOST).then_some(&mut self.host)
    }
}

impl GuestBody {
    /// Restores or replaces the body. Returns `true` if it was replaced.
    fn restore_or_replace(&mut self, body: &mut Body) -> bool {
        if let Some(written) = self.replacement.take() {
            *body = Body::Full(written.into());
            return true;
        }
        let read = std::mem::take(&mut self.buffer);
        if !read.is_empty() {
            let length = body.length().map(|rest| rest + read.len() as u64);
            *body = match self.is_eof {
                true => Body::Full(read.into()),
                false => prepend_bytes(read.into(), body.take(), length),
            };
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, StubService};

    #[test]
    fn guest_cannot_make_a_dot_segment() {
        let mut exchange = fixture::exchange("192.0.2.7", "/", &[], StubService(200, ""));
        let mut set_target = |target: &str| {
            let mut message = GuestExchange::take_request(&mut exchange);
            message.target = target.parse().expect("a target");
            message.restore_request(&mut exchange).is_ok()
        };
        assert!(set_target("/b"));
        assert!(!set_target("/public/../admin"));
        assert_eq!(exchange.request.path(), "/b");
    }

    #[test]
    fn early_response_headers_keep_all_values_and_cookies() {
        let exchange = |fields: &[(&'static str, &str)]| {
            fixture::exchange("192.0.2.7", "/", fields, StubService(200, ""))
        };
        let upstream = [("set-cookie", "app=1"), ("server", "app")];
        let early = [("set-cookie", "guest=1"), ("server", "guest"), ("link", "a"), ("link", "b")];
        let mut answered = exchange(&[]);
        answered.response.headers = exchange(&upstream).request.headers;
        let message =
            GuestExchange::take_with_response(&mut answered, exchange(&early).request.headers);
        let mut lines = fixture::header_lines(&message.response_headers);
        lines.sort();
        assert_eq!(
            lines,
            ["link: a", "link: b", "server: app", "set-cookie: app=1", "set-cookie: guest=1"]
        );
    }
}
