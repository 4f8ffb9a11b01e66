//! Shrinks a site with a difference until every remaining line is needed to reproduce it.

use anyhow::Result;

use super::PORT_TEMPLATE;
use super::directive::{Directive, count_directives, indices_containing, remove_directives};
use super::source_proxy::{GeneratedConfig, SourceProxy};
use super::verify::{Difference, ImportVerifier};

/// Returns the smallest failing site and its difference, or `None` if the site does not fail in
/// isolation.
pub(super) fn minimize(
    verifier: &ImportVerifier,
    config: &GeneratedConfig,
    site: &[Directive],
) -> Result<Option<(GeneratedConfig, Difference)>> {
    let mut found = None;
    for global_directives in [required_globals(config), config.global_directives.clone()] {
        let alone = GeneratedConfig { global_directives, ..config.with_sites(vec![site.to_vec()]) };
        let change = verifier.run(&alone)?.changes.into_values().flatten().next();
        if let Some(change) = change {
            found = Some((alone, change));
            break;
        }
    }
    let Some((mut smallest, mut change)) = found else { return Ok(None) };
    // A candidate that combines all removals that succeeded individually.
    let mut together = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let site = smallest.sites[0].clone();
        let lines = count_directives(&site);
        // Keep the port, or the site would collide with other sites.
        let ports = indices_containing(&site, PORT_TEMPLATE);
        let half = |places: std::ops::Range<usize>| {
            remove_directives(&site, &places.filter(|it| !ports.contains(it)).collect::<Vec<_>>())
        };
        let mut candidates: Vec<Vec<Directive>> =
            (0..lines).map(|place| half(place..place + 1)).collect();
        candidates.extend([half(0..lines / 2), half(lines / 2..lines)]);
        candidates.extend(Some(std::mem::take(&mut together)));
        candidates.retain(|candidate| !candidate.is_empty() && count_directives(candidate) < lines);
        candidates.sort_by_key(|candidate| count_directives(candidate));
        candidates.dedup();
        candidates.truncate(SITES_MAX);
        if candidates.is_empty() {
            break;
        }
        // All candidates go into one file, so one start of the proxies tests them all.
        let proved = verifier.run(&smallest.with_sites(candidates))?;
        let open =
            proved.changes.iter().filter_map(|(at, all)| Some((&proved.sites[*at], all.first()?)));
        let open: Vec<(&Vec<Directive>, &Difference)> = open.collect();
        let Some((best, how)) = open.iter().min_by_key(|(site, _)| count_directives(site)) else {
            break;
        };
        let is_open =
            |place: &usize| open.iter().any(|it| *it.0 == remove_directives(&site, &[*place]));
        let places: Vec<usize> = (0..lines).filter(is_open).collect();
        together = remove_directives(&site, &places);
        change = (*how).clone();
        smallest = smallest.with_sites(vec![(*best).clone()]);
    }
    Ok(Some((smallest, change)))
}

/// Returns the global directives that the proxy needs to start.
fn required_globals(config: &GeneratedConfig) -> Vec<Directive> {
    match config.source_proxy {
        SourceProxy::Nginx => Vec::new(),
        SourceProxy::Haproxy | SourceProxy::Caddy => config.global_directives.clone(),
    }
}

const ROUNDS_MAX: usize = 12;
const SITES_MAX: usize = 40;
