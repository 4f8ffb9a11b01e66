use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::{HeaderValue, Method, StatusCode};
use telemetry::{
    AccessRecord, ClientRecord, FailedAttempt, MatchedRouterRecord, OriginBodyProgress,
    OriginResponseRecord, ReasonCode, RequestObserver,
};

use crate::redaction::append_host_and_path;
use crate::tier::Tier;
use crate::*;

fn record(host: &str, path: &str, status: u16) -> AccessRecord {
    let mut record = AccessRecord { wall_started_at: SystemTime::now(), ..AccessRecord::default() };
    record.request.host = HeaderValue::from_str(host).ok();
    (record.request.target, record.request.path_length) = (path.into(), path.len());
    record.response.status = StatusCode::from_u16(status).expect("a status");
    record.route.router = Some(MatchedRouterRecord { name: host.into(), service: host.into() });
    record
}

/// Records each request so many times.
fn logged(records: &[(AccessRecord, usize)]) -> LogSnapshot {
    let log = RequestLog::start().expect("a thread");
    let mut recorder = log.new_recorder();
    let (entry_point, ip) = (&Arc::from("web"), &HeaderValue::from_static("192.0.2.1"));
    let client = ClientRecord { entry_point, address: ([192, 0, 2, 1], 1).into(), ip, tls: None };
    for (record, times) in records {
        for index in 0..*times {
            recorder.observe(&client, record);
            if index % 100 == 0 {
                // Keeps the queue short, however slow the log's thread is.
                log.snapshot();
            }
        }
    }
    recorder.flush();
    log.snapshot()
}

fn count_path(snapshot: &LogSnapshot, path: &str) -> usize {
    let filter = RequestFilter { path: Some(path.to_owned()), ..RequestFilter::default() };
    Search::new(snapshot, &filter, &|_| true).requests().len()
}

fn kept(host: &str, path: &str) -> String {
    let mut text = Vec::new();
    append_host_and_path(&mut text, host.as_bytes(), path.as_bytes());
    String::from_utf8(text).expect("UTF-8")
}

#[test]
fn median_to_the_head_ignores_streams_and_old_requests_and_groups_ids() {
    let served = |path: &str, age: u64, head_millis: u64, seconds: u64| {
        let mut record = record("a", path, 200);
        record.duration = Duration::from_secs(seconds);
        record.wall_started_at -= Duration::from_secs(age + seconds);
        record.origin = Some(OriginResponseRecord {
            is_unreported_call: false,
            started_at: record.started_at + Duration::from_millis(5),
            earlier_upload_wait: Duration::ZERO,
            head_duration: Duration::from_millis(head_millis),
            duration: record.duration,
            status: StatusCode::OK,
            content_length: None,
            body_bytes: 0,
            pending_body: OriginBodyProgress::Nothing,
            headers: None,
        });
        record
    };
    let snapshot = logged(&[
        (served("/product/1", 600, 900, 1), 9),
        (served("/report", 600, 2000, 2), 1),
        (served("/product/2", 0, 2, 60), 2),
        (served("/product/3", 0, 30_000, 30), 1),
    ]);
    let recent = Search::new(&snapshot, &RequestFilter::default(), &|_| true).path_timings();
    assert_eq!(Vec::from_iter(recent.iter().map(|(_, timing)| timing.count)), [3]);
    let end_time_min = Some(std::time::UNIX_EPOCH);
    let whole_log = RequestFilter { end_time_min, ..RequestFilter::default() };
    let mut timings = Search::new(&snapshot, &whole_log, &|_| true).path_timings();
    timings.sort_by_key(|(_, timing)| timing.median_head);
    let [((_, path), timing), (_, rare)] = &timings[..] else { panic!("two groups") };
    assert_eq!(rare.median_head, Some(Duration::from_millis(5 + 2000)));
    assert_eq!((path.as_str(), timing.count), ("/product/{id}", 12));
    assert_eq!(
        (timing.median_head, timing.longest.as_secs()),
        (Some(Duration::from_millis(5 + 2)), 60)
    );
    assert_eq!(timing.longest_head, Some(Duration::from_millis(5 + 30_000)));
    assert_eq!(count_path(&snapshot, path), 12);

    let mut buffered = served("/upload", 0, 10, 1);
    let origin = buffered.origin.as_mut().expect("an upstream");
    origin.earlier_upload_wait = Duration::from_millis(4);
    let snapshot = logged(&[(buffered, 1)]);
    let timings = Search::new(&snapshot, &RequestFilter::default(), &|_| true).path_timings();
    assert_eq!(timings[0].1.median_head, Some(Duration::from_millis(5 - 4 + 10)));

    let hit = AccessRecord { duration: Duration::from_millis(1), ..record("a", "/cached", 200) };
    let mut miss = served("/cached", 0, 500, 1);
    miss.request.host.clone_from(&hit.request.host);
    let snapshot = logged(&[(miss, 1), (hit, 19)]);
    let timings = Search::new(&snapshot, &RequestFilter::default(), &|_| true).path_timings();
    let [(_, cached)] = &timings[..] else { panic!("one group") };
    assert_eq!(cached.median_head, Some(Duration::from_millis(1)));
}

#[test]
fn timings_name_the_period_that_they_cover() {
    let check = |count: usize, expected_seconds: std::ops::RangeInclusive<u64>| {
        let mut request = record("a", "/", 200);
        request.wall_started_at -= Duration::from_secs(100);
        let mut snapshot = logged(&[(request, count)]);
        snapshot.started_at -= Duration::from_hours(1);
        let search = Search::new(&snapshot, &RequestFilter::default(), &|_| true);
        let seconds = search.timed_duration().as_secs();
        assert!(expected_seconds.contains(&seconds), "{count} requests: {seconds} s");
    };
    check(10, 300..=300);
    check(6000, 99..=200);
}

#[test]
fn exact_path_matches_no_longer_one() {
    let snapshot = logged(&[(record("a", "/", 200), 1), (record("a", "/item/7", 200), 2)]);
    let count = |path: &str| {
        let filter =
            RequestFilter { exact_path: Some(path.to_owned()), ..RequestFilter::default() };
        Search::new(&snapshot, &filter, &|_| true).requests().len()
    };
    assert_eq!(["/", "/item", "/item/7", "/item/{id}"].map(count), [1, 0, 2, 2]);
}

#[test]
fn url_credentials_and_path_parameters_are_not_logged() {
    let check = |host, path, expected| assert_eq!(kept(host, path), expected);
    check("a:80", "/@kim/Talk:B%C3%A4r", "a:80/@kim/Talk:B%C3%A4r");
    check("kim:horse@a", "/", "/");
    check("a", "/cart;jsessionid=horse/x", "a/cart…");
    check("a", "/get/https://kim:hor;se@b/", "a/get/https…");
    check("a", "/get/kim%3ahorse%40b", "a/get/kim…");
}

#[test]
fn path_parameters_are_stripped_at_any_offset() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..5000 {
        let delimiters = [";", "=", "&", "%3B", "%3f", "%3D", "%26", "%23", "%253F"];
        let delimiter = random.choice(delimiters).expect("a delimiter");
        let path = format!("/{}{delimiter}X", "p".repeat(random.usize(..300)));
        let text = kept(&"h".repeat(random.usize(..300)), &path);
        assert!(!text.contains('X') && text.len() < 520, "{text}");
    }
}

#[test]
fn path_search_does_not_match_original_text_of_masked_token() {
    let snapshot = logged(&[(record("a", "/s/f058ebd6-02f7-4d3f-942e-904344e8cde5/x", 200), 1)]);
    assert_eq!((count_path(&snapshot, "/s/f0"), count_path(&snapshot, "/s/…/x")), (0, 1));
}

#[test]
fn request_flood_does_not_evict_logged_errors_or_low_traffic_sites() {
    let snapshot = logged(&[
        (record("quiet", "/quiet", 200), 3),
        (record("busy", "/failed", 502), 500),
        (record("busy", "/missing", 404), 20_000),
        (record("busy", "/flood", 200), 70_000),
    ]);
    assert_eq!((count_path(&snapshot, "/quiet"), count_path(&snapshot, "/failed")), (3, 500));
    assert!((25_000..70_000).contains(&count_path(&snapshot, "/flood")));
    let search = Search::new(&snapshot, &RequestFilter::default(), &|_| true);
    assert_eq!((search.top_paths().items.len(), search.top_errors().items.len()), (1, 2));
}

#[test]
fn no_request_is_evicted_when_many_sites_each_log_a_few() {
    let records = Vec::from_iter((0..4000).map(|it| (record(&it.to_string(), "/", 200), 6)));
    assert_eq!(logged(&records).requests().count(), 24_000);
}

#[test]
fn oversized_entries_are_truncated_and_log_stays_within_16_mib() {
    let long = "ö".repeat(5000);
    let mut large = record(&"h".repeat(260), &"/p".repeat(5000), 502);
    large.request.method = Method::from_bytes(&[b'M'; 5000]).expect("a method");
    let (reason, duration) = (ReasonCode::ConnectFailed, Duration::ZERO);
    large.failed_attempts =
        vec![FailedAttempt { server: None, reason, duration, detail: Some(long.into()) }; 50];
    let snapshot = logged(&[(large, 2000)]);
    assert!(
        Tier::all().iter().all(|it| snapshot.rings[it.index()].allocated_bytes <= it.bytes_max())
    );
    assert_eq!(Tier::all().map(Tier::bytes_max).iter().sum::<usize>(), 16 << 20);
    let is_intact = |it: &LoggedRequest<'_>| it.method() == "M".repeat(20) && it.notes().len() == 8;
    assert!(snapshot.requests().count() > 500 && snapshot.requests().all(|it| is_intact(&it)));
}

#[test]
fn upstream_error_details_are_not_stored() {
    let mut failed = record("a", "/", 502);
    let (reason, detail) = (ReasonCode::UpstreamResetBeforeHeaders, Some("GOAWAY: horse".into()));
    failed.failed_attempts.push(FailedAttempt {
        server: None,
        reason,
        duration: Duration::ZERO,
        detail,
    });
    let snapshot = logged(&[(failed, 1)]);
    let notes = snapshot.requests().next().expect("a request").notes();
    assert!(matches!(notes, [Note::FailedAttempt { detail, .. }] if detail.is_empty()));
}

#[test]
fn server_filter_matches_whole_addresses_and_ignores_credentials() {
    let mut served = record("a", "/", 200);
    served.route.server = Some("http://kim:horse@192.0.2.11:80".into());
    let snapshot = logged(&[(served, 1)]);
    let check = |server: &str, expected| {
        let filter = RequestFilter { server: Some(server.to_owned()), ..RequestFilter::default() };
        assert_eq!(
            Search::new(&snapshot, &filter, &|_| true).requests().len(),
            expected,
            "{server}"
        );
    };
    check("192.0.2.11", 1);
    check("192.0.2.11:80", 1);
    check("http://kim:wrong@192.0.2.11:80/", 1);
    check("192.0.2.1", 0);
    check("192.0.2.11:8", 0);
    check("horse", 0);
}

#[test]
fn requests_expire_after_a_day() {
    let mut old = record("a", "/old", 500);
    old.wall_started_at -= Duration::from_hours(25);
    assert_eq!(logged(&[(old, 1), (record("a", "/new", 200), 1)]).requests().count(), 1);
}
