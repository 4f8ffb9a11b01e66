//! The gRPC health protocol.

use std::time::Duration;

use bytes::Bytes;
use clients::{HttpRequestError, grpc_request};
use http::header::{HeaderName, HeaderValue, USER_AGENT};
use http::{Request, StatusCode};
use prost::Message;

use super::http_probe::PROBE_USER_AGENT;

/// Builds a request for a server's overall health, with the remaining time as `grpc-timeout`.
pub(super) fn build_request(left: Duration) -> Result<Request<Bytes>, String> {
    // An empty `grpc.health.v1.HealthCheckRequest`.
    let request = grpc_request("/grpc.health.v1.Health/Check", &[], None);
    let mut request = request.map_err(|error| error.to_string())?;
    if let Ok(timeout) = HeaderValue::try_from(grpc_timeout(left)) {
        request.headers_mut().insert(GRPC_TIMEOUT, timeout);
    }
    request.headers_mut().insert(USER_AGENT, PROBE_USER_AGENT);
    Ok(request)
}

/// Formats a `grpc-timeout` value: at most eight digits, in the finest unit that fits, rounded up.
fn grpc_timeout(time: Duration) -> String {
    const TIMEOUT_VALUE_MAX: u128 = 99_999_999;
    const UNITS: [(u128, char); 6] = [
        (1, 'n'),
        (1_000, 'u'),
        (1_000_000, 'm'),
        (1_000_000_000, 'S'),
        (60_000_000_000, 'M'),
        (3_600_000_000_000, 'H'),
    ];
    let nanoseconds = time.as_nanos();
    let written = |&(unit, letter): &(u128, char)| {
        let count = nanoseconds.div_ceil(unit);
        (count <= TIMEOUT_VALUE_MAX).then(|| format!("{count}{letter}"))
    };
    UNITS.iter().find_map(written).unwrap_or_else(|| format!("{TIMEOUT_VALUE_MAX}H"))
}

/// Evaluates a health check response. The error explains why the server is unhealthy.
pub(super) fn check_response(response: Result<Bytes, HttpRequestError>) -> Result<(), String> {
    let message = response.map_err(|error| match error {
        HttpRequestError::Grpc { code, text, .. } => match &*code {
            "12" => format!("gRPC server does not implement the health protocol: {text}"),
            "4" => format!("gRPC health check timeout: {text}"),
            code => format!("gRPC health check failed: code = {code} desc = {text}"),
        },
        HttpRequestError::Status { status: StatusCode::OK, .. } => {
            "gRPC health check failed: the response has no gRPC status".to_owned()
        }
        error => format!("gRPC health check failed: {error}"),
    })?;
    let HealthCheckResponse { status } = HealthCheckResponse::decode(message)
        .map_err(|error| format!("gRPC health check failed: {error}"))?;
    let names = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
    match usize::try_from(status).ok().and_then(|status| names.get(status)) {
        Some(&"SERVING") => Ok(()),
        Some(name) => Err(format!("received gRPC status code: {name}")),
        None => Err(format!("received gRPC status code: {status}")),
    }
}

/// `grpc.health.v1.HealthCheckResponse`
#[derive(Clone, PartialEq, Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

#[cfg(test)]
mod tests {
    use super::*;

    fn check(message: &'static [u8], expected: Result<(), &str>) {
        let judged = check_response(Ok(Bytes::from_static(message)));
        assert_eq!(judged, expected.map_err(str::to_owned), "{message:?}");
    }

    #[test]
    fn only_serving_status_is_healthy() {
        check(&[8, 1], Ok(()));
        check(&[0x12, 2, b'x', b'y', 0x18, 0x80, 1, 8, 1], Ok(()));
        check(&[8, 2], Err("received gRPC status code: NOT_SERVING"));
        check(&[8, 9], Err("received gRPC status code: 9"));
        check(&[], Err("received gRPC status code: UNKNOWN"));
        assert!(check_response(Ok(Bytes::from_static(&[8, 0x80]))).is_err());
    }

    fn check_timeout(time: Duration, expected: &str) {
        assert_eq!(grpc_timeout(time), expected);
    }

    #[test]
    fn grpc_timeout_header_picks_unit_that_fits_eight_digits() {
        check_timeout(Duration::ZERO, "0n");
        check_timeout(Duration::from_nanos(99_999_999), "99999999n");
        check_timeout(Duration::from_nanos(100_000_001), "100001u");
        check_timeout(Duration::from_millis(700), "700000u");
        check_timeout(Duration::from_secs(100), "100000m");
        check_timeout(Duration::from_secs(100_000), "100000S");
        check_timeout(Duration::from_secs(6_000_000_000), "1666667H");
        check_timeout(Duration::MAX, "99999999H");
    }
}
