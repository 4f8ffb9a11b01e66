//! `xtask sites app`: the application behind every site, with a graceful shutdown.

use std::io::{self, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use signal_hook::consts::{SIGINT, SIGTERM};
use socket2::SockRef;
use testkit::http1_reader::{Http1BodyFraming, Http1MessageReader, MessageHead};
use testkit::websocket::accept_and_echo;

use crate::cli_args::Options;

pub(crate) const USAGE: &str = "\
usage: cargo xtask sites app [--port 8000] [--version 1] [--name HOSTNAME] [--linger SECONDS]

Runs the demo application that scripts/sites/README.md describes.
";

pub(super) const SLOW_PATH: &str = "/slow";
pub(super) const SLOW_DURATION: Duration = Duration::from_secs(4);
/// A WebSocket at this path does not delay the shutdown.
pub(super) const ENDLESS_PATH: &str = "/endless";
/// A POST that meets the closing of an idle connection fails, because no proxy may resend it.
const IDLE_GRACE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
struct DemoApp {
    identity: String,
    is_stopping: Arc<AtomicBool>,
    in_flight: AtomicUsize,
}

pub(crate) fn run(mut options: Options) -> Result<()> {
    let port = u16::try_from(options.take_number("--port", 8000, 65535)?)?;
    let version = options.take_value("--version")?.unwrap_or_else(|| "1".to_owned());
    let hostname = || std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = options.take_value("--name")?.unwrap_or_else(hostname);
    let linger = Duration::from_secs(options.take_number("--linger", 0, 600)?);
    options.finish()?;
    let identity = format!("version={version} name={}", name.trim());
    let app = Arc::new(DemoApp { identity, ..DemoApp::default() });
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&app.is_stopping))?;
    }
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).context("failed to listen")?;
    let acceptor = listener.try_clone()?;
    let shared = Arc::clone(&app);
    thread::spawn(move || shared.accept(&acceptor));
    while !app.is_stopping.load(Ordering::Relaxed) {
        thread::sleep(POLL_INTERVAL);
    }
    thread::sleep(linger);
    // The shutdown would reset the connections in the backlog.
    listener.set_nonblocking(true)?;
    app.accept(&listener);
    SockRef::from(&listener).shutdown(Shutdown::Both)?;
    thread::sleep(IDLE_GRACE);
    loop {
        thread::sleep(POLL_INTERVAL);
        if app.in_flight.load(Ordering::Relaxed) == 0 {
            return Ok(());
        }
    }
}

impl DemoApp {
    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        for stream in listener.incoming().map_while(Result::ok) {
            let app = Arc::clone(self);
            thread::spawn(move || app.serve(stream));
        }
    }

    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        let mut reader = Http1MessageReader::new(stream.try_clone()?);
        while let Some(head) = reader.read_head()? {
            let count = usize::from(path(&head) != ENDLESS_PATH);
            self.in_flight.fetch_add(count, Ordering::Relaxed);
            let body = reader.read_body(head.framing(Http1BodyFraming::None));
            let keeps_alive = self.respond(&head, body.bytes.len(), &mut stream);
            self.in_flight.fetch_sub(count, Ordering::Relaxed);
            if !keeps_alive? {
                break;
            }
        }
        Ok(())
    }

    /// Returns `true` if the connection stays open.
    fn respond(
        &self,
        head: &MessageHead,
        received: usize,
        stream: &mut TcpStream,
    ) -> io::Result<bool> {
        if let Some(key) = head.header("Sec-WebSocket-Key") {
            return accept_and_echo(stream.try_clone()?, key).map(|()| false);
        }
        let path = path(head);
        if path == SLOW_PATH {
            thread::sleep(SLOW_DURATION);
        }
        let is_stopping = self.is_stopping.load(Ordering::Relaxed);
        let closes = is_stopping
            || head.has_token("Connection", "close")
            || head.start_line.ends_with("HTTP/1.0");
        let client = head.header("X-Forwarded-For").unwrap_or_default();
        let body = format!("{} client={client} received={received}\n", self.identity);
        let response = format!(
            "HTTP/1.1 {}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n{}{}\r\n{}",
            if is_stopping && path == "/health" { "503 Service Unavailable" } else { "200 OK" },
            body.len(),
            if path == "/login" { "Set-Cookie: JSESSIONID=session; Path=/\r\n" } else { "" },
            if closes { "Connection: close\r\n" } else { "" },
            if head.start_line.starts_with("HEAD ") { "" } else { body.as_str() },
        );
        stream.write_all(response.as_bytes()).map(|()| !closes)
    }
}

fn path(head: &MessageHead) -> &str {
    head.start_line.split(' ').nth(1).unwrap_or_default()
}
