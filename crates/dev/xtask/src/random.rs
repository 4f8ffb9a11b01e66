//! A seeded pseudorandom number generator.

/// A SplitMix64 generator.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn next_below(&mut self, end: usize) -> usize {
        let end = u64::try_from(end.max(1)).unwrap_or(u64::MAX);
        usize::try_from(self.next_u64() % end).unwrap_or_default()
    }

    /// Returns a number from `low` to `high`. Each order of magnitude is equally likely.
    pub(crate) fn log_uniform(&mut self, low: usize, high: usize) -> usize {
        let fraction = self.next_u64() as f64 / u64::MAX as f64;
        let (start, end) = ((low + 1) as f64, (high + 2) as f64);
        ((start * (end / start).powf(fraction)) as usize - 1).clamp(low, high)
    }

    /// Returns `true` with the given probability, in percent.
    pub(crate) fn chance(&mut self, percent: usize) -> bool {
        self.next_below(100) < percent
    }

    pub(crate) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.next_below(all.len())]
    }

    /// Shuffles a slice.
    pub(crate) fn shuffle<T>(&mut self, all: &mut [T]) {
        for at in (1..all.len()).rev() {
            all.swap(at, self.next_below(at + 1));
        }
    }
}
