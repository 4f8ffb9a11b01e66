//! hot path
//!
//! Lets the kernel collect several TLS records of an upload before it wakes the worker.
//!
//! A worker that outruns the client would pay a wakeup, a read and a write for each record. The end
//! of a body never waits, and the data before a pause waits for at most [`DELAY_MAX`].

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

/// Leaves room in a bulk read for what arrives until the worker runs.
const BATCH_BYTES: usize = 96 * 1024;
/// The TLS layer may already hold one record of the expected bytes.
const EXPECTED_BYTES_MIN: usize = BATCH_BYTES + 17 * 1024;
const DELAY_MAX: Duration = Duration::from_millis(5);
/// The number of unbatched waits after a timeout, so that slow senders rarely pay for an attempt.
const BACKOFF_WAITS: u8 = 64;

#[derive(Default)]
pub(super) struct ReadBatching {
    /// Exists while the socket's low watermark is raised.
    timer: Option<Pin<Box<Sleep>>>,
    /// What the peer has announced and may send. It applies to one read.
    expected_bytes: u32,
    backoff: u8,
}

impl ReadBatching {
    pub(super) fn expect(&mut self, bytes: u64) {
        self.expected_bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    }

    /// Returns `true` if [`Self::record_read`] has anything to do.
    pub(super) fn is_in_use(&self) -> bool {
        self.expected_bytes > 0 || self.timer.is_some()
    }

    /// Must follow every read. `length` is 0 if the reader has to wait.
    #[inline(never)]
    pub(super) fn record_read(
        &mut self,
        socket: &TcpStream,
        context: &mut Context<'_>,
        length: usize,
    ) {
        if (std::mem::take(&mut self.expected_bytes) as usize) < length + EXPECTED_BYTES_MIN {
            self.stop(socket);
        } else if length == 0 {
            self.wait(socket, context);
        } else if let Some(timer) = &mut self.timer {
            timer.as_mut().reset(Instant::now() + DELAY_MAX);
        }
    }

    fn wait(&mut self, socket: &TcpStream, context: &mut Context<'_>) {
        if self.backoff > 0 {
            self.backoff -= 1;
            return;
        }
        if self.timer.is_none() && system::set_receive_low_watermark(socket, BATCH_BYTES).is_ok() {
            self.timer = Some(Box::pin(tokio::time::sleep(DELAY_MAX)));
        }
        if self.timer.as_mut().is_none_or(|timer| timer.as_mut().poll(context).is_ready()) {
            self.stop(socket);
            self.backoff = BACKOFF_WAITS;
        }
    }

    /// The kernel then reports the bytes that it has collected.
    fn stop(&mut self, socket: &TcpStream) {
        if self.timer.take().is_some() {
            // Raising it has succeeded on the same socket.
            let _ = system::set_receive_low_watermark(socket, 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io::{self, Write};
    use std::net::TcpListener;
    use std::task::Waker;

    use super::*;

    /// Returns a socket that waits for a batch, and has received less. `None` if the system cannot batch.
    async fn incomplete_batch() -> io::Result<Option<(ReadBatching, TcpStream, std::net::TcpStream)>>
    {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let socket = TcpStream::connect(listener.local_addr()?).await?;
        match system::set_receive_low_watermark(&socket, 1) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(None),
            result => result?,
        }
        let (mut batching, mut peer) = (ReadBatching::default(), listener.accept()?.0);
        batching.expect(1 << 20);
        batching.record_read(&socket, &mut Context::from_waker(Waker::noop()), 0);
        peer.write_all(b"part")?;
        tokio::task::yield_now().await;
        let readable = socket.poll_read_ready(&mut Context::from_waker(Waker::noop()));
        assert!(batching.is_in_use() && readable.is_pending());
        Ok(Some((batching, socket, peer)))
    }

    #[tokio::test]
    async fn partial_batch_is_delivered_when_sender_pauses() -> io::Result<()> {
        let Some((mut batching, socket, _peer)) = incomplete_batch().await? else { return Ok(()) };
        // In its own task, so that the timeout cannot stand in for a lost wakeup.
        let readable = tokio::spawn(poll_fn(move |context| {
            batching.expect(1 << 20);
            batching.record_read(&socket, context, 0);
            socket.poll_read_ready(context)
        }));
        tokio::time::timeout(Duration::from_secs(20), readable).await??
    }

    #[tokio::test]
    async fn batching_is_off_at_end_of_body_or_without_expected_length() -> io::Result<()> {
        for (expected, length) in [(200_000, 100_000), (0, 0)] {
            let Some((mut batching, socket, _peer)) = incomplete_batch().await? else {
                return Ok(());
            };
            batching.expect(expected);
            batching.record_read(&socket, &mut Context::from_waker(Waker::noop()), length);
            assert!(!batching.is_in_use());
            tokio::time::timeout(Duration::from_secs(20), socket.readable()).await??;
        }
        Ok(())
    }
}
