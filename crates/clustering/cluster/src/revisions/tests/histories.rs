//! Random histories of deployments, rollbacks, stops and replaced nodes, checked after each event.
//!
//! The model knows only when each node received its file, and when each object last changed.

use fastrand::Rng;

use super::Node;

#[test]
fn nodes_converge_after_random_events_without_restoring_outdated_config_files() {
    let count = std::env::var("HISTORIES").ok().and_then(|count| count.parse().ok()).unwrap_or(120);
    for seed in 0..count {
        let mut history = History::new(seed);
        (1..=30).for_each(|now| history.step(now));
    }
}

#[derive(Clone)]
struct Member {
    node: Node,
    is_running: bool,
    received_at: usize,
}

impl Member {
    fn abstains(&self) -> bool {
        self.node.text.is_empty() || self.node.text.ends_with('?')
    }
}

struct History {
    random: Rng,
    members: Vec<Member>,
    /// Few, so that most deployments are rollbacks.
    releases: Vec<String>,
    served: String,
    /// In the order of [`NAMES`].
    changed_at: [usize; 4],
    log: Vec<String>,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let releases: Vec<String> = (0..4).map(|_| random_release(&mut random)).collect();
        let served = releases[0].clone();
        let member = Member { node: Node::after(&[&served]), is_running: true, received_at: 0 };
        let members = vec![member; random.usize(2..=3)];
        let log = vec![format!("seed {seed}: {} nodes with {served}", members.len())];
        Self { random, members, releases, served, changed_at: [0; 4], log }
    }

    fn step(&mut self, now: usize) {
        let index = self.random.usize(..self.members.len());
        let release = self.releases[self.random.usize(..self.releases.len())].clone();
        let head = self.running().next().expect("a running node").node.head.clone();
        let may_stop = self.running().count() > 1;
        let member = &mut self.members[index];
        let event = match self.random.u8(..10) {
            0..3 => {
                let text = match self.random.u8(..8) {
                    0 => String::new(),
                    1 => format!("{release}?"),
                    _ => release,
                };
                let node = Node { head, text, ..Node::default() };
                *member = Member { node, is_running: true, received_at: now };
                Event::Replace
            }
            _ if !member.is_running => {
                member.is_running = true;
                Event::Start
            }
            3..6 if may_stop => {
                member.is_running = false;
                Event::Stop
            }
            _ if member.node.text == release => return,
            _ => {
                member.node.text = release;
                member.received_at = now;
                Event::Deploy
            }
        };
        let served = self.settle(index);
        let text = &self.members[index].node.text;
        self.log.push(format!("{event:?} {index} with {text:?} serves {served:?}"));
        self.check(event, index, &served);
        for object in changed_objects(&self.served, &served) {
            self.changed_at[object] = now;
        }
        self.served = served;
    }

    fn check(&self, event: Event, index: usize, served: &str) {
        let log = self.log.join("\n");
        let voters: Vec<_> = self.running().filter(|member| !member.abstains()).collect();
        let agree = voters.iter().all(|member| member.node.text == voters[0].node.text);
        let has_later_copy = changed_objects(&self.served, served).all(|object| {
            voters.iter().any(|member| member.received_at >= self.changed_at[object])
        });
        let is_delivery = matches!(event, Event::Deploy | Event::Replace);
        let member = &self.members[index];
        if is_delivery && agree && !member.abstains() {
            assert_eq!(served, member.node.text, "agreement did not win\n{log}");
        }
        let is_upheld = voters.iter().any(|member| member.node.text == self.served);
        if event != Event::Deploy && (is_upheld || !has_later_copy) {
            assert_eq!(served, self.served, "an older or contradicted copy won\n{log}");
        }
    }

    /// Lets the running nodes read in turn, starting with `first`. Returns what data nodes get.
    fn settle(&mut self, first: usize) -> String {
        let count = self.members.len();
        let mut served = String::new();
        for index in (first..first + 3 * count).map(|turn| turn % count) {
            let mut member = self.members.remove(index);
            if member.is_running {
                let peers: Vec<_> = self.running().map(|peer| &peer.node).collect();
                let text = member.node.text.clone();
                served = member.node.read_beside(&text, &peers);
            }
            self.members.insert(index, member);
        }
        served
    }

    fn running(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_running)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Deploy,
    Replace,
    Start,
    Stop,
}

fn changed_objects(old: &str, new: &str) -> impl Iterator<Item = usize> {
    (0..NAMES.len()).filter(move |object| {
        let is_object = |word: &&str| word.starts_with(NAMES[*object]);
        old.split(' ').find(is_object) != new.split(' ').find(is_object)
    })
}

fn random_release(random: &mut Rng) -> String {
    let words = NAMES.map(|name| match random.u8(..4) {
        0 if name != "a" => None,
        1 => Some(format!("{name}!")),
        value => Some(format!("{name}{value}")),
    });
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

const NAMES: [&str; 4] = ["a", "b", "c", "m"];
