//! hot path
//!
//! A worker's socket: many datagrams for one call of the kernel, in both directions.

use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use quinn_proto::{EcnCodepoint, Transmit};
use quinn_udp::{RecvMeta, UdpSocketState};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Datagrams of one client that follow each other come in one piece, up to this length.
pub(super) const PIECE_MAX: usize = 64 * 1024;
/// Pieces that are received at a time.
const PIECES: usize = 8;
/// Datagrams that are sent at a time.
const SENT_MAX: usize = 32;

pub(super) struct Socket {
    io: UdpSocket,
    state: UdpSocketState,
    /// Its pages are real once something was received into them.
    buffer: Box<[u8]>,
}

/// A datagram, in a buffer of its own: streams keep pieces of it, and would keep all that came with it.
pub(super) struct Received {
    pub(super) meta: RecvMeta,
    pub(super) datagram: BytesMut,
}

impl Socket {
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        let io = UdpSocket::from_std(socket.into())?;
        let state = UdpSocketState::new((&io).into())?;
        Ok(Self { io, state, buffer: vec![0; PIECES * PIECE_MAX].into() })
    }

    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }

    /// Tells whether the network may take datagrams apart, so that their length says nothing of the way.
    pub(super) fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    /// How many datagrams can be sent at a time.
    pub(super) fn sent_max(&self) -> usize {
        self.state.max_gso_segments().clamp(1, SENT_MAX)
    }

    /// Receives what is there, and puts it behind `received`.
    pub(super) fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        received: &mut VecDeque<Received>,
    ) -> Poll<io::Result<()>> {
        let Self { io, state, buffer } = self;
        loop {
            ready!(io.poll_recv_ready(context))?;
            let mut metas = [RecvMeta::default(); PIECES];
            let mut parts = buffer.chunks_exact_mut(PIECE_MAX);
            let mut parts: [IoSliceMut<'_>; PIECES] =
                std::array::from_fn(|_| IoSliceMut::new(parts.next().unwrap_or_default()));
            let receive = || state.recv((&*io).into(), &mut parts, &mut metas);
            match io.try_io(Interest::READABLE, receive) {
                Ok(count) => {
                    for (meta, part) in metas.iter().zip(&parts).take(count) {
                        let datagrams = part[..meta.len].chunks(meta.stride.max(1));
                        let datagrams = datagrams.map(BytesMut::from);
                        received.extend(datagrams.map(|it| Received { meta: *meta, datagram: it }));
                    }
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    /// Ready when there is room for more.
    pub(super) fn poll_writable(&self, context: &mut Context<'_>) -> Poll<()> {
        self.io.poll_send_ready(context).map(|_| ())
    }

    /// Sends datagrams; `false`: there is no room for now. Those that cannot be sent are lost, as others are on
    /// their way: QUIC notices, and learns from it what the way takes.
    pub(super) fn send(&self, transmit: &Transmit, contents: &[u8]) -> bool {
        let ecn = transmit.ecn.map(|mark| match mark {
            EcnCodepoint::Ect0 => quinn_udp::EcnCodepoint::Ect0,
            EcnCodepoint::Ect1 => quinn_udp::EcnCodepoint::Ect1,
            EcnCodepoint::Ce => quinn_udp::EcnCodepoint::Ce,
        });
        let datagrams = quinn_udp::Transmit {
            destination: transmit.destination,
            ecn,
            contents: &contents[..transmit.size],
            segment_size: transmit.segment_size,
            src_ip: transmit.src_ip,
        };
        let send = || self.state.try_send((&self.io).into(), &datagrams);
        match self.io.try_io(Interest::WRITABLE, send) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => false,
            Err(error) => {
                tracing::trace!(%error, to = %transmit.destination, "datagrams are lost");
                true
            }
            Ok(()) => true,
        }
    }
}
