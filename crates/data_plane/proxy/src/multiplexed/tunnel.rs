//! Extended CONNECT tunnels (RFC 8441; RFC 9220), which relay bytes until both sides are done.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use crate::http::exchange_client::ClientStream;
use crate::multiplexed::{AbortReason, Stream, StreamProtocol};
use crate::net::{BufferedSocket, ReadSize};
use crate::throttle::Throttles;

/// One side of the tunnel failed.
struct TunnelError;

/// A stream and its upstream connection.
pub(crate) struct Tunnel<'a, C: StreamProtocol> {
    pub(crate) stream: &'a Stream<C>,
    pub(crate) upstream: &'a RefCell<BufferedSocket>,
}

/// Pending data and half-close state.
#[derive(Default)]
struct Progress {
    /// The client's half-close was propagated to the upstream.
    is_upload_closed: bool,
    /// The client has half-closed, which must still be propagated.
    is_upload_closing: bool,
    /// The upstream's half-close was propagated to the client.
    is_download_closed: bool,
    /// Data blocked by the client's window.
    pending_data: Bytes,
    /// Data from the client that waits for a bandwidth limit.
    pending_upload: Bytes,
    throttles: Throttles,
}

impl<C: StreamProtocol> Tunnel<'_, C> {
    /// Relays bytes in both directions. A half-close is propagated, and the other direction may
    /// continue. There is no idle timeout.
    pub(crate) async fn relay(self) {
        let throttles = self.stream.bandwidth.take_throttles();
        let mut progress = Progress { throttles, ..Progress::default() };
        let timer = &self.stream.timer;
        timer.set(None);
        let end = poll_fn(|context| {
            let up = self.poll_upload(&mut progress, context);
            let down = self.poll_download(&mut progress, context);
            if matches!(up, Poll::Ready(Err(TunnelError)))
                || matches!(down, Poll::Ready(Err(TunnelError)))
            {
                return Poll::Ready(Err(TunnelError));
            }
            if progress.is_upload_closed && progress.is_download_closed {
                return Poll::Ready(Ok(()));
            }
            if self.stream.poll_disconnected(context).is_ready() || timer.poll_expired(context) {
                return Poll::Ready(Err(TunnelError));
            }
            Poll::Pending
        })
        .await;
        if end.is_err() {
            // RFC 8441, 5: a broken connection is a stream reset with CANCEL.
            self.stream.reset(AbortReason::Cancelled);
            // A FIN would make the partial data look complete.
            if !progress.is_upload_closed {
                self.upstream.borrow().stream.reset_on_close();
            }
        }
    }

    fn poll_upload(
        &self,
        progress: &mut Progress,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), TunnelError>> {
        let mut server = self.upstream.borrow_mut();
        loop {
            ready!(server.poll_drain(context)).map_err(|_| TunnelError)?;
            if progress.is_upload_closed {
                return Poll::Ready(Ok(()));
            }
            if progress.is_upload_closing {
                ready!(server.stream.poll_shutdown(context)).map_err(|_| TunnelError)?;
                progress.is_upload_closed = true;
                return Poll::Ready(Ok(()));
            }
            let throttle = &mut progress.throttles.upload;
            if !progress.pending_upload.is_empty() {
                let length = ready!(throttle.poll_take(progress.pending_upload.len(), context));
                self.stream.transfer_stats.add_received(length);
                server.queue_write(progress.pending_upload.split_to(length), b"");
                continue;
            }
            let Poll::Ready(received) = self.stream.poll_data(context) else {
                throttle.release_credit();
                return Poll::Pending;
            };
            match received {
                Some(Ok(data)) => {
                    // At most one chunk is queued for the upstream.
                    self.stream.release_capacity(data.len());
                    progress.pending_upload = data;
                }
                Some(Err(_)) => return Poll::Ready(Err(TunnelError)),
                None => progress.is_upload_closing = true,
            }
        }
    }

    fn poll_download(
        &self,
        progress: &mut Progress,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), TunnelError>> {
        while !progress.is_download_closed {
            ready!(self.poll_send(&mut progress.pending_data, context))?;
            let mut server = self.upstream.borrow_mut();
            if server.read_buffer.is_empty() {
                match server.poll_fill(context, ReadSize::Small) {
                    Poll::Ready(Ok(0)) => {
                        self.stream.send_data(Bytes::new(), true).map_err(|_| TunnelError)?;
                        progress.is_download_closed = true;
                    }
                    Poll::Ready(Ok(_)) => {}
                    Poll::Ready(Err(_)) => return Poll::Ready(Err(TunnelError)),
                    Poll::Pending => {
                        server.release_buffers();
                        progress.throttles.download.release_credit();
                        return Poll::Pending;
                    }
                }
            }
            let throttle = &mut progress.throttles.download;
            let length = ready!(throttle.poll_take(server.read_buffer.len(), context));
            progress.pending_data = server.read_buffer.split_to(length).freeze();
            self.stream.transfer_stats.add_sent(progress.pending_data.len());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send(
        &self,
        pending: &mut Bytes,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), TunnelError>> {
        while !pending.is_empty() {
            ready!(self.stream.poll_writable(context));
            let capacity = ready!(self.stream.poll_capacity(context)).map_err(|_| TunnelError)?;
            let data = pending.split_to(capacity.min(pending.len()));
            self.stream.send_data(data, false).map_err(|_| TunnelError)?;
        }
        Poll::Ready(Ok(()))
    }
}
