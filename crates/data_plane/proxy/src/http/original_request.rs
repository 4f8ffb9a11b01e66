//! hot path
//!
//! Keeps a request as its client sent it, so that it can be routed again after a wait.
//!
//! Middlewares edit a request in place, and copying every head would cost a few percent of a small
//! request. So a route copies uploads, requests that a `retry` may repeat, all during an outage, and
//! otherwise 20 a second, which covers the first that meet one. Each request that has to wait earns its route a few more.

use std::cell::OnceCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ::exchange::{Body, ClientConnectionInfo, Exchange, Request, Stage};
use routing::{Route, RoutingSnapshot};

use crate::http::exchange_loop::ExchangeDriver;

const COPY_INTERVAL_MS: u64 = 50;
/// The copies that a quiet route may make at once, as for the resources of a page.
const COPY_BURST: u64 = 8;

/// Unset while the exchange still has the request unedited, and `None` if it is lost.
#[derive(Default)]
pub(super) struct OriginalRequest(OnceCell<Option<Box<RequestCopy>>>);

struct RequestCopy {
    /// It has its own body, unless that is a stream.
    request: Request,
    /// A middleware may replace the client's address.
    connection: Rc<ClientConnectionInfo>,
}

impl ExchangeDriver<'_> {
    /// Must be called before anything edits the request.
    #[inline]
    pub(super) fn keep_original(&self, exchange: &Exchange) {
        if let Some(origin) = self.origin
            && origin.original.0.get().is_none()
        {
            let _ = origin.original.0.set(self.copy_if_affordable(origin.route, exchange));
        }
    }

    /// Lets the route copy its next requests, because they may have to wait as this one does.
    pub(super) fn expect_more_waits(&self) {
        if let Some(origin) = self.origin {
            earn_copies(origin.route);
        }
    }

    #[inline(never)]
    fn copy_if_affordable(&self, route: &Route, exchange: &Exchange) -> Option<Box<RequestCopy>> {
        let now = self.worker.clock.coarse_now();
        let is_affordable = matches!(exchange.request.body, Body::Stream(_))
            || try_charge_copy(route, now.millis_since_origin())
            || self.worker.workers.outages.is_active(now)
            || route.stages.iter().any(|it| matches!(it, Stage::Async { kind: "Retry", .. }));
        is_affordable.then(|| RequestCopy::new(exchange))
    }
}

impl OriginalRequest {
    pub(super) fn is_lost(&self) -> bool {
        matches!(self.0.get(), Some(None))
    }

    /// Returns the route that the request would take in another snapshot.
    pub(super) fn find_route<'a>(
        &self,
        snapshot: &'a RoutingSnapshot,
        exchange: &Exchange,
    ) -> Option<&'a Arc<Route>> {
        match self.0.get() {
            None => snapshot.find_route(&exchange.request, &exchange.connection),
            Some(Some(copy)) => snapshot.find_route(&copy.request, &copy.connection),
            Some(None) => {
                let mut request = exchange.request.clone_head();
                request.restore_client_target();
                snapshot.find_route(&request, &exchange.connection)
            }
        }
    }

    /// Returns `false` if the head or the body is gone, or if a write could run twice although no
    /// `retry` has asked for that.
    pub(super) fn can_restore(&self, exchange: &Exchange) -> bool {
        let Exchange { request, delivery, record, .. } = exchange;
        let (original, has_body) = match self.0.get() {
            None => (request, !request.body.is_spent()),
            Some(Some(copy)) => {
                (&copy.request, !copy.request.body.is_spent() || has_client_body(request))
            }
            Some(None) => return false,
        };
        has_body
            && (!delivery.may_be_processed()
                || original.method.is_idempotent()
                || record.retry_count > 0)
    }

    /// Puts the request back into its exchange, if it can.
    #[cold]
    pub(super) fn restore(self, exchange: &mut Exchange) -> bool {
        if !self.can_restore(exchange) {
            return false;
        }
        if let Some(Some(copy)) = self.0.into_inner() {
            exchange.connection = copy.connection;
            match copy.request.body.is_spent() {
                true => exchange.request.replace_head(copy.request),
                false => exchange.request = copy.request,
            }
        }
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
        Box::new(Self { request, connection: Rc::clone(&exchange.connection) })
    }
}

/// Runs the phase of a middleware. If that has to wait, so may the next requests of its route.
#[inline]
pub(super) fn note_wait<F: Future + Unpin>(
    route: Option<&Route>,
    mut phase: F,
) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        let outcome = std::pin::Pin::new(&mut phase).poll(context);
        if let Some(route) = route.filter(|_| outcome.is_pending()) {
            earn_copies(route);
        }
        outcome
    })
}

fn earn_copies(route: &Route) {
    route.next_copy_at.store(0, Relaxed);
}

/// Returns `true` if a request still has the content of its client's stream, buffered or not.
fn has_client_body(request: &Request) -> bool {
    matches!(request.body, Body::Full(_) | Body::Stream(_))
        && !request.extensions.as_ref().is_some_and(|it| it.has_edited_body)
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
