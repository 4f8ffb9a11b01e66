//! `ferrovia ca`, and the running instance's side of it on the command socket.

use std::process::ExitCode;
use std::sync::Arc;

use acme::{LocalCa, LocalRootSummary};
use anyhow::bail;
use cluster::Cluster;
use command_line::Arguments;
use config::static_config::StaticConfiguration;
use control::ControlPlaneState;
use http::{Request, StatusCode};
use serde_json::json;
use tokio::sync::watch;

use crate::local_node::LocalNode;
use crate::output::{OutputFormat, format_table};

pub(crate) fn export(args: &Arguments) -> ExitCode {
    if args.operands.len() > 1 {
        return crate::report_usage_error(args, "expected at most one resolver name");
    }
    match send(args, "export") {
        Ok(pem) => OutputFormat::of(args).print(pem.trim_end(), &json!({"certificate": pem})),
        Err(code) => code,
    }
}

pub(crate) fn list(args: &Arguments) -> ExitCode {
    let response = match send(args, "list") {
        Ok(response) => response,
        Err(code) => return code,
    };
    match serde_json::from_str::<Vec<LocalRootSummary>>(&response) {
        Ok(roots) => OutputFormat::of(args).print(&render(&roots), &json!({"roots": roots})),
        Err(error) => {
            crate::print_error(&format!("ferrovia ca: failed to parse the response: {error}"))
        }
    }
}

pub(crate) fn select(args: &Arguments) -> ExitCode {
    let [fingerprint] = args.operands.as_slice() else {
        return crate::report_usage_error(args, "expected one fingerprint");
    };
    match send(args, "select") {
        Ok(message) => OutputFormat::of(args).print(&message, &json!({"selected": fingerprint})),
        Err(code) => code,
    }
}

/// Serves these commands on the command socket.
pub(crate) fn serve(
    cluster: &Cluster,
    ca: LocalCa,
    state: watch::Receiver<Arc<ControlPlaneState>>,
) {
    cluster.set_local_ca_handler(Box::new(move |command: String, operand: Option<String>| {
        let ca = ca.clone();
        let configuration = Arc::clone(&state.borrow().static_configuration);
        Box::pin(async move {
            let result = handle(&ca, &configuration, &command, operand.as_deref()).await;
            result.map_err(|error| error.to_string())
        })
    }));
}

async fn handle(
    ca: &LocalCa,
    configuration: &StaticConfiguration,
    command: &str,
    operand: Option<&str>,
) -> anyhow::Result<String> {
    let resolvers: Vec<&str> = configuration.local_resolvers().map(|(name, _)| name).collect();
    if resolvers.is_empty() {
        bail!(
            "this node has no certificatesResolvers.<name>.local, is starting, or is a data node"
        );
    }
    match (command, operand) {
        ("list", None) => Ok(serde_json::to_string(&ca.list(configuration))?),
        ("export", None) if resolvers.len() > 1 => {
            bail!("name one of the resolvers {}", resolvers.join(", "))
        }
        ("export", _) => Ok(ca.export(configuration, operand.unwrap_or(resolvers[0])).await?),
        ("select", Some(fingerprint)) => {
            ca.select(configuration, fingerprint).await?;
            Ok(format!("root {fingerprint} is active"))
        }
        _ => bail!("invalid arguments for {command:?}"),
    }
}

fn send(args: &Arguments, command: &str) -> Result<String, ExitCode> {
    let operand = args.operands.first().map(String::as_str).unwrap_or_default();
    let path = format!("/ca/{command}/{}", clients::form_encode(operand).replace('+', "%20"));
    let node = LocalNode::find(&args.static_flags)?;
    let response = node.send(Request::post(path)).map_err(|error| node.report_error(&error))?;
    let text = String::from_utf8_lossy(&response.body).into_owned();
    match response.status {
        StatusCode::OK => Ok(text),
        StatusCode::NOT_FOUND => {
            Err(crate::print_error("ferrovia ca: the running version lacks this command"))
        }
        _ => Err(crate::print_error(&format!("ferrovia ca: {text}"))),
    }
}

fn render(roots: &[LocalRootSummary]) -> String {
    let header = ["RESOLVER", "STATE", "EXPORTED", "EXPIRES", "SHA-256"];
    let row = |root: &LocalRootSummary| {
        let state = match (root.is_active, root.is_conflicting) {
            (true, _) => "active",
            (false, true) => "conflict",
            (false, false) => "inactive",
        };
        let exported = if root.is_exported { "yes" } else { "no" };
        let cells: [&str; 5] =
            [&root.resolver, state, exported, &root.not_after, &root.fingerprint];
        cells.map(str::to_owned)
    };
    format_table(header, roots.iter().map(row))
}
