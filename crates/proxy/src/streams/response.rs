//! hot path
//!
//! The way of a response onto its stream.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use ::exchange::{Body, BodyError, Frame, Response};
use bytes::{Bytes, BytesMut};
use header_list::HeaderList;
use http::StatusCode;
use http::header::{CONTENT_LENGTH, DATE, HeaderValue};

use crate::http::connection::ClientContext;
use crate::http::fields;
use crate::streams::{Stream, StreamProtocol};

/// Pieces shorter than this are gathered into one DATA frame.
const GATHER_BELOW: usize = 4 * 1024;

/// How a response ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sent {
    /// Its last frame is on its way.
    Whole,
    /// It broke off: the stream must be reset so that the client notices.
    Cut,
    /// The client took the stream away.
    Gone,
}

/// Writes a response. Its body streams with back-pressure: nothing more is read from the server
/// than the client takes.
pub(crate) async fn send<C: StreamProtocol>(
    client: &ClientContext<'_>,
    stream: &Stream<C>,
    is_head: bool,
    keeps_headers: bool,
    response: &mut Response,
) -> Sent {
    let ClientContext { worker, settings, .. } = *client;
    let has_no_body =
        is_head || matches!(response.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let length = response.body.length();
    let mut headers = match keeps_headers {
        true => response.headers.clone(),
        false => std::mem::take(&mut response.headers),
    };
    fields::strip_for_streams(&mut headers);
    announce(&mut headers, response.status, &response.body, has_no_body);
    if !headers.contains_key(DATE) {
        headers.append(DATE, worker.clock.date());
    }
    if has_no_body {
        response.body = Body::Empty;
    }
    let is_whole = response.body.is_empty();
    let begun = stream.begin_response(response.status, &headers, is_whole);
    worker.spares.put(headers);
    if begun.is_err() {
        stream.transfer.broke_off(BodyError::Cut);
        return Sent::Gone;
    }
    if is_whole {
        return Sent::Whole;
    }
    let limit = settings.http.write_timeout;
    stream.pace.end();
    stream.alarm.set(limit.map(|limit| worker.clock.now() + limit));
    let mut sending = Sending {
        stream,
        body: response.body.take(),
        announced: length,
        waiting: Bytes::new(),
        gathered: BytesMut::new(),
        end: None,
        is_gone: false,
    };
    let sent = poll_fn(|context| sending.poll(context)).await;
    let is_gone = sending.is_gone;
    if let Err(error) = sent {
        stream.transfer.broke_off(error);
    }
    match sent {
        Ok(()) => Sent::Whole,
        Err(_) if is_gone => Sent::Gone,
        Err(_) => Sent::Cut,
    }
}

/// Writes Content-Length from the body alone. A response without a body by its nature keeps what
/// the server said of the body that it leaves out.
fn announce(headers: &mut HeaderList, status: StatusCode, body: &Body, has_no_body: bool) {
    let said = headers.remove(CONTENT_LENGTH);
    let length = match body {
        _ if status == StatusCode::NO_CONTENT => return,
        body if has_no_body && body.is_empty() => {
            let is_number = |said: &HeaderValue| said.as_bytes().iter().all(u8::is_ascii_digit);
            said.filter(|said| !said.is_empty() && is_number(said))
        }
        _ if status == StatusCode::NOT_MODIFIED => said,
        body => body.length().map(HeaderValue::from),
    };
    if let Some(length) = length {
        headers.insert(CONTENT_LENGTH, length);
    }
}

/// A body on its way.
struct Sending<'a, C: StreamProtocol> {
    stream: &'a Stream<C>,
    body: Body,
    /// Bytes that were announced and did not come yet.
    announced: Option<u64>,
    /// Data that the client's window has no room for yet.
    waiting: Bytes,
    /// Small pieces for one frame.
    gathered: BytesMut,
    end: Option<End>,
    is_gone: bool,
}

/// The end of a body, after its last data.
enum End {
    Nothing,
    Trailers(HeaderList),
    /// The body broke off.
    Broken(BodyError),
}

impl<C: StreamProtocol> Sending<'_, C> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BodyError>> {
        let polled = self.poll_frames(context);
        if polled.is_pending() {
            // A client may send everything before it reads.
            self.body.poll_upload(context);
        }
        polled
    }

    fn poll_frames(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BodyError>> {
        loop {
            if !self.waiting.is_empty() {
                ready!(self.poll_waiting(context))?;
                if matches!(self.end, Some(End::Nothing)) {
                    return Poll::Ready(Ok(()));
                }
            }
            match self.end.take() {
                None => {}
                Some(End::Nothing) => return Poll::Ready(self.frame(Bytes::new(), true)),
                Some(End::Trailers(trailers)) => {
                    let sent = self.stream.send_trailers(&trailers);
                    return Poll::Ready(sent.map_err(|_| self.gone()));
                }
                Some(End::Broken(error)) => {
                    self.stream.transfer.body_broke(error);
                    return Poll::Ready(Err(error));
                }
            }
            // Nothing is read from the server that the client does not take.
            if self.gathered.is_empty() && self.stream.poll_writable(context).is_pending() {
                return self.poll_gone(context);
            }
            match self.body.poll_frame(context) {
                Poll::Ready(Some(Ok(Frame::Data(data)))) => {
                    if let Some(rest) = &mut self.announced {
                        let Some(less) = rest.checked_sub(data.len() as u64) else {
                            self.stream.transfer.body_broke(BodyError::Transform);
                            return Poll::Ready(Err(BodyError::Transform));
                        };
                        *rest = less;
                    }
                    self.stream.transfer.add_sent(data.len());
                    self.take(data);
                    continue;
                }
                Poll::Ready(Some(Ok(Frame::Trailers(mut trailers)))) => {
                    self.stream.transfer.note_trailers(&trailers);
                    fields::strip_trailers(&mut trailers);
                    self.end = Some(End::Trailers(trailers));
                }
                Poll::Ready(None) if self.announced.is_some_and(|rest| rest > 0) => {
                    self.end = Some(End::Broken(BodyError::Cut));
                }
                Poll::Ready(None) => self.end = Some(End::Nothing),
                Poll::Ready(Some(Err(error))) => self.end = Some(End::Broken(error)),
                Poll::Pending if self.gathered.is_empty() => {
                    return self.poll_gone(context);
                }
                Poll::Pending => {}
            }
            // Gathered bytes do not wait for the next piece.
            self.waiting = self.gathered.split().freeze();
        }
    }

    fn take(&mut self, data: Bytes) {
        if self.gathered.is_empty() && data.len() >= GATHER_BELOW {
            self.waiting = data;
            return;
        }
        self.gathered.extend_from_slice(&data);
        if self.gathered.len() >= C::FRAME_MAX {
            self.waiting = self.gathered.split().freeze();
        }
    }

    /// Sends what waits, as far as the client has room.
    fn poll_waiting(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BodyError>> {
        while !self.waiting.is_empty() {
            // Data that a client does not read would wait here, up to its window.
            if self.stream.poll_writable(context).is_pending() {
                return self.poll_gone(context);
            }
            match self.stream.poll_room(context) {
                Poll::Ready(Ok(room)) => {
                    // A short frame first: it is written together with the long one behind it, and no
                    // short rest waits that would hold the whole buffer.
                    let next = match self.waiting.len() % C::FRAME_MAX {
                        0 => C::FRAME_MAX,
                        odd => odd,
                    };
                    let data = self.waiting.split_to(room.min(next));
                    let is_last = self.waiting.is_empty() && matches!(self.end, Some(End::Nothing));
                    self.frame(data, is_last)?;
                }
                Poll::Ready(Err(_)) => return Poll::Ready(Err(self.gone())),
                Poll::Pending if self.stream.alarm.is_over(context) => {
                    return Poll::Ready(Err(BodyError::TimedOut));
                }
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Ready when it is of no use to wait any longer.
    fn poll_gone(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BodyError>> {
        if self.stream.poll_gone(context).is_ready() {
            return Poll::Ready(Err(self.gone()));
        }
        if self.stream.alarm.is_over(context) {
            return Poll::Ready(Err(BodyError::TimedOut));
        }
        Poll::Pending
    }

    fn frame(&mut self, data: Bytes, is_last: bool) -> Result<(), BodyError> {
        self.stream.send_data(data, is_last).map_err(|_| self.gone())
    }

    fn gone(&mut self) -> BodyError {
        self.is_gone = true;
        BodyError::Cut
    }
}
