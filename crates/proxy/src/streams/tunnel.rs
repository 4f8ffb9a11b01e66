//! Streams that stopped carrying HTTP (RFC 8441; RFC 9220): bytes both ways until both sides are done.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use crate::net::{ReadSize, Wire};
use crate::streams::{Abort, Stream, StreamProtocol};

/// A side that cannot go on.
struct Broken;

/// A stream and the server's connection behind it.
pub(crate) struct Tunnel<'a, C: StreamProtocol> {
    pub(crate) stream: &'a Stream<C>,
    pub(crate) server: &'a RefCell<Wire>,
}

/// Bytes and ends that are still to be passed on.
#[derive(Default)]
struct Progress {
    /// The client is done, and the server knows.
    is_up_over: bool,
    /// The client is done; that must still be passed on to the server.
    is_up_ending: bool,
    /// The server is done, and the client knows.
    is_down_over: bool,
    /// Data that the client's window has no room for yet.
    waiting: Bytes,
}

impl<C: StreamProtocol> Tunnel<'_, C> {
    /// Carries bytes both ways. The end of one direction is passed on, and the other may go on.
    /// There is no time limit: tunnels may be silent.
    pub(crate) async fn carry(self) {
        let mut progress = Progress::default();
        let alarm = &self.stream.alarm;
        alarm.set(None);
        let end = poll_fn(|context| {
            let up = self.poll_up(&mut progress, context);
            let down = self.poll_down(&mut progress, context);
            if matches!(up, Poll::Ready(Err(Broken))) || matches!(down, Poll::Ready(Err(Broken))) {
                return Poll::Ready(Err(Broken));
            }
            if progress.is_up_over && progress.is_down_over {
                return Poll::Ready(Ok(()));
            }
            if self.stream.poll_gone(context).is_ready() || alarm.is_over(context) {
                return Poll::Ready(Err(Broken));
            }
            Poll::Pending
        })
        .await;
        if end.is_err() {
            // RFC 8441, 5: a broken connection is a stream reset with CANCEL.
            self.stream.reset(Abort::Cancelled);
            // An orderly end would make what has come look whole.
            if !progress.is_up_over {
                self.server.borrow().socket.reset_on_close();
            }
        }
    }

    fn poll_up(
        &self,
        progress: &mut Progress,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Broken>> {
        let mut server = self.server.borrow_mut();
        loop {
            ready!(server.poll_drain(context)).map_err(|_| Broken)?;
            if progress.is_up_over {
                return Poll::Ready(Ok(()));
            }
            if progress.is_up_ending {
                ready!(server.socket.poll_shutdown(context)).map_err(|_| Broken)?;
                progress.is_up_over = true;
                return Poll::Ready(Ok(()));
            }
            match ready!(self.stream.poll_data(context)) {
                Some(Ok(data)) => {
                    // At most one piece waits for the server.
                    self.stream.release(data.len());
                    self.stream.transfer.add_received(data.len());
                    server.queue(data, b"");
                }
                Some(Err(_)) => return Poll::Ready(Err(Broken)),
                None => progress.is_up_ending = true,
            }
        }
    }

    fn poll_down(
        &self,
        progress: &mut Progress,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Broken>> {
        while !progress.is_down_over {
            ready!(self.poll_send(&mut progress.waiting, context))?;
            let mut server = self.server.borrow_mut();
            if server.read.is_empty() {
                match server.poll_fill(context, ReadSize::Small) {
                    Poll::Ready(Ok(0)) => {
                        self.stream.send_data(Bytes::new(), true).map_err(|_| Broken)?;
                        progress.is_down_over = true;
                    }
                    Poll::Ready(Ok(_)) => {}
                    Poll::Ready(Err(_)) => return Poll::Ready(Err(Broken)),
                    Poll::Pending => {
                        server.release_buffers();
                        return Poll::Pending;
                    }
                }
            }
            progress.waiting = server.read.split().freeze();
            self.stream.transfer.add_sent(progress.waiting.len());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send(
        &self,
        waiting: &mut Bytes,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Broken>> {
        while !waiting.is_empty() {
            ready!(self.stream.poll_writable(context));
            let room = ready!(self.stream.poll_room(context)).map_err(|_| Broken)?;
            let data = waiting.split_to(room.min(waiting.len()));
            self.stream.send_data(data, false).map_err(|_| Broken)?;
        }
        Poll::Ready(Ok(()))
    }
}
