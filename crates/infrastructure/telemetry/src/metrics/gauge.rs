//! A gauge shared by all threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts live objects, such as open connections. Meant for infrequent updates, because each is a
/// locked instruction.
#[derive(Clone, Debug, Default)]
pub struct LiveGauge(Arc<AtomicUsize>);

/// Guard that decrements the gauge on drop.
#[derive(Debug)]
pub struct GaugeGuard(Arc<AtomicUsize>);

impl LiveGauge {
    /// Increments the gauge until the guard is dropped.
    pub fn increment_scoped(&self) -> GaugeGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        GaugeGuard(Arc::clone(&self.0))
    }

    /// Returns the current value.
    pub fn value(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gauge_decrements_on_drop() {
        let level = LiveGauge::default();
        let one = level.increment_scoped();
        let other = level.clone().increment_scoped();
        assert_eq!(level.value(), 2);
        drop((one, other));
        assert_eq!(level.value(), 0);
    }
}
