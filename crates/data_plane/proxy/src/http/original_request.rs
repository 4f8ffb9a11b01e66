//! hot path
//!
//! Keeps a request as its client sent it, so that it can be routed again after a hold.
//!
//! Middlewares edit a request in place, and copying every head would cost a few percent of a small
//! request. So a route copies all its requests only during an outage, and otherwise 20 a second,
//! which covers the first that meet one.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use ::exchange::{Body, BodyStream, ClientConnectionInfo, Exchange, Request};
use routing::Route;

use crate::http::exchange_loop::ExchangeDriver;

const COPY_INTERVAL_MS: u64 = 50;
/// The copies that a quiet route may make at once, as for the resources of a page.
const COPY_BURST: u64 = 8;

#[derive(Default)]
pub(super) enum OriginalRequest {
    /// The exchange still has it.
    #[default]
    Unedited,
    Copied(Box<RequestCopy>),
    Lost,
}

pub(super) struct RequestCopy {
    /// It has its own body, unless that is a stream.
    request: Request,
    stream: Option<StreamIdentity>,
    /// A middleware may replace the client's address.
    connection: Rc<ClientConnectionInfo>,
}

/// Changes when a stage wraps a body, or reads from it.
#[derive(PartialEq)]
struct StreamIdentity {
    address: *const (),
    size: usize,
    remaining: Option<u64>,
}

impl ExchangeDriver<'_> {
    /// Must be called before anything edits the request.
    #[inline]
    pub(super) fn keep_original(&mut self, exchange: &Exchange) {
        if matches!(self.original, OriginalRequest::Unedited) {
            self.original = self.copy_if_affordable(exchange);
        }
    }

    #[inline(never)]
    fn copy_if_affordable(&self, exchange: &Exchange) -> OriginalRequest {
        let Some(origin) = &self.origin else { return OriginalRequest::Lost };
        let now = self.worker.clock.coarse_now();
        if !try_charge_copy(origin.route, now.millis_since_origin())
            && !self.worker.workers.outages.is_active(now)
        {
            return OriginalRequest::Lost;
        }
        OriginalRequest::Copied(RequestCopy::new(exchange))
    }
}

impl OriginalRequest {
    pub(super) fn is_unedited(&self) -> bool {
        matches!(self, Self::Unedited)
    }

    /// Returns the copy, and the connection that it was routed with.
    pub(super) fn copy(&self) -> Option<(&Request, &ClientConnectionInfo)> {
        match self {
            Self::Copied(copy) => Some((&copy.request, &copy.connection)),
            Self::Unedited | Self::Lost => None,
        }
    }

    /// Puts the request back into its exchange. Returns `false` if its head or body is gone.
    pub(super) fn restore(self, exchange: &mut Exchange) -> bool {
        let RequestCopy { request, stream, connection } = match self {
            Self::Unedited => return true,
            Self::Copied(copy) => *copy,
            Self::Lost => return false,
        };
        match stream {
            None => exchange.request = request,
            Some(_) if stream == StreamIdentity::of(&exchange.request.body) => {
                exchange.request.replace_head(request);
            }
            Some(_) => return false,
        }
        exchange.connection = connection;
        true
    }
}

impl RequestCopy {
    #[cold]
    fn new(exchange: &Exchange) -> Box<Self> {
        let mut request = exchange.request.clone_head();
        if let Body::Full(bytes) = &exchange.request.body {
            request.body = Body::Full(bytes.clone());
        }
        let stream = StreamIdentity::of(&exchange.request.body);
        Box::new(Self { request, stream, connection: Rc::clone(&exchange.connection) })
    }
}

impl StreamIdentity {
    fn of(body: &Body) -> Option<Self> {
        let Body::Stream(stream) = body else { return None };
        let stream: &dyn BodyStream = &**stream;
        let address = std::ptr::from_ref(stream).cast();
        Some(Self { address, size: size_of_val(stream), remaining: stream.remaining() })
    }
}

/// Workers that race may make a few more copies.
#[inline]
fn try_charge_copy(route: &Route, now_ms: u64) -> bool {
    let due_at = route.next_copy_at.load(Relaxed);
    let is_due = due_at <= now_ms;
    if is_due {
        let earliest = now_ms - (COPY_BURST - 1) * COPY_INTERVAL_MS;
        route.next_copy_at.store(due_at.max(earliest) + COPY_INTERVAL_MS, Relaxed);
    }
    is_due
}
