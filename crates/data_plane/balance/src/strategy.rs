//! Load balancing strategies. hot path

#[cfg(test)]
mod tests;

use config::keyword_enums::BalancerStrategy;

use crate::{
    CoarseInstant, LeastConnections, LeastTime, LoadStats, PowerOfTwo, RendezvousHash, RoundRobin,
};

/// A strategy that selects the next server.
#[derive(Debug)]
pub enum BalancingStrategy {
    /// `wrr`: weighted round robin.
    RoundRobin(RoundRobin),
    /// `p2c`: the less loaded of two random servers.
    PowerOfTwo(PowerOfTwo),
    /// `hrw`: by client address, with Traefik's mapping.
    HighestRandomWeight(RendezvousHash),
    /// `leasttime`: the lowest recent response time.
    LeastTime(LeastTime),
    /// `leastconn`: the fewest in-flight requests.
    LeastConnections(LeastConnections),
    /// `source`: by client address, evenly distributed.
    Source(RendezvousHash),
    /// `hash`: by a part of the request, or round robin if that is missing.
    Hash(RendezvousHash, RoundRobin),
    /// `first`: the first usable one of these members.
    First(Box<[usize]>),
}

/// The candidates that a strategy picks from.
pub trait PoolMembers {
    /// Returns `true` if the member may receive requests.
    fn is_usable(&self, index: usize) -> bool;

    /// Returns the member's load.
    fn load(&self, index: usize) -> &LoadStats;

    /// Returns the milliseconds that the member's recent errors add to its response time.
    fn penalty_ms(&self, index: usize) -> f64 {
        let _ = index;
        0.0
    }

    /// Returns the time of the pick.
    fn now(&self) -> CoarseInstant;

    /// Returns `false` if every slow start factor is 1.
    fn has_slow_start(&self) -> bool {
        true
    }

    /// Returns the member's slow start factor: above 0, at most 1.
    fn slow_start_factor(&self, index: usize) -> f64 {
        let _ = index;
        1.0
    }

    /// Returns in-flight requests divided by the slow start factor, so that a member that is
    /// ramping up appears busier.
    fn effective_load(&self, index: usize) -> f64 {
        self.load(index).in_flight() as f64 / self.slow_start_factor(index)
    }
}

/// The candidates of one pick. A member in slow start is skipped in proportion to its missing
/// share.
struct SlowStartFilter<'a, M> {
    members: &'a M,
    min_factor: f64,
}

impl<M: PoolMembers> PoolMembers for SlowStartFilter<'_, M> {
    fn is_usable(&self, index: usize) -> bool {
        self.members.is_usable(index) && self.members.slow_start_factor(index) > self.min_factor
    }

    fn load(&self, index: usize) -> &LoadStats {
        self.members.load(index)
    }

    fn penalty_ms(&self, index: usize) -> f64 {
        self.members.penalty_ms(index)
    }

    fn now(&self) -> CoarseInstant {
        self.members.now()
    }

    fn slow_start_factor(&self, index: usize) -> f64 {
        self.members.slow_start_factor(index)
    }
}

impl BalancingStrategy {
    /// Creates a strategy. `names` are the server URLs. `start` is the initial position for
    /// round-robin strategies.
    pub fn new<S: AsRef<str>>(
        strategy: BalancerStrategy,
        names: &[S],
        weights: &[i64],
        start: usize,
    ) -> Self {
        use BalancerStrategy::{
            First, Hash, Hrw, LeastConn, LeastTime as Fastest, P2c, Source, Wrr,
        };
        match strategy {
            Wrr => Self::RoundRobin(RoundRobin::new(weights, start)),
            P2c => Self::PowerOfTwo(PowerOfTwo::new(names.len())),
            Hrw => Self::HighestRandomWeight(RendezvousHash::traefik_compatible(names, weights)),
            Fastest => Self::LeastTime(LeastTime::new(weights, start)),
            LeastConn => Self::LeastConnections(LeastConnections::new(weights, start)),
            Source => Self::Source(RendezvousHash::proportional(names, weights)),
            Hash => Self::Hash(
                RendezvousHash::proportional(names, weights),
                RoundRobin::new(weights, start),
            ),
            First => Self::First((0..weights.len()).filter(|index| weights[*index] > 0).collect()),
        }
    }

    /// Returns the `start` with which a successor continues the rotation, if there is one.
    pub fn position(&self) -> Option<usize> {
        match self {
            Self::RoundRobin(strategy) | Self::Hash(_, strategy) => Some(strategy.position()),
            Self::LeastTime(strategy) => Some(strategy.position()),
            Self::LeastConnections(strategy) => Some(strategy.position()),
            Self::PowerOfTwo(_)
            | Self::HighestRandomWeight(_)
            | Self::Source(_)
            | Self::First(_) => None,
        }
    }

    /// Returns the hash that maps this key to a member, if the strategy uses one.
    #[inline]
    pub fn hash_for(&self, key: &[u8]) -> Option<&RendezvousHash> {
        match self {
            Self::HighestRandomWeight(hash) | Self::Source(hash) => Some(hash),
            Self::Hash(hash, _) if !key.is_empty() => Some(hash),
            _ => None,
        }
    }

    /// Picks a member for this client address or hash key.
    pub fn pick(&self, key: &[u8], members: &impl PoolMembers) -> Option<usize> {
        // Slow start would move clients back and forth.
        if let Some(hash) = self.hash_for(key) {
            return hash.pick(key, |index| members.is_usable(index));
        }
        if !members.has_slow_start() || matches!(self, Self::First(_)) {
            return self.pick_next(members);
        }
        let filtered = SlowStartFilter { members, min_factor: fastrand::f64() };
        self.pick_next(&filtered).or_else(|| self.pick_next(members))
    }

    fn pick_next(&self, members: &impl PoolMembers) -> Option<usize> {
        match self {
            Self::First(order) => order.iter().copied().find(|index| members.is_usable(*index)),
            Self::RoundRobin(strategy) | Self::Hash(_, strategy) => {
                strategy.pick(|index| members.is_usable(index))
            }
            Self::PowerOfTwo(strategy) => strategy.pick(members),
            Self::LeastTime(strategy) => strategy.pick(members),
            Self::LeastConnections(strategy) => strategy.pick(members),
            Self::HighestRandomWeight(_) | Self::Source(_) => None,
        }
    }

    /// Returns `true` if the strategy needs in-flight request counts.
    pub fn needs_load(&self) -> bool {
        matches!(self, Self::PowerOfTwo(_) | Self::LeastTime(_) | Self::LeastConnections(_))
    }

    /// Returns `true` if members with weight zero are eligible.
    pub fn ignores_weights(&self) -> bool {
        matches!(self, Self::PowerOfTwo(_))
    }

    /// Returns `true` if sticky cookies apply. Traefik's `hrw` ignores them.
    pub fn allows_cookies(&self) -> bool {
        !matches!(self, Self::HighestRandomWeight(_))
    }
}
