//! The text of `ferrovia status SITE`.

use config_check::diagnostic_output::pluralize;
use serde_json::Value;
use util::CompactSort;
use util::terminal::escape_line;
use util::url::UrlParts;

use super::{cause_and_fix, cell, items, missing_node_table, router_table, site_table, table};

pub(super) fn render(report: &Value) -> String {
    let (sites, routers) = (items(&report["sites"]), items(&report["routers"]));
    let requests = &report["requests"];
    let [paths, clients] = [&requests["slowestPaths"], &requests["topClients"]["items"]];
    let path_row = |it: &Value| {
        let [count, errors, median, slowest] = timing_cells(it);
        [cell(&it["path"]), count, errors, median, slowest]
    };
    let client_row = |it: &Value| [cell(&it["client"]), number(&it["count"])];
    let path_head = ["SLOWEST PATH", "REQUESTS", "5XX", "MEDIAN", "SLOWEST"];
    let parts = [
        site_table(report, sites.len()),
        router_table(report, routers.len()),
        server_table(report),
        problems(report),
        table(path_head, paths, items(paths).len(), path_row),
        table(["BUSIEST CLIENT", "REQUESTS"], clients, items(clients).len(), client_row),
        missing_node_table(report),
        Some(format!("{}: {}", cell(&report["state"]), period(requests))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

/// Lists the slowest server first.
fn server_table(report: &Value) -> Option<String> {
    let timings = items(&report["requests"]["slowestServers"]);
    let rank =
        |server: &Value| timings.iter().position(|it| is_same_url(&it["server"], &server["url"]));
    let mut servers = items(&report["servers"]).to_vec();
    servers.compact_sort_by_key(|server| rank(server).unwrap_or(usize::MAX));
    let head = [
        "SERVER",
        "SERVICE",
        "STATE",
        "REQUESTS",
        "5XX",
        "MEDIAN",
        "SLOWEST",
        "IN FLIGHT",
        "QUEUE",
    ];
    let total = servers.len();
    table(head, &Value::Array(servers), total, |server| {
        let timing = rank(server).map_or(&Value::Null, |rank| &timings[rank]);
        let [count, errors, median, slowest] = timing_cells(timing);
        let [url, service] = [&server["url"], &server["service"]].map(cell);
        let [active, queue] = [&server["active"], &server["queueLength"]].map(number);
        [url, service, server_state(server), count, errors, median, slowest, active, queue]
    })
}

/// The two lists redact credentials in different ways.
fn is_same_url(one: &Value, other: &Value) -> bool {
    let [one, other] = [one, other].map(|it| UrlParts::split(it.as_str().unwrap_or_default()));
    one.host_port() == other.host_port()
        && one.path().trim_end_matches('/') == other.path().trim_end_matches('/')
}

fn server_state(server: &Value) -> String {
    let state = match server["isDrained"].as_bool() {
        _ if server["status"] == "MAINT" => "maintenance".to_owned(),
        Some(true) => "drained".to_owned(),
        _ if server["remaining"].is_object() => "draining".to_owned(),
        _ => cell(&server["health"]["state"]),
    };
    let down = (server["status"] == "DOWN").then(|| "down".to_owned());
    let conditions = items(&server["conditions"]).iter().map(cell);
    Vec::from_iter([state].into_iter().chain(down).chain(conditions)).join(", ")
}

/// Lists the causes of the site's and its servers' problems.
fn problems(report: &Value) -> Option<String> {
    let subjects = items(&report["sites"]).iter().chain(items(&report["routers"]));
    let servers = items(&report["servers"]).iter().map(|it| &it["health"]);
    let mut lines: Vec<String> = Vec::new();
    let mut causes: Vec<String> = Vec::new();
    for verdict in subjects.map(|it| &it["status"]).chain(servers) {
        let (state, cause) = (cell(&verdict["state"]), cell(&verdict["cause"]));
        // A site's cause starts with that of its worst server.
        if ["warning", "error"].contains(&&*state)
            && !causes.iter().any(|it| it.starts_with(&cause))
        {
            let node = verdict["node"].as_str().map(|it| format!(" on {it}")).unwrap_or_default();
            lines.push(escape_line(&format!("{state}{node}: {}", cause_and_fix(verdict))).into());
            causes.push(cause);
        }
    }
    lines.truncate(PROBLEMS_MAX);
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn timing_cells(timing: &Value) -> [String; 4] {
    let time = |key: &str| match timing[key].as_f64() {
        Some(millis @ 1000.0..) => format!("{:.2} s", millis / 1000.0),
        Some(millis) => format!("{millis:.1} ms"),
        None => "-".to_owned(),
    };
    [number(&timing["count"]), number(&timing["errors"]), time("medianHead"), time("longestHead")]
}

fn period(requests: &Value) -> String {
    if requests.is_null() {
        return "no timings, because requests are not recorded; set api.requests.enabled to true"
            .into();
    }
    let period = match requests["timedSeconds"].as_u64() {
        Some(300..) => "of the last 5 minutes".to_owned(),
        Some(seconds) => format!("of the last {seconds} s"),
        None => "of at most the last 5 minutes".to_owned(),
    };
    let count = requests["topClients"]["counted"].as_u64().unwrap_or_default() as usize;
    format!("{} {period}; times are to the first byte", pluralize(count, "finished request"))
}

fn number(value: &Value) -> String {
    value.as_u64().map_or_else(|| "-".to_owned(), |it| it.to_string())
}

const PROBLEMS_MAX: usize = 10;
