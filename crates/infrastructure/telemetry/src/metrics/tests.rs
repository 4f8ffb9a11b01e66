//! Tests of recorders, the registry and the exposition format together.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use header_list::HeaderList;
use http::{HeaderName, HeaderValue, Method};
use testkit::prometheus_text::PrometheusScrape;

use super::*;

const BUCKETS: [f64; 2] = [0.1, 1.0];
const ALL: MetricSelection = MetricSelection {
    includes_entry_points: true,
    includes_routers: true,
    includes_services: true,
    includes_servers: true,
    includes_header_labels: true,
};

fn settings() -> MetricsSettings {
    MetricsSettings {
        includes_entry_points: true,
        includes_routers: true,
        includes_services: true,
        includes_servers: true,
        bucket_bounds: Arc::new(BucketBounds::merge([&BUCKETS[..]])),
        header_labels: Vec::new(),
        series_max: 1000,
    }
}

fn turn(headers: &HeaderList) -> RequestMeasurement<'_> {
    RequestMeasurement {
        code: 200,
        method: MethodLabel::from_method(&Method::GET),
        protocol: ProtocolLabel::Http,
        tls: None,
        duration: Duration::from_millis(500),
        request_bytes: 3,
        response_bytes: 11,
        headers,
    }
}

fn page(registry: &MetricsRegistry, reader: &MetricsReader) -> String {
    exposition(registry, reader).into_text()
}

fn exposition(registry: &MetricsRegistry, reader: &MetricsReader) -> PrometheusExposition {
    PrometheusExposition::new(Some(registry.select(reader, &ALL)), Vec::new(), &BUCKETS, &BUCKETS)
}

fn read(registry: &MetricsRegistry, reader: &MetricsReader) -> PrometheusScrape {
    let page = PrometheusScrape::parse(&page(registry, reader)).expect("a page");
    assert_eq!(page.lint_errors, [""; 0]);
    page
}

#[test]
fn prometheus_output_matches_traefik() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let mut recorder = registry.new_recorder();
    let tls = TlsLabels { version: "1.3", cipher: "TLS_AES_128_GCM_SHA256" };
    let headers = HeaderList::new();
    recorder.record_entry_point(
        &"web".into(),
        &RequestMeasurement { tls: Some(tls), ..turn(&headers) },
    );
    let expected = "\
# HELP traefik_entrypoint_request_duration_seconds How long it took to process the request on an entrypoint, partitioned by status code, protocol, and method.
# TYPE traefik_entrypoint_request_duration_seconds histogram
traefik_entrypoint_request_duration_seconds_bucket{code=\"200\",entrypoint=\"web\",method=\"GET\",protocol=\"http\",le=\"0.1\"} 0
traefik_entrypoint_request_duration_seconds_bucket{code=\"200\",entrypoint=\"web\",method=\"GET\",protocol=\"http\",le=\"1\"} 1
traefik_entrypoint_request_duration_seconds_bucket{code=\"200\",entrypoint=\"web\",method=\"GET\",protocol=\"http\",le=\"+Inf\"} 1
traefik_entrypoint_request_duration_seconds_sum{code=\"200\",entrypoint=\"web\",method=\"GET\",protocol=\"http\"} 0.5
traefik_entrypoint_request_duration_seconds_count{code=\"200\",entrypoint=\"web\",method=\"GET\",protocol=\"http\"} 1
# HELP traefik_entrypoint_requests_bytes_total The total size of requests in bytes handled by an entrypoint, partitioned by status code, protocol, and method.
# TYPE traefik_entrypoint_requests_bytes_total counter
traefik_entrypoint_requests_bytes_total{code=\"200\",entrypoint=\"web\",method=\"GET\",protocol=\"http\"} 3
# HELP traefik_entrypoint_requests_tls_total How many HTTP requests with TLS processed on an entrypoint, partitioned by TLS Version and TLS cipher Used.
# TYPE traefik_entrypoint_requests_tls_total counter
traefik_entrypoint_requests_tls_total{entrypoint=\"web\",tls_cipher=\"TLS_AES_128_GCM_SHA256\",tls_version=\"1.3\"} 1
# HELP traefik_entrypoint_requests_total How many HTTP requests processed on an entrypoint, partitioned by status code, protocol, and method.
# TYPE traefik_entrypoint_requests_total counter
traefik_entrypoint_requests_total{code=\"200\",entrypoint=\"web\",method=\"GET\",protocol=\"http\"} 1
# HELP traefik_entrypoint_responses_bytes_total The total size of responses in bytes handled by an entrypoint, partitioned by status code, protocol, and method.
# TYPE traefik_entrypoint_responses_bytes_total counter
traefik_entrypoint_responses_bytes_total{code=\"200\",entrypoint=\"web\",method=\"GET\",protocol=\"http\"} 11
";
    assert_eq!(page(&registry, &reader), expected);
}

#[test]
fn metrics_are_summed_across_workers() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let headers = HeaderList::new();
    let mut workers = [registry.new_recorder(), registry.new_recorder()];
    for recorder in &mut workers {
        recorder.record_service(&"s@file".into(), &turn(&headers));
        recorder.record_router(&"r@file".into(), &"s@file".into(), &turn(&headers));
        recorder.record_server(&"s@file".into(), &"http://me:secret@a".into(), &turn(&headers));
        recorder.record_retries(&"s@file".into(), 2);
        recorder.record_reason(&"web".into(), "no_healthy_server", None);
    }
    let page = read(&registry, &reader);
    let labels = [("router", "r@file"), ("service", "s@file")];
    assert_eq!(page.sum("traefik_router_requests_total", &labels), 2.0);
    assert_eq!(page.sum("traefik_service_responses_bytes_total", &[]), 22.0);
    assert_eq!(page.sum("traefik_service_retries_total", &[("service", "s@file")]), 4.0);
    let servers = "ferrovia_service_server_request_duration_seconds_count";
    assert_eq!(page.sum(servers, &[("url", "http://a")]), 2.0);
    let reasons = [("reason", "no_healthy_server")];
    assert_eq!(page.sum("ferrovia_entrypoint_reasons_total", &reasons), 2.0);
}

#[test]
fn request_increments_entry_point_router_service_and_server_metrics() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    let tls = TlsLabels { version: "1.3", cipher: "TLS_AES_128_GCM_SHA256" };
    let [entry_point, router, service] = ["web", "r@file", "s@file"].map(Arc::from);
    let servers = ["http://a", "http://b"].map(Arc::from);
    for round in 0..6 {
        let service_and_server = Some((&service, &servers[round % 2]));
        let way = RouteLabels {
            entry_point: &entry_point,
            router: Some((&router, &service)),
            service_and_server,
        };
        let answered = RequestMeasurement { tls: Some(tls), ..turn(&headers) };
        let call = RequestMeasurement { response_bytes: 5, ..answered };
        recorder.record_route(&way, &answered, &call);
        recorder.record_route(
            &way,
            &RequestMeasurement { tls: None, code: 502, ..answered },
            &call,
        );
        recorder.record_route(
            &RouteLabels { service_and_server: None, ..way },
            &answered,
            &answered,
        );
        if round == 3 {
            // The next one looks at all names anew.
            registry.set_live_owners(HashSet::new());
            registry.set_live_owners(live(&[SeriesOwner::EntryPoint("web".into())]));
        }
    }
    let page = read(&registry, &reader);
    let check = |name: &str, labels: &[(&str, &str)], expected: f64| {
        assert_eq!(page.sum(name, labels), expected, "{name} {labels:?}");
    };
    check("traefik_entrypoint_requests_total", &[("code", "200")], 12.0);
    check("traefik_entrypoint_requests_total", &[("code", "502")], 6.0);
    check("traefik_entrypoint_requests_tls_total", &[], 12.0);
    check("traefik_entrypoint_responses_bytes_total", &[], 18.0 * 11.0);
    check("traefik_router_requests_total", &[("service", "s@file")], 18.0);
    check("traefik_service_requests_total", &[], 12.0);
    check("traefik_service_responses_bytes_total", &[], 12.0 * 5.0);
    let server = "ferrovia_service_server_request_duration_seconds_count";
    check(server, &[("url", "http://b")], 6.0);
}

#[test]
fn separately_allocated_equal_service_names_share_one_metric_series() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    for _ in 0..3 {
        recorder.record_service(&String::from("s@file").into(), &turn(&headers));
        registry.set_live_owners(HashSet::new());
    }
    assert_eq!(registry.series_count(), 1);
    let page = read(&registry, &reader);
    assert_eq!(page.sum("traefik_service_requests_total", &[]), 3.0);
}

fn live(objects: &[SeriesOwner]) -> HashSet<SeriesOwner> {
    objects.iter().cloned().collect()
}

#[test]
fn removed_series_is_exported_once_more_to_each_reader() {
    let registry = MetricsRegistry::new(settings());
    let readers = [registry.register_reader(), registry.register_reader()];
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    registry.set_live_owners(live(&[SeriesOwner::Service("s@file".into())]));
    recorder.record_service(&"s@file".into(), &turn(&headers));
    recorder.record_router(&"r@file".into(), &"s@file".into(), &turn(&headers));
    registry.set_live_owners(HashSet::new());
    let name = "traefik_service_requests_total";
    assert!(read(&registry, &readers[0]).has_sample(name));
    assert!(read(&registry, &readers[1]).has_sample(name));
    assert!(!read(&registry, &readers[0]).has_sample(name));
    assert_eq!(registry.series_count(), 0);
    // Back again, it begins anew.
    recorder.record_service(&"s@file".into(), &turn(&headers));
    assert_eq!(read(&registry, &readers[0]).sum(name, &[]), 1.0);
}

#[test]
fn series_created_and_removed_between_scrapes_expires() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    let [router, service] = ["r@file", "s@file"].map(Arc::from);
    registry.set_live_owners(live(&[SeriesOwner::EntryPoint("web".into())]));
    // The second time, a request has outlived them.
    for _ in 0..2 {
        recorder.record_entry_point(&"web".into(), &turn(&headers));
        recorder.record_router(&router, &service, &turn(&headers));
        recorder.record_server(&service, &"http://a".into(), &turn(&headers));
        for is_there in [true, true, false, false] {
            let page = read(&registry, &reader);
            assert_eq!(page.has_sample("traefik_router_requests_total"), is_there);
            assert_eq!(
                page.has_sample("ferrovia_service_server_request_duration_seconds_sum"),
                is_there
            );
        }
    }
    assert_eq!(read(&registry, &reader).sum("traefik_entrypoint_requests_total", &[]), 2.0);
}

#[test]
fn series_of_parent_and_closed_routers_are_kept_without_a_service() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    registry.set_live_owners(live(&[SeriesOwner::Router("r@file".into())]));
    for count in 1..5 {
        for service in ["r@file-muxer", "closed@internal"] {
            recorder.record_router(&"r@file".into(), &service.into(), &turn(&headers));
        }
        let page = read(&registry, &reader);
        assert_eq!(page.sum("traefik_router_requests_total", &[]), f64::from(2 * count));
    }
}

#[test]
fn reason_series_ends_with_its_middleware_unless_that_is_built_in() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let mut recorder = registry.new_recorder();
    let names = ["kept@file", "removed@file", "fastcgi@internal"];
    for name in names {
        recorder.record_reason(&"web".into(), "middleware", Some(&name.into()));
    }
    let kept = SeriesOwner::Middleware("kept@file".into());
    registry.set_live_owners(live(&[SeriesOwner::EntryPoint("web".into()), kept]));
    for expected in [[1.0, 1.0, 1.0], [1.0, 0.0, 1.0]] {
        let page = read(&registry, &reader);
        let counts = names.map(|name| {
            let labels = [("entrypoint", "web"), ("reason", &format!("middleware:{name}"))];
            page.sum("ferrovia_entrypoint_reasons_total", &labels)
        });
        assert_eq!(counts, expected);
    }
}

#[test]
fn objects_over_the_series_limit_do_not_accumulate() {
    let registry = MetricsRegistry::new(MetricsSettings { series_max: 1, ..settings() });
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    for number in 0..100 {
        let service: Arc<str> = format!("s{number}@file").into();
        registry.set_live_owners(live(&[SeriesOwner::Service(Arc::clone(&service))]));
        recorder.record_service(&service, &turn(&headers));
    }
    assert_eq!(recorder.objects.len(), 2);
}

#[test]
fn series_readded_before_scrape_is_kept() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    let server = || SeriesOwner::Server("s@file".into(), "http://a".into());
    let all = || live(&[SeriesOwner::Service("s@file".into()), server()]);
    registry.set_live_owners(all());
    recorder.record_server(&"s@file".into(), &"http://a".into(), &turn(&headers));
    registry.set_live_owners(HashSet::new());
    registry.set_live_owners(all());
    for _ in 0..3 {
        assert!(
            read(&registry, &reader)
                .has_sample("ferrovia_service_server_request_duration_seconds_sum")
        );
    }
}

#[test]
fn series_over_limit_are_dropped_and_counted() {
    let registry = MetricsRegistry::new(MetricsSettings { series_max: 2, ..settings() });
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    for code in 200..210 {
        recorder.record_service(&"s@file".into(), &RequestMeasurement { code, ..turn(&headers) });
    }
    assert_eq!((registry.series_count(), registry.dropped_series_count()), (2, 8));
}

#[test]
fn series_per_service_are_capped() {
    let registry = MetricsRegistry::new(MetricsSettings { series_max: u64::MAX, ..settings() });
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    for code in 100..1000 {
        recorder.record_service(&"s@file".into(), &RequestMeasurement { code, ..turn(&headers) });
    }
    assert_eq!((registry.series_count(), registry.dropped_series_count()), (500, 400));
}

#[test]
fn header_labels_apply_only_to_request_counters() {
    let header_label = |label: &str, header| HeaderLabel {
        label: label.into(),
        header: HeaderName::from_static(header),
    };
    let header_labels = vec![header_label("agent", "user-agent"), header_label("none", "x-none")];
    let registry = MetricsRegistry::new(MetricsSettings { header_labels, ..settings() });
    let reader = registry.register_reader();
    let mut recorder = registry.new_recorder();
    for agent in ["curl \"x\"", "curl \"x\"", "wget"] {
        let mut headers = HeaderList::new();
        headers.insert("user-agent", HeaderValue::from_static(agent));
        recorder.record_entry_point(&"web".into(), &turn(&headers));
    }
    let page = read(&registry, &reader);
    let labels = [("agent", "curl \"x\""), ("none", "")];
    assert_eq!(page.sum("traefik_entrypoint_requests_total", &labels), 2.0);
    assert_eq!(page.sum("traefik_entrypoint_requests_total", &[]), 3.0);
    assert_eq!(page.sum("traefik_entrypoint_requests_bytes_total", &labels), 0.0);
    let without =
        registry.collect(&reader, &MetricSelection { includes_header_labels: false, ..ALL });
    let without = PrometheusScrape::parse(
        &PrometheusExposition::new(None, without, &BUCKETS, &[]).into_text(),
    );
    assert_eq!(without.expect("a page").sum("traefik_entrypoint_requests_total", &[]), 3.0);
}

#[test]
fn header_label_cardinality_does_not_hide_errors() {
    let tenant =
        HeaderLabel { label: "tenant".into(), header: HeaderName::from_static("x-tenant") };
    let registry = MetricsRegistry::new(MetricsSettings {
        header_labels: vec![tenant],
        series_max: 60,
        ..settings()
    });
    let reader = registry.register_reader();
    let mut recorder = registry.new_recorder();
    for tenant in 0..110 {
        let mut headers = HeaderList::new();
        headers.insert("x-tenant", HeaderValue::from(tenant));
        let code = if tenant < 80 { 200 } else { 500 };
        recorder.record_entry_point(&"web".into(), &RequestMeasurement { code, ..turn(&headers) });
    }
    let page = read(&registry, &reader);
    let check = |labels: &[(&str, &str)], expected: f64| {
        assert_eq!(page.sum("traefik_entrypoint_requests_total", labels), expected, "{labels:?}");
    };
    check(&[("tenant", "7")], 1.0);
    check(&[("code", "200")], 80.0);
    check(&[("code", "500"), ("tenant", "other")], 30.0);
}

#[test]
fn collect_returns_only_selected_metrics() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    recorder.record_entry_point(&"web".into(), &turn(&headers));
    recorder.record_service(&"s@file".into(), &turn(&headers));
    let selection = MetricSelection { includes_services: false, ..ALL };
    let families = registry.collect(&reader, &selection);
    assert!(families.iter().all(|family| family.name.starts_with("traefik_entrypoint_")));
    assert_eq!(families.len(), 4);
}

#[test]
fn chunked_exposition_equals_full_output() {
    let registry = MetricsRegistry::new(settings());
    let reader = registry.register_reader();
    let headers = HeaderList::new();
    let mut recorder = registry.new_recorder();
    for code in 200..300 {
        recorder.record_service(&"s@file".into(), &RequestMeasurement { code, ..turn(&headers) });
    }
    let whole = page(&registry, &reader);
    let mut pieces = exposition(&registry, &reader);
    let mut joined = String::new();
    while let Some(piece) = pieces.next_chunk(100) {
        assert!(piece.len() < 1500);
        joined.push_str(&piece);
    }
    assert_eq!(joined, whole);
}

#[test]
fn exposition_copies_no_counters_and_sums_the_workers_when_it_reaches_a_sample() {
    let registry = MetricsRegistry::new(settings());
    let (reader, headers) = (registry.register_reader(), HeaderList::new());
    let mut recorders = [registry.new_recorder(), registry.new_recorder()];
    let mut record = || {
        for (recorder, names) in recorders.iter_mut().zip([["a", "b"], ["b", "a"]]) {
            for name in names {
                recorder.record_service(&name.into(), &turn(&headers));
            }
        }
    };
    record();
    let exposition = exposition(&registry, &reader);
    record();
    let text = exposition.into_text();
    let totals = text.lines().filter(|line| line.starts_with("traefik_service_requests_total"));
    let values = totals.filter_map(|line| line.split("service=").nth(1));
    assert_eq!(Vec::from_iter(values), ["\"a\"} 4", "\"b\"} 4"]);
}
