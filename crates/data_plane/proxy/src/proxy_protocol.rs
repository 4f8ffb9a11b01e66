//! Accepts PROXY protocol headers from downstream load balancers.

use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Buf;
use codec::proxy_protocol::{ProxiedAddresses, ProxyHeader, parse};

use crate::coarse_clock::{CoarseClock, DeadlineTimer};
use crate::net::{BufferedSocket, ReadSize};
use crate::protocol_detection::FIRST_BYTE_TIMEOUT;

/// The meaning of one peer's header.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeaderPolicy {
    /// The peer is trusted, and must send a header.
    Required,
    /// The peer is trusted, and may send a header.
    Optional,
    /// The peer is not trusted, so its header is discarded.
    Ignored,
}

/// The result of waiting for a header.
pub(crate) enum HeaderOutcome<R> {
    /// The peer has sent data. Holds the addresses of a trusted header.
    Received(Option<ProxiedAddresses>),
    /// The peer may be waiting for the greeting of this route's server.
    Silent(R),
    Closed,
}

/// How long a peer has sent nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SilencePeriod {
    Short,
    ReadTimeout,
}

impl HeaderPolicy {
    /// Waits for a header or other data. `silent_route` finds the route for a peer that sends nothing.
    pub(crate) async fn read_header<R>(
        self,
        socket: &mut BufferedSocket,
        clock: &CoarseClock,
        timer: &DeadlineTimer,
        deadline: Option<Instant>,
        silent_route: impl Fn(SilencePeriod) -> Option<R>,
    ) -> HeaderOutcome<R> {
        // A trusted header decides routing and access, so it gets the whole `readTimeout`.
        let early = (self == Self::Ignored).then(|| clock.now() + FIRST_BYTE_TIMEOUT);
        let early = early.filter(|early| deadline.is_none_or(|deadline| *early < deadline));
        let early = early.map(|early| (SilencePeriod::Short, Some(early)));
        for (period, limit) in early.into_iter().chain([(SilencePeriod::ReadTimeout, deadline)]) {
            timer.set(limit);
            let header = timer.timeout(poll_fn(|context| self.poll_header(socket, context))).await;
            timer.set(deadline);
            match header {
                Some(Ok(_)) if socket.is_read_closed => break,
                Some(Ok(addresses)) => return HeaderOutcome::Received(addresses),
                Some(Err(_)) => break,
                None if self == Self::Required || timer.is_aborted() => break,
                None => {}
            }
            if socket.read_buffer.is_empty()
                && let Some(route) = silent_route(period)
            {
                return HeaderOutcome::Silent(route);
            }
        }
        HeaderOutcome::Closed
    }

    /// Discards the header of a peer that was routed while silent, if it sends one after all. Fails
    /// if a trusted peer names a client, because rules and allowlists have seen another address.
    #[cold]
    pub(crate) fn poll_late_header(
        self,
        socket: &mut BufferedSocket,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if ready!(self.poll_header(socket, context))?.is_some() {
            tracing::debug!("closed a connection whose PROXY header arrived after readTimeout");
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Poll::Ready(Ok(()))
    }

    /// Consumes a header, and returns its addresses if they are trusted. Fails if it is malformed,
    /// truncated, or required and absent.
    fn poll_header(
        self,
        socket: &mut BufferedSocket,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<Option<ProxiedAddresses>>> {
        loop {
            let is_empty_stream = socket.is_read_closed && socket.read_buffer.is_empty();
            let header =
                if is_empty_stream { ProxyHeader::Absent } else { parse(&socket.read_buffer) };
            match header {
                ProxyHeader::Whole(length, addresses) => {
                    socket.read_buffer.advance(length);
                    return Poll::Ready(Ok(addresses.filter(|_| self != Self::Ignored)));
                }
                ProxyHeader::Absent if self != Self::Required => return Poll::Ready(Ok(None)),
                ProxyHeader::Unfinished if !socket.is_read_closed => {}
                _ => return Poll::Ready(Err(io::ErrorKind::InvalidData.into())),
            }
            ready!(socket.poll_fill(context, ReadSize::Head))?;
        }
    }
}
