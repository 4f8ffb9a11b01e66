//! Draws servers that fail in a way that looks healthy, and requests that harm their server.
//!
//! The expectation is plain rotation: each server gets an equal part of the requests, and a request
//! reaches one server. The proxy must fail no more requests than that, and harm no more servers.
//! `SIMULATION_SEEDS=0..100` selects the sites.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use serde_json::json;
use testkit::client::RawClientConnection;

use super::start;

const REQUEST_COUNT: usize = 100;
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// The requests that it may take to notice a change.
const TOLERANCE: usize = 8;
const SITES_AT_ONCE: usize = 12;

/// Quick responses without the page.
const WRONG_RESPONSES: [&str; 7] = [
    "404 Not Found\r\nContent-Length: 0\r\n\r\n",
    "400 Bad Request\r\nContent-Length: 0\r\n\r\n",
    "403 Forbidden\r\nContent-Length: 0\r\n\r\n",
    "500 Internal Server Error\r\nContent-Length: 0\r\n\r\n",
    "200 OK\r\nGrpc-Status: 14\r\nContent-Length: 0\r\n\r\n",
    "200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nGrpc-Status: 13\r\n\r\n",
    // The body ends early.
    "200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\np",
];

#[derive(Debug)]
struct Site {
    server_count: usize,
    page_time: Duration,
    /// The number of the first request that meets the trouble.
    onset: usize,
    has_unique_urls: bool,
    trouble: Trouble,
}

#[derive(Clone, Copy, Debug)]
enum Trouble {
    /// The first server gives this response to one in `period` requests, and the page at once to
    /// the others.
    WrongResponse { response: &'static str, period: usize },
    /// One request kills its server after this time.
    Crash(Duration),
    /// One request keeps its server from ever responding again.
    Block,
}

#[test]
fn proxy_fails_no_more_requests_and_harms_no_more_servers_than_plain_rotation() {
    let seeds = std::env::var("SIMULATION_SEEDS").unwrap_or_else(|_| "0..24".to_owned());
    let (first, end) = seeds.split_once("..").expect("a range");
    let seeds = Vec::<u64>::from_iter(first.parse().expect("a seed")..end.parse().expect("a seed"));
    let problems = String::from_iter(seeds.chunks(SITES_AT_ONCE).flat_map(|seeds| {
        let runs = Vec::from_iter(seeds.iter().map(|&seed| thread::spawn(move || run(seed))));
        runs.into_iter().filter_map(|run| run.join().expect("a result"))
    }));
    assert!(problems.is_empty(), "{problems}");
}

/// Describes how the proxy has done worse than plain rotation, if it has.
fn run(seed: u64) -> Option<String> {
    let site = Arc::new(Site::generate(seed));
    let servers = Vec::from_iter((0..site.server_count).map(|it| Server::start(&site, it == 0)));
    let urls =
        Vec::from_iter(servers.iter().map(|it| json!({"url": format!("http://{}", it.address)})));
    let proxy = start(&json!({"http": {
        "routers": {"r": {"rule": "PathPrefix(`/`)", "service": "s"}},
        "services": {"s": {"loadBalancer": {"servers": urls}}},
    }}));
    let failed_count = thread::scope(|scope| {
        let visits = Vec::from_iter((0..REQUEST_COUNT).map(|number| {
            thread::sleep(REQUEST_INTERVAL);
            let (proxy, site) = (proxy.web(), &site);
            scope.spawn(move || gets_page(proxy, site, number))
        }));
        let results = visits.into_iter().map(|visit| visit.join().expect("a result"));
        results.filter(|has_page| !has_page).count()
    });
    let harmed_count = servers.iter().filter(|server| server.is_harmed.load(SeqCst)).count();
    servers.iter().for_each(|server| server.stop());

    let share = (REQUEST_COUNT - site.onset).div_ceil(site.server_count);
    let (expected_failures, expected_harm) = match site.trouble {
        Trouble::WrongResponse { period, .. } => (share.div_ceil(period), 0),
        Trouble::Crash(_) | Trouble::Block => (share, 1),
    };
    (failed_count > expected_failures + TOLERANCE || harmed_count != expected_harm).then(|| {
        format!(
            "\nseed {seed}: {failed_count} requests failed instead of {expected_failures}, and \
             {harmed_count} servers were harmed instead of {expected_harm}: {site:?}"
        )
    })
}

fn gets_page(proxy: SocketAddr, site: &Site, number: usize) -> bool {
    let path = match site.has_unique_urls {
        true => {
            String::from_iter(number.to_string().bytes().map(|it| char::from(it - b'0' + b'a')))
        }
        false => "page".to_owned(),
    };
    let mut client = RawClientConnection::connect(proxy).expect("a connection");
    client.set_io_timeout(CLIENT_TIMEOUT).expect("a socket option");
    client.send(format!("GET /{path} HTTP/1.1\r\nHost: a\r\nNumber: {number}\r\n\r\n").as_bytes());
    client.read_response().is_ok_and(|response| response.body == "page")
}

impl Site {
    fn generate(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        // Twelve seeds in a row have every kind of trouble.
        let trouble = match seed as usize % SITES_AT_ONCE {
            0 => Trouble::Crash(Duration::ZERO),
            1 => Trouble::Crash(Duration::from_millis(random.u64(20..300))),
            2 => Trouble::Block,
            _ => Trouble::WrongResponse {
                response: WRONG_RESPONSES[seed as usize % WRONG_RESPONSES.len()],
                period: [1, 1, 2, 3][random.usize(..4)],
            },
        };
        let is_slow = matches!(trouble, Trouble::WrongResponse { .. }) && random.u8(..4) > 0;
        Self {
            server_count: [2, 2, 3][random.usize(..3)],
            page_time: Duration::from_millis(if is_slow { random.u64(1100..2000) } else { 5 }),
            onset: random.usize(..30),
            has_unique_urls: random.bool(),
            trouble,
        }
    }
}

struct Server {
    site: Arc<Site>,
    is_first: bool,
    address: SocketAddr,
    listener: TcpListener,
    connections: Mutex<Vec<TcpStream>>,
    troubled_count: AtomicUsize,
    is_harmed: AtomicBool,
}

impl Server {
    fn start(site: &Arc<Site>, is_first: bool) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let server = Arc::new(Self {
            site: Arc::clone(site),
            is_first,
            address: listener.local_addr().expect("an address"),
            listener,
            connections: Mutex::default(),
            troubled_count: AtomicUsize::new(0),
            is_harmed: AtomicBool::new(false),
        });
        let this = Arc::clone(&server);
        thread::spawn(move || {
            for stream in this.listener.incoming().map_while(Result::ok) {
                this.connections.lock().expect("a lock").extend(stream.try_clone());
                let this = Arc::clone(&this);
                thread::spawn(move || this.serve(stream));
            }
        });
        server
    }

    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        let mut number = 0;
        for line in BufReader::new(stream.try_clone()?).lines() {
            let line = line?.to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("number: ") {
                number = value.parse().expect("a number");
            } else if line.is_empty()
                && let Some(response) = self.respond(number)
            {
                stream.write_all(format!("HTTP/1.1 {response}").as_bytes())?;
                if response.contains("Connection: close") {
                    break;
                }
            }
        }
        stream.shutdown(Shutdown::Both)
    }

    fn respond(&self, number: usize) -> Option<&'static str> {
        const PAGE: &str = "200 OK\r\nContent-Length: 4\r\n\r\npage";
        let Site { trouble, onset, page_time, .. } = *self.site;
        match trouble {
            Trouble::WrongResponse { response, period } if self.is_first && number >= onset => {
                let is_wrong = self.troubled_count.fetch_add(1, SeqCst).is_multiple_of(period);
                return Some(if is_wrong { response } else { PAGE });
            }
            Trouble::Crash(time) if number == onset => {
                self.is_harmed.store(true, SeqCst);
                thread::sleep(time);
                self.stop();
            }
            Trouble::Block if number == onset => self.is_harmed.store(true, SeqCst),
            _ => thread::sleep(page_time),
        }
        (!self.is_harmed.load(SeqCst)).then_some(PAGE)
    }

    /// Closes the port and all connections.
    fn stop(&self) {
        let _ = socket2::SockRef::from(&self.listener).shutdown(Shutdown::Both);
        for stream in &*self.connections.lock().expect("a lock") {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}
