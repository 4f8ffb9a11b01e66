//! Measures what many workers cost under light load (`cargo xtask bench workers`).

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use super::goal_table::{Goal, GoalTable};
use super::isolation;
use crate::cli_args::Options;
use crate::compared_proxies::{HOST, InstalledProxy, ProxyKind};
use crate::external_programs::Invocation;

pub(crate) const USAGE: &str = "\
usage: cargo xtask bench workers [--ferrovia PATH] [--row ROWS] [--peers ferrovia,traefik]

With 64 workers, 200 clients send 5,000 requests to 20 upstreams, one at a time.
Exits with an error if Ferrovia misses a goal. Needs root; all traffic stays in a network namespace.

  connections   upstream connections opened
  idle-cpu      CPU time per second afterward, with the clients still connected
";

/// The name, unit and goal of each figure that [`measure`] returns.
const ROWS: [(&str, &str, f64); 2] = [("connections", "count", 100.0), ("idle-cpu", "ms/s", 10.0)];
const UPSTREAMS: usize = 20;
const CLIENTS: usize = 200;
const REQUESTS: usize = 5000;
const SETTLE_TIME: Duration = Duration::from_secs(3);
const IDLE_TIME: Duration = Duration::from_secs(5);

pub(crate) fn run(mut options: Options) -> Result<()> {
    let rows =
        options.take_list("--row", "row", &[0, 1], |row: usize, name| ROWS[row].0 == name)?;
    isolation::run(options, &[ProxyKind::Ferrovia, ProxyKind::Traefik], |proxies| {
        let results = proxies.iter().map(|it| measure(it).context(it.proxy_kind.name()));
        let results = results.collect::<Result<Vec<_>>>()?;
        let mut table = GoalTable::print_header(proxies);
        for row in rows {
            let (name, unit, goal) = ROWS[row];
            let figures: Vec<_> = results.iter().map(|result| result[row]).collect();
            table.print_row((name, unit), (Goal::AtMost(goal), 0.0), &figures);
        }
        table.check_goals()
    })
}

fn measure(proxy: &InstalledProxy) -> Result<[f64; 2]> {
    let start = |_| MockUpstream::start_plaintext(UpstreamSpec::default(), &RequestLog::default());
    let upstreams = (0..UPSTREAMS).map(start).collect::<Result<Vec<_>>>()?;
    let (directory, port) = (TempDir::create("workers")?, ReservedPort::reserve()?);
    let invocation = configure(proxy.proxy_kind, &directory, port.address(), &upstreams);
    let mut process = proxy.program.start(invocation, directory.path(), None)?;
    let connect = || RawClientConnection::connect(port.address());
    process.await_ready(Duration::from_secs(60), || {
        connect().is_ok_and(|mut client| client.get(HOST, "/").is_ok_and(|it| it.status == 200))
    })?;
    let mut clients = (0..CLIENTS).map(|_| connect()).collect::<Result<Vec<_>, _>>()?;
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..REQUESTS {
        let status = clients[random.usize(..CLIENTS)].get(HOST, "/")?.status;
        ensure!(status == 200, "status {status}");
    }
    sleep(SETTLE_TIME);
    let before = process.cpu_time()?;
    sleep(IDLE_TIME);
    let utilization = (process.cpu_time()? - before).div_duration_f64(IDLE_TIME);
    let connections: usize = upstreams.iter().map(MockUpstream::connection_count).sum();
    Ok([connections as f64, utilization * 1e3])
}

fn configure(
    kind: ProxyKind,
    directory: &TempDir,
    address: SocketAddr,
    upstreams: &[MockUpstream],
) -> Invocation {
    let servers: Vec<_> =
        upstreams.iter().map(|it| json!({"url": format!("http://{}", it.address())})).collect();
    let dynamic = json!({"http": {
        "routers": {"app": {"rule": "PathPrefix(`/`)", "service": "app"}},
        "services": {"app": {"loadBalancer": {"servers": servers}}},
    }});
    let mut settings = json!({
        "global": {"checkNewVersion": false, "sendAnonymousUsage": false},
        "entryPoints": {"web": {"address": address.to_string()}},
        "providers": {"file": {"filename": directory.write("dynamic.yml", dynamic.to_string())}},
        "api": {"insecure": true},
        "metrics": {"prometheus": {}},
    });
    if kind == ProxyKind::Ferrovia {
        settings["core"] = json!({"workers": 64});
    }
    directory.write("static.yml", settings.to_string());
    ("--configFile=static.yml", &[("GOMAXPROCS", "64")])
}
