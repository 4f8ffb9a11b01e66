//! Moving entry points and passing their sockets to other processes.

use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::num::NonZeroUsize;
use std::thread;
use std::time::Duration;

use proxy::{DataPlane, EntryPointProtocol, EntryPointSettings, ListenerProtocol};

const UDP: EntryPointProtocol = EntryPointProtocol::Udp { timeout: Duration::from_secs(1) };

fn start() -> DataPlane {
    DataPlane::start(NonZeroUsize::MIN).expect("a data plane")
}

fn settings(address: SocketAddr, protocol: EntryPointProtocol) -> EntryPointSettings {
    EntryPointSettings { protocol, ..EntryPointSettings::new("web", address) }
}

fn transports(plane: &DataPlane) -> Vec<ListenerProtocol> {
    let sockets = plane.duplicate_sockets().expect("copies of sockets");
    sockets.iter().map(|(listener, _)| listener.transport).collect()
}

#[test]
fn switch_from_tcp_to_udp_closes_old_socket() {
    let plane = start();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let address =
        plane.open_entry_point(settings(any, EntryPointProtocol::Tcp)).expect("a free port");
    TcpStream::connect(address).expect("a listener");
    plane.open_entry_point(settings(any, UDP)).expect("a free port");
    assert_eq!(transports(&plane), [ListenerProtocol::Udp]);
    while TcpStream::connect(address).is_ok() {
        thread::yield_now();
    }
}

#[test]
fn inherited_tcp_socket_is_reused_for_tcp_but_not_udp_entry_point() {
    let (before, after) = (start(), start());
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let address =
        before.open_entry_point(settings(any, EntryPointProtocol::Tcp)).expect("a free port");
    for (listener, socket) in before.duplicate_sockets().expect("copies of sockets") {
        after.inherit_socket(listener, socket);
    }
    // It could not be opened a second time.
    assert_eq!(
        after.open_entry_point(settings(address, EntryPointProtocol::Tcp)).expect("a socket"),
        address
    );
    let datagrams = after.open_entry_point(settings(any, UDP)).expect("a free port");
    assert_eq!(transports(&after), [ListenerProtocol::Udp]);
    UdpSocket::bind(datagrams).expect_err("a port that is taken");
}

#[test]
fn an_inherited_socket_is_closed_with_its_entry_point() {
    let (before, after) = (start(), start());
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let address =
        before.open_entry_point(settings(any, EntryPointProtocol::Tcp)).expect("a free port");
    for (listener, socket) in before.duplicate_sockets().expect("copies of sockets") {
        after.inherit_socket(listener, socket);
    }
    after.open_entry_point(settings(address, EntryPointProtocol::Tcp)).expect("a socket");
    before.close_entry_point("web");
    TcpStream::connect(address).expect("a listener");
    after.close_entry_point("web");
    while TcpStream::connect(address).is_ok() {
        thread::yield_now();
    }
}
