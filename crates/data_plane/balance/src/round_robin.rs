//! Weighted round robin. hot path
//!
//! Traefik keeps a heap of deadlines behind a mutex: the earliest deadline is next and then
//! advances by one over its weight. That order repeats after the sum of the weights, so it is
//! precomputed here. A pick is one atomic increment and is exact across workers.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum cycle length. Larger weights are scaled down to fit.
const CYCLE_LENGTH_MAX: u64 = 8192;

/// Picks indexes in proportion to their weights.
#[derive(Debug)]
pub struct RoundRobin {
    cycle: Box<[u32]>,
    position: AtomicUsize,
}

impl RoundRobin {
    /// Precomputes the cycle for `weights`. A weight of zero or less is never picked. `start` is
    /// the initial position in the cycle.
    pub fn new(weights: &[i64], start: usize) -> Self {
        let cycle = build_cycle(&scale_weights(weights));
        Self { cycle, position: AtomicUsize::new(start) }
    }

    /// Returns the `start` with which a successor continues this rotation.
    pub fn position(&self) -> usize {
        self.position.load(Ordering::Relaxed)
    }

    /// Picks the next usable index. Skipped picks are consumed, so their share is spread over all
    /// other members instead of going to the next one.
    pub fn pick(&self, is_usable: impl Fn(usize) -> bool) -> Option<usize> {
        for _ in 0..self.cycle.len() {
            let position = self.position.fetch_add(1, Ordering::Relaxed);
            let index = self.cycle[position % self.cycle.len()] as usize;
            if is_usable(index) {
                return Some(index);
            }
        }
        // Other workers may have taken every usable turn meanwhile.
        self.peek(0, is_usable)
    }

    /// Returns what [`Self::pick`] would pick after `skip_count` other picks, without advancing.
    pub fn peek(&self, skip_count: usize, is_usable: impl Fn(usize) -> bool) -> Option<usize> {
        let position = self.position.load(Ordering::Relaxed);
        let pick_at = |step| self.cycle[position.wrapping_add(step) % self.cycle.len()] as usize;
        let steps = self.cycle.len().saturating_mul(skip_count.saturating_add(1));
        (0..steps).map(pick_at).filter(|index| is_usable(*index)).nth(skip_count)
    }

    /// Returns the number of picks for `index` and the cycle length, assuming that all members are
    /// usable.
    pub fn share(&self, index: usize) -> (usize, usize) {
        let picks = self.cycle.iter().filter(|picked| **picked as usize == index);
        (picks.count(), self.cycle.len())
    }
}

/// Divides by the greatest common divisor, then scales so that the sum fits.
fn scale_weights(weights: &[i64]) -> Vec<u64> {
    let weights: Vec<u64> = weights.iter().map(|w| u64::try_from(*w).unwrap_or(0)).collect();
    let divisor = weights.iter().copied().fold(0, gcd).max(1);
    let weights: Vec<u64> = weights.iter().map(|w| w / divisor).collect();
    let sum: u128 = weights.iter().map(|w| u128::from(*w)).sum();
    if sum <= u128::from(CYCLE_LENGTH_MAX) {
        return weights;
    }
    let scale = |w: u64| {
        if w == 0 {
            0
        } else {
            ((u128::from(w) * u128::from(CYCLE_LENGTH_MAX) / sum) as u64).max(1)
        }
    };
    weights.into_iter().map(scale).collect()
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// Earliest deadline first; ties go to the lower index.
fn build_cycle(weights: &[u64]) -> Box<[u32]> {
    let length: u64 = weights.iter().sum();
    let mut picks: Vec<(f64, u32)> = Vec::with_capacity(length as usize);
    for (index, weight) in weights.iter().enumerate() {
        let step = 1.0 / (*weight as f64);
        picks.extend((1..=*weight).map(|turn| (turn as f64 * step, index as u32)));
    }
    picks.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
    picks.into_iter().map(|(_, index)| index).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(weights: &[i64], picks: &[usize]) {
        let strategy = RoundRobin::new(weights, 0);
        let next = || {
            let [peeked, later] = [0, 1].map(|after| strategy.peek(after, |_| true));
            assert_eq!(strategy.pick(|_| true), peeked);
            assert_eq!(strategy.peek(0, |_| true), later);
            peeked.expect("a usable index")
        };
        let picked: Vec<usize> = (0..picks.len()).map(|_| next()).collect();
        assert_eq!(picked, picks, "weights {weights:?}");
    }

    #[test]
    fn picks_are_proportional_to_weights() {
        check(&[1, 1], &[0, 1, 0, 1]);
        check(&[3, 1], &[0, 0, 0, 1, 0, 0, 0, 1]);
        check(&[2, 1, 0], &[0, 0, 1, 0, 0, 1]);
        check(&[200, 100], &[0, 0, 1]);
    }

    #[test]
    fn traffic_of_down_server_is_spread_evenly() {
        let strategy = RoundRobin::new(&[1, 1, 1], 0);
        let mut counts = [0; 3];
        for _ in 0..300 {
            counts[strategy.pick(|index| index != 1).expect("two are up")] += 1;
        }
        assert_eq!(counts, [150, 0, 150]);
    }

    #[test]
    fn pick_finds_a_usable_member_whose_turns_other_workers_take() {
        let strategy = RoundRobin::new(&[1, 1], 0);
        let picked = strategy.pick(|index| {
            strategy.pick(|_| true);
            index == 1
        });
        assert_eq!(picked, Some(1));
    }

    #[test]
    fn traffic_shares_match_weights() {
        let strategy = RoundRobin::new(&[3, 1, 0], 0);
        assert_eq!([0, 1, 2].map(|index| strategy.share(index)), [(3, 4), (1, 4), (0, 4)]);
    }

    #[test]
    fn pick_returns_none_without_usable_servers() {
        assert_eq!(RoundRobin::new(&[1, 1], 0).pick(|_| false), None);
        assert_eq!(RoundRobin::new(&[0, -1], 0).pick(|_| true), None);
        assert_eq!(RoundRobin::new(&[], 7).pick(|_| true), None);
    }

    #[test]
    fn huge_weights_keep_their_proportion() {
        let strategy = RoundRobin::new(&[i64::MAX, i64::MAX / 3, 1], 0);
        assert!(strategy.cycle.len() as u64 <= CYCLE_LENGTH_MAX + 3);
        let first = strategy.cycle.iter().filter(|index| **index == 0).count();
        let share = first as f64 / strategy.cycle.len() as f64;
        assert!((share - 0.75).abs() < 0.01, "share {share}");
    }
}
