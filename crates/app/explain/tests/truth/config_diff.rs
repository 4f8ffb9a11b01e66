//! Checks that `diff` reports exactly the differences that occur when both configurations are
//! served.

use control::{EvaluatedConfig, GuardLookup, evaluate};
use explain::diff::{ChangeKind, DiffInput, RoutingChange, compare};
use explain::{ExplainRequest, ExplainableConfig};

use crate::data_plane::{ObservedResponse, TestDataPlane, built_in, update};
use crate::generator::CaseGenerator;
use crate::{seed, told};

/// Requests that are sent to both where nothing is said to differ: a thousand in all.
const REQUESTS: usize = 100;
const ALIKE_MIN: usize = 1000;
/// Differences that are shown by their example.
const SHOWN_MIN: usize = 30;
/// A mix that needs more would prove little.
const PAIRS_MAX: usize = 400;

#[test]
fn diff_of_random_configurations_matches_the_data_plane() {
    let seed = seed();
    println!("EXPLAIN_SEED={seed}");
    let mut dice = CaseGenerator::new(seed);
    let plane = TestDataPlane::start();
    let (mut shown, mut alike) = (0, 0);
    for pair in 0.. {
        if shown >= SHOWN_MIN && alike >= ALIKE_MIN {
            break;
        }
        assert!(pair < PAIRS_MAX, "a poor mix: {shown} differences, {alike} requests alike");
        let before = dice.configuration(&plane.servers);
        let now = dice.change(&before, &plane.servers);
        let sides = [Read::new(&plane, &before), Read::new(&plane, &now)];
        let comparison = compare(&sides[0].side(&plane), &sides[1].side(&plane));
        let context = format!("seed {seed}, pair {pair}\n{before}\n{now}");
        for change in comparison.changes.iter().filter(|change| can_be_sent(change)) {
            let question = asked(&change.request);
            // Each from its first turn, as the comparison saw them.
            let sides = [Read::new(&plane, &before), Read::new(&plane, &now)];
            let told = sides.each_ref().map(|side| {
                let explanation = explain::explain(&side.site, &question).expect("a good question");
                side.seen(told(&explanation, &side.site.runtime))
            });
            let is_about_servers =
                matches!(change.kind, ChangeKind::NoLongerServed | ChangeKind::NowServed);
            assert!(told[0] != told[1] || !is_about_servers, "{change:?}\n{context}");
            // Such as another time limit.
            if told[0] == told[1] {
                continue;
            }
            let served = sides.each_ref().map(|side| {
                plane.publish(&side.site.snapshot);
                side.serve(&plane, &question)
            });
            assert_ne!(served[0], served[1], "{change:?}\n{context}");
            shown += 1;
        }
        if comparison.changes.is_empty() {
            let questions: Vec<ExplainRequest> = (0..REQUESTS).map(|_| dice.question()).collect();
            let served = sides.each_ref().map(|side| {
                plane.publish(&side.site.snapshot);
                let served = questions.iter().map(|question| side.serve(&plane, question));
                served.collect::<Vec<_>>()
            });
            for ((question, one), other) in questions.iter().zip(&served[0]).zip(&served[1]) {
                assert_eq!(one, other, "{question:?}\n{context}");
            }
            alike += questions.len();
        }
    }
}

/// A configuration that was evaluated.
struct Read {
    evaluated: EvaluatedConfig,
    site: ExplainableConfig,
}

impl Read {
    fn new(plane: &TestDataPlane, text: &str) -> Self {
        let configuration = plane.static_configuration();
        let evaluated = evaluate(configuration, &[update(text)], &built_in());
        let site = ExplainableConfig::from_offline(plane.entry_points(), &evaluated);
        Self { evaluated, site }
    }

    fn side<'a>(&'a self, plane: &'a TestDataPlane) -> DiffInput<'a> {
        DiffInput {
            explainable: &self.site,
            configuration: self.evaluated.configuration(),
            default_transport: &plane.static_configuration().servers_transport,
            default_tcp_transport: &plane.static_configuration().tcp_servers_transport,
            guards: GuardLookup::new(&self.evaluated, plane.static_configuration()),
        }
    }

    fn serve(&self, plane: &TestDataPlane, question: &ExplainRequest) -> ObservedResponse {
        self.seen(plane.serve(question))
    }

    /// What there is to see of it for clients and servers: not what objects are called.
    fn seen(&self, served: ObservedResponse) -> ObservedResponse {
        let settings = |name: String| format!("{:?}", self.site.runtime.services[&name].service);
        ObservedResponse {
            routers: Vec::new(),
            middleware: None,
            service: served.service.map(settings),
            ..served
        }
    }
}

/// The test's client has one address only, and asks entry points that are open.
fn can_be_sent(change: &RoutingChange) -> bool {
    let is_request = !matches!(change.kind, ChangeKind::EntryPoint | ChangeKind::OtherTls);
    is_request && change.behind.is_none() && change.request.from.is_none()
}

/// The request as the test's client takes it: with a method, and without the port that was free.
fn asked(request: &ExplainRequest) -> ExplainRequest {
    let (scheme, rest) = request.url.split_once("://").expect("a URL");
    let (host, target) = rest.split_at(rest.find('/').expect("a path"));
    let host = host.split(':').next().unwrap_or_default();
    ExplainRequest {
        method: Some(request.method.clone().unwrap_or_else(|| "GET".to_owned())),
        url: format!("{scheme}://{host}{target}"),
        ..request.clone()
    }
}
