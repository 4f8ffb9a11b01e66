//! Tells a visitor's failure from a policy denial, and words it.

use availability::Outcome;
use control::ControlPlaneState;
use exchange::ProxyError;
use routing::qualify;
use telemetry::ReasonCode;
use telemetry::visits::{VisitResult, VisitSubject};

use crate::code::Code;
use crate::verdict::{ObjectKind, State, Verdict};

/// Returns `None` for a response that the operator has configured.
pub(crate) fn to_outcome(
    state: &ControlPlaneState,
    subject: &VisitSubject,
    result: &VisitResult,
) -> Option<Outcome> {
    Some(match result {
        VisitResult::Upstream(status) => Outcome::Status(*status),
        VisitResult::Local(status @ ..400) => Outcome::Status(*status),
        VisitResult::Local(status) => {
            let VisitSubject::Router(router) = subject else { return None };
            let name = qualify(&state.runtime.routers.get(router)?.router.service, router);
            let service = &state.runtime.services.get(&name)?.service;
            // nginx's limits and maintenance pages return 503.
            let is_unintended = service.files.is_some()
                || service.failover.is_some()
                || service.nginx.is_some() && *status != 503;
            is_unintended.then_some(Outcome::Status(*status))?
        }
        VisitResult::Middleware(_, ..300 | 304) => Outcome::Cached,
        VisitResult::Middleware(name, status @ 500..) => {
            let kind = state.active_middleware(name)?.kind();
            let is_denial =
                DENYING_KINDS.contains(&kind) || kind == "ingressNGINX" && *status == 503;
            (!is_denial).then_some(Outcome::Undelivered)?
        }
        VisitResult::Middleware(..) | VisitResult::Inconclusive => return None,
        VisitResult::DependencyFailed(_) => Outcome::Undelivered,
        VisitResult::Abandoned => Outcome::Abandoned,
        VisitResult::ProxyError(reason) => match reason {
            ReasonCode::NoHealthyServer
            | ReasonCode::RouterClosed
            | ReasonCode::ServersBusy
            | ReasonCode::MemoryShort
            | ReasonCode::DescriptorsShort
            | ReasonCode::PortsExhausted => Outcome::Undelivered,
            _ if ProxyError::before_sending(*reason).is_unreachable() => Outcome::Undelivered,
            _ if ProxyError::before_sending(*reason).status() == 504 => Outcome::TimedOut,
            _ => Outcome::Cut,
        },
    })
}

pub(crate) fn is_maintenance_page(state: &ControlPlaneState, result: &VisitResult) -> bool {
    let VisitResult::Middleware(name, 500..) = result else { return false };
    state.active_middleware(name).is_some_and(|settings| settings.kind() == "maintenance")
}

/// Describes the failures of a router's visitors by the last one.
pub(crate) fn failure_verdict(
    state: State,
    percent: usize,
    last: Option<&VisitResult>,
    router: &str,
) -> Verdict {
    let (code, example) = match last {
        Some(VisitResult::Middleware(name, status)) => {
            (Code::RequestsFailing, format!("`{name}` returns status {status}"))
        }
        Some(VisitResult::DependencyFailed(name)) => {
            (Code::RequestsFailing, format!("the service of `{name}` is unavailable"))
        }
        Some(VisitResult::Local(status @ 400..)) => {
            (Code::RequestsFailing, format!("status {status}"))
        }
        Some(VisitResult::Upstream(status @ 400..)) => {
            (Code::UpstreamFailing, format!("the upstream returns status {status}"))
        }
        Some(VisitResult::ProxyError(reason)) => {
            (Code::UpstreamFailing, reason.as_str().to_owned())
        }
        None => (Code::UpstreamFailing, "they get no response".to_owned()),
        Some(_) => (Code::UpstreamFailing, "their clients give up waiting".to_owned()),
    };
    Verdict::new(state, code, format!("{percent}% of the latest requests fail: {example}."))
        .with_fix("See Requests, and the application's log.")
        .with_object(ObjectKind::Routers, router)
}

/// The middlewares that deny requests with a status of the operator's choice. They mark a 5xx
/// that they send for lack of something as a failed dependency.
const DENYING_KINDS: &[&str] = &[
    "browserCheck",
    "crowdsec",
    "fail2ban",
    "filterRequest",
    "geoblock",
    "geoblockFile",
    "ipAllowList",
    "ipWhiteList",
    "maintenance",
    "respond",
    "waf",
];
