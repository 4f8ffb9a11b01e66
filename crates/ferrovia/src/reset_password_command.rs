//! `ferrovia reset-password`: through the command socket, or in the files of a stopped node.

use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, Error, Result, ensure};
use backup::DataDirLock;
use clients::{HttpClientOptions, OutboundHttpClient};
use cluster::{COMMAND_SOCKET_NAME, Cluster};
use command_line::Arguments;
use config::static_config::StaticConfiguration;
use config_check::load_config;
use editor::{Editor, PasswordReset};
use http::{Request, StatusCode};
use serde_json::json;

use crate::backup_command::split_operand;
use crate::hash_password_command::read_password;
use crate::output::OutputFormat;

pub(crate) fn run(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let disables_two_factor = args.is_set("disable-2fa");
    let (name, flags) = match split_operand(args, "username") {
        Ok(split) => split,
        Err(message) => return crate::report_usage_error(args, &message),
    };
    let loaded = load_config::load_partial(&flags, &["dataDir", "cluster.nodeName"]);
    let Ok(configuration) = crate::require_config(loaded) else { return ExitCode::FAILURE };
    let result = read_password(&name).context("failed to read the password").and_then(|password| {
        apply(&PasswordReset { name: name.clone(), password, disables_two_factor }, &configuration)
    });
    match result {
        Ok(message) => format.print(&message, &json!({"name": name, "message": message})),
        Err(error) => crate::print_error(&format!("ferrovia reset-password: {error:#}")),
    }
}

/// Lets a running node handle the command.
pub(crate) fn serve(cluster: &Cluster, editor: Arc<Editor>) {
    cluster.set_password_handler(Box::new(move |body: &[u8]| {
        serde_json::from_slice::<PasswordReset>(body).map_err(|it| it.to_string())?.apply(&editor)
    }));
}

fn apply(reset: &PasswordReset, configuration: &StaticConfiguration) -> Result<String> {
    let state_directory = std::env::var("STATE_DIRECTORY").ok();
    let data_dir = configuration.effective_data_dir(state_directory.as_deref());
    let data_dir = std::path::absolute(data_dir)?;
    if let Some(summary) = send(reset, &data_dir.join(COMMAND_SOCKET_NAME))? {
        return Ok(summary);
    }
    let users = data_dir.join("editor/users.json");
    let file = users.metadata().with_context(|| {
        format!("use the node's configuration, as root or its user: {}", users.display())
    })?;
    // The node could not read files that root creates.
    if system::effective_uid_gid().0 == 0 && file.uid() != 0 {
        system::switch_user(file.uid(), file.gid()).context("failed to become the node's user")?;
    }
    let node = configuration.cluster.as_ref().map(node::configured_name);
    // A standalone node reads its users for each request, but a cluster node only at its start.
    let _lock = node.as_ref().map(|_| DataDirLock::exclusive(&data_dir)).transpose()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let mut summary =
        reset.apply_offline(&data_dir, node.as_deref(), runtime.handle()).map_err(Error::msg)?;
    if node.is_some() {
        summary += "\nthe other nodes keep the old password and sessions until this node starts";
    }
    Ok(summary)
}

/// Returns `None` if no process listens, or if it lacks the command.
fn send(reset: &PasswordReset, socket: &Path) -> Result<Option<String>> {
    if UnixStream::connect(socket).is_err() {
        return Ok(None);
    }
    let url = format!("unix://{}", socket.display()).parse()?;
    let client = OutboundHttpClient::new(url, HttpClientOptions::default());
    let request = Request::post("/reset-password").body(serde_json::to_vec(reset)?)?;
    let response = client.send_blocking(request)?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let text = String::from_utf8_lossy(&response.body).into_owned();
    ensure!(response.status.is_success(), text);
    Ok(Some(text))
}
