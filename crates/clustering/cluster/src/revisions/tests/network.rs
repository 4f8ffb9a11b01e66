//! Control nodes with the real writer, in simulated time. Heartbeats arrive late, or not at all.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::time::{Duration, Instant};

use fastrand::Rng;

use super::inputs::NodeInput;
use crate::peer_table::LIVENESS_TIMEOUT;
use crate::revisions::checkout::Checkout;
use crate::revisions::head::{Update, Writer};
use crate::revisions::log_file::LogFile;
use crate::revisions::tree::Revision;
use crate::revisions::vote::Vote;

pub(super) struct Network {
    pub(super) random: Rng,
    pub(super) nodes: Vec<ControlNode>,
    /// The node that reaches no other.
    pub(super) isolated: Option<usize>,
    now: Instant,
}

pub(super) struct ControlNode {
    pub(super) input: NodeInput,
    pub(super) is_running: bool,
    pub(super) writer: Writer,
    /// Heartbeats in flight, with their arrival and their sender.
    inbox: VecDeque<(Instant, usize, Vote)>,
    votes: BTreeMap<usize, (Instant, Vote)>,
    known_votes: Vec<Vote>,
    needs_retry: bool,
}

impl ControlNode {
    fn new(input: NodeInput, head: Revision, checkout: Checkout) -> Self {
        // Only the writer's caller uses its file.
        let writer = Writer::new(head, checkout, LogFile::new(Path::new("unused"), "head"));
        let (inbox, votes, known_votes) = Default::default();
        Self { input, is_running: true, writer, inbox, votes, known_votes, needs_retry: false }
    }

    fn current_votes(&self) -> Vec<Vote> {
        self.votes.values().map(|(_, vote)| vote.clone()).collect()
    }
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        // The origin of a chain comes from the thread's generator.
        fastrand::seed(seed);
        Self {
            random: Rng::with_seed(seed),
            nodes: Vec::new(),
            isolated: None,
            now: Instant::now(),
        }
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_running).collect()
    }

    /// Starts a node with an empty `dataDir`.
    pub(super) fn add(&mut self, input: NodeInput) {
        self.nodes.push(ControlNode::new(input, Revision::default(), Checkout::default()));
        self.restart(self.nodes.len() - 1);
    }

    pub(super) fn restart(&mut self, node: usize) {
        let ControlNode { input, writer, .. } = &self.nodes[node];
        let stored = serde_json::to_vec(&writer.checkout).expect("JSON");
        let checkout = serde_json::from_slice(&stored).expect("a checkout");
        self.nodes[node] = ControlNode::new(input.clone(), writer.head.clone(), checkout);
        for peer in self.peers(node) {
            let vote = self.nodes[peer].writer.announcement(&[]).output;
            self.nodes[node].votes.insert(peer, (self.now, vote));
        }
        self.read(node);
    }

    /// Commits the node's input, after it has fetched the heads of its peers.
    pub(super) fn read(&mut self, node: usize) {
        self.peers(node).into_iter().for_each(|peer| self.fetch(node, peer));
        let output = self.nodes[node].input.output(&format!("edge{node}")).into();
        self.apply(node, Update::Read { output, stopped_peers: BTreeSet::new() });
    }

    /// Advances by one heartbeat.
    pub(super) fn tick(&mut self) {
        self.now += Duration::from_secs(1);
        let (now, mut order) = (self.now, self.running());
        self.random.shuffle(&mut order);
        for node in order {
            while let Some((_, peer, vote)) = self.nodes[node].inbox.pop_front_if(|it| it.0 <= now)
            {
                self.nodes[node].votes.insert(peer, (now, vote));
                self.fetch(node, peer);
            }
            let own = &mut self.nodes[node];
            own.votes.retain(|_, (received_at, _)| now - *received_at < LIVENESS_TIMEOUT);
            if own.needs_retry || own.known_votes != own.current_votes() {
                self.apply(node, Update::Retry);
            }
            let vote = self.nodes[node].writer.announcement(&[]).output;
            for peer in self.peers(node) {
                let arrival = now + Duration::from_secs(self.random.u64(..2));
                self.nodes[peer].inbox.push_back((arrival, node, vote.clone()));
            }
        }
    }

    fn peers(&self, node: usize) -> Vec<usize> {
        let is_connected = |peer: &usize| {
            *peer != node && self.isolated.is_none_or(|it| it != node && it != *peer)
        };
        self.running().into_iter().filter(is_connected).collect()
    }

    fn fetch(&mut self, node: usize, peer: usize) {
        let (own, other) = (&self.nodes[node].writer.head, &self.nodes[peer].writer.head);
        if self.peers(node).contains(&peer) && own.id != other.id && !own.descends_from(other) {
            let is_trunk = (other.header.number, &other.id) > (own.header.number, &own.id);
            self.apply(node, Update::Merge { other: other.clone(), is_trunk });
        }
    }

    fn apply(&mut self, node: usize, update: Update) {
        let is_alone = self.nodes.len() == 1;
        let own = &mut self.nodes[node];
        own.known_votes = own.current_votes();
        own.needs_retry = !own.writer.apply(update, &own.known_votes, is_alone, self.now);
    }
}
