//! The time as an input, so that a simulation can supply it.

use std::time::{Duration, Instant, SystemTime};

use balance::CoarseInstant;

/// One reading of both clocks.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) instant: Instant,
    pub(crate) wall: SystemTime,
}

/// For work that waits, and so needs the time more than once.
pub(crate) type Clock<'a> = &'a (dyn Fn() -> Moment + Sync);

impl Moment {
    pub(crate) fn now() -> Self {
        Self { instant: Instant::now(), wall: SystemTime::now() }
    }

    pub(crate) fn coarse(self) -> CoarseInstant {
        CoarseInstant::from_instant(self.instant)
    }

    pub(crate) fn since(self, earlier: Instant) -> Duration {
        self.instant.saturating_duration_since(earlier)
    }

    /// Another thread may have recorded an event after this moment. Its age is then zero.
    pub(crate) fn since_wall(self, earlier: SystemTime) -> Duration {
        self.wall.duration_since(earlier).unwrap_or_default()
    }
}
