//! A latency histogram in the form that the API and other nodes get.

use serde::{Deserialize, Serialize};

use crate::traffic::step_counters::BUCKET_COUNT;
use crate::traffic::time_series::{Percentiles, percentiles};

/// The index and the request count of each bucket that is not empty. Unlike percentiles, they add
/// up over steps and nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LatencyBuckets(pub(super) Vec<(u8, u32)>);

impl LatencyBuckets {
    pub fn merge(&mut self, other: &Self) {
        self.0.extend(other.0.iter().take(BUCKET_COUNT));
        self.0 = (0..).zip(self.counts()).filter(|(_, count)| *count > 0).collect();
    }

    pub fn request_count(&self) -> u32 {
        self.0.iter().fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    pub fn percentiles(&self) -> Option<Percentiles> {
        percentiles(&self.counts())
    }

    fn counts(&self) -> [u32; BUCKET_COUNT] {
        let mut counts = [0_u32; BUCKET_COUNT];
        for &(bucket, count) in &self.0 {
            let sum = &mut counts[usize::from(bucket).min(BUCKET_COUNT - 1)];
            *sum = sum.saturating_add(count);
        }
        counts
    }
}
