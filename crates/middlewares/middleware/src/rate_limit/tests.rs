use config::dynamic::{RateLimit as Settings, SourceCriterion};

use super::*;
use crate::fixture;

fn settings(average: i64, burst: i64) -> Settings {
    let period = config::Duration::from_secs(3600);
    Settings { average, burst, period, ..Settings::default() }
}

fn limit(settings: &Settings) -> LocalRateLimiter {
    let limit = RateLimit::new(&"m@file".into(), settings).expect("valid settings");
    LocalRateLimiter::new(Arc::new(limit))
}

fn ask(middleware: &LocalRateLimiter, who: &str) -> Option<Response> {
    let mut exchange = fixture::exchange("GET", "http://h/");
    exchange.request.headers = fixture::headers(&[("X-Who", who)]);
    fixture::run_async_request_phase(middleware, &mut exchange, &mut None)
}

/// Sends a request of each source; tells which of them pass.
fn check(settings: &Settings, sources: &[&str], expected: &[bool]) {
    let middleware = limit(settings);
    let passed: Vec<bool> = sources.iter().map(|who| ask(&middleware, who).is_none()).collect();
    assert_eq!(passed, expected);
}

#[test]
fn requests_beyond_burst_are_rejected() {
    check(&settings(1, 2), &["", "", "", ""], &[true, true, false, false]);
    check(&settings(1, 0), &["", ""], &[true, false]);
    check(&settings(1, -5), &["", ""], &[true, false]);
}

#[test]
fn zero_average_disables_limit() {
    check(&settings(0, 1), &["", "", ""], &[true; 3]);
    check(&settings(-1, 1), &["", "", ""], &[true; 3]);
}

#[test]
fn each_source_has_its_own_token_bucket() {
    let criterion =
        SourceCriterion { request_header_name: "X-Who".to_owned(), ..SourceCriterion::default() };
    let settings = Settings { source_criterion: Some(criterion), ..settings(1, 1) };
    check(&settings, &["a", "b", "a", "", ""], &[true, true, false, true, false]);
}

#[test]
fn report_only_mode_allows_requests_over_the_rate_limit() {
    let settings = Settings { report_only: true, ..settings(1, 1) };
    check(&settings, &["", "", ""], &[true; 3]);
}

#[test]
fn rate_limiters_built_from_same_middleware_have_separate_token_buckets() {
    let limit = RateLimit::new(&"m@file".into(), &settings(1, 1)).map(Arc::new);
    let limit = limit.expect("valid settings");
    assert!(ask(&LocalRateLimiter::new(Arc::clone(&limit)), "").is_none());
    assert!(ask(&LocalRateLimiter::new(limit), "").is_none());
}

#[test]
fn status_429_includes_retry_after() {
    let middleware = limit(&settings(1, 1));
    assert!(ask(&middleware, "").is_none());
    let refused = ask(&middleware, "").expect("an empty bucket");
    let header = |name: &str| refused.headers[name].to_str().expect("text").to_owned();
    assert_eq!(header("retry-after"), "3600");
    assert!(header("x-retry-in").starts_with("59m59."));
    assert_eq!(refused.headers.len(), 2);
    assert_eq!(refused.status, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(fixture::read_to_end(refused.body), b"Too Many Requests");
    assert_eq!(too_many_requests(Duration::from_secs(2)).headers["retry-after"], "2");
}

#[test]
fn number_of_tracked_rate_limit_sources_is_capped() {
    let pace = TokenBucket::new(1, Duration::from_secs(3600), 1);
    let buckets = limit(&settings(1, 1));
    for number in 0..200_000_u32 {
        let source = SourceKey::new(&number.to_le_bytes());
        buckets.take_token(&pace, source, 1);
    }
    assert!(buckets.full_at_by_source.entries().len() <= SOURCES_MAX);
    // The last one is among those that are remembered.
    let last = SourceKey::new(&199_999_u32.to_le_bytes());
    assert!(matches!(buckets.take_token(&pace, last, 1), TokenOutcome::Refused { .. }));
}

#[test]
fn concurrent_threads_take_exactly_burst_tokens_in_total() {
    let pace = TokenBucket::new(1, Duration::from_secs(3600), 1000);
    let buckets = limit(&settings(1, 1000));
    let source = SourceKey::new(b"one");
    let count = || {
        let takes = (0..1000).map(|_| buckets.take_token(&pace, source, 1));
        takes.filter(|taken| matches!(taken, TokenOutcome::Token { .. })).count()
    };
    let passed: usize = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..4).map(|_| scope.spawn(count)).collect();
        threads.into_iter().map(|thread| thread.join().expect("no panic")).sum()
    });
    assert_eq!(passed, 1000);
}

#[test]
fn invalid_settings_get_traefik_error_messages() {
    let error = |settings: &Settings| RateLimit::new(&"m@file".into(), settings).err();
    let criterion = SourceCriterion {
        ip_strategy: Some(config::dynamic::IpStrategy::default()),
        request_header_name: "X-Who".to_owned(),
        request_host: false,
    };
    let exclusive = Settings { source_criterion: Some(criterion), ..settings(1, 1) };
    assert_eq!(
        error(&exclusive).as_deref(),
        Some("getting source extractor: iPStrategy and RequestHeaderName are mutually exclusive")
    );
    let negative = Settings { period: config::Duration::from_secs(-1), ..settings(1, 1) };
    assert_eq!(error(&negative).as_deref(), Some("negative value not valid for period: -1s"));
}

#[test]
fn token_count_survives_state_export_and_import() {
    let (old, new) = (limit(&settings(1, 3)), limit(&settings(1, 3)));
    assert!(ask(&old, "").is_none() && ask(&old, "").is_none());
    old.export().iter().for_each(|(key, remaining)| new.import(key, *remaining));
    assert!(ask(&new, "").is_none());
    assert!(ask(&new, "").is_some());
}

#[test]
fn imported_token_bucket_refill_time_is_capped_by_the_new_rate_limit() {
    let (old, new) = (limit(&settings(1, 1)), limit(&settings(60, 1)));
    assert!(ask(&old, "").is_none());
    old.export().iter().for_each(|(key, remaining)| new.import(key, *remaining));
    assert!(new.export()[0].1 <= Duration::from_secs(61));
}
