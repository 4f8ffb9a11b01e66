//! An idle process stays idle, whatever is configured.

use std::path::Path;
use std::time::Duration;

use testkit::idle_usage::{CASES, IdleProxies, IdleUsage};

use crate::binary::BINARY;

#[test]
fn idle_proxy_uses_almost_no_cpu() {
    let mut idle = IdleProxies::start(Path::new(BINARY), &CASES).expect("programs");
    idle.wait_for_startup(Duration::from_secs(60)).expect("programs that serve");
    // On a busy machine a start goes on for a while.
    let costs = (0..ROUNDS_MAX).map(|_| idle.measure(ROUND).expect("programs that run"));
    let mut busy: Vec<IdleUsage> = Vec::new();
    for costs in costs {
        busy = costs.into_iter().filter(|cost| !rests(cost)).collect();
        if busy.is_empty() {
            return;
        }
    }
    panic!("these do not rest: {busy:#?}");
}

/// Debug builds and two workers. What wakes each other for ever does so thousands of times.
fn rests(cost: &IdleUsage) -> bool {
    cost.cpu_percent < 3.0 && cost.wakeups_per_second < 60.0
}

const ROUND: Duration = Duration::from_secs(3);
const ROUNDS_MAX: u32 = 8;
