//! The sockets of one address, one for each worker, and which of them gets a packet.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use socket2::{Domain, Socket, Type};
use tls::quic::TokenKeys;
use tokio::sync::watch;

use super::connection_id::OwnIds;
use super::forwarding::{self, WayBack, WayOn};
use crate::listener::EntryPoint;

/// Bytes of datagrams that wait to be read, or to be sent. The kernel gives what it allows.
pub(super) const BUFFER: usize = 4 << 20;

/// Sockets for one address at most. All of them are passed on to the next process, each with a way back, and the
/// kernel passes some 250 at a time.
const SOCKETS_MAX: usize = 24;

/// All sockets of an address.
///
/// They open and close together. The kernel knows them by their place, and when one closes, the last one takes its
/// place.
pub(crate) struct Group {
    sockets: Vec<OwnedFd>,
    /// How many processes had them before.
    generation: u8,
    /// To whoever had them before, who may still have connections.
    ways_back: Vec<OwnedFd>,
    /// That is a group of this process.
    former: Weak<Group>,
    /// From whoever has the sockets after this group.
    ways_on: Mutex<Vec<OwnedFd>>,
    fate: watch::Sender<Fate>,
    /// Has a receiver for each socket with connections.
    busy: watch::Sender<()>,
}

/// What becomes of connections whose group takes no new ones.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fate {
    /// Somebody else reads the sockets, and sends on what belongs here.
    pub(super) is_handed_on: bool,
    /// They are to end at once.
    pub(super) is_cut: bool,
}

/// The sockets for HTTP/3 of an entry point, on their way to another process.
#[derive(Debug, Default)]
pub struct Http3Sockets {
    /// How many processes had them before.
    pub generation: u8,
    /// In the order in which they were opened.
    pub sockets: Vec<OwnedFd>,
    /// For each, a way to the process that had it. None if that is gone.
    pub ways_back: Vec<OwnedFd>,
}

/// A socket for the worker that serves it.
pub(crate) struct SocketJob {
    pub(super) socket: OwnedFd,
    /// Keeps the others open.
    pub(super) group: Arc<Group>,
    pub(super) ids: OwnIds,
    pub(super) keys: TokenKeys,
    pub(super) entry_point: Arc<EntryPoint>,
    /// Ends when the address is not served any more, changes at the end of the program. Dropped when no new client
    /// is served.
    pub(super) stop: watch::Receiver<()>,
    /// Dropped when there is no connection left.
    pub(super) busy: watch::Receiver<()>,
}

/// Who may have sockets at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sharing {
    Nobody,
    /// A group of this program that takes no new clients, at a narrower address.
    Former,
    /// Other processes, as the user wants it.
    Anybody,
}

impl Group {
    /// Opens a socket for each worker, or one where the system cannot tell whose a packet is.
    ///
    /// # Errors
    /// When somebody else has the address, or nobody may.
    pub(crate) fn open(address: SocketAddr, workers: usize, sharing: Sharing) -> io::Result<Self> {
        if sharing == Sharing::Nobody {
            // Another process of the same user would join without a word, and take packets.
            bind(address, false)?;
        }
        // In their order: the kernel knows them by it.
        let count = if system::STEERS_PACKETS { workers.clamp(1, SOCKETS_MAX) } else { 1 };
        let shares = system::SHARES_PORTS_SAFELY || sharing != Sharing::Nobody;
        let sockets = (0..count).map(|_| bind(address, shares)).collect::<io::Result<Vec<_>>>()?;
        // Sockets of others change places as processes come and go: then the kernel chooses by the client's address.
        if let [first, _, ..] = &sockets[..]
            && sharing != Sharing::Anybody
        {
            system::steer_packets(first, sockets.len() as u32)?;
        }
        let sockets = sockets.into_iter().map(OwnedFd::from).collect();
        Ok(Self::new(sockets, 0, Vec::new()))
    }

    /// Goes on with what another group has.
    ///
    /// # Errors
    /// When there is no room for more sockets.
    pub(crate) fn follow(former: &Arc<Self>) -> io::Result<Self> {
        let group = Self::take_over(former.copies_for_next()?);
        Ok(Self { former: Arc::downgrade(former), ..group })
    }

    /// Goes on with what another process had.
    pub(crate) fn take_over(before: Http3Sockets) -> Self {
        let Http3Sockets { generation, sockets, ways_back } = before;
        Self::new(sockets, generation.wrapping_add(1), ways_back)
    }

    fn new(sockets: Vec<OwnedFd>, generation: u8, ways_back: Vec<OwnedFd>) -> Self {
        let (former, ways_on, fate, busy) = Default::default();
        Self { sockets, generation, ways_back, former, ways_on, fate, busy }
    }

    /// Copies the sockets for another process.
    pub(crate) fn copies(&self) -> io::Result<Http3Sockets> {
        let sockets = self.sockets.iter().map(OwnedFd::try_clone).collect::<io::Result<_>>()?;
        Ok(Http3Sockets { generation: self.generation, sockets, ways_back: Vec::new() })
    }

    /// The same for whoever takes over while this group still has connections.
    pub(crate) fn copies_for_next(&self) -> io::Result<Http3Sockets> {
        let ways =
            self.sockets.iter().map(|_| forwarding::pair()).collect::<io::Result<Vec<_>>>()?;
        let (own, ways_back) = ways.into_iter().unzip();
        *self.ways_on.lock().unwrap_or_else(PoisonError::into_inner) = own;
        Ok(Http3Sockets { ways_back, ..self.copies()? })
    }

    /// Takes note that somebody else reads the sockets from now on.
    pub(crate) fn hand_on(&self) {
        self.fate.send_modify(|fate| fate.is_handed_on = true);
    }

    /// Has all connections end at once.
    pub(super) fn cut(&self) {
        self.fate.send_modify(|fate| fate.is_cut = true);
    }

    pub(super) fn fate(&self) -> watch::Receiver<Fate> {
        self.fate.subscribe()
    }

    /// Waits until no socket has a connection, here and in the groups before, which hear through this one.
    pub(super) async fn finished(&self) {
        self.busy.closed().await;
        let mut former = self.former.upgrade();
        while let Some(group) = former {
            group.busy.closed().await;
            former = group.former.upgrade();
        }
    }

    /// The way by which datagrams come to a socket that somebody else reads.
    pub(super) fn way_on(&self, place: usize) -> Option<WayOn> {
        let ways = self.ways_on.lock().unwrap_or_else(PoisonError::into_inner);
        WayOn::new(ways.get(place)?.try_clone().ok()?).ok()
    }

    /// The way for datagrams that belong to whoever had the sockets before.
    pub(super) fn way_back(&self, place: usize) -> Option<WayBack> {
        WayBack::new(self.ways_back.get(place)?.try_clone().ok()?).ok()
    }

    /// Makes the work of all workers, in their order.
    pub(crate) fn jobs(
        self: &Arc<Self>,
        entry_point: &Arc<EntryPoint>,
        stop: &watch::Receiver<()>,
    ) -> io::Result<Vec<SocketJob>> {
        let keys = TokenKeys::new().ok_or(io::ErrorKind::Other)?;
        let job = |(place, socket): (usize, &OwnedFd)| {
            Ok(SocketJob {
                socket: socket.try_clone()?,
                group: Arc::clone(self),
                ids: OwnIds {
                    socket: place,
                    sockets: self.sockets.len(),
                    generation: self.generation,
                    is_unsteered: entry_point.settings.load().reuse_port,
                },
                keys: keys.clone(),
                entry_point: Arc::clone(entry_point),
                stop: stop.clone(),
                busy: self.busy.subscribe(),
            })
        };
        self.sockets.iter().enumerate().map(job).collect()
    }
}

fn bind(address: SocketAddr, is_one_of_several: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    system::take_both_families(&socket, address)?;
    socket.set_reuse_port(is_one_of_several)?;
    socket.set_nonblocking(true)?;
    system::enlarge_receive_buffer(&socket, BUFFER);
    system::enlarge_send_buffer(&socket, BUFFER);
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, UdpSocket};

    use super::*;

    #[test]
    fn packets_of_a_client_stay_together_when_others_share_the_address() {
        if !system::STEERS_PACKETS {
            return;
        }
        let free = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = free.local_addr().expect("an address");
        drop(free);
        let open = || Group::open(address, 3, Sharing::Anybody).expect("sockets");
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
    fn packets_reach_the_socket_that_their_connection_has() {
        if !system::STEERS_PACKETS {
            return;
        }
        let free = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = free.local_addr().expect("an address");
        let open = || Group::open(address, 3, Sharing::Nobody);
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
        let shared = Group::open(address, 1, Sharing::Anybody);
        assert!(shared.is_ok(), "others may share it if they are told to");
    }
}
