//! Judges the report of one request of a site check.

use std::sync::Arc;

use availability::CheckGrade;
use config::redacted_url;
use control::ControlPlaneState;
use exchange::ProxyError;
use routing::ServerUrlScheme;
use routing::site_check::{CheckHandler, CheckOutcome, SiteCheckReport};
use telemetry::ReasonCode;
use util::url::{UrlParts, split_host_port};

use crate::code::Code;
use crate::site_routes::{CheckTarget, Expectation};
use crate::verdict::{ObjectKind, State, Verdict};

pub(crate) const SERVER_NAME_ADVICE: &str =
    "Set `serverName` to the site's hostname in a servers transport.";

pub(crate) fn judge(
    state: &ControlPlaneState,
    target: &CheckTarget,
    report: &SiteCheckReport,
) -> Verdict {
    let mut judged =
        Vec::from_iter(report.outcomes.iter().map(|it| (it, judge_outcome(state, target, it))));
    // A fixed error page as a fallback neither closes the site nor keeps it up.
    if judged.iter().any(|(_, it)| it.code != Code::RequestsMaintenance) {
        judged.retain(|(_, it)| it.code != Code::RequestsMaintenance);
    }
    if let Some((name, error)) = report.auth_failures.first() {
        // That error quotes the response, which may echo the middleware's credentials.
        let error = match state.active_middleware(name).map(|it| it.kind()) {
            Some("oAuthIntrospection") => "token introspection failed",
            _ => error,
        };
        let (code, noun) = match state.active_middleware(name).map(|settings| settings.kind()) {
            Some("rateLimit" | "crowdsec" | "sablier") => (Code::RequestsFailing, "service"),
            _ => (Code::AuthUnavailable, "authentication service"),
        };
        let cause = format!("The {noun} of `{name}` is unavailable: {error}.");
        return Verdict::new(State::Error, code, cause)
            .with_fix(
                "Start the service, or correct its address and credentials in the middleware.",
            )
            .with_object(ObjectKind::Middlewares, name);
    }
    let Some((_, worst)) =
        judged.iter().rev().max_by_key(|(_, it)| (it.state, it.code != Code::UpstreamUnreachable))
    else {
        return Verdict::new(
            State::Unchecked,
            Code::RequestsUnchecked,
            "The check reached no server.",
        );
    };
    let (mut worst, total) = (worst.clone(), judged.len());
    let failed = judged.iter().filter(|(_, it)| it.state == State::Error).count();
    if failed > 0 && total > 1 {
        // A standby gets nothing while a primary accepts connections, even if that one fails.
        let uses_standby = judged
            .iter()
            .all(|(outcome, it)| outcome.is_standby || it.code == Code::UpstreamUnreachable);
        let mut working = judged.iter().filter(|(_, it)| it.state != State::Error);
        if working.any(|(outcome, _)| uses_standby || !outcome.is_standby) {
            worst.state = State::Warning;
        }
        worst.cause = format!("{} Affected upstreams: {failed} of {total}.", worst.cause).into();
    }
    worst
}

pub(crate) fn judge_outcome(
    state: &ControlPlaneState,
    target: &CheckTarget,
    outcome: &CheckOutcome,
) -> Verdict {
    let status = outcome.result.as_ref().map_or_else(ProxyError::status, |it| it.status).as_u16();
    let error = outcome.result.as_ref().err();
    let what = match error {
        Some(error) => error.detail.as_deref().unwrap_or(error.reason.as_str()).to_owned(),
        None => format!("status {status}"),
    };
    let failed = |code, cause: String, fix: &'static str| {
        Verdict::new(State::Error, code, cause).with_fix(fix)
    };
    let path = &target.request.path;
    if let Some(verdict) =
        judge_expected(target, outcome).or_else(|| judge_redirect(target, outcome))
    {
        return verdict;
    }
    match &outcome.handler {
        CheckHandler::Listener => failed(
            Code::RouteClosed,
            format!("The entry point `{what}` is not open."),
            "See the log for why.",
        ),
        CheckHandler::Tls => {
            let fix = "Check the TLS options: versions, cipher suites and ALPN must suit the certificate and browsers.";
            failed(Code::TlsFailed, format!("The TLS handshake fails: {what}."), fix)
        }
        CheckHandler::Routing(reason) => {
            let reason = reason.map_or("rejected", ReasonCode::as_str);
            let cause = format!("`{}` gets {what} ({reason}).", target.url());
            failed(Code::RouteMissing, cause, "Trace this URL on the Explain page.")
        }
        CheckHandler::Server { service, server, has_health_check } => {
            let url = redacted_url(&server.url);
            // These reject the request itself: plain HTTP on a TLS port, or an unknown hostname.
            // Other paths may need parameters, and a wildcard's example is not a real name.
            let is_home = path == "/" && !target.request.host.starts_with("site-check.");
            let is_rejected = matches!(status, 400 | 421) && is_home && !has_health_check;
            let verdict = match error {
                Some(error) if is_unreachable(error) => {
                    let cause = format!("`{url}` is unreachable: {}.", error.message());
                    failed(Code::UpstreamUnreachable, cause, connection_advice(error.reason))
                }
                None if status == 404 && is_home && server.scheme.is_cgi_gateway() => {
                    no_home_page(&what)
                }
                None if status < 500 && !is_rejected => return passed(target, status),
                None if status == 421 && server.scheme == ServerUrlScheme::Https => {
                    let cause = format!(
                        "`{url}` returns 421: the TLS server name (SNI) is missing, or does not match the hostname."
                    );
                    failed(Code::UpstreamFailing, cause, SERVER_NAME_ADVICE)
                }
                _ => {
                    let cause = format!("`{url}` fails on `GET {path}`: {what}.");
                    failed(Code::UpstreamFailing, cause, "Check the application's log.")
                }
            };
            verdict.with_object(ObjectKind::Services, service)
        }
        CheckHandler::LocalService(name) if &**name == "closed@internal" => {
            let cause = "The router is disabled, and denies all requests.".to_owned();
            failed(Code::ConfigurationError, cause, "See Diagnostics for its error.")
        }
        _ if status < 400 => passed(target, status),
        CheckHandler::Middleware(name) => {
            let kind = state.active_middleware(name).map_or("", |it| it.kind());
            judge_local(kind, name, target, status, &what)
                .with_object(ObjectKind::Middlewares, name)
        }
        CheckHandler::LocalService(name) => {
            let kind = match state.runtime.services.get(name).map(|info| &info.service) {
                Some(service) if service.files.is_some() => "files",
                Some(service) if service.answer.is_some() => "respond",
                Some(service) if service.nginx.is_some() => "nginx",
                _ => "",
            };
            judge_local(kind, name, target, status, &what).with_object(ObjectKind::Services, name)
        }
    }
}

/// Returns the servers that respond worse than a sibling, by ID. A standby may serve an error page.
pub(crate) fn failed_servers(
    state: &ControlPlaneState,
    target: &CheckTarget,
    report: &SiteCheckReport,
) -> Vec<(u64, Verdict)> {
    if report.outcomes.len() < 2 {
        return Vec::new();
    }
    let judged =
        report.outcomes.iter().filter(|outcome| !outcome.is_standby).filter_map(|outcome| {
            let CheckHandler::Server { service, server, .. } = &outcome.handler else {
                return None;
            };
            let status = outcome.result.as_ref().ok().map(|response| response.status.as_u16());
            Some((service, server, status, judge_outcome(state, target, outcome)))
        });
    let judged = Vec::from_iter(judged);
    let passed = Vec::from_iter(judged.iter().filter(|(.., verdict)| verdict.state == State::Ok));
    let mut failed = Vec::new();
    for (service, server, status, verdict) in &judged {
        let has_page =
            passed.iter().any(|(other, _, status, _)| other == service && *status < Some(400));
        if verdict.state == State::Error
            && verdict.code != Code::UpstreamUnreachable
            && !passed.is_empty()
        {
            failed.push((server.endpoint.id, verdict.clone()));
        } else if *status == Some(404) && has_page {
            let cause = format!(
                "`{}` returns 404 for a page that others serve.",
                redacted_url(&server.url)
            );
            failed.push((
                server.endpoint.id,
                Verdict::new(State::Error, Code::UpstreamFailing, cause),
            ));
        }
    }
    failed
}

/// Compares a response with the operator's settings, if there are any.
fn judge_expected(target: &CheckTarget, outcome: &CheckOutcome) -> Option<Verdict> {
    let status = outcome.result.as_ref().ok()?.status.as_u16();
    let service = match &outcome.handler {
        CheckHandler::Server { service, .. } => service,
        CheckHandler::LocalService(service) if &**service != "closed@internal" => service,
        _ => return None,
    };
    let expected = match target.expectation {
        Expectation::Status(expected) if status == expected => return Some(passed(target, status)),
        Expectation::Status(expected) => expected.to_string(),
        Expectation::Success if status >= 400 => "one below 400".to_owned(),
        Expectation::Success | Expectation::Learned => return None,
    };
    let cause = format!("`{}` responds with status {status} instead of {expected}.", target.url());
    Some(
        Verdict::new(State::Error, Code::UpstreamFailing, cause)
            .with_fix("Check the application's log, or correct the site's check.")
            .with_object(ObjectKind::Services, service),
    )
}

/// Finds a redirect to an address that only the proxy can reach.
fn judge_redirect(target: &CheckTarget, outcome: &CheckOutcome) -> Option<Verdict> {
    let CheckHandler::Server { service, server, .. } = &outcome.handler else { return None };
    let location = UrlParts::split(outcome.result.as_ref().ok()?.location.as_deref()?);
    let host = location.scheme.map(|_| split_host_port(location.host_port()).0)?;
    let address = host.parse::<std::net::IpAddr>();
    let is_upstream = location.host_port() == UrlParts::split(&server.url).host_port();
    let is_internal = is_upstream && (address.is_ok() || !host.contains('.'))
        || host == "localhost"
        || address.is_ok_and(|address| address.is_loopback() || address.is_unspecified());
    (is_internal && host != target.request.host).then(|| {
        let cause = format!("`{}` redirects to the internal address `{host}`.", target.url());
        Verdict::new(State::Error, Code::RouteExternal, cause)
            .with_fix("Set the application's public URL.")
            .with_object(ObjectKind::Services, service)
    })
}

/// Grades the last report of a check. Returns `None` if a policy has decided the response.
pub(crate) fn grade(
    target: &CheckTarget,
    report: &SiteCheckReport,
    verdict: &Verdict,
) -> Option<CheckGrade> {
    let is_unsupported = |outcome: &CheckOutcome| match (&outcome.handler, &outcome.result) {
        (CheckHandler::Server { .. }, Ok(response)) => {
            matches!(response.status.as_u16(), 400 | 421 | 501 | 505)
        }
        // A gRPC server resets the stream.
        (CheckHandler::Server { server, .. }, Err(error)) => {
            error.reason == ReasonCode::UpstreamResetBeforeHeaders
                && !server.url.starts_with("http:")
        }
        _ => false,
    };
    if verdict.state == State::Error {
        if has_timed_out(report) {
            return Some(CheckGrade::TimedOut);
        }
        let is_understood =
            !report.auth_failures.is_empty() || !report.outcomes.iter().any(is_unsupported);
        return Some(if is_understood { CheckGrade::Broken } else { CheckGrade::Unsupported });
    }
    let grades = report.outcomes.iter().filter_map(|outcome| {
        match (&outcome.handler, outcome.result.as_ref().ok()?.status.as_u16()) {
            (_, status) if status < 400 || target.expectation == Expectation::Status(status) => {
                Some(CheckGrade::Success)
            }
            (CheckHandler::Server { .. }, ..500) => Some(CheckGrade::ClientError),
            (CheckHandler::LocalService(_), _) if verdict.code == Code::UpstreamIndex => {
                Some(CheckGrade::ClientError)
            }
            _ => None,
        }
    });
    grades.max()
}

/// Returns `true` if a server has taken the request, and no primary server has responded in time.
fn has_timed_out(report: &SiteCheckReport) -> bool {
    let mut primaries = report.outcomes.iter().filter(|outcome| !outcome.is_standby);
    let is_timeout = |error: &ProxyError| error.status() == 504 && !is_unreachable(error);
    primaries.clone().all(|outcome| outcome.result.is_err())
        && primaries.any(|outcome| outcome.result.as_ref().is_err_and(is_timeout))
}

/// Returns `true` if the application asks for a login or limits the rate, which it may begin to do.
pub(crate) fn is_challenge(report: &SiteCheckReport) -> bool {
    let mut responses = report.outcomes.iter().filter_map(|outcome| outcome.result.as_ref().ok());
    responses.any(|response| matches!(response.status.as_u16(), 401 | 429))
}

/// Judges an error response that Ferrovia has generated.
fn judge_local(
    kind: &str,
    name: &Arc<str>,
    target: &CheckTarget,
    status: u16,
    what: &str,
) -> Verdict {
    let path = &target.request.path;
    let cause = format!("`{name}` ends `GET {path}` with {what}.");
    match (kind, status) {
        // The 404 page of the default site, whose check has this hostname.
        ("respond", 404) if target.request.host == "site-check" => passed(target, status),
        ("respond" | "maintenance", _) | ("nginx", 503) if path == "/" => Verdict::maintenance(),
        ("respond" | "maintenance", _) => passed(target, status),
        ("nginx" | "ingressNGINX", 401 | 403) => {
            Verdict::new(State::Unchecked, Code::RequestsDenied, cause)
        }
        ("files" | "statiq" | "nginx", ..500) if path == "/" => no_home_page(what),
        ("files" | "statiq" | "nginx", ..500) => passed(target, status),
        // A rule may deny only the check's address or user agent.
        (_, ..500) => Verdict::new(State::Warning, Code::RequestsDenied, cause)
            .with_fix("Check its settings."),
        _ => Verdict::new(State::Error, Code::RequestsFailing, cause)
            .with_fix("Check its settings and the log."),
    }
}

pub(crate) fn is_unreachable(error: &ProxyError) -> bool {
    error.is_unreachable() || error.reason == ReasonCode::TlsVerifyFailed
}

fn passed(target: &CheckTarget, status: u16) -> Verdict {
    let cause = format!("`{}` responds with status {status}.", target.url());
    Verdict::new(State::Ok, Code::UpstreamVerified, cause)
}

fn connection_advice(reason: ReasonCode) -> &'static str {
    match reason {
        ReasonCode::TlsVerifyFailed => {
            "Test and trust the certificate in the site form, or set `rootCAs` in a servers transport."
        }
        ReasonCode::TlsHandshakeFailed => {
            "Use `http://` if this port has no TLS. Otherwise check its TLS versions."
        }
        ReasonCode::DnsFailed => "Correct the hostname, or create its DNS record.",
        ReasonCode::ConnectRefused => "Start the application, or correct the upstream address.",
        _ => "Check the upstream address, and that Ferrovia may connect to it.",
    }
}

fn no_home_page(what: &str) -> Verdict {
    Verdict::new(State::Warning, Code::UpstreamIndex, format!("The home page returns {what}."))
        .with_fix("Check that the directory has an index file, and that the server can read it.")
}

impl Verdict {
    pub(crate) fn maintenance() -> Self {
        Self::new(
            State::Unchecked,
            Code::RequestsMaintenance,
            "Visitors get a fixed error response, as configured.",
        )
    }
}
