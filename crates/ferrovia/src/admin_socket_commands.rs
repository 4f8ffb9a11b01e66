//! `ferrovia cluster` and `ferrovia reload`: clients for the admin socket of the local node.

use std::io;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clients::{BufferedHttpResponse, HttpClientOptions, OutboundHttpClient, form_encode};
use cluster::{COMMAND_SOCKET_NAME, NodeInfo, NodeStatus, RevisionStatus};
use command_line::Arguments;
use config::load_static::StaticConfigSource;
use config::static_config::StaticConfiguration;
use config_check::{container_proxy_args, load_config};
use http::Request;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use util::shell;
use util::terminal::escape_line;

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

/// Reloads the running instance and waits for the result.
pub(crate) fn reload(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let loaded = load_config::load_partial(&args.static_flags, &["dataDir"]);
    // An invalid configuration does not reveal its data directory, and another instance may use the
    // default one.
    if loaded.configuration.is_none() && std::env::var_os("STATE_DIRECTORY").is_none() {
        return crate::require_config(loaded).err().unwrap_or(ExitCode::FAILURE);
    }
    // Otherwise the running process rejects an invalid configuration itself, and also logs why.
    if loaded.source == StaticConfigSource::Defaults {
        return crate::print_error_lines(NO_CONFIG_MESSAGE);
    }
    let configuration = loaded.configuration.clone().unwrap_or_default();
    let running = LocalNode::from_config(&configuration, loaded.source.clone());
    let answer = match running.send(Request::post("/reload")) {
        Ok(answer) => answer,
        Err(error) => {
            if let Err(code) = crate::require_config(loaded) {
                return code;
            }
            // systemd provides the PID. Without a data directory, only a signal can reach the
            // process.
            let process =
                std::env::var("MAINPID").ok().and_then(|it| Pid::from_raw(it.parse().ok()?));
            return match process.map(|process| kill_process(process, Signal::HUP)) {
                Some(Ok(())) if args.is_set("strict") => crate::print_error(
                    "ferrovia: sent SIGHUP, but --strict needs dataDir to learn the result",
                ),
                Some(Ok(())) if format == OutputFormat::Json => {
                    format.print("", &json!({"reloaded": null, "message": "sent SIGHUP"}))
                }
                Some(Ok(())) => ExitCode::SUCCESS,
                _ => running.report_error(&error),
            };
        }
    };
    let is_applied = answer.status.is_success();
    let message = match is_applied {
        true => format!("configuration reloaded: {}", running.source),
        false => String::from_utf8_lossy(&answer.body).trim_end().to_owned(),
    };
    if !is_applied && format == OutputFormat::Text {
        return crate::print_error_lines(&message);
    }
    // The body of a failure is plain text.
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let findings = body["findings"].as_array().cloned().unwrap_or_default();
    let report = json!({"reloaded": is_applied, "message": message, "findings": findings});
    let _ = format.print(&escape_line(&message), &report);
    if format == OutputFormat::Text && !findings.is_empty() {
        for text in findings.iter().filter_map(|finding| finding["text"].as_str()) {
            crate::print_notice(text);
        }
        crate::print_notice("these parts of the dynamic configuration are not in effect");
    }
    let is_file_rejected = findings.iter().any(|finding| finding["isFile"] != false);
    ExitCode::from(u8::from(!is_applied || args.is_set("strict") && is_file_rejected))
}

/// Returns the path of the command socket of the instance that runs with this configuration.
pub(crate) fn socket_path(args: &[String]) -> Result<String, ExitCode> {
    Ok(LocalNode::find_configured(args)?.socket_path)
}

const NO_CONFIG_MESSAGE: &str = "\
ferrovia: no configuration file, flags or environment variables found, so the instance cannot be identified; pass
--configFile=<path>";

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

/// The running node for a configuration.
pub(crate) struct LocalNode {
    source: StaticConfigSource,
    socket_path: String,
}

impl LocalNode {
    pub(crate) fn find(args: &[String]) -> Result<Self, ExitCode> {
        let mut loaded = load_config::load_partial(args, &["dataDir"]);
        if loaded.source == StaticConfigSource::Defaults
            && let Some(arguments) = container_proxy_args()
        {
            loaded = load_config::load_partial(&arguments, &["dataDir"]);
        }
        let source = loaded.source.clone();
        Ok(Self::from_config(&crate::require_config(loaded)?, source))
    }

    /// Like [`Self::find`], but never guesses the default instance.
    pub(crate) fn find_configured(args: &[String]) -> Result<Self, ExitCode> {
        let running = Self::find(args)?;
        match running.source {
            StaticConfigSource::Defaults => Err(crate::print_error_lines(NO_CONFIG_MESSAGE)),
            _ => Ok(running),
        }
    }

    fn from_config(configuration: &StaticConfiguration, source: StaticConfigSource) -> Self {
        let state_directory = std::env::var("STATE_DIRECTORY").ok();
        let dir = configuration.effective_data_dir(state_directory.as_deref());
        let dir = std::path::absolute(&dir).unwrap_or(dir);
        Self { source, socket_path: dir.join(COMMAND_SOCKET_NAME).display().to_string() }
    }

    fn config_name(&self) -> String {
        match &self.source {
            StaticConfigSource::File(path) => path.display().to_string(),
            other => other.to_string(),
        }
    }

    pub(crate) fn send(
        &self,
        request: http::request::Builder,
    ) -> anyhow::Result<BufferedHttpResponse> {
        self.send_body(request, String::new())
    }

    pub(crate) fn send_body(
        &self,
        request: http::request::Builder,
        body: String,
    ) -> anyhow::Result<BufferedHttpResponse> {
        self.wait_while_refused();
        let url = format!("unix://{}", self.socket_path).parse()?;
        // A reload waits up to 30 seconds for new address lists.
        let (response_bytes_max, timeout) = (256 << 20, Duration::from_secs(60));
        let options = HttpClientOptions { response_bytes_max, timeout, ..Default::default() };
        let client = OutboundHttpClient::new(url, options);
        Ok(client.send_blocking(request.body(body)?)?)
    }

    /// Nothing listens for a moment after a binary upgrade. `ferrovia upgrade` waits for that to
    /// end, but it cannot with `--pid`, and a signal does not.
    fn wait_while_refused(&self) {
        let start = Instant::now();
        let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        while UnixStream::connect(&self.socket_path).is_err_and(is_refused)
            && start.elapsed() < SOCKET_HANDOVER_TIMEOUT
        {
            std::thread::sleep(SOCKET_RETRY_DELAY);
        }
    }

    /// Returns `true` if a node, by default this one, is the last ready one of its cluster. If that
    /// cannot be read, the drain reports why.
    fn is_last_ready(&self, name: Option<&String>) -> bool {
        let nodes = self.send(Request::get("/nodes")).ok().and_then(|it| it.json().ok());
        let nodes: Vec<Value> = nodes.unwrap_or_default();
        let is_named =
            |node: &Value| name.map_or(node["isLocal"] == true, |it| node["name"] == *it);
        nodes.iter().any(|node| node["isLastReady"] == true && is_named(node))
    }

    fn fetch_text(&self, request: http::request::Builder) -> Result<String, ExitCode> {
        let response = self.send(request).map_err(|error| self.report_error(&error))?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        match response.status.is_success() {
            true => Ok(text),
            false => Err(crate::print_error(&format!("ferrovia: {text}"))),
        }
    }

    pub(crate) fn report_error(&self, error: &anyhow::Error) -> ExitCode {
        let error = escape_line(&error.to_string()).into_owned();
        crate::print_error_lines(&format!(
            "ferrovia: {error}\nCheck that Ferrovia is running with this configuration ({}) and \
             that dataDir exists.",
            escape_line(&self.source.to_string())
        ))
    }
}

/// Short, because the socket of a stopped instance refuses connections too.
const SOCKET_HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);
const SOCKET_RETRY_DELAY: Duration = Duration::from_millis(20);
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
