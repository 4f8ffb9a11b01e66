//! Measures the resource usage of an idle proxy in various configurations.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::ports::ReservedPort;
use crate::proxy_process::ProxyProcess;
use crate::temp_dir::TempDir;
use crate::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use crate::wait::wait_for;

/// A named configuration: its flags, and extra load balancer options for the dynamic file.
pub type IdleCase = (&'static str, &'static [&'static str], &'static str);

/// `UP` is the port of a server that returns `{}`, and `AWAY` is a closed port.
pub const CASES: [IdleCase; 17] = [
    ("one router", &[], ""),
    (
        "API and dashboard",
        &["--api.insecure=true", "--entryPoints.traefik.address=127.0.0.1:0"],
        "",
    ),
    ("unused certificate resolver", RESOLVER_FLAGS, ""),
    ("health checks every second", &[], "healthCheck: {path: /, interval: 1s}"),
    ("server with a hostname", &[], "serversTransport: t"),
    ("TCP and UDP entry points", &["--entryPoints.u.address=127.0.0.1:0/udp"], ""),
    ("HTTP provider polled every 5 s", &["--providers.http.endpoint=http://127.0.0.1:UP/"], ""),
    (
        "Prometheus metrics",
        &["--metrics.prometheus=true", "--entryPoints.traefik.address=127.0.0.1:0"],
        "",
    ),
    ("OTLP metrics", &["--metrics.otlp.http.endpoint=http://127.0.0.1:UP/v1/metrics"], ""),
    ("OTLP traces", &["--tracing.otlp.http.endpoint=http://127.0.0.1:UP/v1/traces"], ""),
    ("access log", &["--accessLog.filePath=access.log"], ""),
    ("OCSP", &["--ocsp=true"], ""),
    (
        "users and error pages from files",
        &["--entryPoints.web.http.middlewares=pages@file,users@file"],
        "",
    ),
    ("cluster node", CLUSTER_FLAGS, ""),
    ("unreachable Docker", &["--providers.docker.endpoint=tcp://127.0.0.1:AWAY"], ""),
    ("unreachable Consul", &["--providers.consulCatalog.endpoint.address=127.0.0.1:AWAY"], ""),
    ("unreachable Redis", &["--providers.redis.endpoints=127.0.0.1:AWAY"], ""),
];

const CLUSTER_FLAGS: &[&str] = &[
    "--cluster.address=127.0.0.1:0",
    "--cluster.secretFile=secret",
    "--cluster.peers=127.0.0.1:AWAY",
];

const RESOLVER_FLAGS: &[&str] = &[
    "--certificatesResolvers.le.acme.email=ops@example.org",
    "--certificatesResolvers.le.acme.storage=acme.json",
    "--certificatesResolvers.le.acme.caServer=https://127.0.0.1:AWAY/dir",
    "--certificatesResolvers.le.acme.httpChallenge.entryPoint=web",
];

/// One running proxy per configuration.
pub struct IdleProxies {
    processes: Vec<(&'static str, ProxyProcess, TempDir)>,
    _server: MockUpstream,
    _closed_port: ReservedPort,
}

/// The resource usage of one idle proxy.
#[derive(Clone, Debug)]
pub struct IdleUsage {
    pub name: &'static str,
    /// CPU usage, in percent of one core.
    pub cpu_percent: f64,
    /// Wakeups per second, across all threads.
    pub wakeups_per_second: f64,
    /// Memory growth, in bytes.
    pub memory_growth_bytes: i64,
    pub memory_bytes: u64,
}

impl IdleProxies {
    /// Starts one proxy per case, all at once.
    pub fn start(binary: &Path, cases: &[IdleCase]) -> Result<Self> {
        let answer = MockReply { body: Some("{}".to_owned()), quiet: true, ..MockReply::default() };
        let spec = UpstreamSpec { reply: vec![answer], ..UpstreamSpec::default() };
        let server = MockUpstream::start_plaintext(spec, &RequestLog::default())?;
        let away = ReservedPort::reserve()?;
        let ports = |text: &str| {
            let text = text.replace("UP", &server.address().port().to_string());
            text.replace("AWAY", &away.number().to_string())
        };
        let start = |(name, flags, option): &IdleCase| {
            let directory = TempDir::create("rest")?;
            let dynamic = format!(
                "http:\n  routers: {{a: {{rule: Host(`a.example`), service: s}}}}\n  \
                 serversTransports: {{t: {{}}}}\n  \
                 middlewares:\n    users: {{basicAuth: {{usersFile: users}}}}\n    \
                 pages: {{errors: {{status: ['500-599'], file: page.html}}}}\n  \
                 services: {{s: {{loadBalancer: {{servers: [{{url: 'http://localhost:UP'}}]\
                 {}{option}}}}}}}\n",
                if option.is_empty() { "" } else { ", " }
            );
            fs::write(directory.0.join("dynamic.yml"), ports(&dynamic))?;
            fs::write(directory.0.join("secret"), "0123456789abcdef0123456789abcdef")?;
            fs::write(directory.0.join("users"), "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n")?;
            fs::write(directory.0.join("page.html"), "<p>Back soon.</p>")?;
            let mut command = Command::new(binary);
            command
                .args(["--entryPoints.web.address=127.0.0.1:0", "--global.checkNewVersion=false"]);
            command
                .arg("--providers.file.filename=dynamic.yml")
                .env("STATE_DIRECTORY", &directory.0);
            command.args(flags.iter().map(|flag| ports(flag)));
            Ok((*name, ProxyProcess::spawn(&mut command, &directory.0)?, directory))
        };
        let processes = cases.iter().map(start).collect::<Result<_>>()?;
        Ok(Self { processes, _server: server, _closed_port: away })
    }

    /// Waits until all proxies have finished starting.
    pub fn wait_for_startup(&mut self, timeout: Duration) -> Result<()> {
        for (name, proxy, _) in &mut self.processes {
            let log = || proxy.read_log().contains(" serving ").then_some(());
            wait_for("startup", timeout, || Ok(log())).context(*name)?;
        }
        Ok(())
    }

    /// Leaves the proxies idle for `time`, and returns the usage of each.
    pub fn measure(&mut self, time: Duration) -> Result<Vec<IdleUsage>> {
        let began = Instant::now();
        let read = |proxy: &mut ProxyProcess| {
            proxy.check_running()?;
            Ok((proxy.cpu_time()?, proxy.wakeups_by_thread()?, proxy.resident_bytes()?))
        };
        let before: Result<Vec<_>> =
            self.processes.iter_mut().map(|(_, proxy, _)| read(proxy)).collect();
        // A sleep is correct here: the idle period is what is measured.
        std::thread::sleep(time);
        let cost = |((name, proxy, _), before): (&mut (&'static str, ProxyProcess, _), _)| {
            let (processor, wake_ups, memory): (_, HashMap<_, u64>, _) = before;
            let after: (Duration, HashMap<_, u64>, u64) = read(proxy).context(*name)?;
            let seconds = began.elapsed().as_secs_f64();
            let processor: Duration = after.0 - processor;
            // By thread, because one that exits takes its count with it.
            let added = after.1.iter().map(|(id, count)| count - wake_ups.get(id).unwrap_or(&0));
            let wake_ups: u64 = added.sum();
            Ok(IdleUsage {
                name,
                cpu_percent: processor.as_secs_f64() * 100.0 / seconds,
                wakeups_per_second: wake_ups as f64 / seconds,
                memory_growth_bytes: after.2.cast_signed() - u64::cast_signed(memory),
                memory_bytes: after.2,
            })
        };
        self.processes.iter_mut().zip(before?).map(cost).collect()
    }
}
