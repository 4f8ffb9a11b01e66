//! The client-facing UDP socket. Replies use the request's destination address as their source,
//! even on a host with several addresses, such as a floating IP.

use std::io;
use std::net::{IpAddr, SocketAddr};

use system::ReceivedDatagram;
use tokio::io::Interest;
use tokio::net::UdpSocket;

pub(super) struct ClientSocket {
    socket: UdpSocket,
    pub(super) port: u16,
}

impl ClientSocket {
    pub(super) fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        system::enable_destination_reporting(&socket)?;
        let port = socket.local_addr()?.port();
        Ok(Self { socket: UdpSocket::from_std(socket)?, port })
    }

    /// Waits for a datagram.
    pub(super) async fn readable(&self) -> io::Result<()> {
        self.socket.readable().await
    }

    /// Receives a pending datagram.
    pub(super) fn receive(&self, buffer: &mut [u8]) -> io::Result<ReceivedDatagram> {
        self.socket.try_io(Interest::READABLE, || system::receive_datagram(&self.socket, buffer))
    }

    /// Sends a reply, dropping it if the buffer is full. Bypasses tokio, which reports a new socket
    /// as not ready until it has polled it.
    pub(super) fn send(&self, datagram: &[u8], to: SocketAddr, from: Option<IpAddr>) {
        if let Err(error) = system::send_datagram(&self.socket, datagram, to, from) {
            tracing::debug!(%error, client = %to, "failed to send a datagram to the client");
        }
    }
}
