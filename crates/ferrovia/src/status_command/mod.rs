//! `ferrovia status`: the sites, nodes and alerts of a running instance, through its command socket.

mod site;

use std::process::ExitCode;

use api::OverallState;
use clients::form_encode;
use cluster::NodeInfo;
use command_line::Arguments;
use config_check::diagnostic_output::pluralize;
use http::{Request, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cluster_command::format_node_table;
use crate::local_node::LocalNode;
use crate::output::{OutputFormat, format_table};

/// Exits with 0 if there is no error, 1 if there is one, and 2 if the status is unknown.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let site = match args.operands.as_slice() {
        [] => None,
        [site] if !site.trim().is_empty() => Some(site.trim()),
        _ => return crate::report_usage_error(args, "expected at most one site"),
    };
    let Ok(mut report) = fetch(&args.static_flags, site) else { return ExitCode::from(2) };
    let state = OverallState::of_report(&report);
    report["state"] = json!(state);
    let text = if site.is_some() { site::render(&report) } else { render(&report) };
    let _ = OutputFormat::of(args).print(&text, &report);
    let has_failed =
        state == OverallState::Error || state == OverallState::Warning && args.is_set("strict");
    ExitCode::from(u8::from(has_failed))
}

fn fetch(flags: &[String], site: Option<&str>) -> Result<Value, ExitCode> {
    let node = LocalNode::find(flags)?;
    let path = format!("/status/{}", form_encode(site.unwrap_or_default()));
    let response = node.send(Request::get(path)).map_err(|it| node.report_error(&it))?;
    let fail = |problem: &str| crate::print_error(&format!("ferrovia status: {problem}"));
    match response.status {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND if response.body.is_empty() => {
            return Err(fail("the running version lacks this command"));
        }
        _ => return Err(fail(&String::from_utf8_lossy(&response.body))),
    }
    let invalid = |error| fail(&format!("failed to parse the response: {error}"));
    serde_json::from_slice(&response.body).map(Value::Object).map_err(invalid)
}

fn render(report: &Value) -> String {
    let count = |key: &str| report[key].as_u64().unwrap_or_default() as usize;
    let [sites, routers, alerts, errors] =
        ["siteCount", "routerCount", "alertCount", "errorCount"].map(count);
    let nodes = Vec::<NodeInfo>::deserialize(&report["nodes"]).unwrap_or_default();
    let counts = [(sites, "site"), (nodes.len(), "node"), (alerts, "alert"), (errors, "error")];
    let counts = counts.map(|(count, noun)| pluralize(count, noun)).join(", ");
    let parts = [
        site_table(report, sites),
        router_table(report, routers),
        Some(format_node_table(&nodes)),
        missing_node_table(report),
        table(["ALERT", "SITES", "CAUSE"], &report["alerts"], alerts, alert_row),
        table(["FINDING"], &report["errors"], errors, |it| [cell(&it["text"])]),
        Some(format!("{}: {counts}", cell(&report["state"]))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

fn site_table(report: &Value, total: usize) -> Option<String> {
    table(["SITE", "STATUS", "CERT EXPIRES", "UPSTREAM"], &report["sites"], total, |site| {
        let mut upstream = targets(&site["upstream"], "kind");
        if let route @ Value::Object(_) = &site["upstream"]["failingRoute"] {
            let (router, targets) = (cell(&route["name"]), targets(route, "service"));
            upstream.push_str(&format!(" (the problem is at {targets}, router {router})"));
        }
        let expiry = cell(&site["certificate"]["notAfter"]).chars().take(10).collect();
        [cell(&site["hostname"]), cell(&site["status"]["state"]), expiry, upstream]
    })
}

fn router_table(report: &Value, total: usize) -> Option<String> {
    table(["ROUTER", "STATUS", "RULE", "UPSTREAM"], &report["routers"], total, |router| {
        let [name, state, rule] =
            [&router["name"], &router["status"]["state"], &router["rule"]].map(cell);
        [name, state, rule, targets(router, "service")]
    })
}

fn missing_node_table(report: &Value) -> Option<String> {
    let missing = &report["missingNodes"];
    let row = |it: &Value| [cell(&it["node"]), cell(&it["reason"])];
    table(["NO DATA FROM", "REASON"], missing, items(missing).len(), row)
}

fn alert_row(alert: &Value) -> [String; 3] {
    let mut affected = vec![join(&alert["sites"], &alert["siteCount"])];
    if !items(&alert["routers"]).is_empty() {
        affected.push(format!("router {}", join(&alert["routers"], &alert["routerCount"])));
    }
    affected.retain(|names| !names.is_empty());
    let object = &alert["object"];
    if let Some(kind) = object["kind"].as_str().filter(|_| affected.is_empty()) {
        let protocol = if object["protocol"] == "tcp" { "TCP " } else { "" };
        affected.push(format!(
            "{protocol}{} {}",
            kind.trim_end_matches('s'),
            cell(&object["name"])
        ));
    }
    [cell(&alert["state"]), affected.join("; "), cause_and_fix(alert)]
}

fn cause_and_fix(verdict: &Value) -> String {
    let sentences = [&verdict["cause"], &verdict["fix"]].into_iter().filter_map(Value::as_str);
    sentences.collect::<Vec<_>>().join(" ")
}

/// Names an upstream by its servers, or else by the field `fallback`.
fn targets(upstream: &Value, fallback: &str) -> String {
    match join(&upstream["targets"], &upstream["targetCount"]) {
        targets if targets.is_empty() => cell(&upstream[fallback]),
        // The site form's redirects end in the capture group that keeps the path.
        targets if upstream["kind"] == "redirect" => targets.trim_end_matches("${1}").to_owned(),
        targets => targets,
    }
}

fn table<const N: usize>(
    head: [&str; N],
    list: &Value,
    total: usize,
    row: impl Fn(&Value) -> [String; N],
) -> Option<String> {
    let mut text = format_table(head, items(list).iter().take(ROWS_MAX).map(row));
    if total > ROWS_MAX {
        text.push_str(&format!("\nand {} more; see --json", total - ROWS_MAX));
    }
    (total > 0).then_some(text)
}

/// Names the first two of `total` items.
fn join(list: &Value, total: &Value) -> String {
    let names: Vec<_> = items(list).iter().take(2).map(cell).collect();
    match total.as_u64().unwrap_or_default().saturating_sub(names.len() as u64) {
        0 => names.join(", "),
        more => format!("{} +{more}", names.join(", ")),
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn cell(value: &Value) -> String {
    value.as_str().unwrap_or("-").to_owned()
}

const ROWS_MAX: usize = 100;
