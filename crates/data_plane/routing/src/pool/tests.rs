use std::collections::BTreeSet;

use balance::CoarseInstant;
use balance::results::{ClientId, Outcome, RequestResult};
use exchange::RetryLimit;
use header_list::HeaderList;
use telemetry::ReasonCode;

use super::*;
use crate::compile::CompileOutput;
use crate::testing::{compile_config, parse_config};

/// Compiles a load balancer whose servers `a`, `b` and so on have these options.
fn compile(options: &str, servers: &[&str]) -> CompileOutput {
    let server = |(name, options)| format!("{{url: 'http://{name}', {options}}}");
    let servers = ('a'..).zip(servers).map(server).collect::<Vec<_>>().join(", ");
    let text = format!(
        "http: {{routers: {{r@x: {{rule: PathPrefix(`/`), service: s, entryPoints: [web]}}}}, \
         services: {{s@x: {{loadBalancer: {{servers: [{servers}], {options}}}}}}}}}"
    );
    compile_config(&parse_config(&text), None)
}

pub(super) fn pool(options: &str, servers: &[&str]) -> Arc<ServerPool> {
    let compiled = compile(options, servers);
    let service = compiled.runtime_status.services["s@x"].compiled.as_ref().expect("no errors");
    Arc::clone(&service.0.load_balancer().expect("a load balancer").pool)
}

/// The clock stands still.
pub(super) fn now() -> CoarseInstant {
    static NOW: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    CoarseInstant::from_instant(*NOW.get_or_init(Instant::now))
}

fn pick(pool: &ServerPool) -> Option<Pick> {
    let headers = &HeaderList::new();
    pool.pick(PickContext { headers, client_ip: b"10.0.0.1", hash_key: None, now: now() }, &[])
}

/// Records a 5xx.
pub(crate) fn fail(pool: &ServerPool, index: usize, now: CoarseInstant) -> Option<ServerNotice> {
    let result = RequestResult { is_threshold_failure: true, ..Outcome::Error.into() };
    pool.record(index, (ReportedWait::default().end(result, now), ClientId::default()), now)
}

/// Returns the names of the servers that one client's requests reach.
fn reached(pool: &ServerPool) -> String {
    let indexes: BTreeSet<usize> = (0..64).filter_map(|_| Some(pick(pool)?.index)).collect();
    indexes.into_iter().map(|index| &*pool.endpoint(index).host).collect()
}

const BACKUP: &str = "backup: true";

#[test]
fn terminating_server_gets_no_new_clients_with_any_strategy() {
    for strategy in ["wrr", "p2c", "hrw", "leasttime", "leastconn", "source", "first"] {
        let mut configuration = parse_config(&format!(
            "http: {{routers: {{r@x: {{rule: PathPrefix(`/`), service: s, entryPoints: [web]}}}}, \
             services: {{s@x: {{loadBalancer: {{strategy: {strategy}, \
             servers: [{{url: 'http://a', weight: 0}}, {{url: 'http://b'}}]}}}}}}}}"
        ));
        let service = Arc::make_mut(configuration.http.services.get_mut("s@x").expect("a service"));
        service.load_balancer.as_mut().expect("servers").servers[0].is_terminating = true;
        let compiled = compile_config(&configuration, None);
        let service = compiled.runtime_status.services["s@x"].compiled.as_ref().expect("no errors");
        assert_eq!(reached(&service.0.load_balancer().expect("servers").pool), "b", "{strategy}");
    }
}

#[test]
fn backups_take_over_in_order_with_every_strategy() {
    for strategy in ["wrr", "p2c", "hrw", "leasttime", "leastconn", "source", "first"] {
        let pool = pool(&format!("strategy: {strategy}"), &[BACKUP, "", BACKUP]);
        assert_eq!(reached(&pool), "b", "{strategy}");
        pool.endpoint(1).health.mark_down(now());
        assert_eq!(reached(&pool), "a", "{strategy}");
        pool.endpoint(0).back_off(now(), ReasonCode::ConnectRefused);
        assert_eq!(reached(&pool), "c", "{strategy}");
        pool.endpoint(1).health.mark_up(now());
        assert_eq!(reached(&pool), "b", "{strategy}");
    }
    assert_eq!(reached(&pool("allBackups: true", &["weight: 0", BACKUP, BACKUP])), "bc");
}

#[test]
fn server_suspected_down_is_skipped_except_with_sticky_source_first_or_backup() {
    for (options, second, moves) in [
        ("", "", true),
        ("", BACKUP, false),
        ("strategy: first", "", false),
        ("strategy: source", "", false),
        ("sticky: {source: {}}", "", false),
    ] {
        let pool = pool(options, &["", second]);
        let own = pool.endpoint(pick(&pool).expect("a server").index);
        own.health.reachability.update(|it| it.suspect(Duration::ZERO, now()));
        assert_eq!(reached(&pool) != *own.host, moves, "{options} {second}");
        own.back_off(now(), ReasonCode::ConnectTimeout);
        assert!(!reached(&pool).contains(&*own.host), "{options} {second}");
    }
}

#[test]
fn server_with_connect_timeout_is_last_resort() {
    let pool = pool("", &["", ""]);
    pool.endpoint(0).back_off(now(), ReasonCode::ConnectTimeout);
    let failed = [pool.endpoint(1).id];
    assert_eq!(
        [false, true].map(|has_timed_out| pool.has_untried_server(&failed, has_timed_out, now())),
        [true, false]
    );
}

#[test]
fn failback_from_backup_requires_new_successful_connection_to_primary() {
    let pool = pool("closeConnectionsOnFailback: true", &["", BACKUP]);
    let (primary, later) = (pool.endpoint(0), now().saturating_add(Duration::from_secs(60)));
    primary.back_off(now(), ReasonCode::ConnectRefused);
    primary.record_response(now());
    assert!(!pool.endpoint(1).is_preempted(later));
    primary.record_connected(Duration::ZERO);
    assert!(pool.endpoint(1).is_preempted(now()));
}

#[test]
fn server_that_passed_health_check_is_preferred_unless_it_is_a_backup() {
    let pool = pool("healthCheck: {path: /}", &["", "", BACKUP]);
    pool.endpoint(2).health.mark_verified();
    assert_eq!(reached(&pool), "ab");
    pool.endpoint(1).health.mark_verified();
    assert_eq!(reached(&pool), "b");
}

#[test]
fn first_strategy_fills_servers_in_order_and_leaves_backups_idle() {
    let pool = pool("strategy: first", &["maxConnections: 2", "maxConnections: 1", BACKUP]);
    let slots = [(); 4].map(|()| pool.try_acquire_slot(&pick(&pool)?, &[]));
    assert_eq!(slots.map(|slot| Some(slot?.0)), [Some(0), Some(0), Some(1), None]);
}

#[test]
fn outlier_detection_respects_max_ejection_percent_when_all_servers_fail() {
    for (percent, servers, left) in
        [(50, &[""; 4][..], "cd"), (10, &[""; 4], "abcd"), (100, &["", "", BACKUP], "b")]
    {
        let pool = pool(&format!("outlierDetection: {{maxEjectionPercent: {percent}}}"), servers);
        for index in (0..servers.len()).cycle().take(100) {
            fail(&pool, index, now());
        }
        assert_eq!(reached(&pool), left);
    }
}

#[test]
fn outlier_ejection_requires_minimum_request_count_and_error_rate() {
    let pool = pool("outlierDetection: {}", &["", ""]);
    for _ in 0..30 {
        assert_eq!(fail(&pool, 0, now()), None);
        (0..2).for_each(|_| pool.count_success(0, now()));
    }
    assert!((0..9).all(|_| fail(&pool, 1, now()).is_none()));
    assert_eq!(fail(&pool, 1, now()), Some(ServerNotice::Ejected { errors: 10, requests: 10 }));
    assert!(pool.endpoint(1).is_available(now().saturating_add(Duration::from_secs(30))));
    pool.endpoint(0).health.mark_down(now());
    assert_eq!(reached(&pool), "b", "an ejected server is better than none");
}

#[test]
fn the_retry_budget_grows_with_the_requests() {
    for (requests, retries) in [(5, 3), (200, 20)] {
        let pool = pool("retryBudget: {percent: 10, minRetries: 3}", &[""]);
        let budget = pool.retry_budget().expect("a budget");
        (0..requests)
            .for_each(|_| budget.record_request(CoarseInstant::from_instant(Instant::now())));
        assert_eq!((0..100).filter(|_| budget.try_acquire()).count(), retries);
    }
}

#[test]
fn invalid_option_error_names_its_key() {
    for (options, key) in [
        ("strategy: hash", "strategy"),
        ("hash: {by: path}", "hash"),
        ("strategy: hash, hash: {by: body}", "hash.by"),
        ("strategy: hash, hash: {by: cookie}", "hash.name"),
        ("strategy: hash, hash: {by: path, name: a}", "hash.name"),
        ("outlierDetection: {errorPercent: 101}", "outlierDetection.errorPercent"),
        ("outlierDetection: {window: 0s}", "outlierDetection.window"),
        ("retryBudget: {percent: 500}", "retryBudget.percent"),
    ] {
        let compiled = compile(options, &[""]);
        let message = &compiled.runtime_status.services["s@x"].errors[0].message;
        assert!(message.starts_with(&format!("{key}: ")), "{message}");
    }
}
