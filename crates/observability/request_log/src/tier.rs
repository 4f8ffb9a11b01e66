//! hot path
//!
//! Assigns requests to tiers. Each tier has its own memory, so a flood evicts only its own kind.

use telemetry::metrics::grpc_code;
use telemetry::{AccessRecord, ReasonCode};
use util::memory_pressure::pool_bytes;

/// An outcome, and whether the request was among its router's first few of that minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tier(usize);

#[derive(Clone, Copy)]
enum Outcome {
    Success,
    ClientError,
    ServerError,
    WafDenial,
}

impl Tier {
    pub(crate) const COUNT: usize = 2 * OUTCOME_COUNT;

    pub(crate) fn all() -> [Self; Self::COUNT] {
        std::array::from_fn(Self)
    }

    pub(crate) fn index(self) -> usize {
        self.0
    }

    /// Returns the tier that takes what this one evicts. With thousands of routers, nearly every
    /// request is among the first, and the other memory would stay unused.
    pub(crate) fn overflow_tier(self) -> Option<Self> {
        (self.0 < OUTCOME_COUNT).then_some(Self(self.0 + OUTCOME_COUNT))
    }

    /// Returns the tier's memory limit. The sum is 4 to 16 MiB; with less, a batch would not fit.
    pub(crate) fn bytes_max(self) -> usize {
        const LIMITS_KIB: [usize; Tier::COUNT] = [2048, 1024, 1024, 512, 7168, 2048, 2048, 512];
        LIMITS_KIB[self.0] * (pool_bytes(32, 16 << 20).max(4 << 20) / (16 << 10))
    }
}

/// Counts one worker's requests by router and outcome. Routers whose hashes collide share a quota,
/// which only shortens how long their requests are kept.
pub(crate) struct RouterQuotas(Box<[[u8; OUTCOME_COUNT]; 1 << SLOT_BITS]>);

impl RouterQuotas {
    pub(crate) fn new() -> Self {
        Self(Box::new([[0; OUTCOME_COUNT]; 1 << SLOT_BITS]))
    }

    pub(crate) fn reset(&mut self) {
        self.0.fill([0; OUTCOME_COUNT]);
    }

    #[inline]
    pub(crate) fn assign_tier(&mut self, record: &AccessRecord) -> Tier {
        let outcome = Outcome::classify(record) as usize;
        let router = record.route.router.as_ref().map_or(0, |it| it.name.as_ptr().addr());
        // Fibonacci hashing.
        let slot = (router as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - SLOT_BITS);
        let used = &mut self.0[slot as usize][outcome];
        if *used == ROUTER_QUOTA {
            return Tier(OUTCOME_COUNT + outcome);
        }
        *used += 1;
        Tier(outcome)
    }
}

impl Outcome {
    #[inline]
    fn classify(record: &AccessRecord) -> Self {
        match record.response.status.as_u16() {
            _ if record.waf_record.as_ref().is_some_and(|it| it.request_id.is_some()) => {
                Self::WafDenial
            }
            500.. => Self::ServerError,
            400.. => Self::ClientError,
            _ if is_aborted(record.reason) || grpc_error(record).is_some() => Self::ServerError,
            _ => Self::Success,
        }
    }
}

/// Returns `true` if the reason makes a response with a good status an error. Middlewares also
/// redirect and serve cached pages, and clients end streams by disconnecting.
#[inline]
pub(crate) fn is_aborted(reason: Option<ReasonCode>) -> bool {
    use ReasonCode::{BrowserCheck, ClientGone, Middleware, NoFile};
    !matches!(reason, None | Some(Middleware | BrowserCheck | ClientGone | NoFile))
}

#[inline]
pub(crate) fn grpc_error(record: &AccessRecord) -> Option<u16> {
    Some(grpc_code(Some(record.response.grpc_status.as_ref()?))).filter(|code| *code != 0)
}

const OUTCOME_COUNT: usize = 4;
const SLOT_BITS: u32 = 12;
/// Requests per router, outcome, worker and minute that go to the tiers of longer retention.
const ROUTER_QUOTA: u8 = 10;
