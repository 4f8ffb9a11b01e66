//! Describes the servers of an HTTP, TCP or UDP load balancer.

use balance::CoarseInstant;
use routing::{Endpoint, LastFailure, PickPreview, PickReason, RequestTrend, ServerPool};

use crate::{Explanation, ServerSummary};

/// Adds the queue and the `count` servers of the service that was listed last.
pub(crate) fn record_pool(
    explanation: &mut Explanation,
    pool: &ServerPool,
    count: usize,
    preview: &PickPreview,
    now: CoarseInstant,
) {
    if let Some((service, length)) =
        explanation.services.last_mut().zip(pool.reported_queue_length())
    {
        service.steps.push(format!("{length} queued"));
    }
    explanation.servers.extend((0..count).map(|index| {
        let candidate = preview.candidates.binary_search(&index).is_ok();
        ServerSummary {
            url: config::redacted_url(pool.server_name(index)).into_owned(),
            status: pool.endpoint(index).status(now).to_owned(),
            weight: pool.weight(index),
            member: pool.member_status(index, now),
            candidate,
            selected_by: preview
                .reason
                .filter(|_| candidate)
                .map(|it| describe_reason(it).to_owned()),
            trouble: failure_reason(pool.endpoint(index), now),
        }
    }));
}

/// Names the only candidate, or counts them.
pub(crate) fn describe_candidates(servers: &[ServerSummary]) -> String {
    match servers.iter().filter(|server| server.candidate).collect::<Vec<_>>().as_slice() {
        [server] if server.member.use_client_port => {
            format!("the client's port on the host of {}", server.url)
        }
        [server] => server.url.clone(),
        several => format!("one of {} servers", several.len()),
    }
}

/// Returns a server's weight, role and state.
pub(crate) fn describe_state(server: &ServerSummary) -> String {
    let member = &server.member;
    let mut notes = vec![format!("weight {}", server.weight)];
    notes.extend(member.tier.filter(|_| !member.backup).map(|it| format!("priority tier {it}")));
    notes.extend(member.zone.as_ref().map(|zone| format!("zone {zone}")));
    let flags = [
        (member.spillover, "spillover"),
        (member.backup, "backup"),
        (member.standby, "on standby"),
        (member.use_client_port, "client's port"),
        (member.unreachable, "unreachable"),
        (member.ejected, "ejected"),
        (member.avoided.is_some(), "avoided"),
        (member.unverified, "unverified"),
    ];
    notes.extend(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, note)| (*note).to_owned()));
    match (member.in_flight, member.max_connections) {
        (Some(count), Some(limit)) => notes.push(format!("{count} of {limit} in use")),
        (Some(count @ 1..), None) => notes.push(format!("{count} in flight")),
        _ => {}
    }
    notes.extend(member.check.as_ref().map(|it| format!("check: {it}")));
    notes.extend(server.selected_by.as_ref().map(|it| format!("selected by {it}")));
    notes.extend(server.trouble.clone());
    notes.join(", ")
}

fn describe_reason(reason: PickReason) -> &'static str {
    match reason {
        PickReason::Cookie => "the sticky cookie",
        PickReason::StickTable => "the stick table",
        PickReason::HashKey => "the hash key",
        PickReason::ClientIp => "the hash of the client's address",
        PickReason::First => "the server order",
    }
}

/// Returns why a server is down, or how a request to it failed if it has not recovered.
fn failure_reason(endpoint: &Endpoint, now: CoarseInstant) -> Option<String> {
    let ago = |trouble: &LastFailure| trouble.time.elapsed().unwrap_or_default().as_secs();
    if !endpoint.health.is_up(now) {
        let outage = endpoint.last_failures.outage()?;
        return Some(format!("down for {} s: {}", ago(&outage), outage.reason));
    }
    let is_failing = endpoint.results.trend() != RequestTrend::NotFailing;
    let failure = endpoint.last_failures.failure().filter(|_| is_failing)?;
    Some(format!("a request failed {} s ago: {}", ago(&failure), failure.reason))
}
