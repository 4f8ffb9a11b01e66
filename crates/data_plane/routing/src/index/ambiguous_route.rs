//! The route for a request whose readings select routers with different guards.

use std::sync::Arc;

use exchange::{Exchange, InternalService, LocalFuture, Preview, Response, ready};
use http::StatusCode;
use telemetry::ReasonCode;

use super::IndexedRouter;
use crate::rule::{Rule, RuleSyntax};
use crate::{Route, RouteTarget, Service, ServiceKind};

/// Returns a router that responds with 400. It is in no bucket.
pub(super) fn build() -> Box<IndexedRouter> {
    let name: Arc<str> = "ambiguous-path@internal".into();
    let rule = Rule::parse("PathPrefix(`/`)", RuleSyntax::V3).expect("the rule is valid");
    let route = build_route(&name, &rule);
    Box::new(IndexedRouter {
        rule: Arc::new(rule),
        priority: 0,
        tie_breaker: (0, name),
        placement: Default::default(),
        access: Default::default(),
        route: Arc::new(route),
    })
}

/// Returns a route that responds with 400.
pub(super) fn build_route(name: &Arc<str>, rule: &Rule) -> Route {
    let kind = ServiceKind::Internal(Arc::new(AmbiguousPathService));
    let service = Service { name: Arc::clone(name), stages: Box::default(), kind };
    Route {
        name: Arc::clone(name),
        rule: rule.shared_text(),
        stages: Box::default(),
        target: RouteTarget::Service(Arc::new(service)),
        identity_filter: None,
        has_later_cache: false,
        tls_options: None,
        has_gateway_listener: false,
        cert_resolver: None,
        denied_characters: Default::default(),
        service_name: Arc::clone(name),
        observability: Default::default(),
        timeouts: None,
        sampler: Arc::default(),
        next_copy_at: Default::default(),
        load: Default::default(),
    }
}

struct AmbiguousPathService;

impl InternalService for AmbiguousPathService {
    fn respond<'a>(&'a self, _: &'a mut Exchange) -> LocalFuture<'a, Response> {
        ready(bad_request())
    }

    fn kind(&self) -> &'static str {
        "answer"
    }

    fn error_reason(&self) -> ReasonCode {
        ReasonCode::AmbiguousPath
    }

    fn preview(&self, _: &Exchange) -> Option<Preview> {
        Some(Preview::respond(bad_request(), "the path is ambiguous"))
    }
}

fn bad_request() -> Response {
    Response::error(StatusCode::BAD_REQUEST, "Bad Request")
}
