//! Whether Ferrovia keeps out whom ingress-nginx keeps out (`cargo xtask ingresses`).

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use testkit::ingresses::{self, Found};

use crate::options::Options;
use crate::program;

pub(crate) const USAGE: &str = "\
usage: cargo xtask ingresses [--seconds N] [--seed N] [--ferrovia PATH] [--nginx PATH]

Makes Ingresses by chance, runs the real nginx with what ingress-nginx writes for them, and asks both whatever
may lead past a login, a list of addresses or a snippet. Fails if Ferrovia lets somebody in whom nginx keeps
out. Prints a few of those whom it keeps out alone. Default: 600 seconds, from the seed 1 on.
";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let seconds = options.number("--seconds", 600, 86_400)?;
    let first = options.number("--seed", 1, u64::MAX)?;
    let nginx: Option<PathBuf> = options.path("--nginx")?;
    let binary = program::ferrovia(options.path("--ferrovia")?.as_deref(), "debug")?;
    options.end()?;
    let nginx =
        nginx.or_else(|| testkit::find_program("nginx")).context("nginx is not installed")?;
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut all = Found::default();
    for seed in first.. {
        let mut found = ingresses::compare(&binary, &nginx, seed, SITES)?;
        all.sites += found.sites;
        all.questions += found.questions;
        all.open.append(&mut found.open);
        all.lost.append(&mut found.lost);
        all.closed.append(&mut found.closed);
        all.elsewhere.append(&mut found.elsewhere);
        if Instant::now() >= end || !all.open.is_empty() {
            break;
        }
    }
    for (what, list) in [
        ("closed", &all.closed),
        ("elsewhere", &all.elsewhere),
        ("lost", &all.lost),
        ("OPEN", &all.open),
    ] {
        // One for each host.
        let mut hosts = HashSet::new();
        let found =
            list.iter().filter(|found| hosts.insert(found.split_once('\n').map(|(_, host)| host)));
        found.take(SHOWN_MAX).for_each(|found| println!("{what}: {found}\n"));
    }
    println!(
        "{} hosts, {} requests: {} open, {} lost, {} closed, {} to another pod",
        all.sites,
        all.questions,
        all.open.len(),
        all.lost.len(),
        all.closed.len(),
        all.elsewhere.len()
    );
    match all.open.is_empty() {
        true => Ok(()),
        false => bail!("Ferrovia lets in whom nginx keeps out"),
    }
}

/// For each start of the programs.
const SITES: usize = 100;
const SHOWN_MAX: usize = 12;
