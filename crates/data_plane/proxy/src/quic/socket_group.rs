//! The per-worker UDP sockets of one address, and packet steering between them.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use socket2::{Domain, Socket, Type};
use tls::quic::QuicTokenKeys;
use tokio::sync::watch;

use super::connection_id::SteeringIdGenerator;
use super::upgrade_forwarding::{self, ForwardReceiver, ForwardSender};
use crate::listener::EntryPoint;

/// Requested send and receive buffer size. The kernel may cap it.
pub(super) const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// Maximum sockets per address. All are passed to the next process, each with a forwarding channel,
/// and the kernel passes about 250 descriptors at a time.
const SOCKETS_MAX: usize = 24;

/// All sockets of one address.
///
/// They open and close together, because the kernel identifies them by index and moves the last one
/// into the slot of one that closes.
pub(crate) struct SocketGroup {
    sockets: Vec<OwnedFd>,
    /// How many earlier processes owned the sockets.
    generation: u8,
    /// Channels to the previous owner, which may still have connections.
    predecessor_channels: Vec<OwnedFd>,
    /// The previous owner, if it is a group in this process.
    predecessor: Weak<SocketGroup>,
    /// Channels from the next owner of the sockets.
    successor_channels: Mutex<Vec<OwnedFd>>,
    shutdown: watch::Sender<ShutdownState>,
    /// Has a receiver for each socket with connections.
    active_sockets: watch::Sender<()>,
}

/// The shutdown state of a group that accepts no new connections.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ShutdownState {
    /// A successor reads the sockets and forwards this group's packets.
    pub(super) is_handed_over: bool,
    /// The connections must be aborted immediately.
    pub(super) is_aborted: bool,
}

/// The HTTP/3 sockets of an entry point, as passed to another process.
#[derive(Debug, Default)]
pub struct Http3SocketHandover {
    /// How many earlier processes owned the sockets.
    pub generation: u8,
    /// In the order in which they were opened.
    pub sockets: Vec<OwnedFd>,
    /// One channel per socket to the previous process. Empty if that process has exited.
    pub predecessor_channels: Vec<OwnedFd>,
}

/// A socket for the worker that serves it.
pub(crate) struct SocketJob {
    pub(super) socket: OwnedFd,
    /// Keeps the group's other sockets open.
    pub(super) group: Arc<SocketGroup>,
    pub(super) id_generator: SteeringIdGenerator,
    pub(super) token_keys: QuicTokenKeys,
    pub(super) entry_point: Arc<EntryPoint>,
    /// Closed when the address is no longer served, and changed on shutdown. Dropped when the
    /// endpoint stops accepting.
    pub(super) stop_signal: watch::Receiver<()>,
    /// Dropped when there is no connection left.
    pub(super) active_guard: watch::Receiver<()>,
}

/// Which other sockets may be bound to an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PortSharing {
    Exclusive,
    /// A draining group of this process on a more specific address.
    Former,
    /// Other processes, as configured with `reusePort`.
    Anybody,
}

impl SocketGroup {
    /// Opens one socket per worker, or a single socket if the system cannot steer packets.
    ///
    /// # Errors
    /// If the address is in use or binding is not permitted.
    pub(crate) fn open(
        address: SocketAddr,
        workers: usize,
        sharing: PortSharing,
    ) -> io::Result<Self> {
        Self::open_with(address, workers, sharing, |first, count| {
            system::steer_packets(first, count)
        })
    }

    fn open_with(
        address: SocketAddr,
        workers: usize,
        sharing: PortSharing,
        steer_packets: fn(&Socket, u32) -> io::Result<()>,
    ) -> io::Result<Self> {
        if sharing == PortSharing::Exclusive {
            // Probe with an exclusive bind. Otherwise another process of the same user would
            // silently share the port and take packets.
            bind(address, false)?;
        }
        // Order matters, because the kernel identifies the sockets by index.
        let count = if system::HAS_PACKET_STEERING { workers.clamp(1, SOCKETS_MAX) } else { 1 };
        let shares = system::SHARES_PORTS_SAFELY || sharing != PortSharing::Exclusive;
        let mut sockets =
            (0..count).map(|_| bind(address, shares)).collect::<io::Result<Vec<_>>>()?;
        // With other processes on the port, indexes change as they come and go. The kernel then
        // hashes the client address instead.
        if let [first, _, ..] = &sockets[..]
            && sharing != PortSharing::Anybody
            && let Err(error) = steer_packets(first, sockets.len() as u32)
        {
            // As under QEMU's user mode, with which Docker runs images of other architectures.
            tracing::warn!(%address, %error, "failed to steer packets, so HTTP/3 uses one core");
            sockets.truncate(1);
        }
        let sockets = sockets.into_iter().map(OwnedFd::from).collect();
        Ok(Self::new(sockets, 0, Vec::new()))
    }

    /// Takes over the sockets of another group in this process.
    ///
    /// # Errors
    /// If no more sockets can be opened.
    pub(crate) fn from_predecessor(predecessor: &Arc<Self>) -> io::Result<Self> {
        let group = Self::from_handover(predecessor.duplicate_for_successor()?);
        Ok(Self { predecessor: Arc::downgrade(predecessor), ..group })
    }

    /// Takes over the sockets of another process.
    pub(crate) fn from_handover(handover: Http3SocketHandover) -> Self {
        let Http3SocketHandover { generation, sockets, predecessor_channels } = handover;
        Self::new(sockets, generation.wrapping_add(1), predecessor_channels)
    }

    fn new(sockets: Vec<OwnedFd>, generation: u8, predecessor_channels: Vec<OwnedFd>) -> Self {
        let (predecessor, successor_channels, shutdown, active_sockets) = Default::default();
        Self {
            sockets,
            generation,
            predecessor_channels,
            predecessor,
            successor_channels,
            shutdown,
            active_sockets,
        }
    }

    /// Duplicates the sockets for another process.
    pub(crate) fn duplicate_sockets(&self) -> io::Result<Http3SocketHandover> {
        let sockets = self.sockets.iter().map(OwnedFd::try_clone).collect::<io::Result<_>>()?;
        Ok(Http3SocketHandover {
            generation: self.generation,
            sockets,
            predecessor_channels: Vec::new(),
        })
    }

    /// Duplicates the sockets, with forwarding channels, for a successor while this group still has
    /// connections.
    pub(crate) fn duplicate_for_successor(&self) -> io::Result<Http3SocketHandover> {
        let channels = self
            .sockets
            .iter()
            .map(|_| upgrade_forwarding::channel_pair())
            .collect::<io::Result<Vec<_>>>()?;
        let (receivers, predecessor_channels) = channels.into_iter().unzip();
        *self.successor_channels.lock().unwrap_or_else(PoisonError::into_inner) = receivers;
        Ok(Http3SocketHandover { predecessor_channels, ..self.duplicate_sockets()? })
    }

    /// Records that a successor now reads the sockets.
    pub(crate) fn mark_handed_over(&self) {
        self.shutdown.send_modify(|state| state.is_handed_over = true);
    }

    /// Records that the successor has exited, so that this group reads the sockets again.
    pub(crate) fn reclaim(&self) {
        self.shutdown.send_modify(|state| state.is_handed_over = false);
    }

    /// Aborts all connections immediately.
    pub(super) fn abort_connections(&self) {
        self.shutdown.send_modify(|state| state.is_aborted = true);
    }

    pub(super) fn subscribe_shutdown(&self) -> watch::Receiver<ShutdownState> {
        self.shutdown.subscribe()
    }

    /// Waits until no connections remain in this group or in the earlier groups that it forwards
    /// to.
    pub(super) async fn wait_drained(&self) {
        self.active_sockets.closed().await;
        let mut predecessor = self.predecessor.upgrade();
        while let Some(group) = predecessor {
            group.active_sockets.closed().await;
            predecessor = group.predecessor.upgrade();
        }
    }

    /// Returns the channel that delivers a socket's datagrams once a successor reads it.
    pub(super) fn open_forward_receiver(&self, index: usize) -> Option<ForwardReceiver> {
        let channels = self.successor_channels.lock().unwrap_or_else(PoisonError::into_inner);
        ForwardReceiver::new(channels.get(index)?.try_clone().ok()?).ok()
    }

    /// Returns the channel to the previous owner of a socket.
    pub(super) fn open_forward_sender(&self, index: usize) -> Option<ForwardSender> {
        ForwardSender::new(self.predecessor_channels.get(index)?.try_clone().ok()?).ok()
    }

    /// Creates one job per socket, in worker order.
    pub(crate) fn create_jobs(
        self: &Arc<Self>,
        entry_point: &Arc<EntryPoint>,
        stop: &watch::Receiver<()>,
    ) -> io::Result<Vec<SocketJob>> {
        let keys = QuicTokenKeys::new().ok_or(io::ErrorKind::Other)?;
        let job = |(index, socket): (usize, &OwnedFd)| {
            Ok(SocketJob {
                socket: socket.try_clone()?,
                group: Arc::clone(self),
                id_generator: SteeringIdGenerator {
                    socket_index: index,
                    socket_count: self.sockets.len(),
                    generation: self.generation,
                    is_unsteered: entry_point.settings.load().reuse_port,
                },
                token_keys: keys.clone(),
                entry_point: Arc::clone(entry_point),
                stop_signal: stop.clone(),
                active_guard: self.active_sockets.subscribe(),
            })
        };
        self.sockets.iter().enumerate().map(job).collect()
    }
}

fn bind(address: SocketAddr, reuse_port: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    system::enable_dual_stack(&socket, address)?;
    socket.set_reuse_port(reuse_port)?;
    socket.set_nonblocking(true)?;
    system::enlarge_receive_buffer(&socket, SOCKET_BUFFER_BYTES);
    system::enlarge_send_buffer(&socket, SOCKET_BUFFER_BYTES);
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, UdpSocket};

    use super::*;

    #[test]
    fn system_that_cannot_steer_packets_gets_one_socket() {
        let free = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = free.local_addr().expect("an address");
        drop(free);
        let refuse = |_: &Socket, _| Err(io::ErrorKind::Unsupported.into());
        let group = SocketGroup::open_with(address, 3, PortSharing::Exclusive, refuse);
        assert_eq!(group.expect("a group").sockets.len(), 1);
    }

    #[test]
    fn shared_port_keeps_client_packets_on_one_socket() {
        if !system::HAS_PACKET_STEERING {
            return;
        }
        let free = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = free.local_addr().expect("an address");
        drop(free);
        let open = || SocketGroup::open(address, 3, PortSharing::Anybody).expect("sockets");
        let (first, group) = (open(), open());
        drop(first);
        let sockets: Vec<UdpSocket> = group.sockets.into_iter().map(UdpSocket::from).collect();
        let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        (0..30).for_each(|id| _ = client.send_to(&[0x40, id, 0, 0], address).expect("a way"));
        let received =
            |socket: &UdpSocket| std::iter::from_fn(|| socket.recv_from(&mut [0; 20]).ok()).count();
        let counts: Vec<usize> = sockets.iter().map(received).collect();
        assert!(counts.contains(&30), "{counts:?}");
    }

    #[test]
    fn packets_are_steered_by_connection_id() {
        if !system::HAS_PACKET_STEERING {
            return;
        }
        let free = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = free.local_addr().expect("an address");
        let open = || SocketGroup::open(address, 3, PortSharing::Exclusive);
        let taken = open().map(|_| ()).expect_err("somebody has it");
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        drop(free);
        let group = open().expect("sockets");
        let sockets: Vec<UdpSocket> = group.sockets.into_iter().map(UdpSocket::from).collect();
        sockets.iter().for_each(|it| it.set_nonblocking(false).expect("a setting"));
        for id in 0..30 {
            let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
            let short = [0x40, id, 0, 0];
            let long = [0xc0, 0, 0, 0, 1, 8, id, 0, 0];
            for packet in [&short[..], &long] {
                client.send_to(packet, address).expect("a way");
                let own = &sockets[usize::from(id) % 3];
                let mut buffer = [0; 20];
                let (length, _) = own.recv_from(&mut buffer).expect("the packet");
                assert_eq!(&buffer[..length], packet);
            }
        }
        let shared = SocketGroup::open(address, 1, PortSharing::Anybody);
        assert!(shared.is_ok(), "others may share it if they are told to");
    }
}
