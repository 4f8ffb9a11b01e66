use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use header_list::HeaderList;
use http::{HeaderValue, Method, StatusCode, Version};

use super::*;

/// What happens to a request, told to its trace.
fn traced(tracing: TraceSettings, headers: &HeaderList, is_detailed: bool) -> Trace {
    let request = ServerSpanRequest {
        entry_point: &"web".into(),
        method: &Method::GET,
        version: Version::HTTP_11,
        target: "/a%20b?x=1",
        host: &HeaderValue::from_static("example.org"),
        headers,
        content_length: Some(0),
        client: SocketAddr::from(([10, 0, 0, 1], 1234)),
    };
    Trace::begin(&Rc::new(tracing), &request, is_detailed, Instant::now())
}

fn call(trace: &mut Trace, service: Option<&str>, status: u16) {
    let headers = HeaderList::new();
    let (server, method) = ("http://10.0.0.2:80", &Method::GET);
    let request = ClientSpanRequest { method, server, target: "/", headers: &headers };
    let service: Option<Arc<str>> = service.map(Into::into);
    trace.start_upstream_call(service.as_ref(), &request, Instant::now());
    let status = StatusCode::from_u16(status).expect("a status");
    trace.end_upstream_call(status, Some(&headers), Instant::now());
}

fn finish(trace: Trace, status: u16) -> Vec<Span> {
    let status = StatusCode::from_u16(status).expect("a status");
    trace.finish(status, None, Instant::now())
}

/// Expects spans, each with the way to it: `GET/Router/Service`, and `!` where it failed.
#[track_caller]
fn check(spans: &[Span], expected: &[&str]) {
    let ways: Vec<_> = spans.iter().map(|span| way(spans, span)).collect();
    assert_eq!(ways, expected);
}

fn way(spans: &[Span], span: &Span) -> String {
    let name = format!("{}{}", span.name.as_str(), if span.error.is_some() { "!" } else { "" });
    match spans.iter().find(|it| Some(it.context.span_id) == span.parent) {
        // Only where it ends is it said that it failed.
        Some(parent) => format!("{}/{name}", way(spans, parent).replace('!', "")),
        None => name,
    }
}

fn names(names: [&str; 3]) -> [Arc<str>; 3] {
    names.map(Into::into)
}

#[test]
fn minimal_trace_has_entry_point_and_upstream_spans() {
    let mut trace = traced(TraceSettings::new(1.0), &HeaderList::new(), false);
    let [router, rule, service] = names(["r@file", "Path(`/`)", "s@file"]);
    trace.enter_router(0, [&router, &rule, &service], Instant::now());
    trace.enter_middleware(0, "Headers", &router, Instant::now());
    call(&mut trace, None, 401);
    call(&mut trace, Some("s@file"), 404);
    check(&finish(trace, 404), &["GET", "GET/AuthRequest", "GET/ReverseProxy!"]);
}

#[test]
fn detailed_trace_has_router_middleware_and_service_spans() {
    let mut trace = traced(TraceSettings::new(1.0), &HeaderList::new(), true);
    let [router, rule, service] = names(["r@file", "Path(`/`)", "s@file"]);
    trace.enter_router(0, [&router, &rule, &service], Instant::now());
    trace.enter_middleware(0, "Retry", &router, Instant::now());
    trace.enter_middleware(1, "", &router, Instant::now());
    trace.enter_middleware(2, "CustomError", &router, Instant::now());
    call(&mut trace, Some("s@file"), 502);
    trace.resume_middleware(2);
    let mut page = trace.parent_span().start_subrequest();
    call(&mut page, Some("pages@file"), 200);
    let pages = page.finish_subrequest(Instant::now());
    trace.record_retry(0, Instant::now());
    trace.enter_middleware(2, "CustomError", &router, Instant::now());
    call(&mut trace, Some("s@file"), 200);
    let mut spans = finish(trace, 200);
    let tries: Vec<_> = spans.iter().filter(|span| span.name.as_str() == "Retry").collect();
    assert_eq!(tries[0].attributes.len(), 1);
    assert_eq!(tries[1].attributes[0], tries[0].attributes[0]);
    assert_eq!(tries[1].attributes[1].value, AttributeValue::Integer(1));
    spans.extend(pages);
    check(
        &spans,
        &[
            "GET",
            "GET/Router",
            "GET/Router/Retry",
            "GET/Router/Retry/CustomError",
            "GET/Router/Retry/CustomError/Service",
            "GET/Router/Retry/CustomError/Service/ReverseProxy!",
            "GET/Router/Retry",
            "GET/Router/Retry/CustomError",
            "GET/Router/Retry/CustomError/Service",
            "GET/Router/Retry/CustomError/Service/ReverseProxy",
            "GET/Router/Retry/CustomError/Service",
            "GET/Router/Retry/CustomError/Service/ReverseProxy",
        ],
    );
}

#[test]
fn failover_service_gets_a_sibling_span() {
    let mut trace = traced(TraceSettings::new(1.0), &HeaderList::new(), true);
    let [router, rule, service] = names(["r@file", "Path(`/`)", "s@file"]);
    trace.enter_router(0, [&router, &rule, &service], Instant::now());
    trace.enter_middleware(0, "", &router, Instant::now());
    call(&mut trace, Some("main@file"), 500);
    trace.switch_service(1, Instant::now());
    call(&mut trace, Some("fallback@file"), 200);
    check(
        &finish(trace, 200),
        &[
            "GET",
            "GET/Router",
            "GET/Router/Service",
            "GET/Router/Service/ReverseProxy!",
            "GET/Router/Service",
            "GET/Router/Service/ReverseProxy",
        ],
    );
}

#[test]
fn denying_middleware_marks_span_as_error() {
    for (is_detailed, expected) in [(false, &["GET!"][..]), (true, &["GET", "GET/BasicAuth!"])] {
        let mut trace = traced(TraceSettings::new(1.0), &HeaderList::new(), is_detailed);
        trace.enter_middleware(0, "BasicAuth", &"auth@file".into(), Instant::now());
        trace.record_middleware_response("BasicAuth", StatusCode::UNAUTHORIZED);
        check(&finish(trace, 401), expected);
    }
}

#[test]
fn parent_sampling_flag_overrides_sample_rate() {
    let caller = |flags: &str| {
        let text = format!("00-{}-{}-{flags}", "a".repeat(32), "b".repeat(16));
        HeaderList::from_iter([(
            http::HeaderName::from_static("traceparent"),
            HeaderValue::try_from(text).expect("a value"),
        )])
    };
    let recorded = |rate, headers: &HeaderList| {
        let mut trace = traced(TraceSettings::new(rate), headers, false);
        call(&mut trace, Some("s@file"), 200);
        finish(trace, 200).len()
    };
    assert_eq!(recorded(0.0, &HeaderList::new()), 0);
    assert_eq!(recorded(1.0, &HeaderList::new()), 2);
    assert_eq!(recorded(0.0, &caller("01")), 2);
    assert_eq!(recorded(1.0, &caller("00")), 0);
}

#[test]
fn sample_rate_is_respected() {
    let tracing = TraceSettings::new(0.25);
    let count = (0..10_000).filter(|_| tracing.should_sample(TraceId::random())).count();
    // Twenty standard deviations to either side.
    assert!((1600..3400).contains(&count), "{count}");
}

#[test]
fn unsampled_trace_is_still_propagated() {
    let mut trace = traced(TraceSettings::new(0.0), &HeaderList::new(), true);
    let mut headers = HeaderList::new();
    let request = ClientSpanRequest {
        method: &Method::GET,
        server: "http://10.0.0.2:80",
        target: "/",
        headers: &HeaderList::new(),
    };
    let context = trace.start_upstream_call(Some(&"s@file".into()), &request, Instant::now());
    let _ = trace.inject_context(context, &mut headers);
    let text = headers["traceparent"].to_str().expect("a text");
    assert_eq!(text, format!("00-{}-{}-00", trace.context().trace_id, context.span_id));
}

#[test]
fn span_size_estimate_includes_shared_strings() {
    let mut trace = traced(TraceSettings::new(1.0), &HeaderList::new(), true);
    let rule = "Host(`a.org`) || ".repeat(1000);
    let [router, rule, service] = names(["r@file", &rule, "s@file"]);
    trace.enter_router(0, [&router, &rule, &service], Instant::now());
    let spans = finish(trace, 200);
    assert!(spans[1].estimated_size() > rule.len());
}

#[test]
fn trace_id_without_parent_span_starts_root_span() {
    let mut tracing = TraceSettings::new(1.0);
    tracing.propagators = Propagators::parse("xray,b3").expect("known names");
    let begin = |name: &'static str, value: &'static str| {
        let mut headers = HeaderList::new();
        headers.append(name, HeaderValue::from_static(value));
        finish(traced(tracing.clone(), &headers, false), 200)
    };
    let spans = begin("x-amzn-trace-id", "Root=1-0af76519-16cd43dd8448eb211c80319c");
    assert_eq!(spans[0].context.trace_id.to_string(), "0af7651916cd43dd8448eb211c80319c");
    assert_eq!((spans[0].parent, spans[0].has_remote_parent), (None, false));
    assert!(begin("b3", "0").is_empty());
}
