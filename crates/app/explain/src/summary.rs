//! Summarizes an explanation in one sentence.

use crate::Explanation;
use crate::server_summary::describe_candidates;

/// Returns where the request ends, why, and what may still make it fail.
pub(crate) fn summarize(explanation: &Explanation) -> String {
    append_failures(describe_outcome(explanation), explanation)
}

/// Appends server failures and certificate problems to a summary.
pub(crate) fn append_failures(mut text: String, explanation: &Explanation) -> String {
    let up = explanation.servers.iter().filter(|server| server.candidate);
    let failures: Option<Vec<&String>> = up.map(|server| server.trouble.as_ref()).collect();
    match failures.as_deref().filter(|_| explanation.answer.is_none()) {
        None | Some([]) => {}
        Some([trouble]) => text.push_str(&format!(", but {trouble}")),
        Some(_) => text.push_str(", but requests to all of them failed recently"),
    }
    let certificate = explanation.tls.as_ref().and_then(|tls| tls.certificate.as_ref());
    if let Some(trouble) = certificate.and_then(|certificate| certificate.trouble.as_ref()) {
        text.push_str(&format!("; clients reject the certificate, which {trouble}"));
    }
    text
}

fn describe_outcome(explanation: &Explanation) -> String {
    let Explanation { answer, routers, middlewares, services, servers, .. } = explanation;
    let router = routers.iter().rfind(|router| router.matches).map(|router| &router.name);
    let service = services.last().map(|service| &service.name);
    let Some(answer) = answer else {
        let end = match (service, servers.as_slice()) {
            (Some(service), []) => format!("{service} responds"),
            (Some(service), _) => {
                format!("service {service} forwards it to {}", describe_candidates(servers))
            }
            (None, _) => "no service handles it".to_owned(),
        };
        return match router {
            Some(router) => format!("router {router} matches the request, and {end}"),
            None => end,
        };
    };
    let cause = match (answer.reason.as_deref(), router) {
        (Some("no_router_matched"), Some(router)) => format!("no child router of {router} matches"),
        (Some("no_router_matched"), None) => {
            let name = explanation.entry_point.as_ref().map_or("", |entry| &entry.name);
            format!("no router on entry point {name} matches")
        }
        (Some("middleware" | "browser_check"), Some(router)) => {
            let name = middlewares.last().map_or("", |middleware| &middleware.name);
            format!("router {router} matches, and middleware {name} responds")
        }
        (Some("no_healthy_server"), Some(router)) => {
            let service = service.map_or("", String::as_str);
            format!("router {router} matches, but service {service} has no healthy server")
        }
        // The response text reports the result of the file lookup.
        (None | Some("no_file"), Some(router)) => {
            let service = service.map_or("", String::as_str);
            format!("router {router} matches, and service {service} responds")
        }
        (_, Some(router)) => format!("router {router} matches, but the request is rejected"),
        (_, None) => "the entry point rejects the request before routing".to_owned(),
    };
    format!("{}: {cause}", answer.text)
}
