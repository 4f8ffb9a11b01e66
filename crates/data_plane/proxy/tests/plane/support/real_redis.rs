//! A real Redis, where it is installed.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use testkit::ports::ReservedPort;
use testkit::redis;

use super::LIMIT;

/// A running server. It ends with the test.
pub(crate) struct Redis {
    pub(crate) address: SocketAddr,
    _server: redis::RedisProcess,
    _port: Option<ReservedPort>,
}

/// A connection that asks one thing after the other.
pub(crate) struct Asking {
    stream: BufReader<TcpStream>,
}

impl Redis {
    /// Starts a server; `None`, with a line that says so, where there is none.
    pub(crate) fn start(options: &[&str]) -> Option<Self> {
        let port = ReservedPort::reserve().expect("a free port");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port.number()));
        Some(Self { _port: Some(port), ..Self::start_at(address, options)? })
    }

    /// Starts a server at an address of loopback.
    pub(crate) fn start_at(address: SocketAddr, options: &[&str]) -> Option<Self> {
        testkit::require_program("redis-server")?;
        let server =
            redis::RedisProcess::start(address.port(), options).expect("redis-server starts");
        Some(Self { address, _server: server, _port: None })
    }

    pub(crate) fn asking(&self) -> Asking {
        let stream = TcpStream::connect(self.address).expect("a connection to redis");
        stream.set_read_timeout(Some(LIMIT)).expect("a read timeout");
        Asking { stream: BufReader::new(stream) }
    }
}

impl Asking {
    /// Runs a command, its words apart by spaces; gives the texts of the answer.
    pub(crate) fn ask(&mut self, command: &str) -> Vec<String> {
        self.stream.get_mut().write_all(format!("{command}\r\n").as_bytes()).expect("a command");
        let mut texts = Vec::new();
        self.read(&mut texts);
        texts
    }

    fn read(&mut self, texts: &mut Vec<String>) {
        let line = self.line();
        let (kind, rest) = line.split_at(1);
        match kind {
            "*" => (0..rest.parse().expect("a count")).for_each(|_: usize| self.read(texts)),
            "$" if rest == "-1" => texts.push(String::new()),
            "$" => {
                let length: usize = rest.parse().expect("a length");
                let mut text = vec![0; length + 2];
                std::io::Read::read_exact(&mut self.stream, &mut text).expect("a whole text");
                texts.push(String::from_utf8_lossy(&text[..length]).into_owned());
            }
            _ => texts.push(rest.to_owned()),
        }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).expect("an answer");
        line.trim_end().to_owned()
    }
}

/// An address that nobody listens on.
pub(crate) fn free_address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, ReservedPort::reserve().expect("a free port").leak()))
}
