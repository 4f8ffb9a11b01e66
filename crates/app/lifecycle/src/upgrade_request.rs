//! Connects `ferrovia upgrade` to the processes of a binary upgrade.
//!
//! SIGUSR2 has no argument and no result, and either process may be of a release that knows nothing
//! else. So the command listens on the abstract socket `ferrovia-upgrade/<PID>` while it signals
//! that PID. Both processes look for such a socket under their own PID and those of their ancestors.
//! They read one byte, `f` for a forced upgrade, and write the result as JSON. The first result
//! counts. The socket vanishes with the command, so `--force` cannot affect a later upgrade.
//!
//! Each process first sends its version on a connection of its own, which earlier commands ignore.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use rustix::process::{Pid, Signal, geteuid, getpid, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::binary_upgrade::{START_TIMEOUT, UNSUPPORTED_MESSAGE};

/// Whether an upgrade may lose routes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UpgradeMode {
    #[default]
    Checked,
    Forced,
}

/// The PID of the new serving process, or the cause of the failure.
type UpgradeResult = Result<u32, String>;

/// A finished upgrade. A version is missing if its process does not report it.
#[derive(Debug)]
pub struct Upgrade {
    /// The new serving process.
    pub pid: u32,
    pub old_version: Option<String>,
    pub new_version: Option<String>,
}

/// Upgrades a running instance.
pub async fn request_upgrade(process: Pid, mode: UpgradeMode) -> anyhow::Result<Upgrade> {
    ensure!(system::HAS_SUBREAPER, UNSUPPORTED_MESSAGE);
    let pid = process.as_raw_nonzero().get();
    let listener = UnixListener::bind(socket_name(pid))
        .context("failed to listen for the result; another upgrade may be in progress")?;
    kill_process(process, Signal::USR2)
        .with_context(|| format!("failed to signal process {pid}"))?;
    let result = timeout(RESULT_TIMEOUT, await_first_result(&listener, pid, mode)).await;
    let result = result.map_err(|_| anyhow!("process {pid} reported no result; see its log"))??;
    result.map_err(|cause| anyhow!("upgrade refused; the old process keeps serving: {cause}"))
}

async fn await_first_result(
    listener: &UnixListener,
    pid: i32,
    mode: UpgradeMode,
) -> io::Result<Result<Upgrade, String>> {
    let (mut messages, mut versions) = (JoinSet::new(), BTreeMap::new());
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (stream, _) = accepted?;
                // Any local process can connect to an abstract socket.
                let peer = stream.peer_cred()?.pid();
                if let Some(peer) = peer.filter(|it| pid_and_ancestors(*it).any(|it| it == pid)) {
                    messages.spawn(tasks::boxed(async move { Some((peer, read_message(stream, mode).await?)) }));
                }
            }
            Some(message) = messages.join_next() => {
                let Ok(Some((peer, json))) = message else { continue };
                if let Ok(version) = serde_json::from_slice::<String>(&json) {
                    versions.insert(peer.unsigned_abs(), version);
                } else if let Ok(result) = serde_json::from_slice::<UpgradeResult>(&json) {
                    return Ok(result.map(|pid| {
                        let new_version = versions.remove(&pid);
                        Upgrade { pid, old_version: versions.into_values().next(), new_version }
                    }));
                }
            }
        }
    }
}

async fn read_message(mut stream: UnixStream, mode: UpgradeMode) -> Option<Vec<u8>> {
    stream.write_u8(if mode == UpgradeMode::Forced { FORCE_BYTE } else { b'-' }).await.ok()?;
    let mut json = Vec::new();
    stream.take(RESULT_BYTES_MAX).read_to_end(&mut json).await.ok()?;
    Some(json)
}

/// The request that caused the current upgrade. The default stands for a plain SIGUSR2.
#[derive(Default)]
pub struct UpgradeRequest {
    mode: UpgradeMode,
    command_stream: Option<UnixStream>,
}

impl UpgradeRequest {
    /// Connects to the command that waits for this instance, if there is one.
    pub async fn connect_to_command() -> Self {
        for pid in pid_and_ancestors(getpid().as_raw_nonzero().get()) {
            if let Ok(Some(request)) = timeout(COMMAND_TIMEOUT, Self::connect(pid)).await {
                return request;
            }
        }
        Self::default()
    }

    async fn connect(pid: i32) -> Option<Self> {
        let mut stream = UnixStream::connect(socket_name(pid)).await.ok()?;
        // Any user can listen there. Trust only those who may send the signal.
        if ![0, geteuid().as_raw()].contains(&stream.peer_cred().ok()?.uid()) {
            return None;
        }
        let mode = match stream.read_u8().await.ok()? {
            FORCE_BYTE => UpgradeMode::Forced,
            _ => UpgradeMode::Checked,
        };
        Some(Self { mode, command_stream: Some(stream) })
    }

    /// Returns the result of a check. A forced upgrade only logs its failure.
    pub fn enforce_unless_forced<T: Default>(&self, check: anyhow::Result<T>) -> anyhow::Result<T> {
        check.or_else(|error| match self.mode {
            UpgradeMode::Checked => {
                Err(anyhow!("{error:#}\nTo accept this, run: ferrovia upgrade --force"))
            }
            UpgradeMode::Forced => {
                tracing::warn!("forcing the upgrade, although {error:#}");
                Ok(T::default())
            }
        })
    }

    /// Tells the command, if there is one, which version this process runs.
    pub async fn announce_version(version: &str) {
        Self::connect_to_command().await.send(serde_json::to_vec(version)).await;
    }

    /// Sends the result to the command.
    pub(crate) async fn report_result(self, result: UpgradeResult) {
        self.send(serde_json::to_vec(&result)).await;
    }

    async fn send(self, json: serde_json::Result<Vec<u8>>) {
        if let (Some(mut command), Ok(json)) = (self.command_stream, json) {
            let _ = timeout(COMMAND_TIMEOUT, command.write_all(&json)).await;
        }
    }
}

/// Returns a PID and those of its ancestors.
fn pid_and_ancestors(pid: i32) -> impl Iterator<Item = i32> {
    let parent = |pid: &i32| Some(system::find_process(*pid)?.parent_pid);
    std::iter::successors(Some(pid), parent).take_while(|pid| *pid > 0)
}

fn socket_name(pid: i32) -> String {
    format!("\0ferrovia-upgrade/{pid}")
}

const FORCE_BYTE: u8 = b'f';
const RESULT_BYTES_MAX: u64 = 1 << 20;
const RESULT_TIMEOUT: Duration = START_TIMEOUT.saturating_add(Duration::from_secs(15));
/// Bounds the delay that a suspended command causes.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
