//! Compares Ferrovia with Traefik on mutations of valid files (`cargo xtask mutations`).
//!
//! Each mutation replaces one value of a file in `samples.json`. If Traefik loads the file, both
//! proxies must respond alike, unless `known_differences.rs` explains why not.

mod known_differences;
mod mutation;
mod proxy;

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};

use self::proxy::ComparedProxy;
use crate::cli_args::Options;
use crate::compared_proxies::{InstalledProxy, ProxyKind};
use crate::external_programs;
use crate::random::Random;

pub(crate) const USAGE: &str = "\
usage: cargo xtask mutations [options]

Replaces single values of valid dynamic files with empty and mistyped ones, and compares Ferrovia's
responses with Traefik's. Prints each difference that docs/reference/traefik-differences.md does
not list.

  --count <n>       mutations, at most all that exist; default 2000
  --seed <n>        selects the mutations; default 1
  --binary <path>   the ferrovia binary to test; default: built from this workspace
  --traefik <path>  default: traefik in PATH
";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let count = options.take_number("--count", 2000, 1_000_000)?;
    let seed = options.take_number("--seed", 1, u64::MAX)?;
    let binary = options.take_path("--binary")?;
    let traefik = options.take_path("--traefik")?;
    options.finish()?;
    let traefik = traefik.or_else(|| external_programs::find_on_path("traefik"));
    let traefik = traefik.context("install traefik, or set --traefik")?;
    println!("{}", InstalledProxy::at_path(ProxyKind::Traefik, &traefik)?);
    let binary = external_programs::find_or_build_ferrovia(binary.as_deref(), "quick")?;
    let mut mutations = mutation::list_all()?;
    Random::new(seed).shuffle(&mut mutations);
    mutations.truncate(usize::try_from(count)?);

    let reply = vec![MockReply { echo: true, quiet: true, ..MockReply::default() }];
    let spec = UpstreamSpec { reply, ..UpstreamSpec::default() };
    let upstream = MockUpstream::start_plaintext(spec, &RequestLog::default())?;
    let mut traefik = ComparedProxy::start(&traefik, upstream.address())?;
    let ferrovia = ComparedProxy::start(&binary, upstream.address())?;
    let mut counts = BTreeMap::<&str, usize>::new();
    for batch in mutations.chunks(BATCH_SIZE) {
        for (mutation, actual) in batch.iter().zip(ferrovia.try_together(batch)?) {
            let verdict = match traefik.try_alone(mutation)? {
                None => "Traefik does not load the file",
                Some(expected) if expected == actual => SAME,
                Some(expected) => known_differences::explain(mutation, &expected, &actual)
                    .unwrap_or_else(|| {
                        println!("{mutation}\n  Traefik:  {expected:?}\n  Ferrovia: {actual:?}");
                        UNEXPLAINED
                    }),
            };
            *counts.entry(verdict).or_default() += 1;
        }
    }
    for (verdict, count) in &counts {
        println!("{count:5}  {verdict}");
    }
    println!("{:5}  in total", mutations.len());
    ensure!(!counts.contains_key(UNEXPLAINED), "some differences are not documented");
    ensure!(counts.contains_key(SAME), "no response was the same, so the setup is broken");
    Ok(())
}

/// The number of files in one reload of Ferrovia.
const BATCH_SIZE: usize = 200;
const SAME: &str = "Same response";
const UNEXPLAINED: &str = "Unexplained";
