//! `ferrovia cluster`: lists, drains and removes nodes, through the local node.

use std::process::ExitCode;

use clients::form_encode;
use cluster::{NodeInfo, NodeStatus, RevisionStatus};
use command_line::Arguments;
use config::load_static::StaticConfigSource;
use config::static_config::StaticConfiguration;
use config_check::load_config;
use http::Request;
use serde_json::json;
use util::shell;
use util::terminal::escape_line;

use crate::local_node::{LocalNode, NO_CONFIG_MESSAGE};
use crate::output::{OutputFormat, format_table};

/// Lists nodes.
pub(crate) fn list_nodes(args: &Arguments) -> ExitCode {
    let flags = &args.static_flags;
    if let Some(order) = flags.first().filter(|word| is_drain_command(word)) {
        let line = flags.iter().map(|word| shell::quote(word)).collect::<Vec<_>>().join(" ");
        return crate::print_error(&format!(
            "ferrovia: to {order} a node, run: ferrovia cluster {line}"
        ));
    }
    let format = OutputFormat::of(args);
    let response = LocalNode::find(flags).and_then(|it| it.fetch_text(Request::get("/nodes")));
    let nodes = match response {
        Ok(nodes) => nodes,
        Err(code) => return code,
    };
    if format == OutputFormat::Json {
        return crate::print_json(nodes.trim());
    }
    match serde_json::from_str::<Vec<NodeInfo>>(&nodes) {
        Ok(nodes) => crate::print_output(&format_node_table(&nodes)),
        Err(error) => {
            crate::print_error(&format!("ferrovia: failed to parse the response: {error}"))
        }
    }
}

/// Drains or undrains a node.
pub(crate) fn run_drain_command(order: &str, args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let path = match args.operands.as_slice() {
        [] => format!("/nodes/{order}"),
        [name] => format!("/nodes/{}/{order}", form_encode(name)),
        _ => return crate::report_usage_error(args, "expected at most one node name"),
    };
    let running = match LocalNode::find(&args.static_flags) {
        Ok(running) => running,
        Err(code) => return code,
    };
    if running.source == StaticConfigSource::Defaults {
        return crate::print_error_lines(NO_CONFIG_MESSAGE);
    }
    if order == "drain" && running.is_last_ready(args.operands.first()) {
        crate::print_notice(
            "warning: this is the last ready node; after its drain, /ping fails on every node",
        );
        if !format.confirm("Drain it?") {
            return crate::print_error("nothing was changed");
        }
    }
    match running.fetch_text(Request::post(path)) {
        Ok(who) => {
            // The response is `edge1 (process 812)` for the local node.
            let node = who.split(" (process ").next();
            let json = json!({"node": node, "drained": order == "drain"});
            let who = match who.strip_suffix(')') {
                Some(own) => format!("{own}, {})", running.config_name()),
                None => who,
            };
            let what = if order == "drain" { "is drained" } else { "is back in service" };
            format.print(&escape_line(&format!("{who} {what}")), &json)
        }
        Err(code) => code,
    }
}

/// Makes the local control node's configuration that of the data nodes.
pub(crate) fn publish(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let published = LocalNode::find(&args.static_flags).and_then(|node| match node.source {
        StaticConfigSource::Defaults => Err(crate::print_error_lines(NO_CONFIG_MESSAGE)),
        _ => node.fetch_text(Request::post("/publish")),
    });
    published.map_or_else(
        |code| code,
        |it| format.print(&format!("published revision {it}"), &json!({"revision": it})),
    )
}

pub(crate) fn remove_node(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let [name] = args.operands.as_slice() else {
        return crate::report_usage_error(args, "expected one node name");
    };
    let removed = LocalNode::find(&args.static_flags).and_then(|running| match running.source {
        StaticConfigSource::Defaults => Err(crate::print_error_lines(NO_CONFIG_MESSAGE)),
        _ => running.fetch_text(Request::post(format!("/nodes/{}/remove", form_encode(name)))),
    });
    removed.map_or_else(
        |code| code,
        |name| format.print(&format!("{name} is removed"), &json!({"node": name, "removed": true})),
    )
}

/// Prints the data node token derived from the cluster secret.
pub(crate) fn print_token(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let usage = "ferrovia: missing role; run: ferrovia cluster token --role=data";
    if args.value("role") != Some("data") {
        return crate::print_error(usage);
    }
    let loaded = load_config::load_partial(&args.static_flags, &["cluster"]);
    let configuration: StaticConfiguration = match crate::require_config(loaded) {
        Ok(configuration) => configuration,
        Err(code) => return code,
    };
    let secrets = node::read_secrets(&configuration.cluster.unwrap_or_default());
    let token = secrets.and_then(|secrets| Ok(tls::derive_data_node_token(&secrets[0])?));
    match token {
        Ok(token) => format.print(&token, &json!({"token": token})),
        Err(error) => crate::print_error(&format!("ferrovia: {error:#}")),
    }
}

fn is_drain_command(word: &str) -> bool {
    matches!(word, "drain" | "undrain")
}

/// The age, in seconds, from which a data node's configuration is shown as stale.
const STALE_AGE_SECONDS: u64 = 5;

pub(crate) fn format_node_table(nodes: &[NodeInfo]) -> String {
    let status = |node: &NodeInfo| match node.status {
        NodeStatus::Ready => "ready",
        NodeStatus::Draining => "draining",
        NodeStatus::Drained => "drained",
        NodeStatus::Down => "down",
    };
    let head = ["NAME", "STATUS", "ROLE", "ADDRESS", "VERSION", "REVISION"];
    let row = |node: &NodeInfo| {
        let [name, role, address, version] =
            [&node.name, &node.role, &node.address, &node.version].map(String::clone);
        let mut status = status(node).to_owned();
        if let Some(age) = node.configuration_age.filter(|age| *age >= STALE_AGE_SECONDS) {
            status.push_str(&format!(", configuration {age}s old"));
        }
        let result = match node.config.revision_status {
            Some(RevisionStatus::Acknowledged) => "acknowledged",
            Some(RevisionStatus::Rejected) => "rejected",
            Some(RevisionStatus::Pending) | None => "",
        };
        let revision = format!("{} {result}", node.config.revision.as_deref().unwrap_or_default());
        [name, status, role, address, version, revision.trim().to_owned()]
    };
    let table = format_table(head, nodes.iter().map(row));
    let drift = nodes.iter().filter_map(|node| {
        let drift = node.drift.as_ref()?;
        Some(format!("{} differs from {}: {}", node.name, drift.from, drift.summary(usize::MAX)))
    });
    let rejections = nodes.iter().filter(|it| !it.config.rejections.is_empty());
    let rejections =
        rejections.map(|it| format!("{} rejects: {}", it.name, it.config.rejections.join("; ")));
    drift.chain(rejections).fold(table, |text, line| text + "\n\n" + &escape_line(&line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_list_is_formatted_as_a_table_with_config_drift() {
        let node = |name: &str, status| NodeInfo {
            name: name.to_owned(),
            status,
            role: "control".to_owned(),
            leader: false,
            address: format!("{name}:4242"),
            version: "0.1.0".to_owned(),
            configuration_age: None,
            drift: None,
            is_last_ready: false,
            config: Default::default(),
        };
        let nodes = [node("edge1", NodeStatus::Ready), node("e2", NodeStatus::Down)];
        let expected = "NAME   STATUS  ROLE     ADDRESS     VERSION  REVISION\n\
                        edge1  ready   control  edge1:4242  0.1.0\n\
                        e2     down    control  e2:4242     0.1.0";
        assert_eq!(format_node_table(&nodes), expected);
        let objects = vec!["router app@file (rule)".to_owned()];
        let drift = Some(cluster::ConfigDrift { from: "edge1".to_owned(), count: 3, objects });
        let text = format_node_table(&[NodeInfo { drift, ..node("e2", NodeStatus::Ready) }]);
        assert!(text.ends_with("\n\ne2 differs from edge1: router app@file (rule), and 2 more"));
    }
}
