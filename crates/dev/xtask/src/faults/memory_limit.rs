//! Clients request far more data than a cgroup memory limit allows. Checks that unread data is not
//! buffered, so the process survives and serves other clients.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use super::memory_cgroup::MemoryCgroup;
use super::mock_upstream::{AppServer, LARGE_RESPONSE_PATH};
use super::slow_client::connect_with_small_buffer;
use super::{Outcome, Report, Run, config_fixtures};
use crate::load_generator::LoadGenerator;
use crate::proxy_fixture::HOST;

pub(super) fn run(run: &Run) -> anyhow::Result<Outcome> {
    let group = match MemoryCgroup::create(LIMIT_BYTES) {
        Ok(group) => group,
        Err(error) => {
            return Ok(Outcome::Skipped(format!("no cgroup with a memory limit: {error}")));
        }
    };
    let server = AppServer::start()?;
    let site = config_fixtures::for_server("", server.address())?;
    let mut proxy = run.start_proxy(&site)?;
    group.add_process(proxy.pid())?;
    let probe = LoadGenerator::start_probe(site.web_address());
    let clients = run.options.clients.min(CLIENTS_MAX);
    let mut readers = Vec::new();
    for number in 0..clients {
        let mut stream = connect_with_small_buffer(site.web_address())?;
        let request = match number % 2 {
            0 => format!("GET {LARGE_RESPONSE_PATH} HTTP/1.1\r\nHost: {HOST}\r\n\r\n"),
            _ => format!("POST / HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 1000000\r\n\r\n"),
        };
        stream.write_all(request.as_bytes())?;
        stream.set_nonblocking(true)?;
        readers.push(stream);
        server.wait_for_accepts(number)?;
    }
    let end = Instant::now() + run.options.fault_duration;
    let piece = [b'a'; 64];
    while Instant::now() < end {
        proxy.check_running()?;
        // Keep uploading as far as the proxy accepts data.
        for stream in readers.iter_mut().skip(1).step_by(2) {
            let _ = stream.write(&piece);
        }
        thread::sleep(Duration::from_millis(50));
    }
    let [seen, ..] = probe.stop();
    let mut report = Report::default();
    report.add_measurement(format!(
        "{clients} clients requesting {} GiB under a limit of {} MiB: {:.1} MiB resident",
        clients / 2 * 64 / 1024,
        LIMIT_BYTES >> 20,
        proxy.resident_bytes()? as f64 / 1048576.0
    ));
    report.check_probe(&seen);
    report.expect(proxy.check_running().is_ok(), || "the proxy exited".to_owned());
    Ok(Outcome::Ran(report))
}

const LIMIT_BYTES: u64 = 256 << 20;
const CLIENTS_MAX: usize = 4000;
