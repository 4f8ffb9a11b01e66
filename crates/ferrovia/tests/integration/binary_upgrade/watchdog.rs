//! systemd's watchdog follows the serving process.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use testkit::client::RawClientConnection;
use testkit::proxy_process::ProxyProcess;
use testkit::wait::eventually_within;

use super::{Site, TIMEOUT};

#[test]
fn systemd_watchdog_notifications_stop_while_the_serving_process_hangs() {
    let site = Site::prepare();
    let socket_path = site.directory.join("notify");
    let systemd = UnixDatagram::bind(&socket_path).expect("a socket");
    systemd.set_read_timeout(Some(Duration::from_millis(400))).expect("a timeout");
    let mut command = Command::new("sh");
    command.args(["-c", r#"WATCHDOG_PID=$$ exec "$0" --configFile=static.yml"#]).arg(&site.program);
    command.env("NOTIFY_SOCKET", socket_path).env("WATCHDOG_USEC", "200000");
    let main = ProxyProcess::spawn_with_own_state(&mut command, &site.directory).expect("a proxy");
    wait_until(&systemd, "a ping", is_ping);

    let successor = upgrade(&main, &systemd);
    wait_until(&systemd, "a supervisor", |_| {
        let environment = fs::read(format!("/proc/{}/environ", main.pid())).unwrap_or_default();
        String::from_utf8_lossy(&environment).contains("FERROVIA_SUPERVISES")
    });
    check_hang(successor, &systemd);

    // This client keeps a draining process between the supervisor and the serving one.
    let mut client = RawClientConnection::connect(site.web).expect("a connection");
    client.send(b"GET /slow HTTP/1.1\r\nHost: example.org\r\n\r\n");
    check_hang(upgrade(&main, &systemd), &systemd);
}

/// Returns the new process.
fn upgrade(main: &ProxyProcess, systemd: &UnixDatagram) -> Pid {
    let count = || main.read_log().matches(" serves now").count();
    let before = count();
    main.signal("USR2").expect("a running proxy");
    wait_until(systemd, "an upgrade", |_| count() > before);
    let log = main.read_log();
    let (start, _) = log.rsplit_once(" serves now").expect("a log line");
    start.rsplit(' ').next().and_then(|word| Pid::from_raw(word.parse().ok()?)).expect("a PID")
}

fn check_hang(process: Pid, systemd: &UnixDatagram) {
    wait_until(systemd, "a ping", is_ping);
    kill_process(process, Signal::STOP).expect("a process");
    wait_until(systemd, "silence", |message| message.is_empty());
    kill_process(process, Signal::CONT).expect("a process");
    wait_until(systemd, "a ping after the hang", is_ping);
}

/// Reads notifications until the condition holds. Silence is an empty message.
fn wait_until(systemd: &UnixDatagram, what: &str, condition: impl Fn(&[u8]) -> bool) {
    eventually_within(what, TIMEOUT, || {
        let mut message = [0; 64];
        let length = systemd.recv(&mut message).unwrap_or(0);
        condition(&message[..length])
    });
}

fn is_ping(message: &[u8]) -> bool {
    message.starts_with(b"WATCHDOG=1")
}
