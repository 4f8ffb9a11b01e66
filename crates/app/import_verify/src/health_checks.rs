//! Compares the health checks that the mock upstreams receive before the first test request.
//!
//! A check that only connects leaves no trace here. `failover.rs` covers it.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::CheckMode;
use crate::mock_control::{MockCommand, ReceivedChecks};
use crate::mock_upstreams::CHECK_DETAIL;
use crate::report::ResponseDifference;
use crate::sandbox::Sandbox;
use crate::test_requests::TestPlan;

/// Collects the checks of a proxy that has just started, until no new ones arrive and it has sent
/// all of `expected`.
pub(crate) fn collect(
    sandbox: &mut Sandbox,
    plan: &TestPlan,
    expected: &ReceivedChecks,
) -> Result<ReceivedChecks, String> {
    let mut found = sandbox.control_mocks(&MockCommand::ListChecks)?;
    for _ in (0..POLLS_MAX).filter(|_| plan.has_checks) {
        thread::sleep(POLL_INTERVAL);
        let earlier =
            std::mem::replace(&mut found, sandbox.control_mocks(&MockCommand::ListChecks)?);
        if earlier == found && expected.keys().all(|it| found.contains_key(it)) {
            break;
        }
    }
    sandbox.control_mocks(&MockCommand::StopRecording)?;
    found.retain(|server, _| !plan.unused_servers.contains(server));
    Ok(found)
}

pub(crate) fn compare(
    original: &ReceivedChecks,
    imported: &ReceivedChecks,
) -> Vec<ResponseDifference> {
    let (none, servers) =
        (BTreeSet::new(), BTreeSet::from_iter(original.keys().chain(imported.keys())));
    let differences = servers.into_iter().filter_map(|server| {
        let [was, is] = [original, imported].map(|it| it.get(server).unwrap_or(&none));
        let lost = was.difference(is).map(|it| format!("no longer sent: {it}"));
        // Ferrovia may add headers, such as `Host`.
        let added = is.difference(was).filter(|it| !it.contains(CHECK_DETAIL));
        let what: Vec<String> = lost.chain(added.map(|it| format!("now sent: {it}"))).collect();
        (!what.is_empty())
            .then(|| ResponseDifference::in_selection(format!("health checks of {server}"), what))
    });
    differences.collect()
}

/// Shortens the check intervals in a generated file, so that a failure takes effect quickly.
pub(crate) fn shorten_intervals(text: &str) -> String {
    let (mut shortened, mut is_balancer) = (String::new(), false);
    for line in text.lines() {
        let (indent, entry) = line.split_at(line.len() - line.trim_start().len());
        let key = entry.split(':').next().unwrap_or_default();
        if indent.len() <= SERVICE_KIND_INDENT {
            is_balancer = key == "loadBalancer";
        }
        match key {
            // A default interval is not written, so it cannot be replaced in place.
            "healthCheck" if is_balancer => {
                shortened += &format!("{indent}{key}:\n{indent}  interval: {QUICK_INTERVAL}\n");
            }
            "interval" | "transitionInterval" if is_balancer => {}
            _ => shortened.extend([line, "\n"]),
        }
    }
    shortened
}

/// Shortens or removes the active checks in Caddy's JSON configuration.
pub(crate) fn adapt_caddy_checks(value: &mut Value, checks: CheckMode) {
    match (value.pointer_mut("/health_checks/active"), checks) {
        (Some(active), CheckMode::Quick) => active["interval"] = QUICK_INTERVAL.into(),
        (Some(active), CheckMode::Disabled) => *active = Value::Null,
        (None, _) => {}
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|it| adapt_caddy_checks(it, checks)),
        Value::Object(fields) => fields.values_mut().for_each(|it| adapt_caddy_checks(it, checks)),
        _ => {}
    }
}

/// The interval of Caddy's and Ferrovia's checks in the sandbox.
const QUICK_INTERVAL: &str = "250ms";
const SERVICE_KIND_INDENT: usize = 6;
const POLL_INTERVAL: Duration = Duration::from_millis(700);
const POLLS_MAX: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_reports_changed_probes_but_ignores_added_headers() {
        let check = |was: &[&str], is: &[&str], expected: &[&str]| {
            let [was, is] = [was, is].map(|it| {
                ReceivedChecks::from([(
                    "a:80".to_owned(),
                    it.iter().map(ToString::to_string).collect(),
                )])
            });
            assert_eq!(
                Vec::from_iter(compare(&was, &is).into_iter().flat_map(|it| it.what)),
                expected
            );
        };
        check(&["GET /"], &["GET /", "GET / | host: a"], &[]);
        check(&["PING", "ROLE"], &["PING"], &["no longer sent: ROLE"]);
        check(&["TLS GET /"], &["GET /"], &["no longer sent: TLS GET /", "now sent: GET /"]);
    }
}
