//! `ferrovia machine`: drains an upstream machine, and waits until a reboot is safe.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clients::{BufferedHttpResponse, form_encode};
use command_line::Arguments;
use http::{Request, StatusCode};
use node::machine_drains::{MachineState, MachineStatus, abridge};
use serde_json::{Value, json};
use util::terminal::escape_line;

use crate::local_node::LocalNode;
use crate::output::{OutputFormat, format_table};

pub(crate) fn drain(args: &Arguments) -> ExitCode {
    let result = duration_flag(args, "deadline").and_then(|deadline| {
        let change = json!({"state": "drain", "deadline": deadline, "force": args.is_set("force")});
        apply(args, &change, [MachineState::Draining, MachineState::Drained])
    });
    result.unwrap_or_else(|code| code)
}

pub(crate) fn resume(args: &Arguments) -> ExitCode {
    let mut change = json!({"state": "ready", "whenHealthy": !args.is_set("no-wait")});
    if args.is_set("after-reboot") {
        if args.is_set("no-wait") {
            return crate::report_usage_error(args, "--after-reboot contradicts --no-wait");
        }
        change["afterReboot"] = true.into();
    }
    apply(args, &change, [MachineState::Resuming, MachineState::Ready]).unwrap_or_else(|code| code)
}

pub(crate) fn list(args: &Arguments) -> ExitCode {
    let result = LocalNode::find(&args.static_flags).and_then(|node| {
        let response = require_success(&node, node.send(Request::get("/machines")))?;
        let machines: Vec<MachineStatus> = response.json().map_err(report_parse_error)?;
        let rows = machines.iter().map(|it| [it.name.clone(), describe(it)]);
        Ok(OutputFormat::of(args)
            .print(&format_table(["MACHINE", "STATE"], rows), &json!(machines)))
    });
    result.unwrap_or_else(|code| code)
}

/// Sends a change, and waits while the machine is `pending`. Progress goes to standard error.
fn apply(
    args: &Arguments,
    change: &Value,
    [pending, goal]: [MachineState; 2],
) -> Result<ExitCode, ExitCode> {
    let [name] = args.operands.as_slice() else {
        return Err(crate::report_usage_error(args, "expected one hostname or IP address"));
    };
    let default = if change["afterReboot"] == true { REBOOT_TIMEOUT } else { Duration::MAX };
    let timeout = duration_flag(args, "timeout")?.map_or(default, config::Duration::as_std);
    let node = LocalNode::find_configured(&args.static_flags)?;
    let (path, started_at) = (format!("/machines/{}", form_encode(name)), Instant::now());
    let response =
        require_success(&node, node.send_body(Request::post(&path), change.to_string()))?;
    let mut status: MachineStatus = response.json().map_err(report_parse_error)?;
    let summary = |status: &MachineStatus| format!("{} is {}", status.name, describe(status));
    let waits = !args.is_set("no-wait");
    let (mut progress, mut printed) = (summary(&status), String::new());
    while waits && status.state == pending && started_at.elapsed() < timeout {
        if progress != printed {
            crate::print_notice(&progress);
            printed = progress;
        }
        std::thread::sleep(POLL_INTERVAL);
        progress = match refresh(&node, &path, &mut status) {
            Ok(()) => summary(&status),
            // The drain outlasts a restart of the proxy.
            Err(error) => format!("waiting for Ferrovia: {error}"),
        };
    }
    let _ = OutputFormat::of(args).print(&escape_line(&summary(&status)), &json!(status));
    let error = match status.state {
        MachineState::Ready if !status.drained_as.is_empty() => "another drain covers the machine",
        state if state == goal || !waits => return Ok(ExitCode::SUCCESS),
        state if state == pending => "timed out waiting; the change stays in effect",
        _ => "the change was undone while this command waited",
    };
    Err(crate::print_error(&format!("ferrovia: {error}")))
}

fn refresh(node: &LocalNode, path: &str, status: &mut MachineStatus) -> anyhow::Result<()> {
    let response = node.send(Request::get(path))?;
    // Only the drain has linked this hostname to servers that are configured by address.
    if response.status == StatusCode::NOT_FOUND {
        status.state = MachineState::Ready;
        status.drained_as.remove(&status.name);
    } else {
        *status = response.error_for_status()?.json()?;
    }
    Ok(())
}

fn describe(status: &MachineStatus) -> String {
    let count = |count, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let awaited = status.servers.iter().filter(|it| it.awaits_health);
    let mut parts = vec![match status.state {
        MachineState::Ready => match status.drained_as.first() {
            Some(name) => format!("covered by the drain of {name}"),
            None => "in service".to_owned(),
        },
        MachineState::Drained => "drained: safe to reboot".to_owned(),
        MachineState::Draining => format!(
            "draining: {}, {}, {}",
            count(status.remaining.requests, "request"),
            count(status.remaining.connections, "connection"),
            count(status.remaining.sticky_clients, "sticky client"),
        ),
        MachineState::Resuming
            if let Some(it) = status.servers.iter().find(|it| it.awaits_reboot) =>
        {
            format!("resuming: waiting for {} of {} to go down", it.server, it.service)
        }
        MachineState::Resuming => match awaited.min_by_key(|it| it.check_failure.is_none()) {
            Some(it) => {
                let result = it.check_failure.iter().map(|why| format!("; last check: {why}"));
                let result = String::from_iter(result);
                format!(
                    "resuming: waiting for {} of {} to be healthy{result}",
                    it.server, it.service
                )
            }
            None if status.servers.is_empty() => "resuming: waiting for its servers".to_owned(),
            None => "resuming".to_owned(),
        },
    }];
    if status.state == MachineState::Draining {
        parts.extend(status.deadline.iter().map(|time| format!("deadline {time}")));
        match status.last_server_of.len() {
            0 => {}
            1 => parts.push(format!("{} has no other server", abridge(&status.last_server_of))),
            _ => parts.push(format!("{} have no other server", abridge(&status.last_server_of))),
        }
    }
    if matches!(status.state, MachineState::Draining | MachineState::Drained) {
        match status.needed_by.len() {
            0 => {}
            1 => parts.push(format!("middleware {} still needs it", abridge(&status.needed_by))),
            _ => parts.push(format!("middlewares {} still need it", abridge(&status.needed_by))),
        }
    }
    parts.extend(status.missing_nodes.iter().map(|(node, why)| format!("node {node} {why}")));
    parts.join("; ")
}

fn duration_flag(args: &Arguments, flag: &str) -> Result<Option<config::Duration>, ExitCode> {
    let parsed = args.value(flag).map(config::Duration::parse).transpose();
    parsed.map_err(|error| crate::report_usage_error(args, &format!("invalid --{flag}: {error}")))
}

fn require_success(
    node: &LocalNode,
    response: anyhow::Result<BufferedHttpResponse>,
) -> Result<BufferedHttpResponse, ExitCode> {
    let response = response.map_err(|error| node.report_error(&error))?;
    if response.status.is_success() {
        return Ok(response);
    }
    let message = match response.body.is_empty() {
        true => "the running release cannot drain machines".into(),
        false => String::from_utf8_lossy(&response.body),
    };
    Err(crate::print_error(&format!("ferrovia: {message}")))
}

fn report_parse_error(error: impl std::fmt::Display) -> ExitCode {
    crate::print_error(&format!("ferrovia: failed to parse the response: {error}"))
}

const REBOOT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
