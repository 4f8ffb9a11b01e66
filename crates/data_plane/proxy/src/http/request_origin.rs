//! hot path
//!
//! The downstream side of a request, as routers, services and upstreams see it.

use std::future::{Future, poll_fn};
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::exchange::{BandwidthBuckets, Body, ClientConnectionInfo, ProxyError, Request, Response};
use header_list::HeaderList;
use http::header::EXPECT;
use http::{StatusCode, Version};
use routing::HttpServersTransport;
use telemetry::ReasonCode;

use crate::entry_point_settings::{EntryPointSettings, ForwardedSettings};
use crate::http::exchange_client::ClientSide;
use crate::http::hop_by_hop;
use crate::http::local_responses::advertise_http3;

/// The close behind a shorter body arrives anyway. A longer one fits into no socket buffer, so the
/// server gets no complete request from a client that has left.
const SPOOLED_LENGTHS: RangeInclusive<u64> = (48 << 10)..=(64 << 20);

/// The origin of a request.
#[derive(Clone, Copy)]
pub(crate) struct Downstream<'a> {
    pub(crate) connection: &'a ClientConnectionInfo,
    /// The client that waits for the response; `None` for requests that Ferrovia makes itself.
    pub(crate) client: Option<ClientSide<'a>>,
    /// The settings of the client's entry point. With `None`, the client is not added to
    /// `X-Forwarded-For`.
    pub(crate) settings: Option<&'a Arc<EntryPointSettings>>,
}

impl<'a> Downstream<'a> {
    /// Returns the `X-Forwarded-For` settings, or `None` if the header is not written.
    pub(crate) fn forwarded_settings(&self) -> Option<&'a ForwardedSettings> {
        self.settings.map(|settings| &settings.http.forwarded)
    }

    /// Returns what identifies the client to a load balancer: usually its IP address.
    #[inline]
    pub(crate) fn balancing_key<'r>(&self, request: &'r Request) -> &'r [u8]
    where
        'a: 'r,
    {
        request.balancing_key().unwrap_or_else(|| self.connection.peer_ip.as_bytes())
    }

    /// Adds `Alt-Svc` if the response is for a client.
    pub(crate) fn advertise_http3(&self, response: &mut Response) {
        if let (Some(_), Some(settings)) = (self.client, self.settings) {
            advertise_http3(settings, response);
        }
    }

    /// Applies a bandwidth limit, unless the request is Ferrovia's own.
    pub(crate) fn limit_bandwidth(&self, buckets: &BandwidthBuckets, request_body: &mut Body) {
        if let Some(client) = self.client {
            client.limit_bandwidth(buckets, request_body);
        }
    }

    /// Resolves when the time for the request body is over, whether the client is slow or the
    /// upstream is not consuming it.
    pub(crate) fn poll_body_timeout(
        &self,
        transport: &HttpServersTransport,
        context: &mut Context<'_>,
    ) -> Poll<ReasonCode> {
        let Some(client) = self.client.filter(|client| client.has_unread_body()) else {
            return Poll::Pending;
        };
        if client.deadlines().poll_read_expired(context) {
            return Poll::Ready(ReasonCode::ClientTimeout);
        }
        // A transport's `writeTimeout` alone decides how long the upstream may pause.
        let has_write_timeout =
            transport.attempt_timeouts.is_some_and(|timeouts| timeouts.write.is_some());
        match !has_write_timeout && client.poll_body_timed_out(context) {
            true => Poll::Ready(ReasonCode::ResponseHeaderTimeout),
            false => Poll::Pending,
        }
    }

    /// Resolves when the client disconnects or the router's `writeTimeout` expires.
    pub(crate) fn poll_abort(&self, context: &mut Context<'_>) -> Poll<ReasonCode> {
        match self.client {
            Some(client) if client.poll_disconnected(context).is_ready() => {
                Poll::Ready(ReasonCode::ClientGone)
            }
            Some(client) => client.deadlines().poll_write_expired(context),
            None => Poll::Pending,
        }
    }

    /// Returns `true` if the router's `writeTimeout` has expired.
    pub(crate) fn has_timed_out(&self) -> bool {
        let expired = self.client.and_then(|client| client.deadlines().expiry_reason());
        expired == Some(ReasonCode::RouterTimeout)
    }

    /// Awaits a prerequisite of the request, and fails if [`Self::poll_abort`] resolves first.
    pub(crate) async fn cancel_on_disconnect<T>(
        &self,
        future: impl Future<Output = T>,
    ) -> Result<T, ProxyError> {
        let mut future = pin!(future);
        poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(value) => Poll::Ready(Ok(value)),
            Poll::Pending => {
                self.poll_abort(context).map(|reason| Err(ProxyError::before_sending(reason)))
            }
        })
        .await
    }

    /// Awaits a server for a request that none has received. Fails if its client gives up.
    ///
    /// An HTTP/1.1 client closes its connection behind its body. A large one may still be in the
    /// client's own socket buffer, so this spools it meanwhile.
    pub(crate) async fn wait_unsent<T>(
        &self,
        body: &mut Body,
        future: impl Future<Output = T>,
    ) -> Result<T, ProxyError> {
        let mut future = pin!(future);
        let hides_close = matches!(self.client, Some(client @ ClientSide::Http1(_))
            if client.has_unread_body() && !client.is_awaiting_continue())
            && body.length().is_none_or(|length| SPOOLED_LENGTHS.contains(&length));
        let waiting = poll_fn(|context| {
            let polled = future.as_mut().poll(context);
            if polled.is_pending() && hides_close {
                *body = spool::read_ahead(body.take());
                body.poll_upload(context);
            }
            match self.client.is_some_and(ClientSide::has_closed) {
                true => Poll::Ready(Err(ProxyError::before_sending(ReasonCode::ClientGone))),
                false => polled.map(Ok),
            }
        });
        self.cancel_on_disconnect(waiting).await?
    }

    /// Returns how long the request has waited for the client to send its body.
    #[inline]
    pub(crate) fn upload_wait(&self) -> Duration {
        self.client.map_or(Duration::ZERO, |client| client.upload_wait().total())
    }

    /// Returns `true` if the request is waiting for the client to send more of its body.
    pub(crate) fn is_awaiting_upload(&self) -> bool {
        self.client.is_some_and(|client| client.upload_wait().since().is_some())
    }

    /// Returns `true` if the body should wait for the upstream's `100 Continue`: the upstream is asked
    /// for one, and nothing has made the client start sending.
    pub(crate) fn awaits_continue(&self, request: &Request) -> bool {
        self.client.is_some_and(ClientSide::is_awaiting_continue)
            && request.headers.contains_key(EXPECT)
    }

    /// Flushes queued interim responses, so that they are read from the upstream no faster than the
    /// client accepts them.
    pub(crate) fn poll_interim_sent(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), ProxyError>> {
        match self.client {
            Some(client) => client
                .poll_interim_sent(context)
                .map_err(|_| ProxyError::after_sending(ReasonCode::ClientGone)),
            None => Poll::Ready(Ok(())),
        }
    }

    /// Forwards an interim response.
    pub(crate) fn forward_interim(
        &self,
        version: Version,
        status: StatusCode,
        mut headers: HeaderList,
    ) {
        // Skip a 100 that the client already has or did not request.
        let should_forward = |client: &ClientSide<'_>| {
            status != StatusCode::CONTINUE || client.is_awaiting_continue()
        };
        if let Some(client) = self.client.filter(should_forward) {
            hop_by_hop::strip_response(&mut headers, status, false);
            client.queue_interim(version, status, headers);
        }
    }
}
