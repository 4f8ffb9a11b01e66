//! hot path
//!
//! The data plane's only socket layer: listen, accept, connect, read and write. An io_uring driver
//! could replace this module without affecting the rest.

mod body_copies;
mod buffered_socket;
mod chunk_sizer;
mod dialed_stream;
mod fd_limit;
mod maybe_tls_socket;
mod pipe_pool;
mod prefixed_stream;
mod read_batching;
mod read_throttle;
mod shared_socket;
pub(crate) mod socket_bounds;
mod spare_buffers;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rustls::pki_types::ServerName;
use socket2::{Domain, Type};
pub(crate) use system::is_resource_exhaustion;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

pub(crate) use self::body_copies::BodyCopies;
pub(crate) use self::buffered_socket::{BufferedSocket, ReadSize};
pub(crate) use self::chunk_sizer::{CHUNK_BULK, CHUNK_DEFAULT, CHUNK_MAX};
pub(crate) use self::dialed_stream::DialedStream;
pub(crate) use self::fd_limit::{
    DescriptorUse, is_reserved_descriptor, recheck_descriptors, were_descriptors_short,
};
pub(crate) use self::maybe_tls_socket::Socket;
pub(crate) use self::pipe_pool::{BULK_CHUNK_MIN, Pipe, PipePool, SPLICE_LENGTH_MIN};
pub(crate) use self::prefixed_stream::PrefixedStream;
pub(crate) use self::read_throttle::{ReadSource, ReadThrottle};
pub use self::shared_socket::abort_http_connections;
pub(crate) use self::shared_socket::{
    KeepAliveGuard, KeepAlivePace, SharedSocket, has_new_sockets, start_keep_alives,
};
use crate::entry_point_settings::EntryPointSettings;
use crate::listener_id::ListenerProtocol;

/// TCP keep-alive interval, as in Traefik. It keeps idle tunnels open in middleboxes and detects
/// dead peers.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The listen backlog.
pub(crate) const LISTEN_BACKLOG: i32 = 4096;
/// Limit on a connection's unsent bytes in the kernel.
const UNSENT_MAX: u32 = 104 * 1024;
/// How long an upstream connection waits for a file descriptor; `FD_RETRY_DELAY` is the retry
/// interval.
const FD_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const FD_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Retry interval for a Unix socket whose backlog is full.
const BACKLOG_RETRY_DELAY: Duration = Duration::from_millis(2);
/// Happy Eyeballs delay before the next address is tried in parallel.
const HAPPY_EYEBALLS_DELAY: Duration = Duration::from_millis(300);

/// Opens the socket for one port of an entry point.
pub(crate) fn listen(settings: &EntryPointSettings, port: u16) -> io::Result<OwnedFd> {
    let address = settings.address_at(port);
    let transport = settings.listener_id().transport;
    let kind = if transport == ListenerProtocol::Tcp { Type::STREAM } else { Type::DGRAM };
    let socket = socket2::Socket::new(Domain::for_address(address), kind, None)?;
    system::enable_dual_stack(&socket, address)?;
    if settings.reuse_port {
        socket.set_reuse_port(true)?;
    }
    socket.set_nonblocking(true)?;
    match transport {
        ListenerProtocol::Tcp => {
            socket.set_reuse_address(true)?;
            configure_listener(&socket)?;
            socket.bind(&address.into())?;
            socket.listen(LISTEN_BACKLOG)?;
        }
        ListenerProtocol::Udp => {
            system::allow_large_datagrams(&socket);
            // Hundreds of clients may begin at once.
            system::enlarge_receive_buffer(&socket, UDP_RECEIVE_BUFFER_BYTES);
            socket.bind(&address.into())?;
        }
    }
    Ok(socket.into())
}

/// Sets a listener's socket options, which accepted sockets inherit on some systems.
pub(crate) fn configure_listener(listener: &socket2::Socket) -> io::Result<()> {
    limit_unsent_bytes(listener);
    listener.set_tcp_nodelay(true)?;
    listener.set_tcp_keepalive(&system::tcp_keepalive(KEEP_ALIVE_INTERVAL))
}

/// Sets the options that an accepted socket does not inherit from its listener.
pub(crate) fn configure_accepted(stream: &TcpStream) -> io::Result<()> {
    if system::ACCEPT_INHERITS_OPTIONS {
        return Ok(());
    }
    stream.set_nodelay(true)?;
    socket2::SockRef::from(stream).set_tcp_keepalive(&system::tcp_keepalive(KEEP_ALIVE_INTERVAL))
}

/// UDP receive buffer size.
const UDP_RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// Limits the unsent bytes in the kernel for a socket and those that it accepts. The default is
/// several MiB per client, so 700 clients that do not read would exhaust TCP memory (`tcp_mem`) and
/// stall all connections.
fn limit_unsent_bytes(socket: &socket2::Socket) {
    // This costs reading clients nothing: over loopback, 64 MiB downloads took 0.6 to 1.15 times
    // the CPU time without a limit in cleartext, and 0.75 to 0.95 times with TLS.
    if let Err(error) = system::set_unsent_limit(socket, UNSENT_MAX) {
        tracing::debug!(%error, "failed to limit unsent bytes");
    }
}

/// Who sends first after the TCP handshake with an upstream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectMode {
    /// The upstream may send first, so the handshake's final ACK goes out at once.
    EitherSendsFirst,
    /// Ferrovia sends at once. Its data carries the handshake's final ACK, which saves a packet and
    /// an upstream wakeup.
    ProxySendsFirst,
}

/// Connects to the first of `addresses` that responds. If no file descriptor is available, waits
/// for one until the caller's timeout or [`FD_WAIT_TIMEOUT`].
pub(crate) async fn connect(
    addresses: &[SocketAddr],
    mode: ConnectMode,
) -> io::Result<DialedStream> {
    let mut result = connect_staggered(addresses, mode).await;
    let mut waited = Duration::ZERO;
    while waited < FD_WAIT_TIMEOUT && result.as_ref().is_err_and(is_resource_exhaustion) {
        tokio::time::sleep(FD_RETRY_DELAY).await;
        waited += FD_RETRY_DELAY;
        result = connect_staggered(addresses, mode).await;
    }
    result
}

async fn connect_to(address: SocketAddr, mode: ConnectMode) -> io::Result<DialedStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    fd_limit::check_upstream_socket(&socket)?;
    if socket_bounds::are_charged() {
        // An upload would otherwise leave several MiB with an upstream that reads slowly.
        limit_unsent_bytes(&socket2::SockRef::from(&socket));
    }
    if mode == ConnectMode::ProxySendsFirst {
        system::defer_handshake_ack(&socket2::SockRef::from(&socket))?;
    }
    let stream = socket
        .connect(address)
        .await
        .map_err(|error| system::identify_port_shortage(error, address))?;
    Ok(DialedStream::new(stream, Some(address)))
}

/// Returns `true` if the kernel gave up on a connection, as opposed to the peer closing it.
pub(crate) fn is_silence(error: &io::Error) -> bool {
    use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(error.kind(), TimedOut | HostUnreachable | NetworkUnreachable)
}

/// Tries the addresses in order, staggered so that an unresponsive one does not block the next (RFC
/// 8305).
async fn connect_staggered(
    addresses: &[SocketAddr],
    mode: ConnectMode,
) -> io::Result<DialedStream> {
    let mut untried = addresses.iter();
    let mut attempts = Vec::new();
    let mut last_error =
        io::Error::new(io::ErrorKind::NotFound, "the server's hostname resolved to no addresses");
    loop {
        match untried.next() {
            Some(address) => attempts.push(Box::pin(connect_to(*address, mode))),
            None if attempts.is_empty() => return Err(last_error),
            None => {}
        }
        let result = first_completed(&mut attempts);
        let result = match untried.len() {
            0 => result.await,
            _ => match tokio::time::timeout(HAPPY_EYEBALLS_DELAY, result).await {
                Ok(result) => result,
                Err(_) => continue,
            },
        };
        match result {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            // The server may well listen at the address that could not be tried.
            Err(_) if last_error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => last_error = error,
        }
    }
}

/// Awaits the first of several connection attempts, and removes it. Never resolves without any.
pub(crate) async fn first_completed<F: Future>(attempts: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        for index in 0..attempts.len() {
            if let Poll::Ready(result) = attempts[index].as_mut().poll(context) {
                drop(attempts.remove(index));
                return Poll::Ready(result);
            }
        }
        Poll::Pending
    })
    .await
}

/// Connects to a Unix socket. It is wrapped as a `TcpStream`, because reads, writes and splices
/// work the same; only its addresses are unavailable.
pub(crate) async fn connect_unix(path: &Path) -> io::Result<DialedStream> {
    let address = socket2::SockAddr::unix(path)?;
    let mut waited = Duration::ZERO;
    loop {
        let connecting =
            socket2::Socket::new(Domain::UNIX, Type::STREAM, None).and_then(|socket| {
                fd_limit::check_upstream_socket(&socket)?;
                socket.set_nonblocking(true)?;
                socket.connect(&address).map(|()| socket)
            });
        match connecting {
            Ok(socket) => {
                let stream = TcpStream::from_std(OwnedFd::from(socket).into())?;
                return Ok(DialedStream::new(stream, None));
            }
            // The backlog is full, and there is no readiness event for that. Poll until the
            // caller's timeout.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                tokio::time::sleep(BACKLOG_RETRY_DELAY).await;
            }
            Err(error) if is_resource_exhaustion(&error) && waited < FD_WAIT_TIMEOUT => {
                tokio::time::sleep(FD_RETRY_DELAY).await;
                waited += FD_RETRY_DELAY;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Runs a client's TLS handshake over a connected socket.
pub(crate) async fn connect_tls(
    stream: DialedStream,
    config: Arc<rustls::ClientConfig>,
    name: ServerName<'static>,
) -> io::Result<Socket> {
    let stream = PrefixedStream::new(bytes::Bytes::new(), stream);
    let stream = TlsConnector::from(config).connect(name, stream).await?;
    Ok(Socket::Connected(Box::new(stream)))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn stalled_connect_falls_back_to_next_address() {
        // A full queue takes no more connections, and says nothing.
        let silent = socket2::Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        silent.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).expect("a free port");
        silent.listen(0).expect("a listener");
        let address = silent.local_addr().expect("an address").as_socket().expect("an address");
        let _only = std::net::TcpStream::connect(address).expect("a connection");
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a listener");
        let live = listener.local_addr().expect("an address");
        let stream =
            connect(&[address, live], ConnectMode::EitherSendsFirst).await.expect("a connection");
        assert_eq!(stream.peer_addr().expect("an address"), live);
        drop((listener, stream));
        let refused =
            connect(&[live, live], ConnectMode::ProxySendsFirst).await.expect_err("nobody");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test]
    async fn unix_connect_waits_while_backlog_is_full() {
        let path = std::env::temp_dir().join(format!("ferrovia-full-{}.sock", std::process::id()));
        let _ = std::fs::remove_file(&path);
        let listener = socket2::Socket::new(Domain::UNIX, Type::STREAM, None).expect("a socket");
        listener.bind(&socket2::SockAddr::unix(&path).expect("a path")).expect("a free path");
        listener.listen(0).expect("a listener");
        let listener = UnixListener::from(OwnedFd::from(listener));
        let _first = connect_unix(&path).await.expect("a connection");
        let mut second = std::pin::pin!(connect_unix(&path));
        let waiting = tokio::time::timeout(BACKLOG_RETRY_DELAY * 5, second.as_mut()).await;
        assert!(waiting.is_err(), "the queue has room for one");
        let _accepted = listener.accept().expect("the first");
        second.await.expect("a connection");
        std::fs::remove_file(&path).expect("the socket");
        let missing = connect_unix(&path).await.expect_err("nobody");
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn accepted_connections_have_the_options_of_their_listener() {
        let settings = EntryPointSettings::new("web", (Ipv4Addr::LOCALHOST, 0).into());
        let listener = listen(&settings, 0).expect("a listener");
        let listener = std::net::TcpListener::from(listener);
        listener.set_nonblocking(false).expect("a setting");
        let address = listener.local_addr().expect("an address");
        let _client = std::net::TcpStream::connect(address).expect("a connection");
        let (accepted, _) = listener.accept().expect("a connection");
        let accepted = socket2::SockRef::from(&accepted);
        if !system::ACCEPT_INHERITS_OPTIONS {
            return;
        }
        assert_eq!(accepted.tcp_notsent_lowat().expect("a setting"), UNSENT_MAX);
        assert!(accepted.tcp_nodelay().expect("a setting"));
        assert!(accepted.keepalive().expect("a setting"));
        assert_eq!(accepted.tcp_keepalive_time().expect("a setting"), KEEP_ALIVE_INTERVAL);
    }
}
