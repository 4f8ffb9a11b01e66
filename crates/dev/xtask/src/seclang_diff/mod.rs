//! Compares the WAF with nginx and ModSecurity 3 on generated rule sets (`cargo xtask seclang`).
//!
//! Both get the same rules and requests. They must agree on the status, on `Location` and on the
//! rules that match, unless `known_differences.rs` explains why not.

mod case;
mod conditions;
mod known_differences;
mod probes;
mod proxies;
mod requests;
mod rule_sets;
mod summary;
#[cfg(test)]
mod tests;

use anyhow::{Context, Result, ensure};

use self::case::{Case, PREAMBLE};
use self::known_differences::{Comparison, KNOWN_DIFFERENCES};
use self::proxies::{Outcomes, Proxies, hostname, request_label};
use self::summary::Summary;
use crate::cli_args::Options;
use crate::compared_proxies::{InstalledProxy, ProxyKind};
use crate::external_programs;

pub(crate) const USAGE: &str = "\
usage: cargo xtask seclang [options]

Generates small rule sets with requests, and compares Ferrovia's WAF with nginx and ModSecurity 3
(Debian package: libnginx-mod-http-modsecurity). Prints a minimized case for each difference that
docs/reference/seclang.md does not list.

  --sets <n>        rule sets; default 1000
  --seed <n>        the seed of the first rule set, which the others follow; default 1
  --show <n>        differences to minimize and print; default 10
  --binary <path>   the ferrovia binary to test; default: built from this workspace
  --module <path>   nginx's ModSecurity module; default: Debian's
  --print           print the cases without testing them
";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let sets = options.take_number("--sets", 1000, 100_000_000)?;
    let seed = options.take_number("--seed", 1, u64::MAX / 2)?;
    let shown = usize::try_from(options.take_number("--show", 10, RULE_SETS_PER_BATCH as u64)?)?;
    let binary = options.take_path("--binary")?;
    let modsecurity_module =
        options.take_path("--module")?.unwrap_or_else(|| MODSECURITY_MODULE.into());
    let prints = options.take_flag("--print");
    options.finish()?;
    let seeds = seed..seed + sets;
    if prints {
        println!("{PREAMBLE}");
        seeds.for_each(|seed| print_case(&rule_sets::generate_case(seed), &[]));
        return Ok(());
    }
    let nginx = external_programs::find_on_path("nginx").filter(|_| modsecurity_module.exists());
    let nginx = nginx.context("install libnginx-mod-http-modsecurity, or set --module")?;
    println!("{}", InstalledProxy::at_path(ProxyKind::Nginx, &nginx)?);
    let ferrovia = external_programs::find_or_build_ferrovia(binary.as_deref(), "quick")?;
    let proxies = Proxies { ferrovia, nginx, modsecurity_module };
    for name in stale_differences(&proxies)? {
        println!("the example of the known difference {name:?} shows no difference");
    }
    let (summary, mut differing) = compare(&proxies, seeds)?;
    let count = differing.len();
    if count > 0 {
        println!("Every rule set begins with:\n{PREAMBLE}");
        differing.truncate(shown);
        minimize(&proxies, &mut differing)?;
        differing.iter().for_each(|(case, outcomes)| print_case(case, outcomes));
    }
    println!("{summary}");
    ensure!(count == 0, "{count} rule sets have an undocumented difference");
    ensure!(summary.has_enough_coverage(), "too few rule sets load or match to prove anything");
    Ok(())
}

/// A case with the outcomes of its requests.
type Difference = (Case, Vec<Outcomes>);

fn compare(proxies: &Proxies, seeds: std::ops::Range<u64>) -> Result<(Summary, Vec<Difference>)> {
    let (mut summary, mut differing) = (Summary::default(), Vec::new());
    for first in seeds.clone().step_by(RULE_SETS_PER_BATCH) {
        let cases: Vec<Case> =
            (first..seeds.end).take(RULE_SETS_PER_BATCH).map(rule_sets::generate_case).collect();
        let results = proxies.run(&cases).with_context(|| format!("the seeds from {first}"))?;
        for (case, result) in cases.into_iter().zip(results) {
            summary.add(&case, result.as_deref().ok());
            match result {
                Ok(outcomes) if is_undocumented(&case, &outcomes) => {
                    differing.push((case, outcomes))
                }
                Ok(_) => {}
                Err(error) => println!("ModSecurity rejects seed {}: {}", case.seed, error.trim()),
            }
        }
    }
    Ok((summary, differing))
}

fn is_undocumented(case: &Case, outcomes: &[Outcomes]) -> bool {
    Comparison::for_case(case, outcomes).iter().any(|it| it.differs() && it.explanation.is_none())
}

/// Returns the names of the known differences whose examples have the same outcome in both.
fn stale_differences(proxies: &Proxies) -> Result<Vec<&'static str>> {
    let results =
        proxies.run(&KNOWN_DIFFERENCES.iter().map(|it| it.example()).collect::<Vec<_>>())?;
    let differs = |it: &Outcomes| it.modsecurity != it.ferrovia && it.ferrovia.has_loaded_rules();
    let stale =
        KNOWN_DIFFERENCES.iter().zip(results).filter(|(_, it)| !it.iter().flatten().any(differs));
    Ok(stale.map(|(known, _)| known.name).collect())
}

/// Removes each part that a difference does not need. A round tries one part of every case.
fn minimize(proxies: &Proxies, differing: &mut [Difference]) -> Result<()> {
    let mut parts = vec![0; differing.len()];
    loop {
        let candidate = |at: usize| Some((at, differing[at].0.without_part(parts[at])?));
        let (indexes, cases): (Vec<_>, Vec<_>) = (0..parts.len()).filter_map(candidate).unzip();
        if cases.is_empty() {
            return Ok(());
        }
        let results = proxies.run(&cases)?;
        for ((at, case), result) in indexes.into_iter().zip(cases).zip(results) {
            let loads = |outcomes: &[Outcomes]| outcomes[0].ferrovia.has_loaded_rules();
            match result {
                Ok(new)
                    if case.is_complete()
                        && is_undocumented(&case, &new)
                        && loads(&new) == loads(&differing[at].1) =>
                {
                    differing[at] = (case, new);
                }
                _ => parts[at] += 1,
            }
        }
    }
}

fn print_case(case: &Case, outcomes: &[Outcomes]) {
    println!("--- seed {}\n{}", case.seed, case.render_rules()[PREAMBLE.len()..].trim_end());
    for (at, request) in case.requests.iter().enumerate() {
        let text = request.encode(&hostname(0), &request_label(0, at));
        text.trim_end().split("\r\n").for_each(|line| println!("> {}", line.replace('\n', "\\n")));
        if let Some(Outcomes { modsecurity, ferrovia }) = outcomes.get(at) {
            println!("ModSecurity: {modsecurity}\nFerrovia:    {ferrovia}");
        }
    }
}

pub(crate) const MODSECURITY_MODULE: &str = "/usr/lib/nginx/modules/ngx_http_modsecurity_module.so";
/// Rule sets per start of the proxies.
const RULE_SETS_PER_BATCH: usize = 250;
