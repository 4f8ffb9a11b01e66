//! hot path
//!
//! Counters of one object for one step.

use std::time::Duration;

use http::{HeaderValue, StatusCode};

use crate::metrics::{ProtocolLabel, grpc_code};

/// Error counts, byte totals and latency histogram of exchanges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StepCounters {
    pub(super) errors_4xx: u32,
    pub(super) errors_5xx: u32,
    /// Request body bytes sent to the server.
    pub(super) request_bytes: u64,
    /// Response body bytes received from the server.
    pub(super) response_bytes: u64,
    /// Latency histogram. See [`bucket_index`].
    pub(super) latency_buckets: [u32; BUCKET_COUNT],
}

/// Classification of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Good,
    ClientError,
    ServerError,
}

impl StepCounters {
    pub(super) fn record(&mut self, outcome: Outcome, duration: Duration) {
        self.errors_4xx += u32::from(outcome == Outcome::ClientError);
        self.errors_5xx += u32::from(outcome == Outcome::ServerError);
        self.latency_buckets[bucket_index(duration)] += 1;
    }
}

impl Default for StepCounters {
    fn default() -> Self {
        Self {
            errors_4xx: 0,
            errors_5xx: 0,
            request_bytes: 0,
            response_bytes: 0,
            latency_buckets: [0; BUCKET_COUNT],
        }
    }
}

impl Outcome {
    /// Classifies a response by its HTTP status, or by `grpc_status` for gRPC.
    pub(super) fn classify(
        status: StatusCode,
        protocol: ProtocolLabel,
        grpc_status: Option<&HeaderValue>,
    ) -> Self {
        match status.as_u16() {
            500.. => Self::ServerError,
            400.. => Self::ClientError,
            _ if !protocol.is_grpc() => Self::Good,
            // gRPC-Web sends its status in the body, unless the call fails at once.
            _ if protocol == ProtocolLabel::GrpcWeb && grpc_status.is_none() => Self::Good,
            _ => match grpc_code(grpc_status) {
                0 => Self::Good,
                // UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS: the
                // statuses that OpenTelemetry treats as server errors.
                2 | 4 | 12..=15 => Self::ServerError,
                _ => Self::ClientError,
            },
        }
    }
}

/// Returns the bucket for a duration. Four buckets per power of two resolve it to within a tenth.
/// The first and last buckets take values below and above the range.
fn bucket_index(duration: Duration) -> usize {
    let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    let Some(doublings) = (nanos >> MIN_NANOS_LOG2).checked_ilog2() else { return 0 };
    let quarter = nanos >> (MIN_NANOS_LOG2 + doublings - 2) & 3;
    (1 + doublings as usize * 4 + quarter as usize).min(BUCKET_COUNT - 1)
}

/// Returns a bucket's lower bound in milliseconds. Also defined for the bucket after the last.
pub(super) fn lower_bound_ms(bucket: usize) -> f64 {
    let Some(above) = bucket.checked_sub(1) else { return 0.0 };
    let quarters = (4 + above % 4) as f64;
    let nanos = 2f64.powi(MIN_NANOS_LOG2 as i32 + (above / 4) as i32 - 2) * quarters;
    nanos / 1e6
}

/// Lower end of the resolved range: 66 µs.
const MIN_NANOS_LOG2: u32 = 16;
/// Up to 34 s.
const DOUBLINGS: usize = 19;
pub(super) const BUCKET_COUNT: usize = 1 + DOUBLINGS * 4 + 1;

#[cfg(test)]
mod tests {
    use super::*;

    fn check_bucket(micros: u64, expected: usize) {
        let found = bucket_index(Duration::from_micros(micros));
        assert_eq!(found, expected, "{micros} µs");
        let ms = micros as f64 / 1e3;
        assert!(
            lower_bound_ms(found) <= ms
                && (ms < lower_bound_ms(found + 1) || found == BUCKET_COUNT - 1)
        );
    }

    #[test]
    fn latency_histogram_has_four_buckets_per_power_of_two() {
        check_bucket(0, 0);
        check_bucket(65, 0);
        check_bucket(66, 1);
        check_bucket(82, 2);
        check_bucket(131, 4);
        check_bucket(132, 5);
        check_bucket(1_000, 16);
        check_bucket(34_000_000, BUCKET_COUNT - 2);
        check_bucket(35_000_000, BUCKET_COUNT - 1);
        check_bucket(u64::MAX / 1000, BUCKET_COUNT - 1);
    }

    #[test]
    fn latency_buckets_grow_by_under_26_percent() {
        assert!((1..BUCKET_COUNT - 1).all(|it| lower_bound_ms(it + 1) / lower_bound_ms(it) < 1.26));
    }

    fn check_outcome(status: u16, grpc_code: Option<u16>, expected: Outcome) {
        let status = StatusCode::from_u16(status).expect("a status");
        let protocol = grpc_code.map_or(ProtocolLabel::Http, |_| ProtocolLabel::Grpc);
        let grpc_status = HeaderValue::from(grpc_code.unwrap_or(13));
        assert_eq!(Outcome::classify(status, protocol, Some(&grpc_status)), expected);
    }

    #[test]
    fn missing_grpc_status_is_an_error_except_for_grpc_web() {
        let classify = |protocol, status| Outcome::classify(StatusCode::OK, protocol, status);
        assert_eq!(classify(ProtocolLabel::Grpc, None), Outcome::ServerError);
        assert_eq!(classify(ProtocolLabel::GrpcWeb, None), Outcome::Good);
        let unavailable = HeaderValue::from_static("14");
        assert_eq!(classify(ProtocolLabel::GrpcWeb, Some(&unavailable)), Outcome::ServerError);
    }

    #[test]
    fn http_and_grpc_statuses_map_to_client_or_server_error() {
        check_outcome(304, None, Outcome::Good);
        check_outcome(404, None, Outcome::ClientError);
        check_outcome(502, None, Outcome::ServerError);
        check_outcome(200, Some(0), Outcome::Good);
        check_outcome(200, Some(5), Outcome::ClientError);
        check_outcome(200, Some(14), Outcome::ServerError);
        check_outcome(503, Some(0), Outcome::ServerError);
    }
}
