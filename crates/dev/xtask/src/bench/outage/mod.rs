//! Counts what clients notice when an upstream or its link fails (`cargo xtask bench outage`).
//!
//! The load is light, so the proxies of a row run concurrently, each with its own upstreams.

mod clients;
mod configuration;
mod contenders;
mod rows;
mod site;
mod spike;

use std::thread;

use anyhow::{Context, Result, ensure};

use self::clients::Counts;
use self::contenders::{Contender, Settings};
use self::rows::{Failure, ROWS, Row};
use self::site::Site;
use super::isolation;
use crate::cli_args::Options;
use crate::compared_proxies::{InstalledProxy, ProxyKind};
use crate::lossy_link::{self, LinkProfile, LossyLink};

pub(crate) const USAGE: &str = "\
usage: cargo xtask bench outage [--ferrovia PATH] [--row ROWS] [--settings plain,random,tuned]
                                [--peers ferrovia,haproxy,traefik,nginx,caddy]

Fails one of two upstreams under 100 requests per second, and prints failed + late requests.
Exits with an error if Ferrovia misses a goal. Needs root; all traffic stays in a network namespace.

  killed      the upstream's port and connections close
  power-off   its packets are dropped; also power-off-no-check, -tcp, -tls and -h2c
  frozen      only its kernel still responds
  slow        it responds after 3 s, but passes its health check
  errors      it responds with 503, but passes its health check
  resets      it resets its connections; the requests are POSTs
  restart     the only upstream is away for 5 s; the requests are POSTs
  spike       three times the capacity of an upstream with a connection limit, from clients that
              give up after 3 s. Prints the share of the capacity that is served
  lossy       both are healthy, behind 100 ms round trips and 1% loss; also lossy-tls and -h2c.
              Prints failed requests / duplicate POSTs / moves of sticky clients

The settings are a health check (plain), also HAProxy's `balance random(2)` (random), or also each
proxy's options for failover (tuned).
";

const PROXIES: [ProxyKind; 5] = [
    ProxyKind::Ferrovia,
    ProxyKind::Haproxy,
    ProxyKind::Traefik,
    ProxyKind::Nginx,
    ProxyKind::Caddy,
];
const LINK: LinkProfile = LinkProfile { megabits: 1000.0, round_trip_ms: 100, loss_percent: 1 };

pub(crate) fn run(mut options: Options) -> Result<()> {
    let rows = options.take_list("--row", "row", &ROWS, |row, name| row.name == name)?;
    let settings = options
        .take_list("--settings", "settings", &Settings::ALL, |it, name| it.name() == name)?;
    isolation::run(options, &PROXIES, |proxies| print_table(&rows, proxies, &settings))
}

fn print_table(rows: &[Row], proxies: &[InstalledProxy], settings: &[Settings]) -> Result<()> {
    let columns_of = |proxy| settings.iter().filter_map(move |it| Contender::new(proxy, *it));
    let contenders = Vec::from_iter(proxies.iter().flat_map(columns_of));
    let titles = Vec::from_iter(contenders.iter().map(|contender| contender.title()));
    println!("\n| Row | {} |\n|---|{}", titles.join(" | "), "--:|".repeat(titles.len()));
    let mut missed = Vec::new();
    for &row in rows {
        let mut cells = Vec::new();
        let results = measure_row(row, &contenders).context(row.name)?;
        for (contender, counts) in contenders.iter().zip(results) {
            let Some(counts) = counts else {
                cells.push("–".to_owned());
                continue;
            };
            let mut cell = row.format(counts);
            if contender.proxy.proxy_kind == ProxyKind::Ferrovia {
                let goal = row.goal(contender.settings);
                cell += &format!(" (goal {})", row.format(goal));
                missed.extend((!counts.meets(goal)).then_some(row.name));
            }
            cells.push(cell);
        }
        println!("| `{}` | {} |", row.name, cells.join(" | "));
    }
    missed.dedup();
    ensure!(missed.is_empty(), "ferrovia missed a goal in: {}", missed.join(", "));
    Ok(())
}

/// Returns the counts of each contender that takes part in the row.
fn measure_row(row: Row, contenders: &[Contender<'_>]) -> Result<Vec<Option<Counts>>> {
    let mut results = vec![None; contenders.len()];
    // All proxies at once disturb each other's response times, which the tuned `leasttime` follows.
    let (tuned, others): (Vec<_>, Vec<_>) = (0..contenders.len())
        .filter(|&column| contenders[column].takes_part_in(row))
        .partition(|&column| contenders[column].settings == Settings::Tuned);
    for columns in [others, tuned] {
        let batch = Vec::from_iter(columns.iter().map(|&column| contenders[column]));
        for (column, counts) in columns.into_iter().zip(measure_together(row, &batch)?) {
            results[column] = Some(counts);
        }
    }
    Ok(results)
}

fn measure_together(row: Row, contenders: &[Contender<'_>]) -> Result<Vec<Counts>> {
    if contenders.is_empty() {
        return Ok(Vec::new());
    }
    let sites = contenders.iter().map(|it| Site::create(row, *it)).collect::<Result<Vec<_>>>()?;
    let ports = sites.iter().flat_map(|site| site.upstream_ports.clone()).collect();
    let link =
        (row.failure == Failure::LossyLink).then(|| LossyLink::start(ports, LINK)).transpose()?;
    let counts = thread::scope(|scope| {
        let spawn = |site| scope.spawn(move || Site::measure(site));
        let runs: Vec<_> = sites.into_iter().map(spawn).collect();
        let results = runs.into_iter().map(clients::join).zip(contenders);
        results.map(|(counts, contender)| counts.with_context(|| contender.title())).collect()
    });
    link.map(LossyLink::stop).transpose()?;
    lossy_link::restore()?;
    counts
}
