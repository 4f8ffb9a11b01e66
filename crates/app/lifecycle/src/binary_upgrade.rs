//! Zero-downtime binary upgrade (SIGUSR2).
//!
//! The binary now at the path that started this process, which may be a symbolic link, starts as a
//! child and receives the listening sockets.
//! Before it accepts connections, it imports the runtime state through a [`StateChannel`], and
//! checks that it serves what this process serves ([`takeover`](crate::takeover)).
//! Once it is serving, this process stops accepting and drains its in-flight requests. The original
//! process keeps its PID and remains as the supervisor for as long as the service runs
//! ([`supervisor`](crate::supervisor)).

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use control::handover::Handover;
use control::{ControlPlaneState, LastGoodError, LastGoodStore};
use rustix::net::SendFlags;
use rustix::process::{Pid, getpid};
use storage::file_watch::FileFingerprint;
use tokio::sync::watch;

use crate::grace_period::RetirementPhase;
use crate::pending_signals::PendingSignals;
use crate::signals::{SignalEvent, SignalListener};
use crate::socket_passing::{self, NamedSocket};
use crate::state_channel::StateChannel;
use crate::supervisor::{
    POLL_INTERVAL, SUPERVISED_PID_ENV, ServingProcess, SocketQueue, SupervisorChannel,
};
use crate::upgrade_features;
use crate::upgrade_request::UpgradeRequest;
use crate::watchdog::Watchdog;

/// What a binary upgrade needs from the running server.
pub trait UpgradableServer {
    /// Returns the active configuration and provider status.
    fn state(&self) -> Arc<ControlPlaneState>;

    fn last_good_store(&self) -> Arc<LastGoodStore>;

    fn version(&self) -> &'static str;

    /// Fails if a second process would not fit into memory.
    fn check_memory(&self) -> Result<(), String>;

    /// Returns a blocking function that exports the runtime state as it is when called.
    fn state_exporter(&self) -> Box<dyn FnOnce() -> Handover + Send>;

    /// Returns the listening sockets, named for the new process.
    fn sockets_for_successor(&self) -> std::io::Result<Vec<NamedSocket>>;

    /// Drains in-flight requests after another process has taken over. A shutdown limits that to
    /// the grace period.
    fn retire(self, phase: watch::Receiver<RetirementPhase>) -> impl Future<Output = ()>;
}

/// The executable path and arguments of this process.
pub struct Executable {
    path: PathBuf,
    arguments: Vec<OsString>,
}

impl Executable {
    /// Must be called before the executable is replaced.
    pub fn current() -> Option<Self> {
        let path = system::invocation_path().or_else(|| std::env::current_exe().ok())?;
        Some(Self { path, arguments: std::env::args_os().skip(1).collect() })
    }

    /// Like [`Self::current`], for a supervisor, which may have been started as [`OWN_BINARY`].
    pub(crate) fn of_supervisor() -> Option<Self> {
        let Some(path) = std::env::var_os(EXECUTABLE_ENV).map(PathBuf::from) else {
            return Self::current();
        };
        // The supervisor finds the serving process by the name that both have.
        let _ = std::fs::write("/proc/thread-self/comm", path.file_name()?.as_encoded_bytes());
        Some(Self { path, arguments: std::env::args_os().skip(1).collect() })
    }

    /// Returns the command for a supervisor. While this process was draining, someone may have
    /// installed a binary that cannot start. Executing it would end the service.
    fn trusted_command(&self, tested: Option<&FileFingerprint>) -> Command {
        if tested.is_some() && FileFingerprint::from_path(&self.path).as_ref() == tested {
            return self.command(&self.path);
        }
        let mut command = self.command(Path::new(OWN_BINARY));
        command.arg0(&self.path).env(EXECUTABLE_ENV, &self.path);
        command
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.args(&self.arguments);
        // Keep LISTEN_FDNAMES: it identifies the sockets that came from systemd.
        for name in [
            "LISTEN_FDS",
            "LISTEN_PID",
            PREDECESSOR_PID_ENV,
            AWAITED_PROVIDERS_ENV,
            LAST_GOOD_DIR_ENV,
            SUPERVISED_PID_ENV,
            EXECUTABLE_ENV,
        ] {
            command.env_remove(name);
        }
        command
    }

    /// Returns the command for a process that takes over from this one.
    pub(crate) fn successor_command(&self) -> Command {
        let mut command = self.command(&self.path);
        command.env(PREDECESSOR_PID_ENV, getpid().as_raw_nonzero().to_string());
        command
    }

    /// Starts the command with these sockets and the supervisor channel. The child writes a byte to
    /// the returned stream once it is serving.
    pub(crate) fn spawn(
        &self,
        mut command: Command,
        mut sockets: Vec<NamedSocket>,
        supervisor_channel: OwnedFd,
    ) -> anyhow::Result<(Child, UnixStream)> {
        // Become a subreaper, so that orphaned descendants are reparented to this process.
        system::become_subreaper().context("failed to become a subreaper")?;
        let (own, others) = UnixStream::pair()?;
        sockets.push((SUPERVISOR_SOCKET.to_owned(), supervisor_channel));
        socket_passing::send(&own, &sockets, SendFlags::empty())?;
        command.stdin(OwnedFd::from(others));
        let child = command.spawn().with_context(|| self.path.display().to_string())?;
        Ok((child, own))
    }

    /// Starts the new process, and waits until it serves the routes of these providers.
    async fn spawn_successor(
        &self,
        providers: &BTreeSet<&str>,
        last_good: Option<PathBuf>,
        sockets: Vec<NamedSocket>,
        supervisor_channel: OwnedFd,
    ) -> anyhow::Result<Child> {
        let mut command = self.successor_command();
        command.env(AWAITED_PROVIDERS_ENV, Vec::from_iter(providers.iter().copied()).join(","));
        command.envs(last_good.map(|directory| (LAST_GOOD_DIR_ENV, directory)));
        let (child, stream) = self.spawn(command, sockets, supervisor_channel)?;
        let mut starting = ChildGuard(Some(child));
        tasks::spawn_blocking(move || wait_until_serving(&stream, START_TIMEOUT)).await??;
        starting.0.take().context("missing child process")
    }
}

/// A child that is not serving yet. It is killed on drop.
struct ChildGuard(Option<Child>);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Waits for the child's readiness byte.
fn wait_until_serving(child: &UnixStream, timeout: Duration) -> anyhow::Result<()> {
    child.set_read_timeout(Some(timeout))?;
    let mut word = [0];
    match std::io::Read::read(&mut &*child, &mut word) {
        Ok(1) => Ok(()),
        Ok(_) => bail!("the new process exited; see its last log lines for the cause"),
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            bail!("the new process did not become ready within {} s", timeout.as_secs())
        }
        Err(error) => Err(error).context("the new process did not become ready"),
    }
}

/// The new process, and its socket channel if this process becomes its supervisor.
pub struct NewProcess {
    child: Child,
    socket_queue: Option<SocketQueue>,
    /// The binary that it was started from.
    binary: Option<FileFingerprint>,
}

/// Hands over to a new process. On error, this process keeps serving.
pub async fn hand_over(
    executable: &Executable,
    server: &impl UpgradableServer,
    supervisor_channel: &SupervisorChannel,
) -> anyhow::Result<NewProcess> {
    UpgradeRequest::announce_version(server.version()).await;
    let request = UpgradeRequest::connect_to_command().await;
    let outcome = start_successor(executable, server, supervisor_channel, &request).await;
    if outcome.is_err() {
        // The new process may have replaced the stored versions with its own.
        let _ = server.last_good_store().prepare_upgrade(server.state()).await;
    }
    request
        .report_result(outcome.as_ref().map(|next| next.child.id()).map_err(|it| format!("{it:#}")))
        .await;
    outcome
}

async fn start_successor(
    executable: &Executable,
    server: &impl UpgradableServer,
    supervisor_channel: &SupervisorChannel,
    request: &UpgradeRequest,
) -> anyhow::Result<NewProcess> {
    ensure!(system::HAS_SUBREAPER, UNSUPPORTED_MESSAGE);
    request.enforce_unless_forced(server.check_memory().map_err(anyhow::Error::msg))?;
    let last_good = store_last_good(executable, server).await.map_err(|reason| {
        anyhow!(
            "the configuration has errors, and the new process would lose the last known good \
             version ({reason}); run `ferrovia check`"
        )
    });
    let last_good = request.enforce_unless_forced(last_good)?;
    let (queue, channel) = match &supervisor_channel.0 {
        Some(channel) => (None, channel.try_clone()?),
        None => {
            let queue = SocketQueue::new()?;
            let channel = queue.clone_server_end()?;
            (Some(queue), channel)
        }
    };
    let (state, mut sockets) = (server.state(), server.sockets_for_successor()?);
    // The task ends when the new process closes the channel.
    tasks::spawn(StateChannel::create_for_successor(&mut sockets)?.send(server.state_exporter()));
    let binary = FileFingerprint::from_path(&executable.path);
    let child =
        executable.spawn_successor(&state.providers_in_use(), last_good, sockets, channel).await?;
    Ok(NewProcess { child, socket_queue: queue, binary })
}

/// If a last known good version is active, stores it and returns its directory. The error says why
/// the new process would not have it.
async fn store_last_good(
    executable: &Executable,
    server: &impl UpgradableServer,
) -> Result<Option<PathBuf>, LastGoodError> {
    if !server.state().uses_last_good {
        return Ok(None);
    }
    if !upgrade_features::supports_last_good(&executable.path).await {
        return Err(LastGoodError::UnknownFormat);
    }
    server.last_good_store().prepare_upgrade(server.state()).await.map(Some)
}

/// Drains in-flight requests while forwarding signals to the new process. Unless a supervisor
/// already exists, returns the command to exec to become one.
pub async fn retire(
    executable: &Executable,
    server: impl UpgradableServer,
    mut next: NewProcess,
    events: &mut SignalListener,
    watchdog: Watchdog,
    is_first: bool,
) -> anyhow::Result<Option<Command>> {
    tracing::info!(
        "process {} serves now; draining in-flight requests in this one",
        next.child.id()
    );
    let mut successor = ServingProcess::new(Pid::from_child(&next.child), watchdog);
    let ended = drain(server, &mut successor, &mut next.socket_queue, events).await;
    let ended = match ended {
        None if is_first && !successor.is_shutting_down => {
            let pending_signals = PendingSignals::start_recording()
                .context("failed to record signals for the supervisor")?;
            let ended = forward_late_signals(&mut successor, events, &pending_signals).await;
            if ended.is_none() && !successor.is_shutting_down {
                return Ok(Some(supervisor_command(
                    executable.trusted_command(next.binary.as_ref()),
                    &successor,
                    next.socket_queue,
                    &pending_signals,
                )));
            }
            ended
        }
        ended => ended,
    };
    drop(next.socket_queue);
    match ended {
        Some(succeeded) => ensure!(succeeded, "the serving process failed"),
        // If this process exited now, its predecessor would resend the signal, and a second signal
        // cuts connections.
        None if successor.is_shutting_down => successor.wait_for_exit(events).await,
        None => {}
    }
    Ok(None)
}

/// Forwards signals until this process has drained, its grace period is over, a second termination
/// signal arrives, or the successor crashes. Returns the result of [`ServingProcess::try_wait`].
async fn drain(
    server: impl UpgradableServer,
    successor: &mut ServingProcess,
    queue: &mut Option<SocketQueue>,
    events: &mut SignalListener,
) -> Option<bool> {
    let phase = watch::Sender::new(RetirementPhase::Draining);
    let mut draining = std::pin::pin!(server.retire(phase.subscribe()));
    let mut ended = None;
    loop {
        tokio::select! {
            () = &mut draining => return ended,
            event = events.next_event() => {
                if ended.is_none() {
                    successor.send_signal(event);
                }
                if event == SignalEvent::Abort {
                    return ended;
                }
            }
            () = tokio::time::sleep(POLL_INTERVAL), if ended.is_none() => {
                queue.iter_mut().for_each(SocketQueue::drain_messages);
                ended = successor.try_wait();
            }
        }
        let current = match ended {
            // The service is restarted only once this process has exited.
            Some(false) if !successor.is_shutting_down => return ended,
            Some(_) => RetirementPhase::SuccessorExited,
            None if successor.is_shutting_down => RetirementPhase::ShuttingDown,
            None => continue,
        };
        // Refuse new connections instead of leaving them in the backlog.
        *queue = None;
        phase.send_replace(current);
    }
}

/// Forwards last-moment signals until their delivery is certain. Returns the result of
/// [`ServingProcess::try_wait`].
async fn forward_late_signals(
    successor: &mut ServingProcess,
    events: &mut SignalListener,
    pending_signals: &PendingSignals,
) -> Option<bool> {
    loop {
        while let Ok(event) = tokio::time::timeout(LATE_SIGNAL_WINDOW, events.next_event()).await {
            pending_signals.clear(event.signal());
            successor.send_signal(event);
        }
        let ended = successor.try_wait();
        if ended.is_some() || successor.is_shutting_down || successor.unconfirmed_signal().is_none()
        {
            return ended;
        }
    }
}

/// Returns the command that turns this process into the supervisor, which forwards all later
/// signals.
fn supervisor_command(
    mut command: Command,
    successor: &ServingProcess,
    queue: Option<SocketQueue>,
    pending_signals: &PendingSignals,
) -> Command {
    command.env(SUPERVISED_PID_ENV, successor.pid.as_raw_nonzero().to_string());
    if let Some(queue) = queue {
        command.stdin(queue.into_channel(pending_signals));
    }
    let _ = system::control_signals().thread_block();
    command
}

pub(crate) const UNSUPPORTED_MESSAGE: &str = "binary upgrades are not supported on this system, because its \
    service manager would lose the process; restart the service instead";
/// The environment variable that holds the previous process's PID.
pub(crate) const PREDECESSOR_PID_ENV: &str = "FERROVIA_TAKES_OVER";
/// The environment variable that lists the previous process's providers, separated by commas.
/// Every release sets it for an upgrade, and none for a restart after a crash.
pub(crate) const AWAITED_PROVIDERS_ENV: &str = "FERROVIA_AWAITS";
/// The environment variable that names the directory from which the new process must restore the
/// last known good configuration.
pub(crate) const LAST_GOOD_DIR_ENV: &str = "FERROVIA_LAST_GOOD";
/// The environment variable that gives the binary's path to a supervisor started as [`OWN_BINARY`].
const EXECUTABLE_ENV: &str = "FERROVIA_INSTALLED_AS";
/// The binary of this process, even if it has been replaced. Only Linux has binary upgrades.
const OWN_BINARY: &str = "/proc/self/exe";
/// The name of the supervisor channel in the socket list. No entry point can have it.
pub(crate) const SUPERVISOR_SOCKET: &str = "";
/// The time within which the new process must be serving.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the signal debounce time.
const LATE_SIGNAL_WINDOW: Duration = Duration::from_millis(150);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_new_process_is_reported_as_a_timeout() {
        let (own, _child) = UnixStream::pair().expect("sockets");
        let error = wait_until_serving(&own, Duration::from_millis(1)).expect_err("a timeout");
        assert_eq!(format!("{error:#}"), "the new process did not become ready within 0 s");
    }
}
