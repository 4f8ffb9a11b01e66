//! The Unix socket for local commands, in the data directory. File permissions are its only access
//! control.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use replication::BoxFuture;
use serde::Serialize;
use tokio::net::UnixListener;

use crate::membership::NodeInfo;
use crate::node_http_server::serve_connection;
use crate::{COMMAND_SOCKET_NAME, Cluster, NodeSettings, Persistence};

/// Builds the report of `ferrovia status`. Takes the name of a site, if any.
pub type StatusHandler = Arc<dyn Fn(Cluster, Option<String>) -> JsonOutput + Send + Sync>;

/// Handles the request of a command for the editor, and returns the output. May block.
pub type EditorHandler = Box<dyn Fn(&[u8]) -> Result<String, String> + Send + Sync>;

/// Handles a subcommand of `ferrovia ca` with its operand, and returns the output.
pub type LocalCaHandler = Box<dyn Fn(String, Option<String>) -> CommandOutput + Send + Sync>;
type CommandOutput = BoxFuture<'static, Result<String, String>>;

/// Handles `ferrovia machine`. Takes the machine's name and the change, if any, and returns JSON.
pub type MachineHandler = Box<dyn Fn(Option<String>, Option<Vec<u8>>) -> JsonOutput + Send + Sync>;
type JsonOutput = BoxFuture<'static, Result<Vec<u8>, (StatusCode, String)>>;

impl Cluster {
    pub fn set_machine_handler(&self, handler: MachineHandler) {
        let _ = self.machine_handler.set(handler);
    }

    pub fn set_local_ca_handler(&self, handler: LocalCaHandler) {
        let _ = self.local_ca_handler.set(handler);
    }

    /// Sets the handler, once the editor is enabled.
    pub fn set_password_handler(&self, handler: EditorHandler) {
        let _ = self.password_handler.set(handler);
    }

    /// Sets the handler of `ferrovia history`, once the editor is enabled.
    pub fn set_history_handler(&self, handler: EditorHandler) {
        let _ = self.history_handler.set(handler);
    }

    /// Sets or replaces the handler.
    pub fn set_status_handler(&self, handler: StatusHandler) {
        *self.status_handler.lock().unwrap_or_else(PoisonError::into_inner) = Some(handler);
    }
}

/// Opens the command socket. It creates the data directory, except the default one of a standalone
/// node, which unrelated instances would share.
pub(crate) fn listen(cluster: &Cluster, NodeSettings { data_dir, persistence, .. }: &NodeSettings) {
    if *persistence == Persistence::Everything {
        let _ = system::create_private_directory(data_dir);
    }
    if !data_dir.is_dir() {
        return;
    }
    cluster.spawn(run_listener(cluster.clone(), data_dir.join(COMMAND_SOCKET_NAME)));
}

async fn run_listener(cluster: Cluster, path: PathBuf) {
    let mut attempts = 0;
    let listener = loop {
        match bind_socket(&path) {
            Ok(listener) => break listener,
            // During a binary upgrade, the old process still holds the socket.
            Err(error)
                if error.kind() == io::ErrorKind::AddrInUse && attempts < BIND_ATTEMPTS_MAX =>
            {
                attempts += 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(error) => {
                tracing::debug!(%error, "failed to open the command socket {}", path.display());
                return;
            }
        }
    };
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let cluster = cluster.clone();
        tasks::spawn(async move { serve_connection(&cluster, stream, None, handle_command).await });
    }
}

fn bind_socket(path: &Path) -> io::Result<UnixListener> {
    // A stale socket from a killed process refuses connections.
    if path.exists() && UnixStream::connect(path).is_err() {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

async fn handle_command(
    cluster: &Cluster,
    method: &Method,
    path: &str,
    body: Bytes,
) -> (StatusCode, Bytes) {
    let parts = path.trim_matches('/').split('/');
    // Dashes and dots in hostnames arrive percent-encoded.
    let parts: Vec<_> = parts.map(|part| percent_decode_str(part).decode_utf8_lossy()).collect();
    let parts: Vec<&str> = parts.iter().map(|part| &**part).collect();
    match (method, &parts[..]) {
        (&Method::GET, ["nodes"]) => (StatusCode::OK, list_nodes(cluster)),
        (&Method::GET, ["status"]) => handle_status(cluster, None).await,
        (&Method::GET, ["status", site]) => handle_status(cluster, Some(site)).await,
        (&Method::POST, ["nodes", "drain"]) => {
            handle_drain(cluster, &cluster.membership.node_name(), true).await
        }
        (&Method::POST, ["nodes", "undrain"]) => {
            handle_drain(cluster, &cluster.membership.node_name(), false).await
        }
        (&Method::POST, ["publish"]) => match cluster.publish_output().await {
            Some(revision) => (StatusCode::OK, revision.into()),
            None => (
                StatusCode::CONFLICT,
                "only a control node whose providers have all delivered can publish".into(),
            ),
        },
        (&Method::POST, ["reset-password"]) => call_editor(&cluster.password_handler, body).await,
        (&Method::POST, ["history"]) => call_editor(&cluster.history_handler, body).await,
        (&Method::POST, ["ca", command]) => handle_ca(cluster, command, None).await,
        (&Method::POST, ["ca", command, operand]) => {
            handle_ca(cluster, command, Some(*operand)).await
        }
        (&Method::GET, ["machines"]) => handle_machine(cluster, None, None).await,
        (&Method::GET, ["machines", name]) => handle_machine(cluster, Some(name), None).await,
        (&Method::POST, ["machines", name]) => {
            handle_machine(cluster, Some(name), Some(body.into())).await
        }
        (&Method::POST, ["reload"]) => match cluster.request_reload().await {
            Ok(body) => (StatusCode::OK, body.into()),
            Err(refused) => (StatusCode::CONFLICT, refused.into()),
        },
        (&Method::POST, ["nodes", name, "drain"]) => handle_drain(cluster, name, true).await,
        (&Method::POST, ["nodes", name, "undrain"]) => handle_drain(cluster, name, false).await,
        (&Method::POST, ["nodes", name, "remove"]) => match cluster.remove_member(name).await {
            Ok(()) => (StatusCode::OK, describe_node(cluster, name).into()),
            Err(error) => (StatusCode::CONFLICT, error.to_string().into()),
        },
        _ => (StatusCode::NOT_FOUND, Bytes::new()),
    }
}

async fn handle_status(cluster: &Cluster, site: Option<&str>) -> (StatusCode, Bytes) {
    let handler = cluster.status_handler.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let Some(handler) = handler else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the instance is starting".into());
    };
    json_response(handler(cluster.clone(), site.map(str::to_owned))).await
}

async fn handle_ca(cluster: &Cluster, command: &str, operand: Option<&str>) -> (StatusCode, Bytes) {
    let Some(handler) = cluster.local_ca_handler.get() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the instance is starting".into());
    };
    let output = handler(command.to_owned(), operand.map(str::to_owned));
    match output.await {
        Ok(output) => (StatusCode::OK, output.into()),
        Err(error) => (StatusCode::CONFLICT, error.into()),
    }
}

async fn handle_machine(
    cluster: &Cluster,
    name: Option<&str>,
    change: Option<Vec<u8>>,
) -> (StatusCode, Bytes) {
    let Some(handler) = cluster.machine_handler.get() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the instance is starting".into());
    };
    json_response(handler(name.map(str::to_owned), change)).await
}

async fn json_response(output: JsonOutput) -> (StatusCode, Bytes) {
    match output.await {
        Ok(json) => (StatusCode::OK, json.into()),
        Err((status, message)) => (status, message.into()),
    }
}

async fn call_editor(handler: &Arc<OnceLock<EditorHandler>>, body: Bytes) -> (StatusCode, Bytes) {
    let handler = Arc::clone(handler);
    let call = move || handler.get().map(|handler| handler(&body));
    match tasks::spawn_blocking(call).await.ok().flatten() {
        Some(Ok(summary)) => (StatusCode::OK, summary.into()),
        Some(Err(error)) => (StatusCode::CONFLICT, error.into()),
        None => (StatusCode::CONFLICT, "this node is starting, or has no api.editor".into()),
    }
}

fn list_nodes(cluster: &Cluster) -> Bytes {
    #[derive(Serialize)]
    struct Row {
        #[serde(flatten)]
        node: NodeInfo,
        #[serde(rename = "keyIds", skip_serializing_if = "Option::is_none")]
        key_ids: Option<Vec<String>>,
        #[serde(rename = "isLocal", skip_serializing_if = "std::ops::Not::not")]
        is_local: bool,
    }

    let (own_name, mut key_ids) = (cluster.node_name(), cluster.membership.member_key_ids());
    let rows = cluster.nodes().into_iter().map(|node| Row {
        key_ids: key_ids.remove(&node.name),
        is_local: node.name == own_name,
        node,
    });
    serde_json::to_vec(&Vec::from_iter(rows)).unwrap_or_default().into()
}

/// Responds once the node has confirmed the new state or is down.
async fn handle_drain(cluster: &Cluster, name: &str, is_drained: bool) -> (StatusCode, Bytes) {
    match cluster.set_drained(name, is_drained).await {
        Ok(()) => (StatusCode::OK, describe_node(cluster, name).into()),
        Err(error) => (error.status(), error.to_string().into()),
    }
}

/// Describes a node in the response to a command.
fn describe_node(cluster: &Cluster, name: &str) -> String {
    match name == cluster.membership.node_name() {
        true => format!("{name} (process {})", std::process::id()),
        false => name.to_owned(),
    }
}

/// After this many retries, the socket belongs to another instance that uses the same directory.
const BIND_ATTEMPTS_MAX: u32 = 300;
const RETRY_DELAY: Duration = Duration::from_millis(200);
