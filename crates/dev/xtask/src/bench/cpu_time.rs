//! Measures CPU time per request, as the median of short interleaved runs.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::config_churn::ConfigChurn;
use super::cpu_pinning::busy_time;
use super::everyday::rows::{CLOSING_UPSTREAM, ClientProtocol, Payload};
use super::everyday::{floor, websocket};
use super::h2load::{self, H2loadMode};
use super::load_stats::LoadStats;
use super::options::Options;
use super::results::{Results, Sample, SpeedResult};
use super::upstream::BODY_BYTES;
use super::workload::Workload;
use super::{Bench, alternation, handshake, http3, wrk};
use crate::compared_proxies::{
    BenchRequest, DYNAMIC_FILE, InstalledProxy, ProxyKind, RoutingTable, RunningProxy,
};

/// Measures one row for every applicable proxy.
pub(super) fn measure(
    bench: &Bench,
    options: &Options,
    peers: &[InstalledProxy],
    row: Workload,
    results: &mut Results,
) -> Result<()> {
    // A large response may need the whole run.
    let warm_up =
        if row.large_response_bytes().is_some() { options.run_seconds } else { WARM_UP_SECONDS };
    let mut contenders = Vec::new();
    for (place, (installed, routers)) in select_contenders(peers, row).into_iter().enumerate() {
        let peer = installed.proxy_kind;
        let started = bench
            .start_proxy(installed, routers)
            .and_then(|serving| bench.check_workload(&serving, row).map(|()| serving))
            .map(|serving| Contender::new(place, serving, peer, routers, row))
            .and_then(|contender| contender.warm_up(bench, row, warm_up));
        match started {
            Ok(contender) => contenders.push(contender),
            Err(error) => {
                results.notes.push(format!("{}: {} skipped: {error:#}", row.name(), peer.name()));
            }
        }
    }
    for round in 1..=options.rounds {
        eprintln!("{}: round {round} of {}", row.name(), options.rounds);
        // Alternate the order to cancel out drift.
        contenders.reverse();
        let group_size = if row.can_alternate() { contenders.len().max(1) } else { 1 };
        let mut runs = Vec::new();
        for group in contenders.chunks(group_size) {
            runs.extend(measure_group(bench, group, row, options.run_seconds)?);
        }
        for (contender, run) in contenders.iter_mut().zip(runs) {
            if let Err(error) = &run {
                let name = contender.proxy_kind.name();
                results.notes.push(format!("{}: {name}: a run failed: {error:#}", row.name()));
            }
            contender.samples.push(run.ok());
        }
        if let Workload::Everyday(everyday) = row
            && let Some(bytes) = everyday.bulk_bytes()
        {
            results
                .cpu_floors
                .push((row, floor::measure(bench.cores.proxy, bytes).context("floor")?));
        }
    }
    contenders.sort_by_key(|contender| contender.table_index);
    let measured = contenders.into_iter().filter_map(|contender| {
        SpeedResult::new(row, contender.proxy_kind, contender.routers, contender.samples)
    });
    results.speed.extend(measured);
    Ok(())
}

/// Gives each of the proxies `seconds` of load, in alternation.
fn measure_group(
    bench: &Bench,
    group: &[Contender],
    row: Workload,
    seconds: u64,
) -> Result<Vec<Result<Sample>>> {
    let count = group.len() as u32;
    let pids: Vec<_> = group.iter().map(|contender| contender.proxy.process.pid()).collect();
    let busy_before = busy_time(bench.cores.proxy)?;
    let runs =
        alternation::run(&pids, |index| group[index].run(bench, row, seconds * u64::from(count)));
    let own_cpu = runs.iter().flatten().map(|(_, cpu)| *cpu).sum();
    let other_cpu = (busy_time(bench.cores.proxy)? - busy_before).saturating_sub(own_cpu);
    let samples = group.iter().zip(runs).map(|(contender, run)| {
        let (mut load, cpu) = run?;
        if count > 1 {
            load.elapsed /= count;
            [load.p50, load.p99, load.p999] = contender.uninterrupted_latencies;
        }
        Ok(build_sample(row, &load, cpu, other_cpu / count))
    });
    Ok(samples.collect())
}

/// Returns the proxies of a row, each with its routing table. In rows with many routers or with
/// metrics, Ferrovia also runs without them, as its own baseline.
fn select_contenders(
    peers: &[InstalledProxy],
    row: Workload,
) -> Vec<(&InstalledProxy, RoutingTable)> {
    let mut line_up = Vec::new();
    let has_baseline =
        row.routing_table() == RoutingTable::OneWatched || row.routing_table().router_count() > 1;
    for peer in peers.iter().filter(|peer| row.applies_to(peer.proxy_kind)) {
        line_up.push((peer, row.routing_table()));
        if has_baseline && peer.proxy_kind == ProxyKind::Ferrovia {
            line_up.push((peer, RoutingTable::One));
        }
    }
    line_up
}

struct Contender {
    /// Its position in the table.
    table_index: usize,
    proxy: RunningProxy,
    proxy_kind: ProxyKind,
    routers: RoutingTable,
    requests: Vec<BenchRequest>,
    /// The percentiles of its warm-up. Those of alternating runs include the pauses.
    uninterrupted_latencies: [Duration; 3],
    samples: Vec<Option<Sample>>,
}

impl Contender {
    fn new(
        table_index: usize,
        proxy: RunningProxy,
        proxy_kind: ProxyKind,
        routers: RoutingTable,
        row: Workload,
    ) -> Self {
        let requests = row.requests(routers);
        Self {
            table_index,
            proxy,
            proxy_kind,
            routers,
            requests,
            uninterrupted_latencies: Default::default(),
            samples: Vec::new(),
        }
    }

    /// Returns the statistics of a run, and the proxy's CPU time.
    fn run(&self, bench: &Bench, row: Workload, seconds: u64) -> Result<(LoadStats, Duration)> {
        let before = self.proxy.process.cpu_time_by_thread()?;
        let load = self.generate_load(bench, row, seconds)?;
        let after = self.proxy.process.cpu_time_by_thread()?;
        let spent = after.iter().map(|(thread, time)| {
            time.saturating_sub(before.get(thread).copied().unwrap_or_default())
        });
        let has_part = row.large_response_bytes().is_some() && load.bytes_received > Some(0);
        ensure!(load.requests > 0 || has_part, "no request completed");
        ensure!(load.errors == 0, "{} of {} requests failed", load.errors, load.requests);
        Ok((load, spent.sum()))
    }

    /// Runs the proxy alone, and checks that it reuses upstream connections.
    fn warm_up(mut self, bench: &Bench, row: Workload, seconds: u64) -> Result<Self> {
        let accepted_before = upstream_connection_count(bench)?;
        let (load, _) = self.run(bench, row, seconds)?;
        let opened = upstream_connection_count(bench)? - accepted_before;
        // More than one connection per upstream and client, plus one per hundred requests, means
        // that upstream keep-alive is not working.
        let clients = match row {
            Workload::Latency | Workload::Reloads => h2load::MOSTLY_IDLE_CLIENTS,
            row => row.http3().map_or(0, |work| work.connections * work.streams),
        };
        let most = 4 * clients.max(wrk::CONNECTIONS) as u64 + load.requests / 100;
        // The upstream closes the connection after it discards a body.
        let keeps_alive =
            row.has_uploads() || row == Workload::Everyday(&CLOSING_UPSTREAM) || opened <= most;
        // The everyday rows measure Ferrovia's defaults, so a pool that is too small must show.
        let is_default = self.routers == RoutingTable::Everyday && self.proxy_kind.is_ferrovia();
        // Traefik reuses few connections to an authentication server, and has no setting for that.
        let is_unavoidable = self.proxy_kind == ProxyKind::Traefik
            && matches!(row, Workload::Everyday(row) if row.payload == Payload::ForwardAuth);
        ensure!(
            keeps_alive || is_default || is_unavoidable,
            "{opened} upstream connections for {} requests",
            load.requests
        );
        self.uninterrupted_latencies = [load.p50, load.p99, load.p999];
        Ok(self)
    }

    fn generate_load(&self, bench: &Bench, row: Workload, seconds: u64) -> Result<LoadStats> {
        let first = self.requests.first().context("a request")?;
        let h2load = |mode| h2load::run(bench, &self.proxy, (mode, first), seconds);
        let wrk = |port| wrk::run(bench, port, &self.requests, "", seconds);
        if let Some(work) = row.http3() {
            return http3::run(&self.proxy, &bench.tls, (work, first), seconds);
        }
        match row {
            Workload::Everyday(row) if row.protocol == ClientProtocol::WebSocket => {
                websocket::run(&self.proxy, &bench.tls, row, seconds)
            }
            Workload::Everyday(row) => h2load(H2loadMode::Everyday(row)),
            Workload::Handshake => handshake::run(&self.proxy, &bench.tls, first, seconds),
            Workload::Http2 => h2load(H2loadMode::Get),
            Workload::Grpc => h2load(H2loadMode::Call),
            Workload::Watched => h2load(H2loadMode::Steady),
            Workload::Latency => h2load(H2loadMode::SteadyOfMany),
            Workload::Reloads => {
                let _changes = ConfigChurn::start(self.proxy.dir.join(DYNAMIC_FILE));
                h2load(H2loadMode::SteadyOfMany)
            }
            Workload::Upload1m => {
                let address = ("http", self.proxy.plain_address);
                wrk::run_uploads(bench, address, &self.requests, BODY_BYTES, seconds)
            }
            Workload::Tls => wrk(("https", self.proxy.tls_address)),
            // With more connections, none would finish a download in time.
            Workload::File1g => {
                let address = ("http", self.proxy.plain_address);
                wrk::run_with_connections(1, bench, address, &self.requests, "", seconds)
            }
            _ => wrk(("http", self.proxy.plain_address)),
        }
    }
}

/// Returns the connections accepted by all upstreams.
fn upstream_connection_count(bench: &Bench) -> Result<u64> {
    let grpc: usize = bench.grpc_upstreams.iter().map(|upstream| upstream.connection_count()).sum();
    Ok(bench.upstream.connection_count()? + grpc as u64)
}

fn build_sample(row: Workload, load: &LoadStats, cpu: Duration, other_cpu: Duration) -> Sample {
    // An unfinished large response counts as a fraction of a request.
    let requests = match (row.large_response_bytes(), load.bytes_received) {
        (Some(length), Some(bytes)) => bytes as f64 / length as f64,
        _ => load.requests as f64,
    };
    let elapsed = load.elapsed.as_secs_f64();
    Sample {
        cpu_micros: cpu.as_secs_f64() * 1e6 / requests,
        requests_per_second: requests / elapsed,
        response_bytes: load.bytes_received.unwrap_or(0) as f64 / requests,
        p50: load.p50,
        p99: load.p99,
        p999: load.p999,
        proxy_cpu_share: cpu.as_secs_f64() / elapsed,
        other_cpu_share: other_cpu.as_secs_f64() / elapsed,
    }
}

const WARM_UP_SECONDS: u64 = 1;
