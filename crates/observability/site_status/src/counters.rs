//! Traffic counters that add up across nodes. Percentiles do not, so the highest stands for all: it
//! is an upper bound of the true value.

use serde::{Deserialize, Serialize};
use telemetry::traffic::{Percentiles, TrafficDataPoint, TrafficRates};

/// p50, p95 and p99, in milliseconds.
type Latency = Option<[f32; 3]>;

/// The last minute of one object, and its totals since startup.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Rates {
    #[serde(rename = "rps")]
    pub requests_per_second: f64,
    #[serde(rename = "eps")]
    pub errors_per_second: f64,
    pub latency: Latency,
    pub requests: u64,
    pub errors: u64,
}

/// One step of a series: the numbers of requests, 4xx and 5xx responses, and the latency.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Step(pub [u32; 3], pub Latency);

impl Rates {
    pub fn merge(&mut self, other: &Self) {
        self.requests_per_second += other.requests_per_second.clamp(0.0, VALUE_MAX.into());
        self.errors_per_second += other.errors_per_second.clamp(0.0, VALUE_MAX.into());
        self.latency = highest(self.latency, other.latency);
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
    }

    pub fn sum(all: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        let mut sum = Self::default();
        all.into_iter().for_each(|rates| sum.merge(&rates.into()));
        sum
    }

    /// Returns the fraction of the last minute's requests that failed with a server error.
    pub fn error_ratio(&self) -> f64 {
        match self.requests_per_second {
            0.0 => 0.0,
            requests => self.errors_per_second / requests,
        }
    }
}

impl Step {
    pub fn merged(self, other: Self) -> Self {
        Self([0, 1, 2].map(|at| self.0[at].saturating_add(other.0[at])), highest(self.1, other.1))
    }
}

impl From<TrafficRates> for Rates {
    fn from(rates: TrafficRates) -> Self {
        Self {
            requests_per_second: rates.requests_per_second,
            errors_per_second: rates.errors_per_second,
            latency: latency(rates.percentiles),
            requests: rates.total_requests,
            errors: rates.total_errors,
        }
    }
}

impl From<TrafficDataPoint> for Step {
    fn from(point: TrafficDataPoint) -> Self {
        Self([point.requests, point.errors_4xx, point.errors_5xx], latency(point.percentiles))
    }
}

fn latency(percentiles: Option<Percentiles>) -> Latency {
    percentiles.map(|it| [it.p50, it.p95, it.p99])
}

fn highest(known: Latency, other: Latency) -> Latency {
    let Some(other) = other else { return known };
    Some([0, 1, 2].map(|at| known.unwrap_or_default()[at].max(other[at].min(VALUE_MAX))))
}

/// Keeps sums finite, whatever a node reports.
const VALUE_MAX: f32 = 1e12;
