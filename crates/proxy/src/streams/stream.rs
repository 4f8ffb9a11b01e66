//! hot path
//!
//! One stream: a request that runs through the same exchange as HTTP/1.1's.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::exchange::{Body, BodyError, Response, Upgrade};
use bytes::Bytes;
use codec::{BodyLength, Broken};
use header_list::HeaderList;
use http::header::SEC_WEBSOCKET_ACCEPT;
use http::{Method, StatusCode};

use crate::clock::Alarm;
use crate::http::ClientSide;
use crate::http::connection::ClientContext;
use crate::http::fields;
use crate::http::minimum_rate::MinimumRate;
use crate::http::serve::{self, Responder};
use crate::observe::Transfer;
use crate::streams::head::Head;
use crate::streams::request_body::RequestBody;
use crate::streams::response::{self, Sent};
use crate::streams::tunnel::Tunnel;
use crate::streams::{Abort, StreamProtocol};
use crate::upstream::pool::Lease;
use crate::worker::Worker;

/// A stream as its exchange sees the client.
pub(crate) struct Stream<C: StreamProtocol> {
    pub(crate) alarm: Rc<Alarm>,
    session: Rc<C>,
    id: C::Id,
    /// The client waits for `100 Continue` and has not got it.
    owes_continue: Cell<bool>,
    /// Nobody wants the rest of the request's body.
    has_unread: Cell<bool>,
    pub(crate) transfer: Transfer,
    pub(crate) pace: MinimumRate,
}

/// How long a client may go on sending a body after it was answered.
const BODY_LINGER: Duration = Duration::from_millis(250);
/// Of how much of it the client is relieved, beyond its window: the rest of most bodies.
const BODY_LINGER_BYTES: usize = 1024 * 1024;

/// How a stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// Its response went out, or was broken off from this side.
    Answered,
    /// The client reset it, made us reset it, or took the whole connection away.
    Broken,
}

impl<C: StreamProtocol> Stream<C> {
    fn new(session: &Rc<C>, id: C::Id, alarm: Rc<Alarm>, expects_continue: bool) -> Self {
        Self {
            alarm,
            session: Rc::clone(session),
            id,
            owes_continue: Cell::new(expects_continue),
            has_unread: Cell::new(false),
            transfer: Transfer::default(),
            pace: MinimumRate::default(),
        }
    }

    /// Begins to take the request's body in.
    async fn begin_body(self: &Rc<Self>, length: BodyLength) -> Body {
        let length = match length {
            BodyLength::None => return Body::Empty,
            BodyLength::Fixed(0) => {
                // The frame with the end may still be on its way.
                self.leave_unread();
                return Body::Full(Bytes::new());
            }
            BodyLength::Fixed(length) => Some(length),
            BodyLength::Chunked | BodyLength::UntilClose => None,
        };
        let ClientContext { worker, settings, .. } = self.session.context();
        let (limit, now) = (settings.read_timeout, worker.clock.now());
        self.pace.begin(&self.alarm, now, limit, self.transfer.received());
        RequestBody::new(Rc::clone(self), length).into_body().await
    }

    /// Tells when the client has gone: it reset the stream, or the connection is over.
    pub(crate) fn poll_gone(&self, context: &Context<'_>) -> Poll<()> {
        self.session.poll_broken(self.id, context).map(|_| ())
    }

    /// Ready while the client takes what is written.
    pub(crate) fn poll_writable(&self, context: &mut Context<'_>) -> Poll<()> {
        self.session.poll_writable(self.id, context)
    }

    /// Tells whether the client waits for `100 Continue`.
    pub(crate) fn owes_continue(&self) -> bool {
        self.owes_continue.get()
    }

    /// Says `100 Continue` if the client waits for it.
    pub(crate) fn send_continue(&self) {
        if self.owes_continue.get() {
            self.queue_interim(StatusCode::CONTINUE, HeaderList::new());
        }
    }

    /// Queues an interim response: 100 to 199, but not 101.
    pub(crate) fn queue_interim(&self, status: StatusCode, mut headers: HeaderList) {
        if status == StatusCode::CONTINUE {
            self.owes_continue.set(false);
        }
        fields::strip_for_streams(&mut headers);
        headers.remove(http::header::CONTENT_LENGTH);
        // After an error the stream is gone, which its task notices by itself.
        let _ = self.send_head(status, &headers, false);
    }

    /// Begins the response. `is_whole`: nothing follows.
    pub(crate) fn begin_response(
        &self,
        status: StatusCode,
        headers: &HeaderList,
        is_whole: bool,
    ) -> Result<(), Broken> {
        self.owes_continue.set(false);
        self.send_head(status, headers, is_whole)
    }

    fn send_head(
        &self,
        status: StatusCode,
        headers: &HeaderList,
        is_last: bool,
    ) -> Result<(), Broken> {
        self.session.send_head(self.id, status, headers, is_last)
    }

    /// Tells how much data the client has room for in one frame, at least one byte.
    pub(crate) fn poll_room(&self, context: &Context<'_>) -> Poll<Result<usize, Broken>> {
        self.session.poll_room(self.id, context)
    }

    /// Sends data that there is room for.
    pub(crate) fn send_data(&self, data: Bytes, is_last: bool) -> Result<(), Broken> {
        self.session.send_data(self.id, data, is_last)
    }

    /// Ends the response with trailers.
    pub(crate) fn send_trailers(&self, trailers: &HeaderList) -> Result<(), Broken> {
        self.session.send_trailers(self.id, trailers)
    }

    /// Gives the next data of the request; `None`: that was all but for the trailers. The client may
    /// send as much again once it is released.
    pub(crate) fn poll_data(&self, context: &Context<'_>) -> Poll<Option<Result<Bytes, Broken>>> {
        self.session.poll_data(self.id, context)
    }

    /// Gives the trailers of a request whose data is over.
    pub(crate) fn take_trailers(&self) -> Option<HeaderList> {
        self.session.take_trailers(self.id)
    }

    /// Tells whether everything was taken that the client has to send.
    pub(crate) fn is_request_taken(&self) -> bool {
        self.session.is_request_taken(self.id)
    }

    /// Tells whether the body takes too long to come.
    pub(crate) fn is_late(&self, context: &mut Context<'_>) -> bool {
        self.pace.is_late(&self.alarm, self.transfer.received(), context)
    }

    /// Lets the client send so many bytes more.
    pub(crate) fn release(&self, length: usize) {
        self.session.release(self.id, length);
    }

    /// Lets the client take the end of its response. It has the usual time for that.
    async fn complete(&self, client: &ClientContext<'_>) {
        if self.session.is_sent(self.id) {
            return;
        }
        let limit = client.settings.http.write_timeout;
        self.alarm.set(limit.map(|limit| client.worker.clock.now() + limit));
        let sent = self.alarm.limit(poll_fn(|context| self.poll_writable(context)));
        if sent.await.is_none() {
            self.reset(Abort::Internal);
        }
    }

    /// Says that nobody reads what is left of the request's body.
    pub(crate) fn leave_unread(&self) {
        self.has_unread.set(!self.is_request_taken());
    }

    /// Lets a client that was answered early say the rest. The stream would end with a reset otherwise, and
    /// some clients, such as curl 7.88, take the response for lost when both come at once.
    async fn linger(&self, worker: &Worker) {
        if !self.has_unread.get() {
            return;
        }
        self.alarm.set(Some(worker.clock.now() + BODY_LINGER));
        let mut left = BODY_LINGER_BYTES;
        poll_fn(|context| {
            loop {
                match self.poll_data(context) {
                    Poll::Ready(Some(Ok(data))) if left > 0 => {
                        left = left.saturating_sub(data.len());
                        self.release(data.len());
                    }
                    Poll::Ready(Some(Ok(_))) => {}
                    Poll::Ready(_) => return Poll::Ready(()),
                    Poll::Pending if self.alarm.is_over(context) => return Poll::Ready(()),
                    Poll::Pending => return Poll::Pending,
                }
            }
        })
        .await;
    }

    /// Ends the stream without, or inside, its response.
    pub(crate) fn reset(&self, reason: Abort) {
        self.session.reset(self.id, reason);
    }
}

/// Serves a stream to its end.
pub(crate) async fn serve<C: StreamProtocol>(
    session: &Rc<C>,
    id: C::Id,
    alarm: Rc<Alarm>,
    head: Head,
) -> Ended {
    let Head { request: head, is_tunnel, .. } = head;
    let stream = Rc::new(Stream::new(session, id, alarm, head.expects_continue));
    // A stream that was reset meanwhile is not worth a request to a server.
    let is_gone = poll_fn(|context| Poll::Ready(stream.poll_gone(context).is_ready()));
    if is_gone.await {
        return Ended::Broken;
    }
    let reply = Reply { stream: &stream, is_head: head.method == Method::HEAD, is_tunnel };
    let body = stream.begin_body(head.body).await;
    let mut context = session.context();
    let own = session.own_connection(id);
    if let Some(own) = &own {
        context.connection = own;
    }
    let ended = serve::serve(&context, &reply, head, body).await;
    if ended == Ended::Answered {
        stream.complete(&context).await;
        stream.linger(context.worker).await;
    }
    ended
}

/// Answers a head that is not served.
pub(crate) async fn refuse<C: StreamProtocol>(session: &Rc<C>, id: C::Id, status: StatusCode) {
    let context = session.context();
    let stream = Rc::new(Stream::new(session, id, context.worker.clock.alarm(), false));
    let record = context.worker.observers.begin_unread(context.settings, C::VERSION);
    let reply = Reply { stream: &stream, is_head: false, is_tunnel: false };
    serve::refuse(&context, &reply, status, record).await;
    stream.leave_unread();
    stream.linger(context.worker).await;
}

/// Answers the request of a stream.
struct Reply<'a, C: StreamProtocol> {
    stream: &'a Stream<C>,
    is_head: bool,
    /// The request is an extended CONNECT.
    is_tunnel: bool,
}

impl<C: StreamProtocol> Responder for Reply<'_, C> {
    type End = Ended;

    fn client(&self) -> ClientSide<'_> {
        C::client_side(self.stream)
    }

    fn transfer(&self) -> &Transfer {
        &self.stream.transfer
    }

    async fn send(&self, response: &mut Response, keeps_headers: bool) -> Ended {
        let Self { stream, is_head, .. } = *self;
        match response::send(&stream.session.context(), stream, is_head, keeps_headers, response)
            .await
        {
            Sent::Whole => Ended::Answered,
            Sent::Gone => Ended::Broken,
            Sent::Cut => {
                stream.reset(Abort::Internal);
                Ended::Answered
            }
        }
    }

    async fn send_refusal(&self, response: &mut Response) -> Ended {
        self.send(response, false).await
    }

    async fn tunnel(&self, response: &mut Response, upgrade: Upgrade) -> Ended {
        let stream = self.stream;
        let Some(lease) = upgrade.0.downcast::<Lease>().ok().filter(|_| self.is_tunnel) else {
            stream.reset(Abort::Internal);
            return Ended::Answered;
        };
        // Seen from outside this is an answered CONNECT (RFC 8441, 5; RFC 9220, 3).
        response.status = StatusCode::OK;
        let mut headers = response.headers.clone();
        fields::strip_for_streams(&mut headers);
        headers.remove(SEC_WEBSOCKET_ACCEPT);
        if stream.begin_response(response.status, &headers, false).is_err() {
            stream.transfer.broke_off(BodyError::Cut);
            return Ended::Broken;
        }
        Tunnel { stream, server: &lease.connection.wire }.carry().await;
        Ended::Answered
    }

    fn abandon(&self) -> Ended {
        Ended::Broken
    }

    fn withhold(&self) -> Ended {
        self.stream.reset(Abort::Cancelled);
        Ended::Answered
    }
}
