//! Measures how providers, commands and API lists grow with the number of sites
//! (`cargo xtask bench growth`).

mod catalogs;
mod files;
mod key_values;
mod kubernetes;
mod polled_apis;
mod sites;
mod sources;
mod versioned_server;
mod zookeeper_mock;

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::proxy_process::{ProxyProcess, isolated_command};
use testkit::wait::wait_for;

use self::sites::Sites;
use self::sources::Source;
use super::action_cost::{TIMEOUT, cpu_millis, least_of_runs, wait_until_idle};
use crate::cli_args::Options;
use crate::compared_proxies::{InstalledProxy, ProxyKind};
use crate::proxy_fixture::ProxyFixture;

pub(crate) const USAGE: &str = "\
usage: cargo xtask bench growth [--ferrovia PATH] [--peers a,b] [--only a,b] [--sites N]

Prints the CPU time of one change, and of one API request, among N sites and among ten times as
many. For commands, it prints the elapsed time.

  --peers  ferrovia, traefik or both (the default)
  --only   file (with the API and the commands), certificates, or the key of another provider,
           such as docker or kubernetesCRD
  --sites  N; default 1000
";

/// The name of a row, and its time in milliseconds.
type Timing = (String, f64);

pub(crate) fn run(mut options: Options) -> Result<()> {
    let peers = [ProxyKind::Ferrovia, ProxyKind::Traefik];
    let peers = options.take_list("--peers", "proxy", &peers, |peer, name| peer.name() == name)?;
    let sources =
        options.take_list("--only", "source", &sources::ALL, |it, name| it.name == name)?;
    let count = options.take_number("--sites", 1000, 100_000)?;
    let ferrovia = options.take_path("--ferrovia")?;
    options.finish()?;
    let find = |peer| match peer {
        ProxyKind::Ferrovia => InstalledProxy::find_or_build_ferrovia(ferrovia.as_deref(), "dist"),
        _ => InstalledProxy::find_or_install(peer),
    };
    let installed = peers.into_iter().map(find).collect::<Result<Vec<_>>>()?;
    installed.iter().for_each(|proxy| println!("{proxy}"));
    println!();
    println!("| Work | Proxy | {count} sites | {} sites | Growth |", 10 * count);
    println!("|---|---|--:|--:|--:|");
    for source in sources {
        let mut rows = Vec::new();
        let is_measured =
            |it: &&InstalledProxy| it.proxy_kind == ProxyKind::Ferrovia || source.serves_traefik;
        for proxy in installed.iter().filter(is_measured) {
            let measure = |count| measure(proxy, source, count).context(source.name);
            let timings = measure(count)?.into_iter().zip(measure(10 * count)?);
            rows.extend(
                timings.map(|((work, few), (_, many))| (work, proxy.proxy_kind.name(), few, many)),
            );
        }
        rows.sort_by(|one, other| one.0.cmp(&other.0));
        for (work, proxy, few, many) in rows {
            println!("| {work} | {proxy} | {few:.1} ms | {many:.1} ms | {:.1} |", many / few);
        }
    }
    Ok(())
}

fn measure(installed: &InstalledProxy, source: Source, count: u64) -> Result<Vec<Timing>> {
    let fixture = ProxyFixture::create("growth")?;
    let upstream = ReservedPort::reserve()?;
    let sites = Sites { count, upstream: upstream.address() };
    let running = (source.start)(&fixture, sites)?;
    let provider = match running.settings.is_null() {
        true => String::new(),
        false => format!("  {}: {}\n", source.name, running.settings),
    };
    let entry_points = format!("  web: {{address: \"{}\"}}\n", fixture.web_address());
    let metrics = "metrics: {prometheus: {addRoutersLabels: true}}";
    fixture.write_static_with_providers(&entry_points, &provider, metrics)?;
    // Nothing listens on the upstream port, so a router that matches responds with 502.
    let is_active = |version: u64| {
        sleep(POLL_INTERVAL);
        matches!(fixture.fetch_status(&format!("/{version}")), Ok(502))
    };
    let (program, arguments) = installed.program.0.split_first().context("no program")?;
    let mut command = isolated_command(Path::new(program));
    command.args(arguments).arg(format!("--configFile={}", fixture.static_file().display()));
    command.envs(running.environment);
    let mut proxy = ProxyProcess::spawn_with_own_state(&mut command, fixture.directory())?;
    proxy.await_ready(TIMEOUT, || (running.publish)(0).is_ok())?;
    proxy.await_ready(TIMEOUT, || is_active(0))?;
    wait_until_idle(&proxy)?;
    let change = least_of_runs(|version| {
        (running.wait_for_poll)();
        cpu_millis(&proxy, || {
            (running.publish)(version)?;
            wait_for("the change", TIMEOUT, || Ok(is_active(version).then_some(())))?;
            wait_until_idle(&proxy)
        })
    })?;
    let mut timings = vec![(format!("One change: {}", source.name), change)];
    if source.name == "file" {
        let is_ferrovia = installed.proxy_kind == ProxyKind::Ferrovia;
        let own_lists = FERROVIA_LISTS.iter().filter(|_| is_ferrovia);
        visit_sites(&fixture, &proxy, sites)?;
        for path in COMMON_LISTS.iter().chain(own_lists) {
            timings.push((format!("`GET {path}`"), measure_list(&fixture, &proxy, path)?));
        }
        for arguments in COMMANDS.iter().filter(|_| is_ferrovia) {
            let time = time_command(Path::new(program), &fixture, arguments)?;
            timings.push((format!("`ferrovia {}`", arguments[0]), time));
        }
    }
    if source.name == "certificates" {
        let time = measure_list(&fixture, &proxy, "/api/certificates")?;
        timings.push(("`GET /api/certificates`".to_owned(), time));
    }
    Ok(timings)
}

/// Gives each site metrics and a status.
fn visit_sites(fixture: &ProxyFixture, proxy: &ProxyProcess, sites: Sites) -> Result<()> {
    for site in sites.unchanging() {
        RawClientConnection::connect(fixture.web_address())?.get(&site.hostname, "/")?;
    }
    wait_until_idle(proxy)
}

fn measure_list(fixture: &ProxyFixture, proxy: &ProxyProcess, path: &str) -> Result<f64> {
    let fetch = || {
        let mut connection = RawClientConnection::connect(fixture.api_address())?;
        connection.set_io_timeout(TIMEOUT)?;
        let status = connection.get("localhost", path)?.status;
        ensure!(status == 200, "{path}: status {status}");
        Ok(())
    };
    least_of_runs(|_| cpu_millis(proxy, fetch))
}

fn time_command(program: &Path, fixture: &ProxyFixture, arguments: &[&str]) -> Result<f64> {
    let mut command = isolated_command(program);
    command.args(arguments).arg(format!("--configFile={}", fixture.static_file().display()));
    command
        .current_dir(fixture.directory())
        .env("STATE_DIRECTORY", fixture.directory().join("var"));
    let time = |_| {
        let started_at = Instant::now();
        let output = command.output()?;
        // 1 means a finding, a difference, or a site that is down.
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(matches!(output.status.code(), Some(0 | 1)), "{arguments:?}: {error}");
        Ok(started_at.elapsed().as_secs_f64() * 1e3)
    };
    least_of_runs(time)
}

const COMMON_LISTS: [&str; 6] = [
    "/metrics",
    "/api/overview",
    "/api/rawdata",
    "/api/http/middlewares",
    "/api/http/routers",
    "/api/http/services",
];
const FERROVIA_LISTS: [&str; 12] = [
    "/api/alerts",
    "/api/diagnostics",
    "/api/http/servers",
    "/api/journal",
    "/api/notifications",
    "/api/search?search=site",
    "/api/sites",
    "/api/status",
    "/api/status/routers",
    "/api/status/services",
    "/api/traffic/routers",
    "/api/traffic/services",
];
const COMMANDS: [&[&str]; 4] = [
    &["check"],
    &["diff", files::FIRST_VERSION_FILE, "dynamic/sites.yml"],
    &["explain", "GET", "http://site-1.test/"],
    &["status"],
];
const POLL_INTERVAL: Duration = Duration::from_millis(100);
