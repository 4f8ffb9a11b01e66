//! Feeds seeded site-days through the real container history, configuration, sampler, site checks,
//! health step and alert tracker.
//!
//! `SIMULATION_SEEDS=0..10000` selects the days. `cargo xtask simulate` sets it.
//! `SIMULATION_TRACE=yes` prints each message.

mod container;
mod deployment;
mod model;
mod network;
mod node;

use std::time::SystemTime;

use availability::CheckGrade;
use telemetry::traffic::TrafficStats;

use self::model::{DAY, Fault, Site};
use self::node::Node;

#[derive(Default)]
struct Totals {
    /// Seconds until the message, for the outages of checked or visited sites.
    delays: Vec<u64>,
    /// The outages of other sites, and how many of them were reported.
    other_count: usize,
    other_reported_count: usize,
    /// For each outage of one server, whether it was reported.
    canaries: Vec<bool>,
    /// For each outage beside a working home page, whether it sent a recovery too early. That is
    /// a stated limit of the rule: any page that succeeds after a pause ends an outage.
    partial_outages: Vec<bool>,
    false_alarms: Vec<String>,
    violations: Vec<String>,
}

#[test]
fn outages_are_reported_once_and_healthy_sites_stay_silent() {
    let seeds = std::env::var("SIMULATION_SEEDS").unwrap_or_else(|_| "0..40".to_owned());
    let (first, end) = seeds.split_once("..").expect("a range");
    let range = first.parse::<u64>().expect("a seed")..end.parse().expect("a seed");
    let mut totals = Totals::default();
    let traffic = TrafficStats::start(SystemTime::now());
    range.clone().for_each(|seed| run_day(seed, &traffic, &mut totals));
    let Totals {
        mut delays,
        other_count,
        other_reported_count,
        canaries,
        partial_outages,
        false_alarms,
        violations,
    } = totals;
    delays.sort_unstable();
    violations.iter().chain(&false_alarms).for_each(|line| eprintln!("{line}"));
    println!(
        "seeds {seeds}: {} outages of checked or visited sites, reported after {} s in the median and {} s at most; \
         {other_reported_count} of {other_count} other outages reported; {} of {} failing servers reported; \
         {} of {} outages beside a working home page ended early; {} false alarms; {} violations",
        delays.len(),
        delays.get(delays.len() / 2).unwrap_or(&0),
        delays.last().unwrap_or(&0),
        canaries.iter().filter(|is_reported| **is_reported).count(),
        canaries.len(),
        partial_outages.iter().filter(|has_ended_early| **has_ended_early).count(),
        partial_outages.len(),
        false_alarms.len(),
        violations.len(),
    );
    assert!(violations.is_empty());
    assert!(false_alarms.len() <= range.count() / 250);
}

fn run_day(seed: u64, traffic: &TrafficStats, totals: &mut Totals) {
    let mut random = fastrand::Rng::with_seed(seed);
    let site = Site::generate(&mut random);
    let mut node = Node::new(&site, traffic);
    let mut requests = Vec::new();
    let mut visits = Vec::new();
    for time in 60..DAY {
        if site.add_requests(time, &mut random, &mut requests) {
            visits.push(time);
        }
        requests.drain(..).for_each(|request| node.receive(&request, &mut random));
        node.advance(time, &mut random);
    }
    let describe = |problem: &str| {
        format!(
            "seed {seed}: {problem}; messages at {:?}; warnings at {:?}; {site:?}",
            node.messages, node.warnings
        )
    };
    let canary = site.canary_outage.as_ref().map(|(period, _)| period);
    let is_due =
        |time: &u64| canary.is_some_and(|period| (period.start..period.end + 120).contains(time));
    match node.warnings[..] {
        [] => {}
        [raised] if is_due(&raised) && !site.has_busy_canary() => {}
        [raised, resolved]
            if is_due(&raised) && canary.is_some_and(|period| resolved >= period.end) => {}
        _ => totals.false_alarms.push(describe("false warning, or false recovery of a server")),
    }
    if canary.is_some() {
        // With few visitors, a failing server can look like a failing site.
        let is_reported = node.warnings.iter().chain(&node.messages).any(is_due);
        totals.canaries.push(is_reported);
        if site.has_busy_canary() && (node.warnings.is_empty() || !node.messages.is_empty()) {
            totals.violations.push(describe("expected only a warning"));
        }
    }
    let outage = site.outage.as_ref().map(|(period, _)| period);
    let (alerts, false_alarms): (Vec<_>, Vec<_>) = node.messages.chunks(2).partition(|alert| {
        outage.is_some_and(|period| (period.start..period.end + 120).contains(&alert[0]))
    });
    totals.false_alarms.extend(
        false_alarms.iter().filter(|alert| !is_due(&alert[0])).map(|_| describe("false alarm")),
    );
    let Some(outage) = outage else { return };
    // A visited site has a page view at least every 15 seconds of the first two minutes.
    let is_visited = (outage.start..outage.start + 105).all(|time| {
        visits
            .get(visits.partition_point(|visit| *visit < time))
            .is_some_and(|visit| *visit < time + 15)
    });
    let must_alert = match site.outage {
        Some((_, Fault::Crash | Fault::CrashLoop | Fault::Unhealthy)) => true,
        // A check misses it, and the views of the home page may be most of the requests.
        Some((_, Fault::ApiErrors)) => is_visited && !site.has_home_page(),
        _ => is_visited || site.check.is_some(),
    };
    if !must_alert {
        totals.other_count += 1;
        totals.other_reported_count += usize::from(!alerts.is_empty());
        let has_ended_early = alerts.len() > 1
            || alerts.iter().any(|alert| alert.get(1).is_some_and(|time| *time < outage.end));
        if matches!(site.outage, Some((_, Fault::ApiErrors))) && site.has_home_page() {
            totals.partial_outages.push(has_ended_early);
        } else if has_ended_early {
            totals.false_alarms.push(describe("false recovery"));
        }
        return;
    }
    // For a container that returns, a check that gets no page may be normal, or still the outage.
    let needs_visitor =
        matches!(site.outage, Some((_, Fault::Crash | Fault::Unhealthy | Fault::CrashLoop)))
            && site.check.is_some_and(|grade| grade != CheckGrade::Success);
    let next_visit = visits.iter().copied().find(|visit| *visit >= outage.end);
    let evidence_at = if needs_visitor { next_visit.unwrap_or(DAY) } else { outage.end };
    match alerts[..] {
        [[raised, resolved]]
            if *raised <= outage.start + 120
                && (outage.end..evidence_at + 300).contains(resolved) =>
        {
            totals.delays.push(raised - outage.start)
        }
        _ => totals.violations.push(describe("expected one timely alert and one recovery")),
    }
}
