//! Time series of one entry point, router, service or server.

use std::collections::VecDeque;

use crate::traffic::latency_buckets::LatencyBuckets;
use crate::traffic::step_counters::{BUCKET_COUNT, StepCounters, lower_bound_ms};

/// One step of a series.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TrafficDataPoint {
    pub requests: u32,
    /// 4xx responses, and gRPC statuses that indicate a client error.
    pub errors_4xx: u32,
    /// 5xx responses, and gRPC statuses that indicate a server error.
    pub errors_5xx: u32,
    /// `None` without requests.
    pub percentiles: Option<Percentiles>,
    /// Empty if only the percentiles are kept.
    pub buckets: LatencyBuckets,
}

/// Latency percentiles, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Percentiles {
    pub p50: f32,
    pub p95: f32,
    pub p99: f32,
}

/// Last-minute rates and cumulative totals of one object.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TrafficRates {
    pub requests_per_second: f64,
    /// Rate of server errors, as defined by [`TrafficDataPoint::errors_5xx`].
    pub errors_per_second: f64,
    /// Latency in the last minute. `None` without requests.
    pub percentiles: Option<Percentiles>,
    /// Total since startup.
    pub total_requests: u64,
    /// Total since startup.
    pub total_errors: u64,
    /// Body bytes sent to a server since it joined its service.
    pub request_bytes: u64,
    /// Body bytes received from a server since it joined its service.
    pub response_bytes: u64,
}

/// Sparse time series of one object. Steps without requests use no memory.
#[derive(Debug, Default)]
pub(super) struct TimeSeries {
    total_requests: u64,
    total_errors: u64,
    request_bytes: u64,
    response_bytes: u64,
    /// Sorted by step.
    samples: VecDeque<Sample>,
}

#[derive(Debug)]
struct Sample {
    step: u64,
    requests: u32,
    errors_4xx: u32,
    errors_5xx: u32,
    latencies: Latencies,
}

/// Request latencies of a step.
#[derive(Debug)]
enum Latencies {
    /// Non-empty histogram buckets, kept for a minute, and then while memory allows.
    Counted(Box<[(u8, u32)]>),
    Settled(Option<Percentiles>),
}

impl TimeSeries {
    /// Adds the counts of a step, which may be an earlier one.
    pub(super) fn add(&mut self, step: u64, counters: &StepCounters) {
        let requests = counters.latency_buckets.iter().sum();
        if requests == 0 {
            return;
        }
        self.total_requests += u64::from(requests);
        self.total_errors += u64::from(counters.errors_5xx);
        self.request_bytes += counters.request_bytes;
        self.response_bytes += counters.response_bytes;
        let place = self.samples.partition_point(|sample| sample.step < step);
        if self.samples.get(place).is_none_or(|sample| sample.step != step) {
            self.samples.insert(place, Sample::empty(step));
        }
        self.samples[place].add(requests, counters);
    }

    /// Drops samples before `oldest`, and reduces the histograms of those before `exact` to
    /// percentiles.
    pub(super) fn trim(&mut self, oldest: u64, exact: u64) {
        while self.samples.front().is_some_and(|sample| sample.step < oldest) {
            self.samples.pop_front();
        }
        for sample in self.samples.iter_mut().take_while(|sample| sample.step < exact) {
            sample.latencies.reduce_to_percentiles();
        }
        if self.samples.len() * 4 < self.samples.capacity() {
            self.samples.shrink_to_fit();
        }
    }

    /// Returns the approximate memory use of the samples.
    pub(super) fn estimated_size(&self) -> usize {
        self.samples.iter().map(Sample::estimated_size).sum()
    }

    /// Returns the number of requests in the samples.
    pub(super) fn retained_request_count(&self) -> u64 {
        self.samples.iter().map(|sample| u64::from(sample.requests)).sum()
    }

    /// Returns the steps in a range, including empty ones.
    pub(super) fn data_points(&self, steps: std::ops::Range<u64>) -> Vec<TrafficDataPoint> {
        let first = self.samples.partition_point(|sample| sample.step < steps.start);
        let mut samples = self.samples.range(first..).peekable();
        let step = |step| {
            let sample = samples.next_if(|sample| sample.step == step);
            sample.map(Sample::data_point).unwrap_or_default()
        };
        steps.map(step).collect()
    }

    /// Returns the totals, and the rates over a range of steps that spans `seconds`.
    pub(super) fn rates(&self, steps: std::ops::Range<u64>, seconds: f64) -> TrafficRates {
        let (mut requests, mut errors, mut times) = (0, 0, [0; BUCKET_COUNT]);
        for sample in self.samples.iter().rev().take_while(|it| it.step >= steps.start) {
            if sample.step < steps.end {
                requests += u64::from(sample.requests);
                errors += u64::from(sample.errors_5xx);
                sample.latencies.add_to(&mut times);
            }
        }
        TrafficRates {
            requests_per_second: requests as f64 / seconds,
            errors_per_second: errors as f64 / seconds,
            percentiles: percentiles(&times),
            total_requests: self.total_requests,
            total_errors: self.total_errors,
            request_bytes: self.request_bytes,
            response_bytes: self.response_bytes,
        }
    }
}

impl Sample {
    fn empty(step: u64) -> Self {
        let latencies = Latencies::Counted(Box::default());
        Self { step, requests: 0, errors_4xx: 0, errors_5xx: 0, latencies }
    }

    fn add(&mut self, requests: u32, counters: &StepCounters) {
        self.requests = self.requests.saturating_add(requests);
        self.errors_4xx = self.errors_4xx.saturating_add(counters.errors_4xx);
        self.errors_5xx = self.errors_5xx.saturating_add(counters.errors_5xx);
        if let Latencies::Counted(counted) = &mut self.latencies {
            let mut times = counters.latency_buckets;
            for (bucket, count) in counted.iter() {
                times[usize::from(*bucket)] += count;
            }
            let all = (0..).zip(times);
            *counted = all.filter(|(_, count)| *count > 0).collect();
        }
    }

    fn estimated_size(&self) -> usize {
        let times = match &self.latencies {
            Latencies::Counted(counted) => size_of_val(&**counted),
            Latencies::Settled(_) => 0,
        };
        size_of::<Self>() + times
    }

    fn data_point(&self) -> TrafficDataPoint {
        let Self { requests, errors_4xx, errors_5xx, .. } = *self;
        TrafficDataPoint {
            requests,
            errors_4xx,
            errors_5xx,
            percentiles: self.latencies.percentiles(),
            buckets: match &self.latencies {
                Latencies::Counted(counted) => LatencyBuckets(counted.to_vec()),
                Latencies::Settled(_) => LatencyBuckets::default(),
            },
        }
    }
}

impl Latencies {
    fn reduce_to_percentiles(&mut self) {
        if matches!(self, Self::Counted(_)) {
            *self = Self::Settled(self.percentiles());
        }
    }

    fn add_to(&self, buckets: &mut [u32; BUCKET_COUNT]) {
        if let Self::Counted(counted) = self {
            for (bucket, count) in counted {
                buckets[usize::from(*bucket)] += count;
            }
        }
    }

    fn percentiles(&self) -> Option<Percentiles> {
        match self {
            Self::Settled(percentiles) => *percentiles,
            Self::Counted(_) => {
                let mut times = [0; BUCKET_COUNT];
                self.add_to(&mut times);
                percentiles(&times)
            }
        }
    }
}

pub(super) fn percentiles(buckets: &[u32; BUCKET_COUNT]) -> Option<Percentiles> {
    let count: u64 = buckets.iter().copied().map(u64::from).sum();
    let percentile = |fraction| latency_at_rank(buckets, fraction * count as f64) as f32;
    (count > 0).then(|| Percentiles {
        p50: percentile(0.5),
        p95: percentile(0.95),
        p99: percentile(0.99),
    })
}

/// Returns the latency in milliseconds at a rank, interpolating linearly within its bucket.
fn latency_at_rank(buckets: &[u32; BUCKET_COUNT], rank: f64) -> f64 {
    let mut below = 0.0;
    for (bucket, count) in buckets.iter().enumerate().filter(|(_, count)| **count > 0) {
        let count = f64::from(*count);
        if below + count >= rank {
            let (lower, upper) = (lower_bound_ms(bucket), lower_bound_ms(bucket + 1));
            return lower + (upper - lower) * (rank - below) / count;
        }
        below += count;
    }
    lower_bound_ms(BUCKET_COUNT - 1)
}
