//! Reserves ports for listeners that the program under test opens itself.
//!
//! Port 0 would hide the number, and closing a socket to hand over its port races with other
//! processes. So ports come from a range below the kernel's ephemeral ports, which outgoing
//! connections never use. Each [`ReservedPort`] binds the next UDP port as its lock, which excludes
//! tests in other threads and processes, also those of other users.

use std::io;
use std::mem::ManuallyDrop;
use std::net::{SocketAddr, UdpSocket};
use std::process;
use std::sync::atomic::{AtomicU32, Ordering};

use socket2::{Domain, Socket, Type};

/// A free loopback TCP port that no other test uses.
#[derive(Debug)]
pub struct ReservedPort {
    port: u16,
    _lock: UdpSocket,
}

impl ReservedPort {
    /// Reserves a free port until the value is dropped.
    pub fn reserve() -> io::Result<Self> {
        static NEXT_OFFSET: AtomicU32 = AtomicU32::new(0);

        let start = process::id().wrapping_mul(61);
        for _ in 0..PORT_COUNT {
            let offset =
                start.wrapping_add(NEXT_OFFSET.fetch_add(1, Ordering::Relaxed)) % PORT_COUNT;
            // Even ports only: `ferrovia quickstart` also uses the next TCP port.
            let port = PORT_FIRST + 2 * u16::try_from(offset).expect("the range fits a port");
            if let Ok(lock) = UdpSocket::bind(("127.0.0.1", port + 1))
                && check_free(SocketAddr::from(([127, 0, 0, 1], port))).is_ok()
            {
                return Ok(Self { port, _lock: lock });
            }
        }
        Err(io::Error::new(io::ErrorKind::AddrInUse, "no free port for a test"))
    }

    /// Returns the port number, and keeps the reservation until this process exits.
    pub fn leak(self) -> u16 {
        ManuallyDrop::new(self).port
    }

    /// The port on 127.0.0.1.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    /// The port number. Another test may take it once this value is dropped.
    pub fn number(&self) -> u16 {
        self.port
    }
}

/// Binds the port, but does not listen. A child process that another thread is starting holds a copy
/// of the socket for a moment, and a test would take that listener for its server.
fn check_free(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())
}

/// Linux ephemeral ports start at 32768. A fixed width of five digits keeps `Content-Length`
/// stable.
const PORT_FIRST: u16 = 20_000;
const PORT_COUNT: u32 = 6_000;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::{TcpListener, TcpStream};
    use std::process::Command;
    use std::thread;

    use super::*;

    #[test]
    fn claimed_ports_differ_and_can_be_listened_on() {
        let ports: Vec<_> = (0..8).map(|_| ReservedPort::reserve().expect("free ports")).collect();
        let numbers: BTreeSet<_> = ports.iter().map(ReservedPort::number).collect();
        assert_eq!(numbers.len(), ports.len());
        TcpListener::bind(("127.0.0.1", ports[0].number())).expect("the claimed port is free");
    }

    #[test]
    fn port_with_a_listener_is_not_free() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        assert!(check_free(listener.local_addr().expect("an address")).is_err());
    }

    #[test]
    fn nothing_listens_on_a_reserved_port_while_other_threads_start_programs() {
        let starter = thread::spawn(|| {
            (0..200).all(|_| Command::new("true").status().is_ok_and(|it| it.success()))
        });
        let port = ReservedPort::reserve().expect("a free port");
        while !starter.is_finished() {
            check_free(port.address()).expect("a free port");
            assert!(TcpStream::connect(port.address()).is_err(), "{port:?} has a listener");
        }
        assert!(starter.join().expect("no panic"));
    }
}
