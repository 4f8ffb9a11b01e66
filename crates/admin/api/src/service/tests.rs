use std::time::UNIX_EPOCH;

use config::Diagnostic;
use config::dynamic::{
    AddPrefix, Middleware, Router, RouterObservability, RouterTls, Server, ServersLoadBalancer,
    Service, TraceVerbosity,
};
use config::static_config::{Api, EntryPoint};
use control::IssuanceStatus;
use provider_api::{ProviderHealth, ProviderStatusReport};
use routing::compile::{CompileError, MiddlewareInfo, ObjectStatus, RouterInfo, ServiceInfo};

use super::*;

fn api(base_path: &str) -> StateHandlers {
    let entry_point = EntryPoint { address: ":80".to_owned(), ..EntryPoint::default() };
    let configuration = StaticConfiguration {
        entry_points: [("web".to_owned(), entry_point)].into(),
        api: Some(Api { base_path: base_path.to_owned(), ..Api::default() }),
        ..StaticConfiguration::default()
    };
    let version = VersionInfo {
        version: "1.2.3".to_owned(),
        codename: "pass".to_owned(),
        start_date: "2026-01-02T03:04:05Z".to_owned(),
    };
    let diagnostic = Diagnostic::warning("deprecated", "a < b").with_object("router \"a@file\"");
    let unreachable = Diagnostic::error("unreachable-provider", "nobody answers");
    let provider = |name: &str, health, updated_at| ProviderStatusReport {
        name: name.into(),
        health,
        updated_at,
    };
    let state = ControlPlaneState {
        static_configuration: Arc::new(configuration),
        runtime: Arc::new(runtime()),
        diagnostics: [diagnostic].into(),
        generation: 1,
        providers: vec![
            provider("file", ProviderHealth::Delivering, Some(UNIX_EPOCH)),
            provider(
                "docker",
                ProviderHealth::Trouble { started_at: UNIX_EPOCH, error: unreachable },
                None,
            ),
        ],
        ..ControlPlaneState::default()
    };
    let order = ManagedCertificateStatus {
        resolver: "le".to_owned(),
        names: vec!["shop.example".to_owned()],
        progress: IssuanceStatus::Waiting {
            why: "refused".to_owned(),
            failure: Default::default(),
            next_try: "soon".to_owned(),
        },
    };
    StateHandlers {
        alerts: None,
        version,
        state: watch::Sender::new(Arc::new(state)).subscribe(),
        orders: CertificateOrders {
            statuses: watch::Sender::new(vec![order]).subscribe(),
            on_demand: None,
        },
        journal: EventJournal::default(),
        traffic: TrafficStats::start(UNIX_EPOCH),
        used_by_cache: Mutex::default(),
        probes: Arc::default(),
    }
}

fn runtime() -> RuntimeStatus {
    let observability = RouterObservability {
        access_logs: Some(true),
        metrics: Some(true),
        tracing: Some(false),
        trace_verbosity: Some(TraceVerbosity::Minimal),
    };
    let good = RouterInfo {
        router: Router {
            entry_points: vec!["web".to_owned()],
            middlewares: vec!["prefix@file".to_owned()],
            service: "s".to_owned(),
            rule: "PathPrefix(`/a&<b>`)".to_owned(),
            priority: 20,
            tls: Some(RouterTls::default()),
            observability: Some(observability),
            ..Router::default()
        }
        .into(),
        entry_points: vec!["web".into()],
        ..RouterInfo::default()
    };
    let bad = RouterInfo {
        router: Router { rule: "Foo(`x`)".to_owned(), priority: i64::MAX, ..Router::default() }
            .into(),
        status: ObjectStatus::Disabled,
        errors: vec![CompileError::new(
            "unknown-service",
            "the service \"nope@file\" does not exist",
        )],
        ..RouterInfo::default()
    };
    let balancer = ServersLoadBalancer {
        servers: vec![Server { url: "http://127.0.0.1:1".to_owned(), ..Server::default() }],
        ..ServersLoadBalancer::default()
    };
    let service = ServiceInfo {
        service: Service { load_balancer: Some(balancer), ..Service::default() }.into(),
        ..ServiceInfo::default()
    };
    let middleware = MiddlewareInfo {
        middleware: Middleware {
            add_prefix: Some(AddPrefix { prefix: "/x".to_owned() }),
            ..Middleware::default()
        }
        .into(),
        ..MiddlewareInfo::default()
    };
    RuntimeStatus {
        routers: [("good@file".to_owned(), good), ("bad@file".to_owned(), bad)].into(),
        services: [
            ("s@file".to_owned(), service),
            ("noop@internal".to_owned(), ServiceInfo::default()),
        ]
        .into(),
        middlewares: [("prefix@file".to_owned(), middleware)].into(),
        ..RuntimeStatus::default()
    }
}

fn ask(pages: &StateHandlers, target: &str) -> (u16, String, ApiResponse) {
    let (path, query) = match target.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (target, None),
    };
    let answer = pages.handle_get(path, query);
    let body = String::from_utf8_lossy(&answer.body).into_owned();
    (answer.status.as_u16(), body, answer)
}

/// Expects this answer to a GET.
fn check(target: &str, status: u16, body: &str) {
    let (found_status, found_body, _) = ask(&api("/"), target);
    assert_eq!((found_status, found_body.as_str()), (status, body), "target {target}");
}

/// Expects a list with these names, and this next page.
fn check_list(target: &str, names: &[&str], next_page: &str) {
    let (status, body, response) = ask(&api("/"), target);
    assert_eq!(status, 200, "target {target}");
    let items: Vec<serde_json::Value> = serde_json::from_str(&body).expect("a list");
    let found: Vec<_> = items.iter().map(|item| item["name"].as_str().unwrap_or("")).collect();
    assert_eq!(found, names, "target {target}");
    assert_eq!(response.headers["x-next-page"], next_page, "target {target}");
}

const GOOD: &str = r#""entryPoints":["web"],"middlewares":["prefix@file"],"service":"s","rule":"PathPrefix(`/a\u0026\u003cb\u003e`)","priority":20"#;
const OBSERVED: &str = r#""observability":{"accessLogs":true,"metrics":true,"tracing":false,"traceVerbosity":"minimal"},"status":"enabled","using":["web"]"#;
const BAD: &str = r#""rule":"Foo(`x`)","priority":9223372036854775807,"error":["the service \"nope@file\" does not exist"],"status":"disabled""#;
const BALANCER: &str = r#""loadBalancer":{"servers":[{"url":"http://127.0.0.1:1"}],"strategy":"wrr","passHostHeader":true,"responseForwarding":{"flushInterval":"100ms"}},"status":"enabled","usedBy":["good@file"]"#;
const PREFIX: &str = r#""addPrefix":{"prefix":"/x"},"status":"enabled","usedBy":["good@file"]"#;

#[test]
fn rawdata_lists_all_objects_in_traefik_field_order() {
    check(
        "/api/rawdata",
        200,
        &format!(
            "{{\"routers\":{{\"bad@file\":{{{BAD}}},\"good@file\":{{{GOOD},\"tls\":{{}},{OBSERVED}}}}},\
             \"middlewares\":{{\"prefix@file\":{{{PREFIX}}}}},\
             \"services\":{{\"noop@internal\":{{\"status\":\"enabled\"}},\"s@file\":{{{BALANCER}}}}}}}\n"
        ),
    );
}

#[test]
fn object_response_includes_name_provider_and_type() {
    check(
        "/api/http/routers/good@file",
        200,
        &format!(
            "{{{GOOD},\"tls\":{{\"options\":\"default\"}},{OBSERVED},\"name\":\"good@file\",\
             \"provider\":\"file\",\"priorityStr\":\"20\"}}\n"
        ),
    );
    check(
        "/api/http/routers/bad%40file",
        200,
        &format!(
            "{{{BAD},\"name\":\"bad@file\",\"provider\":\"file\",\
             \"priorityStr\":\"9223372036854775807\"}}\n"
        ),
    );
    check(
        "/api/http/services/s@file",
        200,
        &format!(
            "{{{BALANCER},\"name\":\"s@file\",\"provider\":\"file\",\"type\":\"loadbalancer\"}}\n"
        ),
    );
    check(
        "/api/http/middlewares/prefix@file",
        200,
        &format!(
            "{{{PREFIX},\"name\":\"prefix@file\",\"provider\":\"file\",\"type\":\"addprefix\"}}\n"
        ),
    );
}

#[test]
fn version_endpoint_returns_json_without_a_trailing_newline() {
    check(
        "/api/version",
        200,
        r#"{"Version":"1.2.3","Codename":"pass","startDate":"2026-01-02T03:04:05Z"}"#,
    );
}

#[test]
fn diagnostics_are_listed() {
    check(
        "/api/diagnostics",
        200,
        &format!(
            "[{{\"severity\":\"warning\",\"code\":\"deprecated\",\"object\":\"router \\\"a@file\\\"\",\
             \"message\":\"a \\u003c b\",\"text\":\"warning: router \\\"a@file\\\": a \\u003c b\",\
             \"documentation\":\"{}\"}}]\n",
            config::diagnostic_codes::docs_reference("deprecated")
        ),
    );
}

#[test]
fn diagnostic_code_endpoint_returns_an_explanation() {
    let pages = api("");
    let (status, text, _) = ask(&pages, "/api/diagnostics/deprecated");
    assert_eq!(status, 200);
    assert!(text.starts_with("{\"code\":\"deprecated\",\"explanation\":\""), "{text}");
    assert_eq!(ask(&pages, "/api/diagnostics/nothing").0, 404);
}

#[test]
fn lists_are_filtered_and_sorted() {
    check_list("/api/http/routers", &["bad@file", "good@file"], "1");
    check_list("/api/http/routers?direction=desc", &["good@file", "bad@file"], "1");
    check_list("/api/http/routers?sortBy=priority", &["good@file", "bad@file"], "1");
    check_list("/api/http/routers?per_page=1", &["bad@file"], "2");
    check_list("/api/http/routers?status=disabled", &["bad@file"], "1");
    check_list("/api/http/routers?search=PREFIX", &["good@file"], "1");
    check_list("/api/http/routers?serviceName=s@file", &["good@file"], "1");
    check_list("/api/http/routers?middlewareName=prefix@file", &["good@file"], "1");
    check_list("/api/http/services?sortBy=servers", &["noop@internal", "s@file"], "1");
    check_list("/api/http/middlewares", &["prefix@file"], "1");
    check_list("/api/entrypoints", &["web"], "1");
    check_list("/api/http/routers?middlewareName=prefix", &[], "1");
    check_list("/api/tcp/routers", &[], "1");
    check_list("/api/certificates", &[], "1");
}

#[test]
fn unknown_objects_get_404_and_invalid_pages_400() {
    check("/api/http/routers/zz", 404, "{\"message\":\"router not found: zz\"}\n");
    check("/api/entrypoints/zz", 404, "{\"message\":\"entry point not found: zz\"}\n");
    check("/api/certificates/zz", 404, "{\"message\":\"certificate not found: zz\"}\n");
    check("/api/nope", 404, "404 page not found\n");
    check("/api/http/routers?page=-1", 400, "{\"message\":\"invalid request: page: -1\"}\n");
}

#[test]
fn api_is_served_only_under_its_base_path() {
    let api = api("/base/");
    let (status, ..) = ask(&api, "/base/api/version");
    assert_eq!(status, 200);
    let (status, ..) = ask(&api, "/api/version");
    assert_eq!(status, 404);
}

#[test]
fn debug_endpoints_return_404_by_default() {
    check("/debug/vars", 404, "404 page not found\n");
    check("/debug/pprof/", 404, "404 page not found\n");
}

#[test]
fn used_by_index_is_rebuilt_only_when_the_runtime_snapshot_changes() {
    let pages = api("/");
    let runtime = Arc::clone(&pages.state().runtime);
    let first = pages.used_by_index(&runtime);
    assert!(Arc::ptr_eq(&first, &pages.used_by_index(&runtime)));
    assert!(!Arc::ptr_eq(&first, &pages.used_by_index(&Arc::new(RuntimeStatus::clone(&runtime)))));
}

#[test]
fn support_dump_is_a_tar_gz_of_version_and_configuration() {
    let (status, _, answer) = ask(&api("/"), "/api/support-dump");
    assert_eq!(status, 200);
    let mut archive = Vec::new();
    let mut decoder = flate2::read::GzDecoder::new(&answer.body[..]);
    std::io::Read::read_to_end(&mut decoder, &mut archive).expect("gzip");
    assert_eq!(archive.len() % 512, 0);
    for name in ["version.json", "static-config.json", "runtime-config.json"] {
        let is_there = archive.chunks(512).any(|block| block.starts_with(name.as_bytes()));
        assert!(is_there, "{name}");
    }
}

#[test]
fn search_finds_names_rules_and_servers() {
    let found = |kind: &str, name: &str, text: &str| {
        format!(
            "[{{\"kind\":\"{kind}\",\"protocol\":\"http\",\"name\":\"{name}\",\"text\":\"{text}\"}}]\n"
        )
    };
    check("/api/search?search=BAD%40", 200, &found("router", "bad@file", "Foo(`x`)"));
    check("/api/search?search=foo%28", 200, &found("router", "bad@file", "Foo(`x`)"));
    let server = found("server", "http://127.0.0.1:1", "s@file");
    check("/api/search?search=127.0.0.1:1", 200, &server);
    check("/api/search?search=nobody", 200, "[]\n");
}

#[test]
fn x_total_count_is_sent_only_on_request() {
    let total = |target| ask(&api("/"), target).2.headers.get("x-total-count").cloned();
    assert_eq!(total("/api/http/routers?per_page=1"), None);
    let told = total("/api/http/routers?per_page=1&total=true").expect("a number");
    assert_eq!(told, "2");
    check("/api/journal?event=health", 200, "[]\n");
    check("/api/http/servers", 200, "[]\n");
}

#[test]
fn overview_reports_provider_states() {
    let (_, body, _) = ask(&api("/"), "/api/overview");
    let overview: serde_json::Value = serde_json::from_str(&body).expect("an overview");
    let begin = "1970-01-01T00:00:00Z";
    let expected = serde_json::json!([
        {"name": "file", "status": "delivering", "updated": begin},
        {"name": "docker", "status": "trouble", "since": begin, "error": "nobody answers"},
    ]);
    assert_eq!(overview["providerStates"], expected);
}

#[test]
fn certificate_orders_report_status_error_and_next_retry() {
    let (_, body, _) = ask(&api("/"), "/api/certificates/orders");
    let orders: serde_json::Value = serde_json::from_str(&body).expect("JSON");
    let expected = serde_json::json!([{
        "resolver": "le",
        "names": ["shop.example"],
        "health": {
            "state": "error",
            "code": "certificate-order-failed",
            "cause": "The certificate order failed: refused.",
            "order": {"resolver": "le", "domains": ["shop.example"], "nextTry": "soon"},
        },
        "status": "waiting",
        "why": "refused",
        "nextTry": "soon",
    }]);
    assert_eq!(orders, expected);
}
