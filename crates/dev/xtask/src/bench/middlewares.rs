//! Measures the overhead of each middleware on a small request (`cargo xtask bench middlewares`).
//!
//! Each middleware has its own route, in one configuration that both Ferrovia and Traefik load.
//! Ferrovia's worker runs under callgrind ([`callgrind`]), and a middleware's cost is the
//! difference from the route without middlewares. Instructions are converted to time with the
//! instruction rate (per microsecond of user time) of a native run. Traefik is measured by CPU time
//! ([`cpu_time`]), because the background work of its runtime swamps an instruction count under
//! valgrind.

use std::fmt::Write as _;
use std::fs;

use anyhow::{Context, Result};

use super::Bench;
use crate::cli_args::Options as Words;
use crate::compared_proxies::{
    BenchFixture, DYNAMIC_FILE, HOST, InstalledProxy, ProxyKind, RoutingTable,
};
use crate::external_programs::{Invocation, require};

mod callgrind;
pub(super) mod cases;
mod cpu_time;
mod table;

use self::cases::{CASES, Case};
use self::table::Table;

pub(crate) const USAGE: &str = "\
usage: cargo xtask bench middlewares [--ferrovia PATH] [--peers a,b] [--only a,b] [--requests N]
                                   [--rounds N]

  --ferrovia  the binary to count; default: built here with the profile `release`
  --peers     ferrovia, traefik or both (the default)
  --only      middlewares to count, as the table names them; default: all
  --requests  requests to count per middleware in Ferrovia; default 1000
  --rounds    one-second Traefik runs per middleware, and as many without it; default 7

Ferrovia's profiles are saved to target/bench-peers/callgrind.NAME.out (see callgrind_annotate).
";

struct Options {
    cases: Vec<&'static Case>,
    requests: usize,
    rounds: usize,
}

/// Prints a table of per-request middleware overhead.
pub(crate) fn run(mut words: Words) -> Result<()> {
    let peers = [ProxyKind::Ferrovia, ProxyKind::Traefik];
    let peers = words.take_list("--peers", "proxy", &peers, |peer, name| peer.name() == name)?;
    let ferrovia = words.take_path("--ferrovia")?;
    let all: Vec<&Case> = CASES.iter().collect();
    let options = Options {
        cases: words.take_list("--only", "middleware", &all, |case, name| case.name == name)?,
        requests: words.take_number("--requests", 1000, 1_000_000)? as usize,
        rounds: words.take_number("--rounds", 7, 1000)? as usize,
    };
    words.finish()?;
    require("valgrind", "valgrind")?;
    let find = |peer| match peer {
        ProxyKind::Ferrovia => {
            InstalledProxy::find_or_build_ferrovia(ferrovia.as_deref(), "release")
        }
        _ => InstalledProxy::find_or_install(peer),
    };
    let installed = peers.into_iter().map(find).collect::<Result<Vec<_>>>()?;
    installed.iter().for_each(|proxy| println!("{proxy}"));
    println!();
    let bench = Bench::prepare()?;
    let mut table = Table::default();
    for InstalledProxy { proxy_kind: peer, program, .. } in &installed {
        match peer {
            ProxyKind::Ferrovia => callgrind::measure(&bench, program, &options, &mut table)?,
            _ => cpu_time::measure(&bench, program, &options, &mut table)?,
        }
    }
    print!("{}", table.render());
    Ok(())
}

/// Writes the common configuration plus one route per case.
fn configure(bench: &Bench, peer: ProxyKind, name: &str) -> Result<(BenchFixture, Invocation)> {
    let site = bench.create_fixture(name, RoutingTable::One)?;
    let invocation = peer.configure(&site)?;
    fs::write(site.dir.join(DYNAMIC_FILE), dynamic_config(&site)).context("dynamic.yml")?;
    Ok((site, invocation))
}

fn dynamic_config(site: &BenchFixture) -> String {
    let mut text = String::from("http:\n  routers:\n");
    let mut router = |host: &str, middlewares: &str| {
        let _ = write!(
            text,
            "    \"{host}\":\n      entryPoints: [web]\n      rule: \"Host(`{host}`)\"\n      \
             service: bench\n      middlewares: [{middlewares}]\n"
        );
    };
    router(HOST, "");
    router(&Case::baseline("").host(), "");
    for case in CASES {
        router(&case.host(), case.name);
    }
    text.push_str("  middlewares:\n");
    for case in CASES {
        let _ = writeln!(text, "    {}: {}", case.name, case.settings);
    }
    let [first, second] = site.upstream_ports;
    let _ = write!(
        text,
        "  services:\n    bench:\n      loadBalancer:\n        servers:\n          \
         - url: \"http://127.0.0.1:{first}\"\n          - url: \"http://127.0.0.1:{second}\"\n"
    );
    text
}
