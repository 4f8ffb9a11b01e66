//! The implementation with `IP_PKTINFO` (ip(7)) and `IPV6_PKTINFO` (RFC 3542).

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;

use nix::cmsg_space;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};

use super::ReceivedDatagram;

/// Enables reporting of destination addresses. Does nothing for a socket bound to one address,
/// which always sends from it. On macOS, sending with an explicit source would make that socket
/// listen on all addresses (`udp_output`).
///
/// # Errors
/// If the system call fails.
pub fn enable_destination_reporting(socket: &UdpSocket) -> io::Result<()> {
    let own = socket.local_addr()?;
    if !own.ip().is_unspecified() {
        return Ok(());
    }
    match own {
        SocketAddr::V4(_) => setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?,
        SocketAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?,
    }
    Ok(())
}

/// Receives a datagram.
///
/// # Errors
/// If the system call fails.
pub fn receive_datagram(socket: &impl AsRawFd, buffer: &mut [u8]) -> io::Result<ReceivedDatagram> {
    let mut control = cmsg_space!(in6_pktinfo);
    let mut parts = [IoSliceMut::new(buffer)];
    let message = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    let from = message.address.and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|it| SocketAddr::from(*it));
        v4.or_else(|| address.as_sockaddr_in6().map(|it| SocketAddr::from(*it)))
    });
    let from = from.ok_or(io::ErrorKind::InvalidData)?;
    let destination = message.cmsgs()?.find_map(|part| match part {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(IpAddr::from(info.ipi_addr.s_addr.to_ne_bytes()))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
        _ => None,
    });
    Ok(ReceivedDatagram { length: message.bytes, source: from, destination })
}

/// Sends a datagram from the local address `from`. With `None` the system chooses the source.
///
/// # Errors
/// If the system call fails.
pub fn send_datagram(
    socket: &impl AsRawFd,
    datagram: &[u8],
    to: SocketAddr,
    from: Option<IpAddr>,
) -> io::Result<()> {
    let parts = [IoSlice::new(datagram)];
    let (socket, flags) = (socket.as_raw_fd(), MsgFlags::empty());
    let to = SockaddrStorage::from(to);
    // For IPv4 on a dual-stack socket, macOS reads only IPv4 control messages
    // (`udp_check_pktinfo`).
    match from.map(|from| from.to_canonical()).filter(|from| !from.is_unspecified()) {
        Some(IpAddr::V4(from)) => {
            let info = in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(from.octets()) },
                ipi_addr: in_addr { s_addr: 0 },
            };
            sendmsg(socket, &parts, &[ControlMessage::Ipv4PacketInfo(&info)], flags, Some(&to))?;
        }
        Some(IpAddr::V6(from)) => {
            let info =
                in6_pktinfo { ipi6_addr: in6_addr { s6_addr: from.octets() }, ipi6_ifindex: 0 };
            sendmsg(socket, &parts, &[ControlMessage::Ipv6PacketInfo(&info)], flags, Some(&to))?;
        }
        None => {
            sendmsg(socket, &parts, &[], flags, Some(&to))?;
        }
    }
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn udp_reply_is_sent_from_request_destination_address() {
        for everywhere in ["0.0.0.0:0", "[::]:0"] {
            let Ok(server) = UdpSocket::bind(everywhere) else {
                // Same rule as `testkit::skip_test`; this crate is also checked without that
                // dependency.
                assert!(
                    std::env::var_os("FERROVIA_REQUIRE_TOOLS").is_none(),
                    "cannot bind {everywhere}"
                );
                continue;
            };
            enable_destination_reporting(&server).expect("an option");
            let port = server.local_addr().expect("an address").port();
            let target = SocketAddr::from(([127, 0, 0, 2], port));
            let client = UdpSocket::bind("127.0.0.1:0").expect("a port");
            client.set_read_timeout(Some(Duration::from_secs(10))).expect("an option");
            client.send_to(b"?", target).expect("a question");
            let ReceivedDatagram { source, destination, .. } =
                receive_datagram(&server, &mut [0]).expect("it");
            send_datagram(&server, b"!", source, destination).expect("an answer");
            assert_eq!(client.recv_from(&mut [0]).expect("it"), (1, target), "{everywhere}");
        }
    }
}
