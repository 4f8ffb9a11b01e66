//! Binary upgrades under load, keeping the same PID.

mod last_good;
mod links;
mod readiness;
mod refusal;
mod runtime_state;
mod shutdown;
mod watchdog;

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::proxy_builder::ProxyBuilder;
use testkit::proxy_process::{ProxyProcess, send_signal};
use testkit::running_proxy::generation;
use testkit::temp_dir::TempDir;
use testkit::wait::{eventually_within, wait_for};

use crate::binary::{BINARY, ferrovia_command};

const TIMEOUT: Duration = Duration::from_secs(40);

/// Answers `/slow` piece by piece until it may end, and everything else at once.
fn serve(may_end: Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let may_end = Arc::clone(&may_end);
            thread::spawn(move || {
                let mut head = Vec::new();
                let mut byte = [0];
                while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).unwrap_or(0) == 1 {
                    head.push(byte[0]);
                }
                if head.starts_with(b"GET /slow") {
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\na");
                    let waiting = || Ok(may_end.load(Ordering::Relaxed).then_some(()));
                    let _ = wait_for("the end", TIMEOUT, waiting);
                    let _ = stream.write_all(b"bc");
                } else {
                    let answer =
                        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";
                    let _ = stream.write_all(answer);
                }
            });
        }
    });
    address
}

/// Sends datagrams back to where they come from.
fn send_back() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("a bound socket");
    thread::spawn(move || {
        let mut buffer = [0; 16];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(&buffer[..length], from);
        }
    });
    address
}

/// Sets something whatever happens.
struct End<'a>([&'a AtomicBool; 2]);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|it| it.store(true, Ordering::Relaxed));
    }
}

struct Site {
    directory: TempDir,
    program: PathBuf,
    web: SocketAddr,
    /// Leads to a server that sends datagrams back.
    udp: SocketAddr,
    _ports: [ReservedPort; 2],
    may_end: Arc<AtomicBool>,
}

impl Site {
    fn prepare() -> Self {
        let directory = TempDir::new("upgrade");
        let ports = [(), ()].map(|()| ReservedPort::reserve().expect("a free port"));
        let [web, udp] = ports.each_ref().map(ReservedPort::address);
        let may_end = Arc::new(AtomicBool::new(false));
        let server = serve(Arc::clone(&may_end));
        let dynamic = format!(
            "http:\n  routers: {{r: {{rule: 'PathPrefix(`/`)', service: s}}}}\n  \
             services: {{s: {{loadBalancer: {{servers: [{{url: 'http://{server}'}}]}}}}}}\n\
             udp:\n  routers: {{r: {{entryPoints: [udp], service: s}}}}\n  \
             services: {{s: {{loadBalancer: {{servers: [{{address: '{}'}}]}}}}}}\n",
            send_back()
        );
        directory.write("d.yml", dynamic);
        let text = format!(
            "dataDir: data\nentryPoints:\n  web: {{address: '{web}'}}\n  \
             udp: {{address: '{udp}/udp', udp: {{timeout: 30s}}}}\n\
             providers: {{file: {{filename: {}}}}}\n",
            directory.join("d.yml").display()
        );
        directory.write("static.yml", text);
        let program = directory.join("ferrovia");
        let site = Self { directory, program, web, udp, _ports: ports, may_end };
        site.install(Path::new(BINARY));
        site
    }

    /// Puts another program at the path of the one that runs, as a package manager does.
    fn install(&self, program: &Path) {
        let new = self.directory.join("new");
        // Not by this process: a child that another thread starts meanwhile would have the file open for writing,
        // and nobody could run it.
        let copied = Command::new("cp").arg(program).arg(&new).status().expect("cp runs");
        assert!(copied.success());
        fs::rename(new, &self.program).expect("a new file");
    }

    fn start(&self) -> ProxyProcess {
        let mut proxy = self.spawn();
        proxy.await_ready(TIMEOUT, || self.get("/") == Some("ok".to_owned())).expect("it serves");
        proxy
    }

    fn spawn(&self) -> ProxyProcess {
        let config_file = self.directory.join("static.yml");
        ProxyBuilder::new(&self.program).config_file(config_file).spawn_in(&self.directory)
    }

    /// Replaces the first occurrence of a text in the static configuration.
    fn configure(&self, old: &str, new: &str) {
        let text = fs::read_to_string(self.directory.join("static.yml")).expect("a file");
        assert!(text.contains(old), "{text}");
        self.write("static.yml", &text.replacen(old, new, 1));
    }

    /// Replaces a file atomically.
    fn write(&self, name: &str, text: &str) {
        self.directory.replace(name, text);
    }

    fn status(&self, path: &str) -> Option<u16> {
        let mut connection = RawClientConnection::connect(self.web).ok()?;
        connection.get("localhost", path).ok().map(|answer| answer.status)
    }

    fn get(&self, path: &str) -> Option<String> {
        let mut connection = RawClientConnection::connect(self.web).ok()?;
        connection.get("localhost", path).ok().map(|answer| answer.body)
    }
}

/// Upgrades, and waits until the old process has handed over.
#[track_caller]
fn upgrade(proxy: &ProxyProcess) {
    let count = || proxy.read_log().matches(" serves now").count();
    let before = count();
    proxy.signal("USR2").expect("a signal");
    eventually_within("another process", TIMEOUT, || count() > before);
}

#[test]
fn upgrade_under_load_loses_no_request() {
    check_upgrades_under_load(BINARY);
}

#[test]
#[ignore = "needs FERROVIA_BASELINES=<binary>:<binary>"]
fn upgrade_from_and_rollback_to_an_older_release_lose_no_request() {
    let binaries = std::env::var("FERROVIA_BASELINES").expect("FERROVIA_BASELINES");
    binaries.split(':').for_each(check_upgrades_under_load);
}

/// Switches from another binary to this build, back, and to this build again.
fn check_upgrades_under_load(other: &str) {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    site.install(Path::new(other));
    let mut proxy = site.start();
    let (is_over, answered) = (AtomicBool::new(false), AtomicUsize::new(0));
    let serving = |proxy: &ProxyProcess| proxy.read_log().matches(" serves now").count();
    thread::scope(|scope| {
        // A failure must not leave the others waiting.
        let _end = End([&is_over, &site.may_end]);
        let slow = scope.spawn(|| site.get("/slow"));
        for _ in 0..4 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    assert_eq!(site.get("/").as_deref(), Some("ok"), "{}", proxy.read_log());
                    answered.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        for number in 1..=3 {
            let before = answered.load(Ordering::Relaxed);
            eventually_within("requests", TIMEOUT, || {
                answered.load(Ordering::Relaxed) > before + 20
            });
            site.install(Path::new([other, BINARY][number % 2]));
            proxy.signal("USR2").expect("a signal");
            eventually_within("another process", TIMEOUT, || serving(&proxy) >= number);
        }
        // What began under the first program ends there.
        site.may_end.store(true, Ordering::Relaxed);
        assert_eq!(slow.join().expect("no panic").as_deref(), Some("abc"), "{}", proxy.read_log());
        is_over.store(true, Ordering::Relaxed);
    });
    assert_eq!(site.get("/").as_deref(), Some("ok"));
    proxy.check_running().expect("the process that was started first is there");
    proxy.signal("TERM").expect("a signal");
    let status = proxy.wait(TIMEOUT).expect("it ends");
    assert!(status.success(), "{status}\n{}", proxy.read_log());
    assert_eq!(site.get("/"), None, "nobody is left");
}

#[test]
fn back_to_back_upgrades_all_succeed() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let proxy = site.start();
    for number in 1..=8 {
        proxy.signal("USR2").expect("a signal");
        let serving = || proxy.read_log().matches(" serves now").count();
        eventually_within("another process", TIMEOUT, || serving() >= number);
    }
    proxy.stop().expect("it ends well");
    assert_eq!(site.get("/"), None, "nobody is left");
}

/// Tells whether the first process is about to become the keeper, or is that by now. It blocks SIGTERM for that, but not
/// SIGQUIT as it does for starting a thread.
fn becomes_keeper(first: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{first}/status")).unwrap_or_default();
    blocks(&status, Signal::TERM) && !blocks(&status, Signal::QUIT) || is_keeper(first)
}

/// Tells from the `status` file of a thread whether it blocks a signal.
fn blocks(status: &str, signal: Signal) -> bool {
    let blocked = status.lines().find_map(|line| line.strip_prefix("SigBlk:"));
    let blocked = blocked.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    blocked >> (signal.as_raw() - 1) & 1 == 1
}

fn is_keeper(first: u32) -> bool {
    let variables = fs::read(format!("/proc/{first}/environ")).unwrap_or_default();
    String::from_utf8_lossy(&variables).contains("FERROVIA_SUPERVISES=")
}

#[test]
fn threads_that_outlive_the_server_handle_no_signal() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let proxy = site.start();
    for name in ["log", "table-trimmer", "memory"] {
        let blocks_signals = || {
            let threads = fs::read_dir(format!("/proc/{}/task", proxy.pid())).expect("threads");
            let mut statuses = threads
                .flatten()
                .filter_map(|it| fs::read_to_string(it.path().join("status")).ok());
            statuses
                .any(|it| it.starts_with(&format!("Name:\t{name}\n")) && blocks(&it, Signal::TERM))
        };
        eventually_within(name, TIMEOUT, blocks_signals);
    }
}

#[test]
fn no_signal_is_lost_while_the_first_process_becomes_supervisor() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    for (signal, sign) in
        [(Signal::TERM, "shutdown complete"), (Signal::USR1, "reopened the log files")]
    {
        let proxy = site.start();
        proxy.signal("USR2").expect("a signal");
        // The moment lasts about a millisecond, so nothing pauses here.
        let begun = Instant::now();
        while !becomes_keeper(proxy.pid()) {
            assert!(begun.elapsed() < TIMEOUT, "{}", proxy.read_log());
        }
        let first = i32::try_from(proxy.pid()).ok().and_then(Pid::from_raw).expect("a number");
        kill_process(first, signal).expect("a signal");
        eventually_within(sign, TIMEOUT, || proxy.read_log().contains(sign));
        drop(proxy);
        let is_free = || Ok(TcpStream::connect(site.web).is_err().then_some(()));
        wait_for("a free port", TIMEOUT, is_free).expect("nobody is left");
    }
}

/// Gives a configuration for `/far` unless it is away, and counts how often it was asked for that in vain. It also serves
/// that path.
fn far_away(is_away: Arc<AtomicBool>, in_vain: Arc<AtomicUsize>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    let page = format!(
        "http:\n  routers: {{far: {{rule: 'Path(`/far`)', service: far, priority: 99}}}}\n  \
         services: {{far: {{loadBalancer: {{servers: [{{url: 'http://{address}'}}]}}}}}}\n"
    );
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = Vec::new();
            let mut byte = [0];
            while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).unwrap_or(0) == 1 {
                head.push(byte[0]);
            }
            let (status, body) = match head.starts_with(b"GET /page") {
                false => ("200 OK", "far"),
                true if is_away.load(Ordering::Relaxed) => {
                    in_vain.fetch_add(1, Ordering::Relaxed);
                    ("503 Away", "")
                }
                true => ("200 OK", &*page),
            };
            let length = body.len();
            let _ = write!(
                stream,
                "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            );
        }
    });
    address
}

#[test]
fn upgrade_waits_until_providers_deliver_their_routes() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let (is_away, in_vain) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let address = far_away(Arc::clone(&is_away), Arc::clone(&in_vain));
    let file = site.directory.join("static.yml");
    let text = fs::read_to_string(&file).expect("the configuration");
    let http = format!("http: {{endpoint: 'http://{address}/page', pollInterval: 1h}}");
    fs::write(file, text.replace("providers: {", &format!("providers: {{{http}, ")))
        .expect("a file");
    let mut proxy = site.start();
    eventually_within("a route", TIMEOUT, || site.get("/far").as_deref() == Some("far"));
    is_away.store(true, Ordering::Relaxed);
    proxy.signal("USR2").expect("a signal");
    eventually_within("questions", TIMEOUT, || in_vain.load(Ordering::Relaxed) >= 3);
    assert!(!proxy.read_log().contains(" serves now"), "{}", proxy.read_log());
    assert_eq!(site.get("/far").as_deref(), Some("far"));
    is_away.store(false, Ordering::Relaxed);
    eventually_within("another process", TIMEOUT, || proxy.read_log().contains(" serves now"));
    assert_eq!(site.get("/far").as_deref(), Some("far"));
    proxy.signal("TERM").expect("a signal");
    assert!(proxy.wait(TIMEOUT).expect("it ends").success(), "{}", proxy.read_log());
}

#[test]
fn upgrade_with_an_invalid_configuration_loses_no_route() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    // Nothing can be stored below a file.
    site.configure("dataDir: data", "dataDir: static.yml/data");
    let port = ReservedPort::reserve().expect("a free port");
    let api = port.address();
    site.configure(
        "entryPoints:",
        &format!("api: {{insecure: true}}\nentryPoints:\n  traefik: {{address: '{api}'}}"),
    );
    let proxy = site.start();
    eventually_within("the API", TIMEOUT, || TcpStream::connect(api).is_ok());
    let is_rejected = || generation(api).1;
    let good = fs::read_to_string(site.directory.join("d.yml")).expect("the routes");
    for parse_error in ["http: [", &good.replace("rule:", "rul:")] {
        let seen = proxy.read_log().len();
        site.write("d.yml", parse_error);
        eventually_within("the mistake", TIMEOUT, || proxy.read_log()[seen..].contains("d.yml:"));
        eventually_within("a rejected generation", TIMEOUT, is_rejected);
        proxy.signal("USR2").expect("a signal");
        eventually_within("a refusal", TIMEOUT, || {
            proxy.read_log()[seen..].contains(
                "binary upgrade failed; this process keeps serving: the configuration has errors",
            )
        });
        assert_eq!(site.get("/").as_deref(), Some("ok"));
        let seen = proxy.read_log().len();
        site.write("d.yml", &good);
        eventually_within("an accepted generation", TIMEOUT, || !is_rejected());
        eventually_within("good routes", TIMEOUT, || {
            proxy.read_log()[seen..].contains("resolved: ")
                || proxy.read_log()[seen..].contains("all findings resolved")
        });
    }
    proxy.signal("USR2").expect("a signal");
    eventually_within("another process", TIMEOUT, || proxy.read_log().contains(" serves now"));
    assert_eq!(site.get("/").as_deref(), Some("ok"));
    proxy.stop().expect("it ends well");
}

#[test]
fn new_udp_clients_are_served_after_an_upgrade() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let mut proxy = site.start();
    let ask = || {
        let client = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        client.set_read_timeout(Some(TIMEOUT)).expect("a limit");
        client.send_to(b"question", site.udp).expect("a datagram");
        let mut answer = [0; 16];
        let length = client.recv(&mut answer).expect("an answer");
        assert_eq!(&answer[..length], b"question");
    };
    // Its session keeps the first program busy.
    ask();
    proxy.signal("USR2").expect("a signal");
    eventually_within("another process", TIMEOUT, || proxy.read_log().contains(" serves now"));
    (0..50).for_each(|_| ask());
    proxy.signal("TERM").expect("a signal");
    assert!(proxy.wait(TIMEOUT).expect("it ends").success(), "{}", proxy.read_log());
}

#[test]
fn upgrade_closes_a_removed_entry_point() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let mut proxy = site.start();
    let file = site.directory.join("static.yml");
    let text = fs::read_to_string(&file).expect("the configuration");
    let moved = text
        .replace(&format!("web: {{address: '{}'}}", site.web), "other: {address: '127.0.0.1:0'}");
    assert_ne!(moved, text);
    fs::write(file, moved).expect("a file");
    proxy.signal("USR2").expect("a signal");
    eventually_within("another process", TIMEOUT, || proxy.read_log().contains(" serves now"));
    eventually_within("a refusal", TIMEOUT, || TcpStream::connect(site.web).is_err());
    proxy.signal("TERM").expect("a signal");
    assert!(proxy.wait(TIMEOUT).expect("it ends").success(), "{}", proxy.read_log());
}

#[test]
fn old_process_keeps_serving_if_the_new_one_fails_to_start() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let mut proxy = site.start();
    site.install(Path::new("/bin/false"));
    proxy.signal("USR2").expect("a signal");
    eventually_within("a refusal", TIMEOUT, || {
        proxy.read_log().contains("this process keeps serving")
    });
    assert_eq!(site.get("/").as_deref(), Some("ok"));
    // So does a configuration that cannot be started with.
    site.install(Path::new(BINARY));
    site.directory.write("static.yml", "entryPoints: {web: {address: x}}");
    proxy.signal("USR2").expect("a signal");
    let refusals = || proxy.read_log().matches("this process keeps serving").count();
    eventually_within("another refusal", TIMEOUT, || refusals() == 2);
    assert_eq!(site.get("/").as_deref(), Some("ok"));
    proxy.signal("TERM").expect("a signal");
    assert!(proxy.wait(TIMEOUT).expect("it ends").success());
}

/// The last in a row of processes, each of which started the next: the one that serves.
fn serving(first: u32) -> u32 {
    let children = fs::read_to_string(format!("/proc/{first}/task/{first}/children"));
    let children = children.unwrap_or_default();
    children.split_whitespace().next().map_or(first, |child| serving(child.parse().expect("a pid")))
}

fn kill(process: u32) {
    send_signal(process, "KILL").expect("a signal");
}

#[test]
fn request_sent_right_after_a_crash_is_served_by_the_restarted_process() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let mut proxy = site.start();
    proxy.signal("USR2").expect("a signal");
    eventually_within("a keeper", TIMEOUT, || is_keeper(proxy.pid()));
    kill(serving(proxy.pid()));
    assert_eq!(site.get("/").as_deref(), Some("ok"), "{}", proxy.read_log());
    eventually_within("the log line", TIMEOUT, || {
        proxy.read_log().contains(" has crashed, process ")
    });
    proxy.signal("TERM").expect("a signal");
    assert!(proxy.wait(TIMEOUT).expect("it ends").success(), "{}", proxy.read_log());
    assert_eq!(site.get("/"), None, "nobody is left");
}

#[test]
fn proxy_running_as_pid_1_recovers_from_a_crash() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let options = ["-pf", "--mount-proc", "--kill-child"];
    if !testkit::require_namespaces(&options, "true") {
        return;
    }
    let site = Site::prepare();
    let mut command = Command::new("unshare");
    command.args(options).arg(&site.program);
    command.arg(format!("--configFile={}", site.directory.join("static.yml").display()));
    let mut proxy =
        ProxyProcess::spawn_with_own_state(&mut command, &site.directory.0).expect("a process");
    proxy.await_ready(TIMEOUT, || site.get("/") == Some("ok".to_owned())).expect("it serves");
    let serves = serving(proxy.pid());
    kill(serves);
    assert_eq!(site.get("/").as_deref(), Some("ok"), "{}", proxy.read_log());
    let next = serving(proxy.pid());
    assert_ne!(next, serves);
    // Whoever stops the container means the one that serves.
    let first = fs::read_to_string(format!("/proc/{0}/task/{0}/children", proxy.pid()));
    let first = first.expect("process 1").trim().parse().expect("a pid");
    send_signal(first, "TERM").expect("a signal");
    assert!(proxy.wait(TIMEOUT).expect("it ends").success(), "{}", proxy.read_log());
    assert!(proxy.read_log().contains("shutdown complete"), "{}", proxy.read_log());
}

#[test]
fn upgrade_without_a_subreaper_is_rejected_and_serving_continues() {
    if !testkit::require_condition("portable build", !system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let mut proxy = site.start();
    proxy.signal("USR2").expect("a signal");
    eventually_within("a word", TIMEOUT, || {
        proxy.read_log().contains("restart the service instead")
    });
    assert_eq!(site.get("/").as_deref(), Some("ok"));
    proxy.check_running().expect("it is there");
}
