//! File descriptor exhaustion and fairness between clients.

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::{Answering, Peer, Rig, Server, Setup, get, ok};

/// A request that is answered without a server.
const LOCAL: &str = "OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n";
/// No client that behaves waits longer, whatever the others do.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// Sends requests one after the other and looks at the slowest.
fn check_service(rig: &Rig, requests: usize) {
    let mut client = rig.client();
    for _ in 0..requests {
        let started = Instant::now();
        client.send(LOCAL);
        assert_eq!(client.answer().status, 200);
        let taken = started.elapsed();
        assert!(taken < DELAY_MAX, "a request took {taken:?}");
    }
}

const DESCRIPTORS: u64 = 64;
/// The variable with the address of the server behind the data plane with few descriptors.
const SERVER: &str = "FERROVIA_TEST_SERVER";

/// Runs in a process of its own, which its parent ends by closing its standard input.
#[test]
#[ignore = "the other half of accept_pauses_on_fd_exhaustion_and_resumes"]
fn child_process_runs_proxy_with_low_fd_limit() {
    let server = std::env::var(SERVER).expect("a server's address");
    let mut setup = Setup::new(server.parse().expect("an address"));
    setup.workers = 2;
    let rig = setup.start();
    let limit = rustix::process::Rlimit { current: Some(DESCRIPTORS), maximum: Some(DESCRIPTORS) };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, limit).expect("a limit");
    println!("\nlistening on {}", rig.address);
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
}

struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a data plane with few descriptors; gives its address.
fn with_few_descriptors(server: SocketAddr) -> (Ended, SocketAddr) {
    let mut child = Command::new(std::env::current_exe().expect("this program"))
        .args([
            "--exact",
            "fd_exhaustion_fairness::child_process_runs_proxy_with_low_fd_limit",
            "--ignored",
        ])
        .arg("--nocapture")
        .env(SERVER, server.to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("a child process");
    let output = BufReader::new(child.stdout.take().expect("its output"));
    let child = Ended(child);
    let address = output
        .lines()
        .map_while(Result::ok)
        .find_map(|line| line.strip_prefix("listening on ").map(str::to_owned))
        .expect("the child's address");
    (child, address.parse().expect("an address"))
}

/// Each client sends at once, because a silent one may be evicted while the others connect.
fn connect_all(address: SocketAddr, count: u64, bytes: &str) -> Vec<Peer> {
    let connect = |_| {
        let mut client = Peer::connect(address);
        client.send(bytes);
        client
    };
    (0..count).map(connect).collect()
}

#[test]
fn accepted_clients_have_fds_left_for_upstream_connections() {
    let server = Answering::with_paths();
    let (_child, address) = with_few_descriptors(server.address);
    let request = get("/waits-its-turn").replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n");
    let mut clients = connect_all(address, 2 * DESCRIPTORS, &request);
    // Those that are not accepted yet are when others have left.
    for client in &mut clients {
        assert_eq!(client.answer().status, 200);
    }
}

#[test]
fn accept_pauses_on_fd_exhaustion_and_resumes() {
    let server = Server::start();
    let (child, address) = with_few_descriptors(server.address);
    // The start of a second request keeps the connection from being evicted.
    let requests = format!("{LOCAL}{}", &LOCAL[..1]);
    let mut clients = connect_all(address, DESCRIPTORS + 20, &requests);
    // Connections are accepted in the order they came; the last ones have to wait.
    let mut accepted = 0;
    while !clients[accepted].is_silent_for(Duration::from_millis(600)) {
        assert_eq!(clients[accepted].answer().status, 200);
        accepted += 1;
    }
    assert!(accepted > 0);
    let before = processor_time(child.0.id());
    let started = Instant::now();
    assert!(clients[accepted].is_silent_for(Duration::from_millis(600)));
    let spent = processor_time(child.0.id()) - before;
    assert!(spent < started.elapsed() / 4, "{spent:?} of processor time while waiting");

    // Who was accepted is served on.
    clients[0].send(format!("{}{}", &LOCAL[1..], &LOCAL[..1]));
    assert_eq!(clients[0].answer().status, 200);
    assert!(!clients.iter_mut().any(Peer::has_ended), "a connection was closed");
    // As many as fit.
    clients.drain(..accepted);
    clients.truncate(accepted);
    for client in &mut clients {
        assert_eq!(client.answer().status, 200);
    }
}

#[test]
fn fd_exhaustion_evicts_idle_connections() {
    let server = Server::start();
    let (_child, address) = with_few_descriptors(server.address);
    let mut clients = Vec::new();
    for _ in 0..DESCRIPTORS {
        let mut client = Peer::connect(address);
        client.send(LOCAL);
        assert_eq!(client.answer().status, 200);
        clients.push(client);
    }
    assert!(clients.iter_mut().any(Peer::has_ended));
    assert!(!clients.last_mut().expect("a client").has_ended());
}

/// The processor time that a process has used.
fn processor_time(process: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("its state");
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split(' ').collect();
    // User and system time, in ticks; Linux has shown hundredths of a second for ever.
    let ticks: u64 = fields[12..14].iter().map(|ticks| ticks.parse::<u64>().expect("ticks")).sum();
    Duration::from_millis(ticks * 10)
}

#[test]
fn slowloris_does_not_delay_other_clients() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut slow: Vec<Peer> =
        (0..1000).map(|_| rig.client_sending("GET / HTTP/1.1\r\nHost: a\r\nX: ")).collect();
    for round in 0..5 {
        for client in &mut slow {
            client.send([b'a' + round]);
        }
        check_service(&rig, 20);
    }
}

#[test]
fn endless_upload_does_not_delay_other_clients() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let upload = "PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
    let mut bulk = rig.client_sending(upload);
    let mut peer = server.accept();
    peer.head();
    thread::scope(|scope| {
        let mut writer = bulk.clone_stream();
        scope.spawn(move || {
            let chunk = format!("100000\r\n{}\r\n", "x".repeat(1 << 20));
            while writer.try_send(&chunk) {}
        });
        let reader = peer.clone_stream();
        scope.spawn(move || reader.discard());
        check_service(&rig, 200);
        peer.send(ok("enough"));
        bulk.answer();
        peer.reset();
        bulk.reset();
    });
}

#[test]
fn endless_pipelining_does_not_delay_other_clients() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let bulk = rig.client();
    thread::scope(|scope| {
        let mut writer = bulk.clone_stream();
        let reader = bulk.clone_stream();
        let requests = LOCAL.repeat(1000);
        scope.spawn(move || while writer.try_send(&requests) {});
        scope.spawn(move || reader.discard());
        check_service(&rig, 200);
        bulk.shut_down();
    });
}

#[test]
fn rejected_client_that_keeps_sending_is_disconnected() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut bulk = rig.client_sending("nonsense\r\n\r\n");
    let garbage = vec![b'x'; 1 << 20];
    let started = Instant::now();
    while bulk.try_send(&garbage) {
        assert!(started.elapsed() < Duration::from_secs(10), "the garbage is taken for ever");
    }
    check_service(&rig, 20);
}

#[test]
#[ignore = "prints a number, and judges nothing"]
fn measure_memory_per_idle_connection() {
    const CONNECTIONS: u64 = 5000;
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    check_service(&rig, 1);
    let bare = resident();
    let silent: Vec<Peer> = (0..CONNECTIONS).map(|_| rig.client()).collect();
    while (rig.plane.connection_count() as u64) < CONNECTIONS {
        thread::yield_now();
    }
    check_service(&rig, 1);
    let with_silent = resident();
    println!("new, silent: {} bytes each", (with_silent - bare) / CONNECTIONS);
    let mut clients = silent;
    for client in &mut clients {
        client.send(get("/"));
        client.answer();
    }
    println!("just served: {} bytes each", resident().saturating_sub(bare) / CONNECTIONS);
    assert!(clients[0].is_silent_for(Duration::from_millis(2500)));
    println!("idle: {} bytes each", resident().saturating_sub(bare) / CONNECTIONS);
}

/// Bytes of memory that this process has.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this process's state");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("VmRSS");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") * 1024
}
