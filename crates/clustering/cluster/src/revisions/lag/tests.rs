//! Runs the commits and the trackers of several nodes in simulated time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::json;

use super::difference::NodeDifferences;
use super::tracker::{LagTracker, OtherNodes};
use crate::revisions::checkout::Checkout;
use crate::revisions::commit::Commit;
use crate::revisions::output::ProviderOutput;
use crate::revisions::tree::{ConfigObject, Revision};
use crate::revisions::vote::Vote;

/// Each word is a middleware: `u` with a letter per user, `p` with one `name:hash`, or else a header
/// with its value. `d` is that of a container.
fn output(text: &str) -> ProviderOutput {
    let object = |word: &str| {
        let (name, value) = word.split_at(1);
        let settings = match name {
            "u" => json!({"basicAuth": {"users": Vec::from_iter(value.chars())}}),
            "p" => json!({"basicAuth": {"users": [value]}}),
            _ => json!({"headers": {"customResponseHeaders": {"X-Value": value}}}),
        };
        let fragment = json!({"configuration": {"http": {"middlewares": {name: settings}}}});
        let provider = if name == "d" { "docker" } else { "file" };
        let key = format!("{provider}/http.middlewares/{name}");
        (key, ConfigObject::new(fragment.to_string().into()))
    };
    let mut output = ProviderOutput::new(text.split_whitespace().map(object).collect());
    for word in text.split_whitespace().filter(|word| !word.starts_with('d')) {
        output.files.add(&word[..1], word, vec![object(word).0]);
    }
    output.files.has_none_deployed = output.files.is_empty();
    output
}

struct Node {
    head: Revision,
    checkout: Checkout,
    output: ProviderOutput,
    tracker: LagTracker,
    is_running: bool,
    is_stale: bool,
}

impl Node {
    fn differences(&self) -> NodeDifferences {
        NodeDifferences::new(&self.head, &self.checkout, &self.output)
    }
}

struct Simulation {
    nodes: BTreeMap<String, Node>,
    head: Revision,
    now: Instant,
    has_data_nodes: bool,
    events: Vec<String>,
}

impl Simulation {
    fn apply(&mut self, step: &str) {
        if let Ok(seconds) = step.parse::<u32>() {
            return (0..seconds).for_each(|_| self.tick());
        }
        if step == "data" {
            self.has_data_nodes = true;
            return;
        }
        let (name, action) = step.split_at(1);
        let node = self.nodes.entry(name.to_owned()).or_insert_with(|| Node {
            head: Revision::default(),
            checkout: Checkout::default(),
            output: ProviderOutput::default(),
            tracker: LagTracker::new(None, false),
            is_running: true,
            is_stale: false,
        });
        node.is_running = action != " stops";
        match action {
            " stops" => node.tracker = LagTracker::new(Some(node.tracker.state.clone()), true),
            " starts" => {}
            " upgrades" => node.tracker = LagTracker::new(None, true),
            _ => node.output = output(&action[1..]),
        }
        self.tick();
    }

    fn tick(&mut self) {
        self.now += Duration::from_secs(1);
        for name in Vec::from_iter(self.nodes.keys().cloned()) {
            let mut node = self.nodes.remove(&name).expect("a node");
            if node.is_running {
                self.run_node(&name, &mut node);
            }
            self.nodes.insert(name, node);
        }
    }

    fn run_node(&mut self, name: &str, node: &mut Node) {
        let peers = || self.nodes.iter().filter(|(_, it)| it.is_running && !it.head.is_empty());
        let votes: Vec<_> = peers().map(|(_, peer)| Vote::new(&peer.checkout)).collect();
        node.checkout.rebase(&node.head, &self.head);
        (node.head, node.checkout) =
            Commit::prepare(&self.head, &node.checkout, &node.output, &votes).finish();
        self.head = node.head.clone();
        let reports =
            peers().map(|(name, peer)| (name.clone(), peer.tracker.report(&peer.differences())));
        let others = OtherNodes {
            peers: reports.collect(),
            has_data_nodes: self.has_data_nodes,
            ..OtherNodes::default()
        };
        let lag = node.tracker.step(&node.differences(), &others, self.now, Duration::from_secs(3));
        if std::mem::replace(&mut node.is_stale, lag.is_some()) != lag.is_some() {
            let event = match lag {
                Some(lag) if lag.is_orphaned => "orphaned",
                Some(_) => "stale",
                None => "recovered",
            };
            self.events.push(format!("{name} {event}"));
        }
    }
}

/// `A: text` deploys to a node and starts it, `data` adds a data node, and a number waits for as
/// many seconds. A step on a node takes one second.
#[track_caller]
fn check(steps: &str, expected: &[&str]) {
    let mut cluster = Simulation {
        nodes: BTreeMap::new(),
        head: Revision::default(),
        now: Instant::now(),
        has_data_nodes: false,
        events: Vec::new(),
    };
    steps.split(", ").for_each(|step| cluster.apply(step));
    assert_eq!(cluster.events, expected, "{steps}");
}

#[test]
fn node_that_misses_a_deployment_is_stale_until_it_gets_it() {
    for (old, new) in [("uab", "ua"), ("ua", "ub"), ("h1", "h2"), ("h1", "h1 k1"), ("h1 k1", "h1")]
    {
        let steps = format!("A: {old}, B: {old}, B stops, A: {new}, B starts, 25, B: {new}, 30");
        check(&steps, &["B stale", "B recovered"]);
        check(&format!("A: {old}, A: {new}, B: {old}, 25"), &["B stale"]);
    }
    check("A: h1, B: h1, A stops, B stops, C: h2, B starts, 25", &["B stale"]);
    check("A: hA k1, B: hB k1, A: hA k2, 25, B: hB k2, 30", &["B stale", "B recovered"]);
}

#[test]
fn neither_a_restart_nor_the_progress_of_a_peer_is_a_recovery() {
    let steps = "A: h1, B: h1, C: h1, A: h2, 30, B: h2, 5, C stops, C starts, 5";
    check(steps, &["B stale", "C stale", "B recovered"]);
}

#[test]
fn object_that_keeps_changing_hides_no_lag() {
    let changes: Vec<_> = (1..40).map(|number| format!("A: h{number}")).collect();
    check(&format!("A: h0, B: h0, {}", changes.join(", ")), &["B stale"]);
}

#[test]
fn rollout_is_reported_only_if_it_stalls() {
    let old = "data, A: uab, B: uab, C: uab";
    check(&format!("{old}, A: ua, 20, B: ua, 20, C: ua, 30"), &[]);
    check(&format!("{old}, D: ua, A stops, 20, E: ua, B stops, 20, F: ua, C stops, 30"), &[]);
    check(&format!("{old}, D: ua, A stops, 25"), &["D stale"]);
}

#[test]
fn values_that_differ_on_purpose_are_no_lag() {
    for steps in [
        "A: hA, B: hB, 30, A stops, 30, A starts, 30, B stops",
        "A: hA, B: hB, C: hC, A stops, 30, D: hD, B stops",
        "A: hA, B: hB, 2, A: hA2, B: hB2, 30, B: hB3, A: hA3",
        "A: k1, B: k1, A: k1 hA, B: k1 hB",
        "A: hA, B: hB, A stops, B upgrades, A upgrades",
        "A: pann:1, B: pann:2, 30, A stops, 2, A starts",
        "A: h1, B: h1 k1",
        "A: h1 d1, B: h1 d1, A: h1 d2, 30, A stops",
    ] {
        check(&format!("data, {steps}, 30"), &[]);
    }
}

#[test]
fn other_user_is_no_value_per_node() {
    check("A: pann:1, B: pann:2, 2, A: pbob:1, 25", &["B stale"]);
    check("A: pann:1, B: pann:1, B stops, A: pbob:1, A upgrades, B upgrades, 25", &["B stale"]);
}

#[test]
fn object_is_no_longer_per_node_once_the_nodes_agree() {
    check("A: hA, B: hB, 2, A: h1, B: h1, 2, A: h2, 25", &["B stale"]);
}

#[test]
fn version_that_only_data_nodes_have_is_reported() {
    check("data, A: h1, B: h1, A: h2, A stops, 25, B: h2", &["B orphaned", "B recovered"]);
    check("data, A: h1, B:, 2, A stops, 25", &["B orphaned"]);
}
