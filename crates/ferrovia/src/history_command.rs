//! `ferrovia history`: lists and undoes the editor's changes through the command socket.

use std::process::ExitCode;
use std::sync::Arc;

use clients::{BufferedHttpResponse, HttpClientOptions, OutboundHttpClient};
use cluster::Cluster;
use command_line::Arguments;
use editor::{Editor, HistoryCommand};
use http::{Request, StatusCode};
use serde_json::Value;
use util::terminal::escape_line;

use crate::backup_command::split_operand;
use crate::local_node::socket_path;
use crate::output::{OutputFormat, format_table};

pub(crate) fn list(args: &Arguments) -> ExitCode {
    let history =
        match socket_path(&args.static_flags).and_then(|it| call(&it, &HistoryCommand::List)) {
            Ok(history) => history,
            Err(code) => return code,
        };
    let row = |entry: &Value| {
        // Concurrent changes on two nodes can have the same number.
        let is_unique = items(&history).filter(|it| it["number"] == entry["number"]).count() == 1;
        let number =
            if is_unique { entry["number"].to_string() } else { text(&entry["id"]).into() };
        let no_author = if entry["undoes"].is_null() { "external edit" } else { "Ferrovia" };
        let author = entry["who"].as_str().unwrap_or(no_author);
        [number, text(&entry["time"]).into(), author.into(), describe(entry)]
    };
    let table = format_table(["NUMBER", "TIME", "AUTHOR", "CHANGE"], items(&history).map(row));
    OutputFormat::of(args).print(&table, &history)
}

pub(crate) fn undo(args: &Arguments) -> ExitCode {
    let (entry, flags) = match split_operand(args, "number from 'ferrovia history list'") {
        Ok(split) => split,
        Err(message) => return crate::report_usage_error(args, &message),
    };
    let socket = match socket_path(&flags) {
        Ok(socket) => socket,
        Err(code) => return code,
    };
    if let Some(effect) = lost_access_control(&socket, &entry) {
        crate::print_notice(&format!("warning: if you undo change {entry}, {effect}"));
        if !OutputFormat::of(args).confirm("Undo it?") {
            return crate::print_error("nothing was changed");
        }
    }
    let confirm_open_api = args.is_set("confirm-open-api");
    let outcome =
        match call(&socket, &HistoryCommand::Undo { entry: entry.clone(), confirm_open_api }) {
            Ok(outcome) => outcome,
            Err(code) => return code,
        };
    for missing in items(&outcome["missingOn"]) {
        let (node, reason) = (text(&missing["node"]), text(&missing["reason"]));
        crate::print_notice(&format!("warning: not active on {node}: {reason}"));
    }
    let parts = ["headline", "summary"].into_iter().filter_map(|name| outcome[name].as_str());
    let message = format!("reverted change {entry}: {}", Vec::from_iter(parts).join("; "));
    OutputFormat::of(args).print(&escape_line(&message), &outcome)
}

/// Lets a running node handle the commands.
pub(crate) fn serve(cluster: &Cluster, editor: Arc<Editor>) {
    cluster.set_history_handler(Box::new(move |body: &[u8]| {
        serde_json::from_slice::<HistoryCommand>(body).map_err(|it| it.to_string())?.run(&editor)
    }));
}

/// Returns the effect of an undo that removes access control. If the preview fails, the undo says
/// why.
fn lost_access_control(socket: &str, entry: &str) -> Option<String> {
    let response = send(socket, &HistoryCommand::Preview { entry: entry.to_owned() }).ok()?;
    let preview: Value = serde_json::from_slice(&response.body).ok()?;
    let has_loss = items(&preview["routes"]["lostGuards"]).next().is_some();
    has_loss.then(|| text(&preview["summary"]).to_owned())
}

fn describe(entry: &Value) -> String {
    // A stored entry may lack the first two.
    let mut texts = ["headline", "description", "summary"].into_iter().map(|it| text(&entry[it]));
    let change = texts.find(|text| !text.is_empty()).unwrap_or_default();
    match entry["undoes"].as_u64() {
        _ if entry["lost"] == true => format!("lost a conflict, not in effect: {change}"),
        Some(number) => format!("reverted change {number}: {change}"),
        None => change.to_owned(),
    }
}

/// Returns the node's response, or prints why it has failed.
fn call(socket: &str, command: &HistoryCommand) -> Result<Value, ExitCode> {
    let fail = |message: &str| crate::print_error(&format!("ferrovia history: {message}"));
    let response = send(socket, command).map_err(|error| {
        fail(&format!("{error}; check that Ferrovia is running with this configuration"))
    })?;
    if response.status == StatusCode::NOT_FOUND {
        return Err(fail("the running process lacks this command; upgrade it"));
    }
    let body: Value = serde_json::from_slice(&response.body)
        .map_err(|_| fail(&String::from_utf8_lossy(&response.body)))?;
    if response.status.is_success() {
        return Ok(body);
    }
    let code = fail(&text(&body["message"]).replace("confirmOpenApi", "--confirm-open-api"));
    for finding in items(&body["findings"]) {
        let _ = fail(text(&finding["message"]));
    }
    Err(code)
}

fn send(socket: &str, command: &HistoryCommand) -> anyhow::Result<BufferedHttpResponse> {
    let options = HttpClientOptions { response_bytes_max: 256 << 20, ..Default::default() };
    let client = OutboundHttpClient::new(format!("unix://{socket}").parse()?, options);
    Ok(client.send_blocking(Request::post("/history").body(serde_json::to_vec(command)?)?)?)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
