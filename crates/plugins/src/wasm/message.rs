//! What a guest sees and changes: a request, and the answer to it.

use std::net::SocketAddr;

use bytes::Bytes;
use exchange::{Authority, Body, Exchange, Response, Target};
use files::spool::joined;
use header_list::HeaderList;
use http::header::{CONTENT_LENGTH, HOST, HeaderName, HeaderValue};
use http::{Method, StatusCode, Version};

/// One request on its way through a guest. The exchange gets everything back afterwards.
pub(super) struct Message {
    pub(super) method: Method,
    pub(super) target: Target,
    version: Version,
    host: HeaderValue,
    pub(super) client: SocketAddr,
    pub(super) request: HeaderList,
    pub(super) response: HeaderList,
    pub(super) status: Option<StatusCode>,
    /// The length of the header fields that the guest has set.
    pub(super) given_bytes: usize,
    /// That of the request, and that of the response.
    pub(super) bodies: [Content; 2],
}

/// A body as far as the guest has read it, and what the guest wants in its place.
#[derive(Default)]
pub(super) struct Content {
    pub(super) read: Vec<u8>,
    /// What of it the guest has.
    pub(super) position: usize,
    pub(super) is_over: bool,
    pub(super) written: Option<Vec<u8>>,
}

impl Default for Message {
    fn default() -> Self {
        Self {
            method: Method::GET,
            target: Target::known("/".into(), 1),
            version: Version::HTTP_11,
            host: HeaderValue::from_static(""),
            client: SocketAddr::from(([0, 0, 0, 0], 0)),
            request: HeaderList::new(),
            response: HeaderList::new(),
            status: None,
            given_bytes: 0,
            bodies: Default::default(),
        }
    }
}

impl Message {
    /// Takes over the head of a request.
    pub(super) fn of_request(exchange: &mut Exchange) -> Self {
        let (request, peer) = (&mut exchange.request, exchange.connection.peer);
        let mut message = Self {
            method: request.method.clone(),
            target: request.target.clone(),
            version: request.version,
            host: request.authority.text().clone(),
            client: SocketAddr::new(peer.ip().to_canonical(), peer.port()),
            request: std::mem::take(&mut request.headers),
            ..Self::default()
        };
        message.bodies[0].is_over = request.body.is_empty();
        message.bodies[1].is_over = true;
        message
    }

    /// Takes over the head of an answer as well. What the guest has set before is there, unless the server says it too.
    pub(super) fn with_response(exchange: &mut Exchange, set_before: HeaderList) -> Self {
        let mut message = Self::of_request(exchange);
        let response = &mut exchange.response;
        message.response = std::mem::take(&mut response.headers);
        for (name, value) in &set_before {
            if !message.response.contains_key(name) {
                message.response.append(name.clone(), value.clone());
            }
        }
        message.status = Some(response.status);
        message.bodies[0].is_over = true;
        message.bodies[1].is_over = response.body.is_empty();
        message
    }

    /// Gives the request back as the guest left it. Returns the body as it came, if the guest has read it and put
    /// another in its place.
    pub(super) fn give_request(&mut self, exchange: &mut Exchange) -> Option<Bytes> {
        let request = &mut exchange.request;
        request.method = std::mem::take(&mut self.method);
        request.target = self.target.clone();
        request.headers = std::mem::take(&mut self.request);
        if *request.authority.text() != self.host {
            request.authority = Authority::new(self.host.clone());
        }
        let body = &mut self.bodies[0];
        let is_replaced = body.is_over && body.written.is_some();
        let before = is_replaced.then(|| std::mem::take(&mut body.read).into());
        body.give(&mut request.body);
        before
    }

    /// Gives the answer back as the guest left it.
    pub(super) fn give_response(&mut self, response: &mut Response) {
        response.headers = std::mem::take(&mut self.response);
        response.status = self.status.unwrap_or(response.status);
        if self.bodies[1].give(&mut response.body) {
            response.headers.remove(CONTENT_LENGTH);
        }
    }

    /// The answer of a guest that lets nobody else answer.
    pub(super) fn answer(&mut self) -> Response {
        let body = self.bodies[1].written.take().unwrap_or_default();
        let mut response = Response::bare(self.status.unwrap_or(StatusCode::OK), body);
        response.headers = std::mem::take(&mut self.response);
        response.headers.remove(CONTENT_LENGTH);
        response
    }

    pub(super) fn protocol(&self) -> &'static str {
        match self.version {
            Version::HTTP_10 => "HTTP/1.0",
            Version::HTTP_2 => "HTTP/2.0",
            Version::HTTP_3 => "HTTP/3.0",
            _ => "HTTP/1.1",
        }
    }

    /// The header fields of a kind. Trailers are not shown.
    pub(super) fn fields(&mut self, kind: i32) -> Option<&mut HeaderList> {
        match kind {
            0 => Some(&mut self.request),
            1 => Some(&mut self.response),
            _ => None,
        }
    }

    /// The host, where a field of a request has this name.
    pub(super) fn host(&mut self, kind: i32, name: &HeaderName) -> Option<&mut HeaderValue> {
        (kind == 0 && *name == HOST).then_some(&mut self.host)
    }
}

impl Content {
    /// Puts the body in its place. Tells whether it is another one.
    fn give(&mut self, body: &mut Body) -> bool {
        if let Some(written) = self.written.take() {
            *body = Body::Full(written.into());
            return true;
        }
        let read = std::mem::take(&mut self.read);
        if !read.is_empty() {
            let length = body.length().map(|rest| rest + read.len() as u64);
            *body = match self.is_over {
                true => Body::Full(read.into()),
                false => joined(read.into(), body.take(), length),
            };
        }
        false
    }
}
