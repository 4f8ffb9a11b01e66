//! The memory that reloads need. The control plane claims it, and the data plane's monitor makes room.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The sums of all claims.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReloadDemand {
    /// The most that parsing one text has needed.
    pub parse_bytes_max: u64,
    pub waiting_bytes: u64,
    /// The part of it for which running work may be aborted.
    pub overdue_bytes: u64,
    /// Present if a reload runs, or has run since the last call of [`take_demand`].
    pub running_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimState {
    Waiting,
    Overdue,
    Running,
}

/// Counts toward the demand as long as it lives.
#[must_use]
pub struct ReloadClaim {
    state: ClaimState,
    bytes: u64,
}

impl ReloadClaim {
    pub fn new(state: ClaimState, bytes: u64) -> Self {
        let bytes = bytes.max(1);
        CLAIMED_BYTES[state as usize].fetch_add(bytes, Relaxed);
        Self { state, bytes }
    }
}

impl Drop for ReloadClaim {
    fn drop(&mut self) {
        HAS_RUN.fetch_or(self.state == ClaimState::Running, Relaxed);
        CLAIMED_BYTES[self.state as usize].fetch_sub(self.bytes, Relaxed);
    }
}

pub fn take_demand() -> ReloadDemand {
    let claimed = |state: ClaimState| CLAIMED_BYTES[state as usize].load(Relaxed);
    let running_bytes = claimed(ClaimState::Running);
    ReloadDemand {
        parse_bytes_max: PARSE_BYTES_MAX.load(Relaxed),
        waiting_bytes: claimed(ClaimState::Waiting),
        overdue_bytes: claimed(ClaimState::Overdue),
        running_bytes: (HAS_RUN.swap(false, Relaxed) || running_bytes > 0).then_some(running_bytes),
    }
}

/// Keeps this much free from now on, because the same text can change again.
pub fn reserve_for_parsing(bytes: u64) {
    PARSE_BYTES_MAX.fetch_max(bytes, Relaxed);
}

/// Returns `true` if a reload of this size need not wait.
pub fn fits(bytes: u64) -> bool {
    bytes <= ROOM_BYTES.load(Relaxed)
}

/// With `None`, no reload waits.
pub fn publish_room(bytes: Option<u64>) {
    ROOM_BYTES.store(bytes.unwrap_or(u64::MAX), Relaxed);
}

static CLAIMED_BYTES: [AtomicU64; 3] = [const { AtomicU64::new(0) }; _];
static HAS_RUN: AtomicBool = AtomicBool::new(false);
static PARSE_BYTES_MAX: AtomicU64 = AtomicU64::new(0);
static ROOM_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
