//! The bandwidth limit of a site: its generator, its configuration and its oracle.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::case::{Client, Lane};
use super::history::Exchange;
use crate::random::Random;

/// A limit on both directions of every router.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BandwidthLimit {
    bytes_per_second: usize,
    #[serde(default)]
    burst_bytes: usize,
    scope: Scope,
    /// Whether it follows the other middlewares.
    #[serde(default)]
    is_last: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Scope {
    Transfer,
    Client,
    Router,
}

impl BandwidthLimit {
    /// Draws a limit that these clients reach for a few seconds. It has its own random numbers, so
    /// that it changes nothing else in a case.
    pub(super) fn generate(seed: u64, clients: &[Client]) -> Option<Self> {
        let mut random = Random::new(seed ^ u64::from_be_bytes(*b"byterate"));
        if seed < FIRST_SEED || !random.chance(25) {
            return None;
        }
        let scope = random.pick(&[Scope::Transfer, Scope::Client, Scope::Router]);
        let lane_bytes = |lane: &Lane| {
            lane.copies
                * lane.rounds
                * lane.upload_bytes.max(lane.body_copies() * lane.download_bytes)
        };
        let sizes = clients.iter().flat_map(|client| &client.lanes).map(lane_bytes);
        let bytes: usize = if scope == Scope::Transfer { sizes.max()? } else { sizes.sum() };
        Some(Self {
            bytes_per_second: (bytes / random.pick(&[3, 8])).max(BYTES_PER_SECOND_MIN),
            burst_bytes: random.pick(&[0, 0, 100_000, 2_000_000]),
            scope,
            is_last: random.chance(50),
        })
    }

    /// Adds the middleware to all routers of a dynamic configuration.
    pub(super) fn configure(&self, routes: &mut Value) {
        for (protocol, transfer) in [("http", "request"), ("tcp", "connection")] {
            let per = match self.scope {
                Scope::Transfer => transfer,
                Scope::Client => "client",
                Scope::Router => "router",
            };
            let rate = self.bytes_per_second;
            routes[protocol]["middlewares"]["bandwidth"]["bandwidthLimit"] =
                json!({"download": rate, "upload": rate, "burst": self.burst_bytes, "per": per});
            let routers = routes[protocol]["routers"].as_object_mut().expect("routers");
            for router in routers.values_mut() {
                let mut names = router["middlewares"].as_array().cloned().unwrap_or_default();
                let index = if self.is_last { names.len() } else { 0 };
                names.insert(index, json!("bandwidth"));
                router["middlewares"] = names.into();
            }
        }
    }

    /// No body is faster than the limit. A slow machine cannot fail this check.
    pub(super) fn check(&self, exchange: &Exchange) -> Option<String> {
        let time = exchange.finished_at?.saturating_sub(exchange.started_at);
        let downloaded: usize = exchange.chunks.iter().map(|(_, bytes)| bytes).sum();
        let uploaded = exchange.arrivals.first().map_or(0, |arrival| arrival.body_bytes);
        let bytes = downloaded.max(uploaded);
        let refill = self.bytes_per_second as f64 * (time.as_secs_f64() + SLACK_SECONDS);
        (bytes > self.burst_bytes + refill as usize)
            .then(|| format!("moved {bytes} bytes in {time:.1?}"))
    }
}

/// Lower seeds are regression tests, and keep their cases.
const FIRST_SEED: u64 = 1000;
const BYTES_PER_SECOND_MIN: usize = 50_000;
/// Covers the minimum burst, and credit that other transfers return.
const SLACK_SECONDS: f64 = 0.5;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn checker_flags_a_download_above_its_rate_and_burst() {
        let limit = BandwidthLimit {
            bytes_per_second: 100,
            burst_bytes: 500,
            scope: Scope::Router,
            is_last: false,
        };
        let time = Duration::from_secs(10);
        let download = |bytes: usize| Exchange {
            chunks: vec![(time, bytes)],
            finished_at: Some(time),
            ..Exchange::default()
        };
        assert_eq!(limit.check(&download(1500)), None);
        assert_eq!(limit.check(&download(1600)).as_deref(), Some("moved 1600 bytes in 10.0s"));
    }
}
