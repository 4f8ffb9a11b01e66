//! Forwards QUIC datagrams to the previous process during a binary upgrade.
//!
//! The new process inherits the sockets and is their only reader. The second byte of a connection
//! ID identifies the owning process. Datagrams for the previous process are forwarded over a Unix
//! socket pair while it has connections. It still replies through its copy of the UDP socket, and
//! forwards to its own predecessor the same way.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::task::{Context, Poll};

use bytes::BytesMut;
use quinn_udp::{EcnCodepoint, RecvMeta};

use super::socket::{GRO_BATCH_BYTES_MAX, ReceivedDatagram};
use super::socket_group::SOCKET_BUFFER_BYTES;

/// The channel to the previous process. Datagrams that do not fit are dropped, as on any network
/// path.
pub(super) struct ForwardSender(UnixDatagram);

/// The channel from the next process.
pub(super) struct ForwardReceiver {
    io: tokio::net::UnixDatagram,
    buffer: Box<[u8]>,
}

/// Datagrams received per call.
const DATAGRAMS_PER_RECEIVE: usize = 64;

/// Creates both ends of a channel.
pub(super) fn channel_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let (receiver, sender) = UnixDatagram::pair()?;
    // The next process forwards a whole receive batch at once.
    system::enlarge_send_buffer(&sender, SOCKET_BUFFER_BYTES);
    Ok((receiver.into(), sender.into()))
}

impl ForwardSender {
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        let socket = UnixDatagram::from(socket);
        socket.set_nonblocking(true)?;
        Ok(Self(socket))
    }

    pub(super) fn forward(&self, meta: &RecvMeta, datagram: &[u8]) {
        if let Err(error) = self.0.send(&[&encode_header(meta), datagram].concat()) {
            tracing::trace!(%error, "failed to forward a datagram to the previous process");
        }
    }
}

impl ForwardReceiver {
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        let socket = UnixDatagram::from(socket);
        socket.set_nonblocking(true)?;
        let io = tokio::net::UnixDatagram::from_std(socket)?;
        Ok(Self { io, buffer: vec![0; HEADER_LENGTH + GRO_BATCH_BYTES_MAX].into() })
    }

    /// Appends pending datagrams to `received`.
    pub(super) fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        received: &mut VecDeque<ReceivedDatagram>,
    ) -> Poll<io::Result<()>> {
        for count in 0..DATAGRAMS_PER_RECEIVE {
            let mut buffer = tokio::io::ReadBuf::new(&mut self.buffer);
            match self.io.poll_recv(context, &mut buffer)? {
                Poll::Pending if count == 0 => return Poll::Pending,
                Poll::Pending => break,
                Poll::Ready(()) => {}
            }
            if let Some((head, datagram)) = buffer.filled().split_first_chunk() {
                let meta = decode_header(head, datagram.len());
                received.push_back(ReceivedDatagram { meta, datagram: BytesMut::from(datagram) });
            }
        }
        Poll::Ready(Ok(()))
    }
}

// The header of a forwarded datagram, which other releases also parse: flags with the ECN mark in
// the low bits, then the client's port, scope and address, and the destination address.
const HEADER_LENGTH: usize = 1 + 2 + 4 + 16 + 16;
const FLAG_IPV4: u8 = 0x80;
const FLAG_DESTINATION_IP: u8 = 0x40;
const ECN_MASK: u8 = 0x03;

fn encode_header(meta: &RecvMeta) -> [u8; HEADER_LENGTH] {
    let octets = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let (flag, scope) = match meta.addr {
        SocketAddr::V4(_) => (FLAG_IPV4, 0),
        SocketAddr::V6(address) => (0, address.scope_id()),
    };
    let local = if meta.dst_ip.is_some() { FLAG_DESTINATION_IP } else { 0 };
    let mut head = [0; HEADER_LENGTH];
    head[0] = flag | local | meta.ecn.map_or(0, |mark| mark as u8);
    head[1..3].copy_from_slice(&meta.addr.port().to_be_bytes());
    head[3..7].copy_from_slice(&scope.to_be_bytes());
    head[7..23].copy_from_slice(&octets(meta.addr.ip()));
    head[23..].copy_from_slice(&octets(meta.dst_ip.unwrap_or(Ipv6Addr::UNSPECIFIED.into())));
    head
}

fn decode_header(head: &[u8; HEADER_LENGTH], length: usize) -> RecvMeta {
    let flags = head[0];
    let ip = |at: usize| {
        let mut octets = [0; 16];
        octets.copy_from_slice(&head[at..at + 16]);
        let ip = Ipv6Addr::from(octets);
        ip.to_ipv4_mapped().filter(|_| flags & FLAG_IPV4 != 0).map_or(IpAddr::V6(ip), IpAddr::V4)
    };
    let port = u16::from_be_bytes([head[1], head[2]]);
    let mut meta = RecvMeta::default();
    meta.addr = SocketAddr::new(ip(7), port);
    if let SocketAddr::V6(address) = &mut meta.addr {
        address.set_scope_id(u32::from_be_bytes([head[3], head[4], head[5], head[6]]));
    }
    meta.dst_ip = (flags & FLAG_DESTINATION_IP != 0).then(|| ip(23));
    meta.ecn = EcnCodepoint::from_bits(flags & ECN_MASK);
    meta.len = length;
    meta.stride = length;
    meta
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn forwarded_datagrams_keep_addresses_and_ecn() {
        let (from, to) = channel_pair().expect("a way");
        let (back, mut on) =
            (ForwardSender::new(to).expect("an end"), ForwardReceiver::new(from).expect("an end"));
        for (client, local, ecn) in [
            ("10.1.2.3:40", Some("10.0.0.1"), Some(EcnCodepoint::Ce)),
            ("[::ffff:10.1.2.3]:41", Some("::ffff:10.0.0.1"), None),
            ("[fe80::1%3]:65535", None, Some(EcnCodepoint::Ect0)),
        ] {
            let mut sent = RecvMeta::default();
            sent.addr = client.parse().expect("an address");
            sent.dst_ip = local.map(|ip| ip.parse().expect("an address"));
            sent.ecn = ecn;
            back.forward(&sent, b"a datagram");
            let mut received = VecDeque::new();
            poll_fn(|context| on.poll_receive(context, &mut received)).await.expect("a datagram");
            let ReceivedDatagram { meta, datagram } = &received[0];
            assert_eq!((meta.addr, meta.dst_ip, meta.ecn), (sent.addr, sent.dst_ip, ecn));
            assert_eq!((&datagram[..], meta.stride), (&b"a datagram"[..], 10));
        }
    }

    #[tokio::test]
    async fn datagram_burst_is_forwarded_without_loss() {
        let (from, to) = channel_pair().expect("a way");
        let (back, mut on) =
            (ForwardSender::new(to).expect("an end"), ForwardReceiver::new(from).expect("an end"));
        let mut sent = RecvMeta::default();
        sent.addr = "10.1.2.3:40".parse().expect("an address");
        // As many as a socket has room for without a word.
        (0..150).for_each(|_| back.forward(&sent, &[7; 1200]));
        let mut received = VecDeque::new();
        while received.len() < 150 {
            poll_fn(|context| on.poll_receive(context, &mut received)).await.expect("datagrams");
        }
    }
}
