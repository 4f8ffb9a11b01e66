//! Tests of the observers and the history together.

use std::time::UNIX_EPOCH;

use header_list::HeaderList;
use http::{Method, StatusCode};

use super::*;
use crate::access_log::tests::{Client, record};
use crate::metrics::ProtocolLabel;
use crate::{
    EnabledObservers, IntermediateCallRecord, MatchedRouterRecord, OriginResponseRecord,
    RequestObserver,
};

/// One worker, and what it shares with the rest.
struct Stage {
    traffic: Arc<TrafficStats>,
    worker: TrafficObserver,
}

/// The names on the way of an exchange.
struct Names {
    entry_point: Arc<str>,
    router: Arc<str>,
    service: Arc<str>,
    server: Arc<str>,
}

/// An exchange, in short.
#[derive(Clone, Copy)]
struct Sent<'a> {
    names: &'a Names,
    status: u16,
    milliseconds: u64,
    observability: EnabledObservers,
}

impl Stage {
    fn new() -> Self {
        let traffic = TrafficStats::start(UNIX_EPOCH);
        Self { worker: traffic.observer(false), traffic }
    }

    fn send(&mut self, sent: Sent<'_>) {
        tell(&mut self.worker, sent);
    }

    /// Ends the step, with all there is of it.
    fn end_step(&mut self) {
        self.traffic.end_step();
        self.worker.flush();
        self.traffic.merge_batches(UNIX_EPOCH + STEP);
    }

    fn requests(&self, kind: TrafficScope, name: &str) -> Vec<u32> {
        requests(&self.traffic.series(kind, name, 300))
    }

    fn rates(&self, kind: TrafficScope, name: &str) -> Option<TrafficRates> {
        let rates = self.traffic.rates(kind);
        rates.into_iter().find(|(found, _)| **found == *name).map(|(_, rates)| rates)
    }
}

fn requests(series: &TrafficSeries) -> Vec<u32> {
    series.data_points.iter().map(|step| step.requests).collect()
}

/// A way from the entry point `web`.
fn names(router: &str, service: &str) -> Names {
    Names {
        entry_point: "web".into(),
        router: router.into(),
        service: service.into(),
        server: "http://a".into(),
    }
}

fn sent(names: &Names) -> Sent<'_> {
    Sent { names, status: 200, milliseconds: 10, observability: EnabledObservers::default() }
}

/// Tells of an exchange that a server answered in half its time.
fn tell(worker: &mut TrafficObserver, sent: Sent<'_>) {
    let Names { entry_point, router, service, server } = sent.names;
    let status = StatusCode::from_u16(sent.status).expect("a status");
    let duration = Duration::from_millis(sent.milliseconds);
    let mut record = record();
    record.enabled_observers = sent.observability;
    record.duration = duration;
    record.response.status = status;
    let router = MatchedRouterRecord { name: Arc::clone(router), service: Arc::clone(service) };
    record.route.router = Some(router);
    record.route.service = Some(Arc::clone(service));
    record.route.server = Some(Arc::clone(server));
    record.origin = record.origin.map(|origin| OriginResponseRecord {
        duration: duration / 2,
        status,
        ..origin
    });
    let client = Client { entry_point: Arc::clone(entry_point), ..Client::default() };
    worker.observe(&client.record(), &record);
}

#[test]
fn requests_are_counted_per_time_step() {
    let mut stage = Stage::new();
    let names = names("r@file", "s@file");
    stage.end_step();
    for status in [200, 200, 404, 502] {
        stage.send(Sent { status, ..sent(&names) });
    }
    assert_eq!(stage.requests(TrafficScope::Router, "r@file"), [0], "the step has not ended");
    stage.end_step();
    stage.end_step();
    stage.send(sent(&names));
    stage.end_step();
    for (kind, name) in [
        (TrafficScope::EntryPoint, "web"),
        (TrafficScope::Router, "r@file"),
        (TrafficScope::Service, "s@file"),
    ] {
        assert_eq!(stage.requests(kind, name), [0, 4, 0, 1], "{name}");
    }
    assert_eq!(stage.requests(TrafficScope::Router, "other"), [0; 4]);
    let TrafficSeries { ended_at, data_points, .. } = stage.traffic.total_series(3);
    assert_eq!(ended_at, UNIX_EPOCH + STEP);
    assert_eq!(
        (data_points[0].requests, data_points[0].errors_4xx, data_points[0].errors_5xx),
        (4, 1, 1)
    );
    assert_eq!(data_points[1], TrafficDataPoint::default());
}

#[test]
fn delayed_sampling_interval_records_its_actual_end_time() {
    let mut stage = Stage::new();
    let names = names("r@file", "s@file");
    let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
    stage.send(sent(&names));
    for end in [2, 4, 11] {
        stage.traffic.end_step();
        stage.worker.flush();
        stage.traffic.merge_batches(at(end));
    }
    let series = stage.traffic.total_series(9);
    let steps = Vec::from_iter(series.latest_steps().map(|(end, it)| (end, it.requests)));
    assert_eq!(steps, [(at(11), 0), (at(4), 0), (at(2), 1)]);
}

#[test]
fn routers_use_total_latency_and_services_upstream_latency() {
    let mut stage = Stage::new();
    let names = names("r@file", "s@file");
    for _ in 0..95 {
        stage.send(sent(&names));
    }
    for _ in 0..5 {
        stage.send(Sent { milliseconds: 1000, status: 500, ..sent(&names) });
    }
    stage.end_step();
    let check = |kind, name, p50: f32, p99: f32| {
        let rates = stage.rates(kind, name).expect("traffic");
        let found = rates.percentiles.expect("requests");
        assert!((found.p50 / p50 - 1.0).abs() < 0.2 && (found.p99 / p99 - 1.0).abs() < 0.2);
        assert!(found.p50 <= found.p95 && found.p95 <= found.p99);
        assert_eq!((rates.requests_per_second, rates.errors_per_second), (50.0, 2.5));
        assert_eq!((rates.total_requests, rates.total_errors), (100, 5));
    };
    check(TrafficScope::Router, "r@file", 10.0, 1000.0);
    check(TrafficScope::Service, "s@file", 5.0, 500.0);
    assert_eq!(
        stage.traffic.server_rates("s@file")[0].1,
        stage.rates(TrafficScope::Service, "s@file").unwrap()
    );
    assert_eq!(stage.traffic.server_rates("other"), []);
}

#[test]
fn request_counts_flushed_late_are_added_to_the_interval_they_occurred_in() {
    let mut stage = Stage::new();
    let names = names("r@file", "s@file");
    let mut late = stage.traffic.observer(false);
    tell(&mut late, sent(&names));
    stage.send(sent(&names));
    stage.end_step();
    assert_eq!(stage.requests(TrafficScope::Router, "r@file"), [1]);
    late.flush();
    stage.end_step();
    assert_eq!(stage.requests(TrafficScope::Router, "r@file"), [2, 0]);
}

#[test]
fn request_on_previously_idle_worker_counts_in_current_interval() {
    let mut stage = Stage::new();
    stage.traffic.end_step();
    stage.send(sent(&names("r@file", "s@file")));
    stage.worker.flush();
    assert!(stage.worker.has_pending_data());
    stage.end_step();
    assert!(!stage.worker.has_pending_data());
    assert_eq!(stage.requests(TrafficScope::Router, "r@file"), [0, 1]);
}

#[test]
fn mirror_requests_count_only_for_their_service() {
    let mut stage = Stage::new();
    let call = IntermediateCallRecord {
        service: "mirror@file".into(),
        server: "http://b".into(),
        method: Method::GET,
        protocol: ProtocolLabel::Http,
        headers: HeaderList::new(),
        request_bytes: 0,
        origin: record().origin.expect("an answer"),
        grpc_status: None,
    };
    stage.worker.observe_call(&Client::default().record(), &call);
    stage.end_step();
    assert_eq!(stage.requests(TrafficScope::Service, "mirror@file"), [1]);
    assert_eq!(requests(&stage.traffic.total_series(1)), [0]);
}

#[test]
fn internal_and_opted_out_requests_are_not_counted() {
    let mut stage = Stage::new();
    let names = names("r@file", "s@file");
    let internal = EnabledObservers { is_internal: true, ..EnabledObservers::default() };
    let unwanted = EnabledObservers { metrics: false, ..EnabledObservers::default() };
    for observability in [internal, unwanted] {
        stage.send(Sent { observability, ..sent(&names) });
    }
    stage.end_step();
    assert_eq!(stage.traffic.rates(TrafficScope::EntryPoint), []);
}

#[test]
fn old_traffic_intervals_expire_but_total_request_count_remains() {
    let mut stage = Stage::new();
    let names = names("r@file", "s@file");
    stage.send(sent(&names));
    for _ in 0..31 {
        stage.end_step();
    }
    let rates = stage.rates(TrafficScope::Router, "r@file").expect("traffic");
    assert_eq!(
        (rates.requests_per_second, rates.percentiles, rates.total_requests),
        (0.0, None, 1)
    );
    let first =
        stage.traffic.series(TrafficScope::Router, "r@file", usize::MAX).data_points.remove(0);
    assert!(first.requests == 1 && first.percentiles.is_some());
    for _ in 0..300 {
        stage.end_step();
    }
    assert_eq!(stage.requests(TrafficScope::Router, "r@file"), [0; 300]);
    assert_eq!(stage.rates(TrafficScope::Router, "r@file").expect("traffic").total_requests, 1);
}

#[test]
fn removed_services_are_evicted() {
    let mut stage = Stage::new();
    let names = names("r@file", "s@file");
    stage.send(sent(&names));
    stage.end_step();
    stage.traffic.retain(|kind, _| kind == TrafficScope::Router);
    assert_eq!(stage.traffic.rates(TrafficScope::Router).len(), 1);
    assert_eq!(stage.traffic.rates(TrafficScope::Service), []);
    assert_eq!(stage.traffic.server_rates("s@file"), []);
}

#[test]
fn replaced_server_is_evicted_after_a_minute_without_traffic() {
    let mut stage = Stage::new();
    for server in ["http://old", "http://new"] {
        stage.send(sent(&Names { server: server.into(), ..names("r@file", "s@file") }));
    }
    let mut servers_after = |step_count: usize| {
        (0..step_count).for_each(|_| stage.end_step());
        stage.traffic.retain_servers(|_| HashSet::from(["http://new"]));
        Vec::from_iter(stage.traffic.server_rates("s@file").iter().map(|(url, _)| url.to_string()))
    };
    assert_eq!(servers_after(30).len(), 2);
    assert_eq!(servers_after(1), ["http://new"]);
}

#[test]
fn service_that_lists_no_servers_keeps_their_totals() {
    let mut stage = Stage::new();
    stage.send(sent(&names("r@file", "s@file")));
    (0..31).for_each(|_| stage.end_step());
    stage.traffic.retain_servers(|_| HashSet::new());
    assert_eq!(stage.traffic.server_rates("s@file").len(), 1);
}

#[test]
fn memory_is_bounded_with_thousands_of_routers() {
    let mut stage = Stage::new();
    let busy = names("busy@file", "s@file");
    let others: Vec<_> = (0..20_000).map(|n| names(&format!("r{n}@file"), "s@file")).collect();
    for _ in 0..10 {
        stage.send(sent(&busy));
        stage.send(sent(&busy));
        for names in &others {
            stage.send(sent(names));
        }
        stage.end_step();
    }
    assert!(stage.traffic.lock().history.estimated_size() <= 16 << 20);
    // Nothing is missing in the sum, and the busiest is there.
    assert_eq!(requests(&stage.traffic.total_series(10)), [20_002; 10]);
    assert_eq!(stage.requests(TrafficScope::Router, "busy@file"), [2; 10]);
}
