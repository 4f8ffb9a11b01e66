//! Carries the runtime state ([`control::handover`]) to the new process of a binary upgrade.
//!
//! The channel is a socket pair, so the state never touches a disk. The new process writes one byte
//! just before it accepts connections. Only then does the old process export its state, send it and
//! close the channel.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::time::Duration;

use anyhow::Context;
use control::handover::{BYTES_MAX, Handover};
use tasks::spawn_blocking;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::socket_passing::NamedSocket;

/// One end of the channel.
pub(crate) struct StateChannel(OwnedFd);

impl StateChannel {
    /// Creates a channel, and adds its other end to the sockets for the new process.
    pub(crate) fn create_for_successor(sockets: &mut Vec<NamedSocket>) -> std::io::Result<Self> {
        let (own, others) = StdUnixStream::pair()?;
        sockets.push((SOCKET_NAME.to_owned(), others.into()));
        Ok(Self(own.into()))
    }

    /// Removes the channel from the inherited sockets.
    pub(crate) fn take_inherited(sockets: &mut Vec<NamedSocket>) -> Option<Self> {
        let position = sockets.iter().position(|(name, _)| name == SOCKET_NAME)?;
        Some(Self(sockets.remove(position).1))
    }

    /// Waits for the request of the new process, then calls `export` and sends its result.
    pub(crate) async fn send(self, export: impl FnOnce() -> Handover + Send + 'static) {
        let sent = async {
            let mut stream = self.into_stream()?;
            if stream.read(&mut [0]).await? > 0 {
                stream.write_all(spawn_blocking(export).await?.as_bytes()).await?;
            }
            anyhow::Ok(())
        };
        if let Err(error) = sent.await {
            tracing::warn!("failed to hand over the runtime state: {error:#}");
        }
    }

    /// Requests the state. After a failure, this process continues without it.
    pub(crate) async fn request(self) -> Option<Handover> {
        let report = |error| tracing::warn!("failed to receive the runtime state: {error:#}");
        self.receive(RECEIVE_TIMEOUT).await.map_err(report).ok()
    }

    async fn receive(self, timeout: Duration) -> anyhow::Result<Handover> {
        let (mut stream, mut bytes) = (self.into_stream()?, Vec::new());
        stream.write_all(b"?").await?;
        let mut limited = stream.take(BYTES_MAX as u64);
        let read = tokio::time::timeout(timeout, limited.read_to_end(&mut bytes)).await;
        read.context("timed out")??;
        Handover::from_bytes(bytes)
    }

    fn into_stream(self) -> std::io::Result<UnixStream> {
        let stream = StdUnixStream::from(self.0);
        stream.set_nonblocking(true)?;
        UnixStream::from_std(stream)
    }
}

/// The channel's name in the socket list. No entry point can have it.
const SOCKET_NAME: &str = "\0state";
/// How long the new process waits for the state.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    fn channel() -> (StateChannel, StateChannel) {
        let mut sockets = Vec::new();
        let old = StateChannel::create_for_successor(&mut sockets).expect("a socket pair");
        (old, StateChannel::take_inherited(&mut sockets).expect("the other end"))
    }

    #[tokio::test]
    async fn handover_larger_than_the_socket_buffer_is_received_in_full() {
        let (old, new) = channel();
        let export = || {
            let mut handover = Handover::default();
            handover.insert_section("large", &"x".repeat(1 << 20));
            handover
        };
        let ((), received) = tokio::join!(old.send(export), new.receive(RECEIVE_TIMEOUT));
        let section = received.expect("a handover").section::<String>("large");
        assert_eq!(section.map(|text| text.len()), Some(1 << 20));
    }

    #[tokio::test]
    async fn receiving_state_times_out_if_the_old_process_sends_nothing() {
        let (_old, new) = channel();
        let error = new.receive(Duration::ZERO).await.err().expect("a timeout");
        assert_eq!(error.to_string(), "timed out");
    }
}
