//! A server whose response says what it has received.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

pub(super) struct Application {
    listener: TcpListener,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    /// The site of each request.
    sites: Mutex<Vec<String>>,
    gate: OnceLock<()>,
}

impl Application {
    /// A request with `X-Gate` waits for [`Self::open_gate`] on the servers `old` and `auth`. If it
    /// did wait and the value is `fail`, it then gets 503.
    pub(super) fn start(name: &'static str, address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).expect("a port");
        // All sites connect at once.
        socket2::SockRef::from(&listener).listen(1024).expect("a backlog");
        let application =
            Self { listener: listener.try_clone().expect("a descriptor"), state: Arc::default() };
        if !["old", "auth"].contains(&name) {
            application.open_gate();
        }
        let state = Arc::clone(&application.state);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let state = Arc::clone(&state);
                thread::spawn(move || serve(name, &stream, &state));
            }
        });
        application
    }

    pub(super) fn open_gate(&self) {
        self.state.gate.get_or_init(|| ());
    }

    /// Closes the port.
    pub(super) fn stop(&self) {
        let _ = socket2::SockRef::from(&self.listener).shutdown(Shutdown::Both);
    }

    /// Returns the number of requests for a site.
    pub(super) fn count(&self, site: &str) -> usize {
        self.state.sites.lock().expect("a lock").iter().filter(|it| *it == site).count()
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.stop();
    }
}

fn serve(name: &str, mut stream: &TcpStream, state: &State) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let head = head.to_lowercase();
    let header = |name: &str| head.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(": "));
    let mut body = String::new();
    let length = header("content-length").and_then(|it| it.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut body)?;
    let gate = header("x-gate").filter(|_| state.gate.get().is_none());
    state.sites.lock().expect("a lock").extend(header("x-site").map(str::to_owned));
    if gate.is_some() {
        state.gate.wait();
    }
    let status = if gate == Some("fail") { 503 } else { 200 };
    let path = head.split(' ').nth(1).unwrap_or_default();
    let text =
        format!("{name} {path} release={} body={body}", header("x-release").unwrap_or("none"));
    let length = text.len();
    let head = format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}");
    stream.write_all(format!("{head}\r\n\r\n{text}").as_bytes())
}
