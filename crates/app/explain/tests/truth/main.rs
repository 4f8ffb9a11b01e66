//! Checks `explain` against a real data plane, with random configurations and requests.

mod config_diff;
mod data_plane;
mod draining;
mod generator;

use control::evaluate;
use explain::{ExplainableConfig, Explanation};
use routing::compile::RuntimeStatus;

use self::data_plane::{ObservedResponse, TestDataPlane, built_in, update};
use self::generator::CaseGenerator;

const CONFIGURATIONS: usize = 200;
const REQUESTS: usize = 5;

/// Another seed finds other cases: `EXPLAIN_SEED=7 cargo test -p explain --test truth`.
fn seed() -> u64 {
    std::env::var("EXPLAIN_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1)
}

#[test]
fn explain_matches_the_data_plane_for_random_requests() {
    let seed = seed();
    let mut dice = CaseGenerator::new(seed);
    let plane = TestDataPlane::start();
    let mut ends = Ends::default();
    for _ in 0..CONFIGURATIONS {
        let text = dice.configuration(&plane.servers);
        let configuration = plane.static_configuration();
        let evaluated = evaluate(configuration, &[update(&text)], &built_in());
        dice.order(&evaluated.runtime);
        plane.publish(&evaluated.compiled.snapshot);
        let site = ExplainableConfig::from_offline(plane.entry_points(), &evaluated);
        for _ in 0..REQUESTS {
            let question = dice.question();
            let explanation = explain::explain(&site, &question).expect("a good question");
            let served = plane.serve(&question);
            ends.count(&explanation);
            let told = told(&explanation, &evaluated.runtime);
            assert_eq!(
                told,
                served,
                "seed {seed}\n{question:?}\n{text}\n{}",
                explain::render(&explanation, explain::OutputStyle::Plain)
            );
        }
    }
    ends.check();
}

/// What an explanation comes to, in the form of what is seen when the request is served.
fn told(explanation: &Explanation, runtime: &RuntimeStatus) -> ObservedResponse {
    let Explanation { answer, sent, middlewares, services, .. } = explanation;
    let reason = answer.as_ref().and_then(|answer| answer.reason.clone());
    let is_middleware = reason.as_deref() == Some("middleware");
    let way = explanation.routers.iter().filter(|router| router.matches);
    let service = services.last().filter(|_| sent.is_some()).map(|last| last.name.clone());
    assert!(service.iter().all(|name| runtime.services.contains_key(name)));
    ObservedResponse {
        status: answer.as_ref().map_or(Some(200), |answer| answer.status),
        reason,
        routers: way.map(|router| router.name.clone()).collect(),
        middleware: middlewares.last().filter(|_| is_middleware).map(|last| last.name.clone()),
        service,
        received: sent
            .as_ref()
            .map(|sent| format!("{} {} {}", sent.method, sent.target, sent.host)),
    }
}

/// How often requests ended in which way: a test in which all are answered 404 would prove little.
#[derive(Default)]
struct Ends {
    served: usize,
    not_found: usize,
    by_middleware: usize,
    without_server: usize,
}

impl Ends {
    fn count(&mut self, explanation: &Explanation) {
        let reason = explanation.answer.as_ref().and_then(|answer| answer.reason.as_deref());
        match reason {
            None => self.served += 1,
            Some("no_router_matched") => self.not_found += 1,
            Some("middleware") => self.by_middleware += 1,
            Some("no_healthy_server") => self.without_server += 1,
            Some(_) => {}
        }
    }

    fn check(&self) {
        let Self { served, not_found, by_middleware, without_server } = *self;
        let all = [served, not_found, by_middleware, without_server];
        assert!(all.iter().all(|count| *count >= 20), "a poor mix: {all:?}");
    }
}
