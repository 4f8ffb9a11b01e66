//! Checks for memory and file descriptor leaks under mixed traffic and reloads.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::wait_for;

use super::upstream_failures::{Protocol, expect_ok, url};
use super::{Report, Run, config_fixtures};
use crate::client::{ClientTarget, KeepAliveClient, tls_config};
use crate::load_generator::LoadGenerator;
use crate::proxy_fixture::HOST;

/// A sample of the process's memory and file descriptors.
#[derive(Clone, Copy)]
struct Sample {
    resident_bytes: u64,
    open_fd_count: usize,
}

pub(super) fn run(run: &Run) -> Result<Report> {
    let (mut servers, mut urls) = (Vec::new(), Vec::new());
    for protocol in [Protocol::Http1, Protocol::H2c] {
        let spec = UpstreamSpec {
            http2: protocol == Protocol::H2c,
            reply: vec![MockReply { quiet: true, ..MockReply::default() }],
            ..UpstreamSpec::default()
        };
        let server = MockUpstream::start_plaintext(spec, &RequestLog::default())?;
        urls.push(url(protocol, server.address()));
        servers.push(server);
    }
    let site = config_fixtures::create("", "")?;
    site.write_dynamic("routes.yml", &routes_config(&urls, 0))?;
    let mut proxy = run.start_proxy(&site)?;
    let start = |speech: ClientTarget, clients| {
        LoadGenerator::start(clients, REQUEST_DELAY, |_| {
            let mut client = KeepAliveClient::new(speech.clone());
            // Every tenth request is a POST, which must not be retried.
            move |number| Ok(expect_ok(&mut client, &format!("/mixed/{number}"), number % 10 == 9)?)
        })
    };
    let loads = [
        start(ClientTarget::Http1(site.web_address()), CLIENTS),
        start(ClientTarget::Http2(site.web_address(), None), CLIENTS / 2),
        start(
            ClientTarget::Http2(site.tls_address(), Some(Arc::new(tls_config("h2")?))),
            CLIENTS / 2,
        ),
        LoadGenerator::start_probe(site.web_address()),
    ];
    let (web, secure) = (site.web_address(), site.tls_address());
    let misfits = LoadGenerator::start(1, Duration::from_millis(10), |_| {
        move |number| {
            run_misbehaving_client(web, secure, number);
            Ok(())
        }
    });
    let mut samples = Vec::new();
    let (mut version, mut slowest) = (0, Duration::ZERO);
    let end = Instant::now() + run.options.leak_check_duration;
    let mut reload = Instant::now();
    while Instant::now() < end {
        proxy.check_running()?;
        if Instant::now() >= reload {
            reload += run.options.reload_interval;
            version += 1;
            site.write_dynamic("routes.yml", &routes_config(&urls, version))?;
            let written = Instant::now();
            let path = format!("/version-{version}");
            let (mut request_count, mut last) = (0, Ok(0));
            wait_for("a reload", RELOAD_MAX, || {
                request_count += 1;
                last = site.fetch_status(&path);
                Ok((last == Ok(200)).then_some(()))
            })
            .with_context(|| {
                let passed = written.elapsed();
                let log = proxy.log_tail();
                format!(
                    "version {version} requested {request_count} times in {passed:.1?}: {last:?}\n{log}"
                )
            })?;
            slowest = slowest.max(written.elapsed());
        }
        thread::sleep(SAMPLE_INTERVAL);
        samples.push(Sample {
            resident_bytes: proxy.resident_bytes()?,
            open_fd_count: proxy.open_fd_count()?,
        });
    }
    let seen = loads.map(|load| load.stop()[0].clone());
    let misfits = misfits.stop()[0].latencies.count();
    let mut report = Report::default();
    let failed: u64 = seen.iter().map(|seen| seen.failure_count).sum();
    let answered: u64 = seen.iter().map(|seen| seen.latencies.count()).sum();
    report.add_measurement(format!(
        "{} requests and {misfits} misbehaving clients in {:.0?}, {failed} failed, probe p99 {:.1?}",
        answered + failed,
        run.options.leak_check_duration,
        seen[3].latencies.quantile(0.99)
    ));
    report.add_measurement(format!("{version} reloads, the slowest live after {slowest:.0?}"));
    report.expect(failed == 0, || {
        let failures: Vec<_> = seen.iter().flat_map(|seen| &seen.failures).collect();
        format!("requests failed, such as {}", failures[0])
    });
    // The first fifth is warm-up for pools, caches and the allocator.
    let (early, late) = (median(&samples, 1), median(&samples, 4));
    report.add_measurement(format!(
        "{:.1} MiB and {} descriptors early, {:.1} MiB and {} late",
        early.resident_bytes as f64 / 1048576.0,
        early.open_fd_count,
        late.resident_bytes as f64 / 1048576.0,
        late.open_fd_count
    ));
    let growth = late.resident_bytes.saturating_sub(early.resident_bytes);
    report.expect(growth <= early.resident_bytes / 10, || "memory grows".to_owned());
    report.expect(late.open_fd_count <= early.open_fd_count + 10, || "descriptors grow".to_owned());
    Ok(report)
}

/// Returns the median of the given fifth of the samples.
fn median(samples: &[Sample], fifth: usize) -> Sample {
    let length = samples.len() / 5;
    let mut part = samples[fifth * length..(fifth + 1) * length].to_vec();
    part.sort_by_key(|sample| sample.resident_bytes);
    let resident_bytes = part[part.len() / 2].resident_bytes;
    part.sort_by_key(|sample| sample.open_fd_count);
    Sample { resident_bytes, open_fd_count: part[part.len() / 2].open_fd_count }
}

/// Returns a configuration with many routers, one of which identifies the version.
fn routes_config(urls: &[String], version: u32) -> String {
    let mut routers = format!(
        "  routers:\n    version: {{rule: Path(`/version-{version}`), priority: 1000, service: app}}\n    \
         absent: {{rule: PathPrefix(`/version-`), service: nobody}}\n"
    );
    for number in 0..ROUTERS {
        let _ = writeln!(
            routers,
            "    r{number}: {{rule: \"Host(`h{number}.test`) && PathPrefix(`/v{version}`)\", \
             service: app}}"
        );
    }
    let text = config_fixtures::routes_config(urls, "");
    text.replacen("  routers:\n", &routers, 1) + "    nobody: {loadBalancer: {servers: []}}\n"
}

/// Misbehaves on a new plaintext or TLS connection: disconnects during a head, a body or a
/// response, or sends garbage.
pub(crate) fn run_misbehaving_client(web: SocketAddr, secure: SocketAddr, number: u64) {
    let head = format!("GET /misfit HTTP/1.1\r\nHost: {HOST}\r\n");
    let chunked =
        format!("POST /misfit HTTP/1.1\r\nHost: {HOST}\r\nTransfer-Encoding: chunked\r\n\r\n");
    let bytes = match number % 5 {
        0 => head,
        1 => format!("{chunked}5\r\nhel"),
        2 => format!("{chunked}5\r\nhello\r\n0\r\n\r\n"),
        3 => format!("{head}\r\n"),
        _ => "\r\nno request\r\n\r\n".to_owned(),
    };
    let connection = if number.is_multiple_of(2) {
        RawClientConnection::connect(web).ok()
    } else {
        RawClientConnection::connect_tls(secure, &TlsOptions::default()).ok().flatten()
    };
    let Some(mut connection) = connection else { return };
    connection.send(bytes.as_bytes());
    if matches!(number % 5, 2 | 4) {
        connection.read_raw_response("POST", b"", b"");
    }
}

const CLIENTS: usize = 8;
const ROUTERS: usize = 500;
const REQUEST_DELAY: Duration = Duration::from_millis(20);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
const RELOAD_MAX: Duration = Duration::from_secs(20);
