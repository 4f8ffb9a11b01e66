use std::time::{Duration, Instant};

use exchange::{ByteBucket, ChainOwner};
use serde_json::{Value, json};

use super::*;
use crate::fixture;

fn build_stage(settings: Value) -> Result<Stage, String> {
    let settings: BandwidthLimit = serde_json::from_value(settings).expect("known options");
    match build(&"m@file".into(), &settings) {
        Ok(BuiltMiddleware::PerOwner(make)) => Ok(make(ChainOwner::Router("r@file"))),
        Ok(_) => panic!("routers would share their buckets"),
        Err(error) => Err(error.message),
    }
}

/// Takes the bytes that need no wait, and returns their number.
fn drain(bucket: &dyn ByteBucket, now: Instant) -> usize {
    let grants = std::iter::repeat_with(|| bucket.reserve(1, now));
    grants.take_while(|grant| grant.wait.is_zero()).count()
}

#[test]
fn transfers_that_share_a_bucket_get_equal_parts_of_its_rate() {
    for seed in 0..30 {
        let mut random = fastrand::Rng::with_seed(seed);
        let rate = random.u64(1..10) * 10_u64.pow(random.u32(2..7));
        let count = random.usize(1..20);
        let table = BucketTable::new(rate, 0);
        let start = Instant::now();
        let mut due_at = vec![Duration::ZERO; count];
        let mut sent = vec![0_u64; count];
        loop {
            let next = (0..count).min_by_key(|index| due_at[*index]).expect("a transfer");
            if due_at[next] > Duration::from_secs(100) {
                break;
            }
            let bucket = table.bucket(Some(SourceKey::new(b"client")));
            let grant = bucket.reserve(usize::MAX, start + due_at[next]);
            let timer_delay = Duration::from_micros(random.u64(..2000));
            due_at[next] += grant.wait + timer_delay;
            sent[next] += grant.bytes as u64;
        }
        let total: u64 = sent.iter().sum();
        assert!(total.abs_diff(100 * rate) <= rate, "seed {seed}: {total} bytes at {rate}");
        let share = total / count as u64;
        assert!(sent.iter().all(|bytes| bytes.abs_diff(share) < share / 20), "{seed}: {sent:?}");
    }
}

#[test]
fn idle_bucket_refills_only_up_to_its_burst() {
    let bucket = BucketTable::new(100, 500).bucket(None);
    let start = Instant::now();
    assert_eq!(drain(&*bucket, start), 500);
    assert_eq!(drain(&*bucket, start + Duration::from_secs(3600)), 500);
}

#[test]
fn refunding_reserved_bytes_restores_full_token_bucket_burst() {
    let bucket = BucketTable::new(100, 500).bucket(Some(SourceKey::new(b"")));
    let now = Instant::now();
    let grants: Vec<_> = (0..1000).map(|_| bucket.reserve(usize::MAX, now)).collect();
    grants.iter().for_each(|grant| bucket.refund(grant.bytes));
    assert_eq!(drain(&*bucket, now), 500);
}

#[test]
fn extreme_rates_and_bursts_do_not_overflow() {
    for (rate, burst) in [(1, u64::MAX), (u64::MAX, u64::MAX), (u64::MAX, 0)] {
        let grant = BucketTable::new(rate, burst).bucket(None).reserve(usize::MAX, Instant::now());
        assert!(grant.bytes > 0 && grant.wait.is_zero(), "{rate}, {burst}: {grant:?}");
    }
}

#[test]
fn bandwidth_limit_applies_per_request_router_or_host_as_configured() {
    let check = |mut settings: Value, expected: [usize; 3]| {
        settings["download"] = json!("1");
        settings["burst"] = json!("9");
        let Ok(Stage::Sync { middleware, .. }) = build_stage(settings) else { panic!("no stage") };
        let now = Instant::now();
        let bursts = ["http://a/", "http://a/", "http://b/"].map(|url| {
            let flow = middleware.on_request(&mut fixture::exchange("GET", url), &mut None);
            let MiddlewareFlow::LimitBandwidth(buckets) = flow else { panic!("no limit") };
            assert!(buckets.upload.is_none());
            drain(buckets.download.as_deref().expect("a bucket"), now)
        });
        assert_eq!(bursts, expected);
    };
    check(json!({"per": "request"}), [9, 9, 9]);
    check(json!({"per": "Router"}), [9, 0, 0]);
    check(json!({"sourceCriterion": {"requestHost": true}}), [9, 0, 9]);
}

#[test]
fn tcp_bandwidth_limit_applies_per_connection_router_or_client_ip_as_configured() {
    let check = |per: &str, expected: [usize; 3]| {
        let settings = json!({"upload": "1", "burst": "9", "per": per});
        let settings: TcpBandwidthLimit = serde_json::from_value(settings).expect("known options");
        let limiter = TcpBandwidthLimiter::new(&settings).expect("valid settings");
        let now = Instant::now();
        let bursts = [1_u8, 1, 2].map(|host| {
            let buckets = limiter.buckets(IpAddr::from([192, 0, 2, host]));
            drain(buckets.upload.as_deref().expect("a bucket"), now)
        });
        assert_eq!(bursts, expected);
    };
    check("connection", [9, 9, 9]);
    check("router", [9, 0, 0]);
    check("", [9, 0, 9]);
}

#[test]
fn invalid_bandwidth_options_are_rejected_by_name() {
    let check = |settings: Value, expected: &str| {
        assert_eq!(build_stage(settings).err().as_deref(), Some(expected));
    };
    check(json!({"burst": "1M"}), "bandwidthLimit needs download or upload");
    check(json!({"download": "10Mb"}), "invalid download \"10Mb\"");
    check(json!({"upload": "-1"}), "invalid upload \"-1\"");
    check(json!({"upload": "1M", "burst": "1s"}), "invalid burst \"1s\"");
    check(json!({"upload": "1M", "per": "connection"}), "invalid per \"connection\"");
    check(
        json!({"upload": "1M", "per": "router", "sourceCriterion": {}}),
        "sourceCriterion has no effect with per: router",
    );
}
