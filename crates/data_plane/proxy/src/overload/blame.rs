//! Decides which services cause a shortage. Memory and file descriptors share this rule.

/// What a service has of a resource.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Holding {
    pub(super) held: u64,
    /// The part that it has taken since the resource began to run short.
    pub(super) gained: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Blame {
    /// If not, something else has reduced the room, and the largest services pay.
    pub(super) is_caused_by_gains: bool,
    top_rank: u64,
    free: u64,
    /// What all services hold, and what the largest cause holds.
    pub(super) total: u64,
    pub(super) largest_cause: u64,
}

impl Blame {
    /// `lost` is how much less is `free` than when the resource began to run short.
    /// `uncounted_gain` is the part that the process has taken, but counts toward no service.
    pub(super) fn new(
        holdings: impl Iterator<Item = Holding> + Clone,
        free: u64,
        lost: u64,
        uncounted_gain: u64,
    ) -> Self {
        let gained: u64 = holdings.clone().map(|holding| holding.gained).sum();
        let total = holdings.clone().map(|holding| holding.held).sum();
        let is_caused_by_gains = gained + uncounted_gain / 2 > lost / 4;
        let mut blame = Self { is_caused_by_gains, top_rank: 0, free, total, largest_cause: 0 };
        blame.top_rank = holdings.clone().map(|holding| blame.rank(holding)).max().unwrap_or(0);
        // A service may hold more than it counts for, but a tiny gain explains nothing.
        blame.top_rank = blame.top_rank.max(uncounted_gain / 16);
        let causes = holdings.filter(|holding| blame.is_cause(*holding));
        blame.largest_cause = causes.map(|holding| holding.held).max().unwrap_or(0);
        blame
    }

    /// Returns `true` if the service may be refused.
    pub(super) fn is_cause(&self, holding: Holding) -> bool {
        self.rank(holding) > self.top_rank / 2 || holding.gained > self.free / 8
    }

    /// Returns `true` if the service may lose running work.
    pub(super) fn is_main_cause(&self, holding: Holding) -> bool {
        self.rank(holding) > self.top_rank - self.top_rank / 8
    }

    fn rank(&self, holding: Holding) -> u64 {
        if self.is_caused_by_gains { holding.gained } else { holding.held }
    }
}

/// A service is never refused below this number of requests in flight.
pub(super) const REQUESTS_GUARANTEED: usize = 8;
