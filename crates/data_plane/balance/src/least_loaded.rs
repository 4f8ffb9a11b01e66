//! Strategies that pick the least loaded member. hot path
//!
//! Both compare a score and break ties with weighted round robin. Counts are per process; nodes do
//! not share them.

use crate::{PoolMembers, RoundRobin};

/// Picks the member with the fewest in-flight requests relative to its weight, like HAProxy's
/// `leastconn`.
#[derive(Debug)]
pub struct LeastConnections(LeastLoaded);

/// Picks the member with the lowest recent response time relative to its weight and in-flight
/// requests, like Traefik's `leasttime`.
#[derive(Debug)]
pub struct LeastTime(LeastLoaded);

impl LeastConnections {
    /// Creates the strategy. Members with a weight of zero or less are never picked. `start` is the
    /// initial position.
    pub fn new(weights: &[i64], start: usize) -> Self {
        Self(LeastLoaded::new(weights, start))
    }

    pub(crate) fn position(&self) -> usize {
        self.0.tie_breaker.position()
    }

    /// Picks a usable member.
    pub fn pick(&self, members: &impl PoolMembers) -> Option<usize> {
        self.0.pick(members, |index| members.effective_load(index))
    }
}

impl LeastTime {
    /// Creates the strategy. Members with a weight of zero or less are never picked. `start` is the
    /// initial position.
    pub fn new(weights: &[i64], start: usize) -> Self {
        Self(LeastLoaded::new(weights, start))
    }

    pub(crate) fn position(&self) -> usize {
        self.0.tie_breaker.position()
    }

    /// Picks a usable member.
    pub fn pick(&self, members: &impl PoolMembers) -> Option<usize> {
        self.0.pick(members, |index| {
            // Traefik: a mean of zero makes the whole score zero, so a server that has not
            // responded yet, or never does, gets all requests regardless of how many are in flight.
            let response_time_ms = members.load(index).response_time_ms(members.now()).max(1.0);
            // Traefik ignores failures, so a server that fails immediately appears fastest.
            (response_time_ms + members.penalty_ms(index)) * (1.0 + members.effective_load(index))
        })
    }
}

#[derive(Debug)]
struct LeastLoaded {
    weights: Box<[f64]>,
    tie_breaker: RoundRobin,
}

impl LeastLoaded {
    fn new(weights: &[i64], start: usize) -> Self {
        let tie_breaker = RoundRobin::new(weights, start);
        Self { weights: weights.iter().map(|weight| *weight as f64).collect(), tie_breaker }
    }

    fn pick(&self, members: &impl PoolMembers, load: impl Fn(usize) -> f64) -> Option<usize> {
        let score = |index: usize| load(index) / self.weights[index];
        let is_usable = |index: usize| self.weights[index] > 0.0 && members.is_usable(index);
        let mut min_score = f64::INFINITY;
        let mut first = None;
        let mut has_tie = false;
        for index in (0..self.weights.len()).filter(|index| is_usable(*index)) {
            let score = score(index);
            has_tie = score == min_score || (has_tie && score > min_score);
            if score < min_score {
                (min_score, first) = (score, Some(index));
            }
        }
        if !has_tie {
            return first;
        }
        // Concurrent updates by other workers may have left no member with that score.
        self.tie_breaker.pick(|index| is_usable(index) && score(index) <= min_score).or(first)
    }
}
