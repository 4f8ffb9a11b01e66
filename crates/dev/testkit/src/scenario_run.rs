//! Runs one scenario against one binary.

mod normalize;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::access_log_masking;
use crate::certificates::TestPki;
use crate::client::{RawClientConnection, TlsOptions};
use crate::otlp_collector::{MockOtlpCollector, OtlpProtocol};
use crate::placeholders::Placeholders;
use crate::proxy_process::ProxyProcess;
use crate::rawdata_polling::{self, RawdataWaitCondition};
use crate::recording::RecordedExchange;
use crate::redis::RedisProcess;
use crate::scenario::{Scenario, ScenarioStep};
use crate::temp_dir::TempDir;
use crate::upstream::{MockUpstream, RequestLog};
use crate::wait::{DEFAULT_TIMEOUT, wait_for};

/// Starts the binary with the scenario, runs every step, stops it, and returns the results.
pub fn run(scenario: &Scenario, binary: &Path) -> Result<Vec<RecordedExchange>> {
    let mut run = Run::start(scenario, binary)?;
    let mut exchanges = Vec::new();
    for step in &scenario.request {
        let taken = run.run_step(step).with_context(|| {
            format!("step {:?}\nlog of the proxy:\n{}", step.label(), run.proxy.log_tail())
        })?;
        exchanges.extend(taken);
    }
    run.connections.clear();
    let Run { placeholders, proxy, directory, collector, .. } = run;
    proxy.stop()?;
    if scenario.access_log {
        exchanges.extend(access_log_masking::read_entries(
            &directory.0.join(ACCESS_LOG),
            &placeholders,
        )?);
    }
    // The proxy flushes all spans before it exits.
    if let Some(collector) = collector {
        exchanges.extend(collector.recorded_traces(&placeholders)?);
    }
    Ok(exchanges)
}

struct Run<'a> {
    scenario: &'a Scenario,
    placeholders: Placeholders,
    log: RequestLog,
    proxy: ProxyProcess,
    api: SocketAddr,
    connections: BTreeMap<String, RawClientConnection>,
    dynamic_dir: PathBuf,
    _upstreams: Vec<MockUpstream>,
    _redis: Option<RedisProcess>,
    collector: Option<MockOtlpCollector>,
    directory: TempDir,
}

impl<'a> Run<'a> {
    fn start(scenario: &'a Scenario, binary: &Path) -> Result<Self> {
        let directory = TempDir::create("scenario")?;
        let dynamic_dir = directory.0.join("dynamic");
        let certificates = directory.0.join("certificates");
        fs::create_dir(&dynamic_dir)?;
        fs::create_dir(&certificates)?;
        let mut placeholders = Placeholders::new(TestPki::new(&certificates), &dynamic_dir);
        placeholders.add("LOG", &directory.0.join(ACCESS_LOG).display().to_string());

        let log = RequestLog::default();
        let mut upstreams = Vec::new();
        for spec in &scenario.upstream {
            let upstream =
                MockUpstream::start(spec.clone(), placeholders.certificates_mut(), &log)?;
            placeholders.add_upstream(&spec.name, upstream.address().port());
            upstreams.push(upstream);
        }
        let redis = match scenario.redis {
            true => Some(RedisProcess::start(placeholders.port("REDIS")?, &[])?),
            false => None,
        };
        let collector =
            scenario.traces.then(|| MockOtlpCollector::start(OtlpProtocol::Http)).transpose()?;
        if let Some(collector) = &collector {
            placeholders.add_upstream("collector", collector.address().port());
        }
        let static_file = directory.0.join("static.yml");
        fs::write(&static_file, placeholders.expand(&scenario.static_configuration())?)?;
        for (name, text) in &scenario.dynamic {
            let path = dynamic_dir.join(name);
            fs::create_dir_all(path.parent().unwrap_or(&dynamic_dir))?;
            fs::write(path, placeholders.expand(text)?)?;
        }

        let api = SocketAddr::from(([127, 0, 0, 1], placeholders.port("TRAEFIK")?));
        let mut proxy = ProxyProcess::start(binary, &static_file, &directory.0)?;
        let wanted = if scenario.settle || scenario.dynamic.is_empty() {
            RawdataWaitCondition { unchanged_for: SETTLE_TIME, ..RawdataWaitCondition::default() }
        } else {
            RawdataWaitCondition {
                must_contain: vec!["@file\":".to_owned()],
                ..RawdataWaitCondition::default()
            }
        };
        if let Err(error) = rawdata_polling::wait_until(api, &wanted, || proxy.check_running()) {
            bail!("not ready: {error:#}\nlog of the proxy:\n{}", proxy.log_tail());
        }
        Ok(Self {
            scenario,
            placeholders,
            log,
            proxy,
            api,
            connections: BTreeMap::new(),
            dynamic_dir,
            _upstreams: upstreams,
            _redis: redis,
            collector,
            directory,
        })
    }

    fn run_step(&mut self, step: &ScenarioStep) -> Result<Vec<RecordedExchange>> {
        self.proxy.check_running()?;
        self.change_files(step)?;
        let mut exchanges = match step.request_text() {
            Some(text) => {
                let text = self.placeholders.expand(&text)?;
                if step.repeat > 0 {
                    vec![self.send_repeated(step, &text)?]
                } else {
                    self.send(step, &text)?
                }
            }
            None if step.handshake => vec![self.record_handshake(step)?],
            None => vec![RecordedExchange::default()],
        };
        let shown = self.wait_for_config(step)?;
        if let Some(only) = &step.rawdata {
            let text = rawdata_polling::normalize(&shown, only).to_string();
            exchanges[0].rawdata = Some(serde_json::from_str(&self.placeholders.mask(&text))?);
        }
        if step.repeat == 0 {
            let received = self.log.wait_and_take(step.await_upstream, TIMEOUT);
            let had = step.request_text().unwrap_or_default().to_lowercase();
            if !step.ignore_upstream {
                exchanges[0].upstream = received
                    .iter()
                    .map(|received| {
                        self.normalize_upstream_request(received, had.contains("accept-encoding:"))
                    })
                    .collect();
            }
        }
        for (number, exchange) in exchanges.iter_mut().enumerate() {
            if !step.unstable.is_empty() {
                *exchange = exchange.without_parts(&step.unstable)?;
            }
            exchange.request = self.placeholders.mask(&step.label());
            if number > 0 {
                exchange.request = format!("(answer {}) {}", number + 1, exchange.request);
            }
        }
        Ok(exchanges)
    }

    fn change_files(&mut self, step: &ScenarioStep) -> Result<()> {
        for (name, text) in &step.write {
            // Write atomically, or the proxy could load a partial file.
            let new = self.directory.0.join("new");
            fs::write(&new, self.placeholders.expand(text)?)?;
            fs::rename(new, self.dynamic_dir.join(name))?;
        }
        for name in &step.remove {
            fs::remove_file(self.dynamic_dir.join(name))?;
        }
        Ok(())
    }

    fn wait_for_config(&mut self, step: &ScenarioStep) -> Result<serde_json::Value> {
        let waits = step.settle || !step.wait_for.is_empty() || !step.wait_gone.is_empty();
        if !waits && step.rawdata.is_none() {
            return Ok(serde_json::Value::Null);
        }
        let mut expand = |texts: &[String]| -> Result<Vec<String>> {
            texts.iter().map(|text| self.placeholders.expand(text)).collect()
        };
        let wanted = RawdataWaitCondition {
            must_contain: expand(&step.wait_for)?,
            must_not_contain: expand(&step.wait_gone)?,
            unchanged_for: if step.settle { settle_time_after_write() } else { Duration::ZERO },
        };
        rawdata_polling::wait_until(self.api, &wanted, || self.proxy.check_running())
    }

    /// Sends a request and reads its responses.
    fn send(&mut self, step: &ScenarioStep, text: &str) -> Result<Vec<RecordedExchange>> {
        let kept = step.on.as_ref().and_then(|name| self.connections.remove(name));
        let mut connection = match kept {
            Some(connection) => connection,
            None => match self.connect(step)? {
                Some(connection) => connection,
                None => return Ok(vec![normalize::failed_handshake_record()]),
            },
        };
        if let Some(patience) = step.patience_ms {
            connection.set_io_timeout(Duration::from_millis(patience))?;
        }
        connection.send(text.as_bytes());
        if step.abort {
            self.log.wait_for_count(1, TIMEOUT);
            return Ok(vec![RecordedExchange::default()]);
        }
        let after_interim = self.placeholders.expand(&step.after_interim)?;
        let mut exchanges = Vec::new();
        let mut open = true;
        for number in 0..step.answers {
            let method = step.method(number);
            let response = connection.read_raw_response(
                method,
                after_interim.as_bytes(),
                step.tunnel.as_bytes(),
            );
            open = !response.is_closed && response.head.is_some();
            exchanges.push(self.normalize_response(&response, connection.tls.as_ref(), step.json));
            if !open {
                break;
            }
        }
        if let (Some(name), true) = (&step.on, open) {
            self.connections.insert(name.clone(), connection);
        }
        Ok(exchanges)
    }

    /// Repeats a request and counts the distinct responses.
    fn send_repeated(&mut self, step: &ScenarioStep, text: &str) -> Result<RecordedExchange> {
        let mut counts = BTreeMap::new();
        for _ in 0..step.repeat {
            let exchanges = self.send(step, text)?;
            let exchange = &exchanges[0];
            let counted = match step.count_by.as_str() {
                "body" => exchange.body.clone(),
                "status" => exchange.status.clone(),
                name => exchange
                    .headers
                    .iter()
                    .filter_map(|line| line.split_once(": "))
                    .find(|(header, _)| header.eq_ignore_ascii_case(name))
                    .map(|(_, value)| value.to_owned()),
            };
            *counts.entry(counted.unwrap_or_else(|| "(none)".to_owned())).or_insert(0) += 1;
        }
        self.log.wait_and_take(0, Duration::ZERO);
        Ok(RecordedExchange { counts, ..RecordedExchange::default() })
    }

    fn record_handshake(&mut self, step: &ScenarioStep) -> Result<RecordedExchange> {
        let Some(connection) = self.connect(step)? else {
            return Ok(normalize::failed_handshake_record());
        };
        let tls = connection.tls.as_ref().map(|facts| self.describe_handshake(facts));
        Ok(RecordedExchange { tls, ..RecordedExchange::default() })
    }

    /// Retries a refused connection: the API responds before the other entry points listen.
    fn connect(&mut self, step: &ScenarioStep) -> Result<Option<RawClientConnection>> {
        let is_refused = |error: &Error| error.kind() == ErrorKind::ConnectionRefused;
        wait_for("the entry point to listen", DEFAULT_TIMEOUT, || match self.connect_once(step) {
            Err(error) if error.downcast_ref::<Error>().is_some_and(is_refused) => {
                self.proxy.check_running().map(|()| None)
            }
            result => result.map(Some),
        })
    }

    fn connect_once(&mut self, step: &ScenarioStep) -> Result<Option<RawClientConnection>> {
        let address = SocketAddr::from(([127, 0, 0, 1], self.placeholders.port(&step.to)?));
        if !step.tls && step.sni.is_none() && !step.handshake {
            return Ok(Some(RawClientConnection::connect(address)?));
        }
        let client_certificate = match &step.client_certificate {
            None => None,
            Some(name) => {
                let issued = self.placeholders.certificates_mut().issue(name)?;
                Some((issued.certificate.clone(), issued.key.clone_key()))
            }
        };
        let options = TlsOptions {
            sni: step.sni.clone(),
            alpn: step.alpn.clone(),
            version: step.tls_version.clone(),
            client_certificate,
        };
        RawClientConnection::connect_tls(address, &options)
    }
}

/// How long the API output must stay unchanged to be considered settled. Both proxies react to a
/// file change within a few milliseconds.
const SETTLE_TIME: Duration = Duration::from_millis(300);

/// Returns the settle time after a file write. Without file events, Ferrovia polls every two
/// seconds.
fn settle_time_after_write() -> Duration {
    let has_events = std::env::var_os("FERROVIA_PORTABLE").is_none();
    if has_events { SETTLE_TIME } else { SETTLE_TIME + Duration::from_millis(2500) }
}
/// The name of the access log.
const ACCESS_LOG: &str = "access.log";
const TIMEOUT: Duration = Duration::from_secs(5);
