//! One proxy with its upstreams.

use std::collections::HashSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use testkit::certificates::TestPki;
use testkit::ports::ReservedPort;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, ReplyAction, RequestLog, UpstreamSpec};

use super::clients::{self, CLOSE_PATH, Counts, Method};
use super::configuration::ProxyConfig;
use super::contenders::Contender;
use super::rows::{Failure, Protocol, Row};
use super::spike::{self, BusyApplication};
use crate::lossy_link;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RESTART_TIME: Duration = Duration::from_secs(5);

pub(super) struct Site<'a> {
    row: Row,
    contender: Contender<'a>,
    /// The last one fails.
    upstreams: Vec<MockUpstream>,
    /// Replaces them in a spike.
    _application: Option<BusyApplication>,
    pub(super) upstream_ports: Vec<u16>,
    /// Keeps other sockets off the port of an upstream that restarts.
    _reserved_port: Option<ReservedPort>,
    log: RequestLog,
    directory: TempDir,
}

impl<'a> Site<'a> {
    /// Starts the upstreams.
    pub(super) fn create(row: Row, contender: Contender<'a>) -> Result<Self> {
        let (directory, log) = (TempDir::create("outage")?, RequestLog::default());
        let mut pki = TestPki::new(directory.path());
        let names: &[&str] = match row.failure {
            Failure::Spike => &[],
            Failure::Restart => &["a"],
            _ => &["a", "b"],
        };
        let reserved_port =
            (row.failure == Failure::Restart).then(ReservedPort::reserve).transpose()?;
        let port = reserved_port.as_ref().map_or(0, ReservedPort::number);
        let start = |name: &&str| {
            MockUpstream::start(UpstreamSpec { port, ..upstream_spec(name, row) }, &mut pki, &log)
        };
        let upstreams = names.iter().map(start).collect::<Result<Vec<_>>>()?;
        let application =
            (row.failure == Failure::Spike).then(BusyApplication::start).transpose()?;
        let addresses = upstreams.iter().map(MockUpstream::address);
        let addresses = addresses.chain(application.as_ref().map(|it| it.address));
        Ok(Self {
            row,
            contender,
            upstream_ports: addresses.map(|address| address.port()).collect(),
            upstreams,
            _application: application,
            _reserved_port: reserved_port,
            log,
            directory,
        })
    }

    /// Starts the proxy, and runs the row's workload.
    pub(super) fn measure(mut self) -> Result<Counts> {
        let (row, Contender { proxy, settings }) = (self.row, self.contender);
        let port = ReservedPort::reserve()?;
        let address = port.address();
        let config = ProxyConfig { row, settings, address, upstream_ports: &self.upstream_ports };
        let invocation = config.write(proxy.proxy_kind, &self.directory);
        let mut process = proxy.program.start(invocation, self.directory.path(), None)?;
        let is_ready = || {
            sleep(POLL_INTERVAL);
            clients::time_request(address, Method::Get, row.timeout()).is_some()
        };
        process.await_ready(START_TIMEOUT, is_ready)?;
        let counts = match row.failure {
            Failure::LossyLink => clients::run_sessions(address),
            Failure::Spike => spike::run(address),
            _ => clients::run_fixed_rate(address, row, || self.fail_upstream())?,
        };
        process.check_running()?;
        Ok(Counts { duplicates: self.count_duplicate_posts(), ..counts })
    }

    fn fail_upstream(&mut self) -> Result<()> {
        let reply_with = |reply| self.upstreams[1].set_reply_override(Some(reply));
        match self.row.failure {
            Failure::Killed => self.upstreams.truncate(1),
            Failure::PowerOff => lossy_link::drop_packets(self.upstream_ports[1])?,
            Failure::Frozen => self.upstreams[1].set_paused(true),
            Failure::Slow => reply_with(MockReply { delay_ms: 3000, ..MockReply::default() }),
            Failure::Errors => reply_with(MockReply { status: Some(503), ..MockReply::default() }),
            Failure::Resets => {
                reply_with(MockReply { action: Some(ReplyAction::Reset), ..MockReply::default() })
            }
            Failure::Restart => self.restart_upstream()?,
            Failure::Spike | Failure::LossyLink => {}
        }
        Ok(())
    }

    fn restart_upstream(&mut self) -> Result<()> {
        self.upstreams.clear();
        sleep(RESTART_TIME);
        let spec = UpstreamSpec { port: self.upstream_ports[0], ..upstream_spec("a", self.row) };
        self.upstreams.push(MockUpstream::start_plaintext(spec, &self.log)?);
        Ok(())
    }

    fn count_duplicate_posts(&self) -> usize {
        let requests = self.log.wait_and_take(0, Duration::ZERO);
        let mut seen = HashSet::new();
        requests.iter().filter(|it| it.method() == "POST" && !seen.insert(it.path())).count()
    }
}

/// Returns an upstream that responds with its name.
fn upstream_spec(name: &str, row: Row) -> UpstreamSpec {
    let http2 = row.protocol == Protocol::H2c;
    // A raw response takes one packet. HTTP/2 ignores it.
    let reply = |header: &str| MockReply {
        raw: Some(format!(
            "HTTP/1.1 200 OK\r\n{header}Content-Length: {}\r\n\r\n{name}",
            name.len()
        )),
        delay_ms: 20,
        ..MockReply::default()
    };
    let path = Some(CLOSE_PATH.to_owned());
    let closing = MockReply { path, close: !http2, ..reply("Connection: close\r\n") };
    UpstreamSpec {
        name: name.to_owned(),
        tls: (row.protocol == Protocol::Tls).then(|| "127.0.0.1".to_owned()),
        http2,
        reply: vec![closing, reply("")],
        ..UpstreamSpec::default()
    }
}
