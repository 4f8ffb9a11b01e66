//! Formats the route of a request as one line.

use crate::Explanation;

/// Formats the route of a request, or the response that ends it.
pub(super) fn format_route(explanation: &Explanation) -> String {
    let Explanation { answer, routers, services, middlewares, .. } = explanation;
    let mut steps = Vec::new();
    if let Some(router) = routers.iter().rfind(|router| router.matches) {
        steps.push(format!("router {}", router.name));
    }
    match answer {
        None => steps.extend(services.last().map(|service| format!("service {}", service.name))),
        Some(answer) => {
            if answer.reason.as_deref() == Some("middleware") {
                let middleware = middlewares.last();
                steps
                    .extend(middleware.map(|middleware| format!("middleware {}", middleware.name)));
            }
            steps.push(answer.text.clone());
        }
    }
    steps.join(" → ")
}

/// Formats the old and new route of a request, adding middleware and server details where they
/// differ.
pub(super) fn format_route_pair(old: &Explanation, new: &Explanation) -> (String, String) {
    let details: [fn(&Explanation) -> String; 3] =
        [format_middleware_effects, format_forwarded_request, format_servers];
    let mut ways = (format_route(old), format_route(new));
    for detail in details {
        let (was, is) = (detail(old), detail(new));
        if was != is {
            ways.0.push_str(&was);
            ways.1.push_str(&is);
        }
    }
    ways
}

fn format_middleware_effects(explanation: &Explanation) -> String {
    let middlewares = explanation.middlewares.iter();
    let effects: Vec<String> = middlewares
        .map(|middleware| format!("{}: {}", middleware.name, middleware.effect))
        .collect();
    if effects.is_empty() {
        "; no middleware".to_owned()
    } else {
        format!("; {}", effects.join("; "))
    }
}

fn format_forwarded_request(explanation: &Explanation) -> String {
    let sent = explanation.sent.as_ref();
    sent.map(|sent| format!("; forwarded as {} {} to {}", sent.method, sent.target, sent.host))
        .unwrap_or_default()
}

pub(super) fn format_servers(explanation: &Explanation) -> String {
    let all = &explanation.servers;
    let servers = all.iter().take(SERVERS_MAX);
    let mut servers: Vec<String> = servers
        .map(|server| {
            let role = if server.member.backup { ", backup" } else { "" };
            let zone = server.member.zone.as_ref().map(|zone| format!(", zone {zone}"));
            let zone = zone.unwrap_or_default();
            format!("{} (weight {}{role}{zone})", server.url, server.weight)
        })
        .collect();
    if let Some(more) = all.len().checked_sub(SERVERS_MAX).filter(|more| *more > 0) {
        servers.push(format!("{more} more"));
    }
    if servers.is_empty() { "; no server".to_owned() } else { format!("; {}", servers.join(", ")) }
}

const SERVERS_MAX: usize = 3;
