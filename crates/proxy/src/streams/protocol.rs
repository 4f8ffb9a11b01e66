//! What HTTP/2 and HTTP/3 do differently for a stream.

use std::rc::Rc;
use std::task::{Context, Poll};

use ::exchange::Connection;
use bytes::Bytes;
use codec::Broken;
use header_list::HeaderList;
use http::{StatusCode, Version};

use crate::http::ClientSide;
use crate::http::connection::ClientContext;
use crate::runners::Runners;
use crate::streams::flood::Counters;
use crate::streams::{OpenStreams, Stream, StreamJob};
use crate::worker::Worker;

/// A client's connection, which carries streams. All of them share it.
pub(crate) trait StreamProtocol: Sized + 'static {
    /// The number of a stream.
    type Id: Copy + 'static;

    const VERSION: Version;
    /// The length of a DATA frame.
    const FRAME_MAX: usize;

    /// The facts that all requests share.
    fn context(&self) -> ClientContext<'_>;

    fn under_way(&self) -> &OpenStreams;

    /// Counts measures against abuse.
    fn counters(worker: &Worker) -> &Counters;

    fn runners(worker: &Worker) -> &Runners<StreamJob<Self>>;

    /// A stream as an exchange sees it.
    fn client_side(stream: &Stream<Self>) -> ClientSide<'_>;

    /// The description of the connection for one stream, if that has its own.
    fn own_connection(&self, stream: Self::Id) -> Option<Rc<Connection>>;

    /// Has the connection look at what has changed.
    fn wake(&self);

    /// Ready when the stream has ended before its time.
    fn poll_broken(&self, stream: Self::Id, context: &Context<'_>) -> Poll<Broken>;

    /// Ready while the client takes what is written: more would be queued without end.
    fn poll_writable(&self, stream: Self::Id, context: &mut Context<'_>) -> Poll<()>;

    /// Sends the head of a response, interim or not.
    fn send_head(
        &self,
        stream: Self::Id,
        status: StatusCode,
        headers: &HeaderList,
        is_last: bool,
    ) -> Result<(), Broken>;

    /// Tells how much data the client has room for in one frame, at least one byte.
    fn poll_room(&self, stream: Self::Id, context: &Context<'_>) -> Poll<Result<usize, Broken>>;

    /// Sends data that there is room for.
    fn send_data(&self, stream: Self::Id, data: Bytes, is_last: bool) -> Result<(), Broken>;

    /// Tells whether nothing of what was sent waits here until the client has room.
    fn is_sent(&self, stream: Self::Id) -> bool;

    /// Ends the response with trailers.
    fn send_trailers(&self, stream: Self::Id, trailers: &HeaderList) -> Result<(), Broken>;

    /// Says how long the request's body is by its head: it is malformed if it is not.
    fn expect_length(&self, stream: Self::Id, length: u64);

    /// Gives the next data of the request; `None`: that was all but for the trailers. The client may
    /// send as much again once it is released.
    fn poll_data(
        &self,
        stream: Self::Id,
        context: &Context<'_>,
    ) -> Poll<Option<Result<Bytes, Broken>>>;

    /// Gives the trailers of a request whose data is over.
    fn take_trailers(&self, stream: Self::Id) -> Option<HeaderList>;

    /// Tells whether everything was taken that the client has to send.
    fn is_request_taken(&self, stream: Self::Id) -> bool;

    /// Lets the client send so many bytes more.
    fn release(&self, stream: Self::Id, length: usize);

    /// Ends the stream without, or inside, its response.
    fn reset(&self, stream: Self::Id, reason: Abort);

    /// Forgets a stream that nobody answers any more.
    fn close(&self, stream: Self::Id);
}

/// Why a stream is ended from this side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Abort {
    /// Its request is malformed.
    Malformed,
    /// It was not begun: the client may send the request again.
    Refused,
    /// The response broke off.
    Internal,
    /// The other side of a tunnel is gone.
    Cancelled,
}
