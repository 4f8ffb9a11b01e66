//! An upstream host that can lose power.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use testkit::wait::eventually;

pub(super) struct Host {
    pub(super) address: SocketAddr,
    listener: TcpListener,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    connections: Mutex<Vec<TcpStream>>,
    heads: Mutex<Vec<String>>,
    released: OnceLock<()>,
    listener: OnceLock<TcpListener>,
    is_full: OnceLock<()>,
}

impl Host {
    /// Responds with its name. It holds `/hold-NAME` until [`Self::release`], fails the paths
    /// that contain `fail-NAME`, closes the connection at `/crash-NAME`, and also its port at `/exit-NAME`.
    pub(super) fn start(name: &'static str) -> Self {
        Self::start_at(name, ([127, 0, 0, 1], 0).into())
    }

    pub(super) fn start_at(name: &'static str, address: SocketAddr) -> Self {
        Self::listen(address, move |stream, state| {
            if state.is_full.get().is_some() {
                return Ok(());
            }
            let mut reader = BufReader::new(stream);
            loop {
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    if reader.read_line(&mut head)? == 0 {
                        return Ok(());
                    }
                }
                if head.starts_with("POST") {
                    reader.read_exact(&mut [0])?;
                }
                state.heads.lock().expect("a lock").push(head.clone());
                if head.contains(&format!("/hold-{name}")) {
                    state.released.wait();
                }
                if head.contains(&format!("/exit-{name}")) {
                    let listener = state.listener.get().expect("a listener");
                    return socket2::SockRef::from(listener).shutdown(std::net::Shutdown::Both);
                }
                if head.contains(&format!("/crash-{name}")) {
                    return Ok(());
                }
                let status = if head.contains(&format!("fail-{name}")) { 503 } else { 200 };
                let response = format!("HTTP/1.1 {status} X\r\nContent-Length: 1\r\n\r\n{name}");
                reader.get_mut().write_all(response.as_bytes())?;
            }
        })
    }

    /// Closes each connection at once, like Docker's published port before the application listens.
    pub(super) fn without_application(address: SocketAddr) -> Self {
        Self::listen(address, |_, _| Ok(()))
    }

    /// Relays its connections to another server.
    pub(super) fn in_front_of(server: SocketAddr) -> Self {
        Self::listen(([127, 0, 0, 1], 0).into(), move |mut client, _| {
            let mut server = TcpStream::connect(server)?;
            let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
            thread::spawn(move || io::copy(&mut from, &mut to));
            io::copy(&mut client, &mut server).map(drop)
        })
    }

    fn listen(
        address: SocketAddr,
        serve: impl Fn(TcpStream, &State) -> io::Result<()> + Copy + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind(address).expect("a port");
        let host = Self {
            address: listener.local_addr().expect("an address"),
            listener: listener.try_clone().expect("a descriptor"),
            state: Arc::default(),
        };
        let state = Arc::clone(&host.state);
        state.listener.get_or_init(|| listener.try_clone().expect("a descriptor"));
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let [copy, closer] = [(); 2].map(|()| stream.try_clone().expect("a descriptor"));
                state.connections.lock().expect("a lock").push(copy);
                let state = Arc::clone(&state);
                thread::spawn(move || {
                    serve(stream, &state).and_then(|()| closer.shutdown(std::net::Shutdown::Both))
                });
            }
        });
        host
    }

    /// Returns `false`, and says so, if this system cannot drop packets.
    pub(super) fn can_lose_power(&self) -> bool {
        system::drop_incoming_packets(&self.listener, false)
            .inspect_err(|error| eprintln!("skipped: {error}"))
            .is_ok()
    }

    pub(super) fn set_power(&self, is_on: bool) {
        self.drop_new_connections(!is_on);
        self.drop_open_connections(!is_on);
    }

    /// Acts like a full listen backlog.
    pub(super) fn drop_new_connections(&self, drops: bool) {
        system::drop_incoming_packets(&self.listener, drops).expect("a filter");
    }

    /// Acts like a firewall that has lost its state.
    pub(super) fn drop_open_connections(&self, drops: bool) {
        for stream in &*self.state.connections.lock().expect("a lock") {
            system::drop_incoming_packets(stream, drops).expect("a filter");
        }
    }

    /// Closes each further connection at once, like a server at its limit.
    pub(super) fn close_new_connections(&self) {
        self.state.is_full.get_or_init(|| ());
    }

    /// Closes the port and all connections.
    pub(super) fn stop(&self) {
        let _ = socket2::SockRef::from(&self.listener).shutdown(std::net::Shutdown::Both);
        for stream in &*self.state.connections.lock().expect("a lock") {
            let _ = stream.shutdown(std::net::Shutdown::Both);
        }
    }

    /// Returns the number of connections that it has accepted.
    pub(super) fn connection_count(&self) -> usize {
        self.state.connections.lock().expect("a lock").len()
    }

    /// Returns `true` if the proxy has ended its side of any connection.
    pub(super) fn has_seen_eof(&self) -> bool {
        let flags = rustix::net::RecvFlags::PEEK | rustix::net::RecvFlags::DONTWAIT;
        let connections = self.state.connections.lock().expect("a lock");
        connections.iter().any(|it| matches!(rustix::net::recv(it, &mut [0], flags), Ok((0, _))))
    }

    pub(super) fn release(&self) {
        self.state.released.get_or_init(|| ());
    }

    /// Returns the number of request heads that contain a text.
    pub(super) fn count(&self, text: &str) -> usize {
        self.state.heads.lock().expect("a lock").iter().filter(|head| head.contains(text)).count()
    }

    pub(super) fn await_request(&self, text: &str) {
        eventually("the request arrives", || self.count(text) > 0);
    }
}
