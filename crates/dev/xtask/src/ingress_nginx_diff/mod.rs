//! Compares Ferrovia's access control with that of ingress-nginx (`cargo xtask ingresses`).

mod comparison;
mod generator;
mod nginx_config;

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use self::comparison::IngressAccessDiff;
use crate::cli_args::Options;
use crate::compared_proxies::{InstalledProxy, ProxyKind};
use crate::external_programs;

pub(crate) const USAGE: &str = "\
usage: cargo xtask ingresses [--seconds N] [--seed N] [--ferrovia PATH] [--nginx PATH]

Generates random Ingresses and runs the real nginx with the configuration that ingress-nginx would write.
Sends both proxies requests that may bypass authentication, an IP allowlist or a snippet. Fails if Ferrovia
allows a request that nginx denies, and prints some that only Ferrovia denies. Default: 600 seconds, from seed 1.
";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let seconds = options.take_number("--seconds", 600, 86_400)?;
    let first = options.take_number("--seed", 1, u64::MAX)?;
    let nginx: Option<PathBuf> = options.take_path("--nginx")?;
    let binary = external_programs::find_or_build_ferrovia(
        options.take_path("--ferrovia")?.as_deref(),
        "quick",
    )?;
    options.finish()?;
    let nginx =
        nginx.or_else(|| testkit::find_program("nginx")).context("nginx is not installed")?;
    println!("{}", InstalledProxy::at_path(ProxyKind::Nginx, &nginx)?);
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut all = IngressAccessDiff::default();
    for seed in first.. {
        let mut found = comparison::compare(&binary, &nginx, seed, SITES_PER_BATCH)?;
        all.site_count += found.site_count;
        all.request_count += found.request_count;
        all.bypasses.append(&mut found.bypasses);
        all.false_denials.append(&mut found.false_denials);
        all.tolerated_denials.append(&mut found.tolerated_denials);
        all.misrouted_requests.append(&mut found.misrouted_requests);
        if Instant::now() >= end || !all.bypasses.is_empty() {
            break;
        }
    }
    for (what, list) in [
        ("closed", &all.tolerated_denials),
        ("elsewhere", &all.misrouted_requests),
        ("lost", &all.false_denials),
        ("OPEN", &all.bypasses),
    ] {
        // Print one per host.
        let mut hosts = HashSet::new();
        let found =
            list.iter().filter(|found| hosts.insert(found.split_once('\n').map(|(_, host)| host)));
        found.take(REPORTED_DIFFERENCES_MAX).for_each(|found| println!("{what}: {found}\n"));
    }
    println!(
        "{} hosts, {} requests: {} open, {} lost, {} closed, {} to another pod",
        all.site_count,
        all.request_count,
        all.bypasses.len(),
        all.false_denials.len(),
        all.tolerated_denials.len(),
        all.misrouted_requests.len()
    );
    match all.bypasses.is_empty() {
        true => Ok(()),
        false => bail!("Ferrovia allows requests that nginx denies"),
    }
}

/// Sites per start of the proxies.
const SITES_PER_BATCH: usize = 100;
const REPORTED_DIFFERENCES_MAX: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_ingress_nginx_denies_are_denied() {
        let Some(nginx) = testkit::require_program("nginx") else { return };
        let Some(binary) = testkit::require_ferrovia() else { return };
        let found = comparison::compare(&binary, &nginx, 1, 40).expect("both programs run");
        assert!(found.bypasses.is_empty(), "{}", found.bypasses.join("\n\n"));
    }
}
