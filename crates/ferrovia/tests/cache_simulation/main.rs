//! Draws sites, and sends the same requests through each with and without `httpCache`. A visitor
//! must get from the first what the second gives that visitor, in a version that is still fresh.
//!
//! `SIMULATION_SEEDS=0..10000` selects the sites, and `SIMULATION_BINARY` names another build.
//!
//! - What is drawn: `site.rs`, `middlewares.rs`, `history.rs`
//! - Reduced failures that few seeds draw: `known_cases.rs`
//! - What surrounds the proxy: `application.rs`, `protocols.rs`, `logins.rs`, `visitor.rs`
//! - The proxy with both sites: `deployment.rs`
//! - The comparison: `trial.rs`

mod application;
mod deployment;
mod history;
mod known_cases;
mod logins;
mod middlewares;
mod protocols;
mod site;
mod trial;
mod visitor;

use self::deployment::Deployment;
use self::history::Step;
use self::site::Site;
use self::trial::{Totals, Trial};

#[derive(Clone, Debug)]
struct Case {
    site: Site,
    steps: Vec<Step>,
}

#[test]
fn cache_never_changes_what_a_visitor_gets() {
    let seeds = std::env::var("SIMULATION_SEEDS").unwrap_or_else(|_| "0..40".to_owned());
    let (first, end) = seeds.split_once("..").expect("a range");
    let range = first.parse::<u64>().expect("a seed")..end.parse().expect("a seed");
    let mut deployment = Deployment::start();
    let (mut totals, mut violation_count) = (Totals::default(), 0);
    for seed in range {
        let mut random = fastrand::Rng::with_seed(seed);
        let site = Site::generate(&mut random);
        let case = Case { steps: history::generate(&mut random), site };
        let Err(violation) = run(&mut deployment, &case, &mut totals) else { continue };
        violation_count += 1;
        if violation_count > REDUCTIONS_MAX {
            eprintln!("seed {seed}: {violation}");
            continue;
        }
        let (Case { site, steps }, violation) = reduce(&mut deployment, case, violation);
        eprintln!("seed {seed}: {violation}\n  {site:?}");
        steps.iter().for_each(|step| eprintln!("  {step:?}"));
    }
    let Totals { response_count, hit_count, shared_hit_count } = totals;
    println!(
        "seeds {seeds}: {response_count} responses compared; {hit_count} hits, {shared_hit_count} \
         of them between different visitors; {violation_count} violations"
    );
    assert_eq!(violation_count, 0);
}

fn run(deployment: &mut Deployment, case: &Case, totals: &mut Totals) -> Result<(), String> {
    let mut trial = Trial::start(deployment, &case.site, totals);
    case.steps.iter().try_for_each(|step| trial.run(step))
}

/// Removes steps and parts of the site for as long as the case still fails.
fn reduce(deployment: &mut Deployment, mut case: Case, mut violation: String) -> (Case, String) {
    let mut keep_if_failing = |case: &mut Case, smaller: Case| {
        let Err(found) = run(deployment, &smaller, &mut Totals::default()) else { return false };
        (*case, violation) = (smaller, found);
        true
    };
    let mut length = case.steps.len();
    while length > 1 {
        length = length.div_ceil(2);
        for start in (0..case.steps.len()).step_by(length).rev() {
            let mut smaller = case.clone();
            smaller.steps.drain(start..case.steps.len().min(start + length));
            keep_if_failing(&mut case, smaller);
        }
    }
    while case.site.simplifications().into_iter().any(|site| {
        let smaller = Case { site, steps: case.steps.clone() };
        keep_if_failing(&mut case, smaller)
    }) {}
    (case, violation)
}

/// A reduction takes seconds.
const REDUCTIONS_MAX: usize = 30;
