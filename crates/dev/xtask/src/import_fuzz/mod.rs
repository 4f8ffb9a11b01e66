//! Compares `ferrovia import` with the real nginx, HAProxy and Caddy (`cargo xtask closed`).
//! Generates small random configurations, and checks that the imported configuration denies what
//! the original denies. It may deny or route otherwise only if the report says so.

mod caddy;
mod directive;
mod haproxy;
mod nginx;
mod routing;
mod shrink;
mod source_proxy;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use self::directive::Directive;
use self::source_proxy::{Focus, GeneratedConfig, SITES_MAX, SourceProxy};
use self::verify::{Difference, ImportVerifier};
use crate::cli_args::Options;
use crate::external_programs;

pub(crate) const USAGE: &str = "\
usage: cargo xtask closed [options]

Generates small nginx, HAProxy and Caddy configurations, imports them, and searches for bypasses,
and for differences that the report does not name. Prints the seed and a minimized configuration
for each. A site with a reported difference is compared again without the reported lines, so that
they cannot hide a difference with another cause.

  --only <programs>   such as nginx,caddy; default: all that are installed
  --focus <kinds>     access: access control, compared by who is served; routing: overlapping
                      hosts and paths, also compared by upstream, path and redirect; default: both
  --seconds <n>       duration; default 60
  --count <n>         stop after this many configurations of each program, not after 60 seconds
  --seed <n>          first seed; default 1
  --sites <n>         sites per file, which share about 10,000 requests; default 24, at most 150
  --binary <path>     the ferrovia binary to test; default: built from this workspace
  --whole             print failing sites without minimizing them, which takes minutes
  --print             print the seed's configurations without testing them
";

pub(crate) fn run(mut options: Options) -> Result<()> {
    let only =
        options.take_list("--only", "program", &SourceProxy::ALL, |it, name| it.name() == name)?;
    let focuses =
        options.take_list("--focus", "focus", &Focus::ALL, |it, name| it.name() == name)?;
    let count = usize::try_from(options.take_number("--count", 0, 100_000_000)?)?;
    let seconds =
        options.take_number("--seconds", if count > 0 { 1_000_000 } else { 60 }, 1_000_000)?;
    let seed = options.take_number("--seed", 1, u64::MAX)?;
    let sites = usize::try_from(options.take_number("--sites", 24, SITES_MAX)?)?;
    let binary = options.take_path("--binary")?;
    let skips_shrinking = options.take_flag("--whole");
    let prints = options.take_flag("--print");
    options.finish()?;
    if prints {
        for focus in focuses {
            let text = |it: SourceProxy| GeneratedConfig::new(it, focus, seed, sites).render();
            only.iter().for_each(|original| println!("{}", text(*original)));
        }
        return Ok(());
    }
    let binary = external_programs::find_or_build_ferrovia(binary.as_deref(), "quick")?;
    let (originals, missing): (Vec<SourceProxy>, Vec<SourceProxy>) =
        only.into_iter().partition(|original| original.is_installed());
    missing.iter().for_each(|original| println!("skipped: {} is not installed", original.name()));
    ensure!(!originals.is_empty(), "none of the programs is installed");
    originals.iter().filter_map(|it| it.find_program()).for_each(|proxy| println!("{proxy}"));
    let (mut findings, mut failures) = (0, 0);
    for focus in &focuses {
        let verifier = ImportVerifier { binary: binary.clone() };
        let mut search = Search { skips_shrinking, ..Search::new(verifier, *focus, sites) };
        let end = Instant::now() + Duration::from_secs(seconds) / u32::try_from(focuses.len())?;
        search.run_rounds(&originals, seed, count, end)?;
        println!("{}", search.summary());
        findings += search.minimized_configs.len();
        failures += search.failures.len();
    }
    match (findings, failures) {
        (0, 0) => Ok(()),
        (0, failures) => bail!("{failures} files were not compared"),
        (count, _) => bail!("{count} bypasses or unreported differences found"),
    }
}

/// The progress and results of a fuzzing run.
struct Search {
    verifier: ImportVerifier,
    focus: Focus,
    batch_size: usize,
    skips_shrinking: bool,
    /// The number of compared sites of each program.
    site_counts: BTreeMap<&'static str, usize>,
    /// Sites without their reported lines, until there are enough for a file.
    pending_sites: BTreeMap<&'static str, Vec<Vec<Directive>>>,
    rechecked_count: usize,
    /// The numbers of sites with a bypass, an unreported difference and a reported one.
    bypass_count: usize,
    unreported_differences: usize,
    reported_differences: usize,
    requests: usize,
    rejected_sites: usize,
    /// Errors from comparisons that failed to run.
    failures: Vec<String>,
    /// The distinct minimized configurations.
    minimized_configs: BTreeSet<String>,
}

impl Search {
    fn new(verifier: ImportVerifier, focus: Focus, batch_size: usize) -> Self {
        let (failures, minimized_configs) = (Vec::new(), BTreeSet::new());
        Self {
            verifier,
            focus,
            batch_size,
            skips_shrinking: false,
            site_counts: BTreeMap::new(),
            pending_sites: BTreeMap::new(),
            rechecked_count: 0,
            bypass_count: 0,
            unreported_differences: 0,
            reported_differences: 0,
            requests: 0,
            rejected_sites: 0,
            failures,
            minimized_configs,
        }
    }

    /// Tests seeds from `first_seed` on, until `end` or until each program has `count` sites. A
    /// count of 0 is no limit.
    fn run_rounds(
        &mut self,
        originals: &[SourceProxy],
        first_seed: u64,
        count: usize,
        end: Instant,
    ) -> Result<()> {
        let mut rounds =
            (first_seed..).flat_map(|seed| originals.iter().map(move |it| (*it, seed)));
        let is_done = |search: &Self, it: &SourceProxy| {
            count > 0 && search.site_counts.get(it.name()).is_some_and(|done| *done >= count)
        };
        while Instant::now() < end
            && self.failures.len() < FAILURES_MAX
            && !originals.iter().all(|it| is_done(self, it))
            && let Some((original, seed)) = rounds.find(|(it, _)| !is_done(self, it))
        {
            self.run_round(original, seed)?;
        }
        originals.iter().try_for_each(|original| self.recheck(*original, first_seed, 1))
    }

    /// Tests the sites of one seed.
    fn run_round(&mut self, original: SourceProxy, seed: u64) -> Result<()> {
        let configuration = GeneratedConfig::new(original, self.focus, seed, self.batch_size);
        let compared = self.compare(&configuration, &format!("seed {seed}"))?;
        *self.site_counts.entry(original.name()).or_default() += compared;
        self.recheck(original, seed, self.batch_size)
    }

    /// Tests pending sites with the global lines of a seed, while there are at least `min`.
    fn recheck(&mut self, original: SourceProxy, seed: u64, min: usize) -> Result<()> {
        while let Some(sites) =
            self.pending_sites.get_mut(original.name()).filter(|it| it.len() >= min)
        {
            let sites = sites.split_off(sites.len().saturating_sub(self.batch_size));
            let configuration =
                GeneratedConfig::new(original, self.focus, seed, 0).with_sites(sites);
            self.rechecked_count += self.compare(&configuration, RECHECK_LABEL)?;
        }
        Ok(())
    }

    /// Tests one file, and returns the number of sites that were compared.
    fn compare(&mut self, configuration: &GeneratedConfig, label: &str) -> Result<usize> {
        let (proved, original) = (self.verifier.run(configuration)?, configuration.source_proxy);
        self.requests += proved.requests;
        self.rejected_sites += proved.rejected_sites;
        let name = original.name();
        // This also happens if the original proxy cannot run at all, so it proves nothing.
        let all_refused = || {
            (proved.sites.is_empty() && label != RECHECK_LABEL)
                .then(|| format!("{name} rejects every site"))
        };
        if let Some(failure) = proved.failure.clone().or_else(all_refused) {
            println!("{name}, {label}: not compared: {failure}");
            self.failures.push(failure);
            return Ok(0);
        }
        let bypasses = proved.changes.values().filter(|it| it[0].opens).count();
        let (unreported, reported) =
            (proved.changes.len() - bypasses, proved.reported_differences.len());
        let reduced = proved.without_reported_lines(original.block_style());
        self.pending_sites.entry(name).or_default().extend(reduced);
        self.bypass_count += bypasses;
        self.unreported_differences += unreported;
        self.reported_differences += reported;
        println!(
            "{name}, {label}: {} sites, {} requests, {bypasses} with a bypass, {unreported} with an unreported difference, {reported} with a reported one",
            proved.sites.len(),
            proved.requests
        );
        let shown = if self.skips_shrinking { usize::MAX } else { FINDINGS_PER_ROUND_MAX };
        for (at, changes) in proved.changes.iter().take(shown) {
            let site = &proved.sites[*at];
            println!("    {}: {}", changes[0].request, changes[0].what.join("; "));
            let smallest = match self.skips_shrinking {
                true => None,
                false => shrink::minimize(&self.verifier, configuration, site)?,
            };
            let alone = || (configuration.with_sites(vec![site.clone()]), changes[0].clone());
            let (smallest, change) = smallest.unwrap_or_else(alone);
            self.report_finding(label, &smallest, &change);
        }
        Ok(proved.sites.len())
    }

    fn report_finding(&mut self, label: &str, smallest: &GeneratedConfig, change: &Difference) {
        let text = smallest.render();
        if self.minimized_configs.insert(text.clone()) {
            let Difference { request, what, .. } = change;
            let name = smallest.source_proxy.name();
            println!("\n--- {name}, {label}\n{text}{request}\n    {}\n", what.join("\n    "));
        }
    }

    fn summary(&self) -> String {
        let Self {
            requests,
            rejected_sites,
            bypass_count,
            unreported_differences,
            reported_differences,
            rechecked_count,
            ..
        } = self;
        let counts = self.site_counts.iter().map(|(name, count)| format!("{count} {name}"));
        format!(
            "{}: {} configurations and {rechecked_count} without their reported lines, {requests} requests: {bypass_count} with a bypass, {unreported_differences} with an unreported difference, {reported_differences} with a reported one; the original proxies rejected {rejected_sites} more",
            self.focus.name(),
            counts.collect::<Vec<_>>().join(", ")
        )
    }
}

/// A site's port: `§` is its number.
const PORT_TEMPLATE: &str = "8§";
/// The label of a file with reduced sites, which may all be invalid.
const RECHECK_LABEL: &str = "without reported lines";
const FINDINGS_PER_ROUND_MAX: usize = 3;
const FAILURES_MAX: usize = 10;
