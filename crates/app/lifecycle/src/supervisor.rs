//! The supervisor process, which stands in for the serving process.
//!
//! It keeps the PID that service managers and containers watch, forwards signals, and holds the
//! listening sockets. If the serving process crashes, clients wait in the listen backlog until its
//! replacement accepts them. A supervisor exists after a binary upgrade
//! ([`binary_upgrade`](crate::binary_upgrade)), and from the start if Ferrovia is PID 1, as in a
//! container.

use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, ExitCode};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, socketpair};
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};
use system::ProcessInfo;
use tokio::signal::unix::{SignalKind, signal};
use util::CompactSort;

use crate::binary_upgrade::Executable;
use crate::pending_signals::PendingSignals;
use crate::signals::{SignalEvent, SignalListener};
use crate::socket_passing::{self, NamedSocket};
use crate::watchdog::Watchdog;

/// The channel to the supervisor, if there is one.
pub struct SupervisorChannel(pub Option<OwnedFd>);

impl SupervisorChannel {
    /// Sends the current listening sockets to the supervisor.
    pub fn publish_sockets(&self, sockets: std::io::Result<Vec<NamedSocket>>) {
        match sockets {
            Ok(sockets) => self.send(&sockets),
            Err(error) => {
                tracing::debug!(%error, "failed to pass the sockets to the supervisor")
            }
        }
    }

    /// Tells the supervisor to close all sockets, so that their addresses can be bound again.
    pub fn release_sockets(&self) {
        self.send(&[]);
    }

    fn send(&self, sockets: &[NamedSocket]) {
        let Some(channel) = &self.0 else { return };
        if let Err(error) = socket_passing::send(channel, sockets, SendFlags::DONTWAIT) {
            tracing::debug!("failed to pass the sockets to the supervisor: {error:#}");
        }
    }
}

/// Buffers the sockets that the serving process sends to its future supervisor.
pub(crate) struct SocketQueue {
    supervisor_end: OwnedFd,
    server_end: OwnedFd,
    sockets: Vec<NamedSocket>,
}

impl SocketQueue {
    pub(crate) fn new() -> rustix::io::Result<Self> {
        let (supervisor_end, server_end) = create_channel()?;
        Ok(Self { supervisor_end, server_end, sockets: Vec::new() })
    }

    /// Returns the serving process's end of the channel.
    pub(crate) fn clone_server_end(&self) -> std::io::Result<OwnedFd> {
        self.server_end.try_clone()
    }

    /// Drains pending messages, so that sockets no longer in use are closed.
    pub(crate) fn drain_messages(&mut self) {
        while let Some(sockets) = socket_passing::receive(&self.supervisor_end, RecvFlags::DONTWAIT)
        {
            self.sockets = sockets;
        }
    }

    /// Returns the supervisor's end of the channel, with the latest socket list queued in it.
    pub(crate) fn into_channel(mut self, pending_signals: &PendingSignals) -> OwnedFd {
        self.drain_messages();
        // Sent separately: a supervisor that does not know these sockets drops them with the next
        // message.
        let _ =
            socket_passing::send(&self.server_end, pending_signals.sockets(), SendFlags::DONTWAIT);
        let _ = socket_passing::send(&self.server_end, &self.sockets, SendFlags::DONTWAIT);
        self.supervisor_end
    }
}

/// Creates the channel between a serving process and its supervisor.
fn create_channel() -> rustix::io::Result<(OwnedFd, OwnedFd)> {
    socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, system::SOCKET_CLOEXEC, None)
}

/// Runs as the supervisor, if this process was started as one.
pub fn run_if_supervisor() -> Option<ExitCode> {
    let child = std::env::var(SUPERVISED_PID_ENV).ok()?.parse().ok().and_then(Pid::from_raw)?;
    // Ignore the variable if it was merely inherited, as through a hook script. The child may have
    // exited already.
    if system::find_process(raw_pid(child))?.parent_pid != raw_pid(getpid()) {
        return None;
    }
    let executable = Executable::of_supervisor();
    let held_sockets = HeldSockets::default();
    if let Ok(channel) = std::io::stdin().as_fd().try_clone_to_owned() {
        held_sockets.spawn_receiver(channel);
    }
    Some(run(child, held_sockets, executable))
}

/// If this is PID 1, starts the serving process as a child and supervises it.
pub fn supervise_if_pid1() -> Option<ExitCode> {
    if raw_pid(getpid()) != 1 {
        return None;
    }
    // Port ranges can exceed the usual soft limit.
    system::raise_open_file_limit();
    let (executable, held_sockets) = (Executable::current()?, HeldSockets::default());
    let child = held_sockets.spawn_server(&executable).ok()?;
    Some(run(Pid::from_child(&child), held_sockets, Some(executable)))
}

fn run(child: Pid, held_sockets: HeldSockets, executable: Option<Executable>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = runtime
        .and_then(|runtime| runtime.block_on(supervise_child(child, held_sockets, executable)));
    outcome.unwrap_or(ExitCode::FAILURE)
}

async fn supervise_child(
    child: Pid,
    held_sockets: HeldSockets,
    executable: Option<Executable>,
) -> std::io::Result<ExitCode> {
    let watchdog = Watchdog::for_successor(child);
    let mut successor = ServingProcess::new(child, watchdog.clone());
    let mut events = SignalListener::listen()?;
    let _ = system::control_signals().thread_unblock();
    let mut ended = signal(SignalKind::child())?;
    let mut restarted: Option<Instant> = None;
    loop {
        match successor.try_wait() {
            Some(true) => return Ok(ExitCode::SUCCESS),
            Some(false) => {
                // Leave crash loops to the service manager.
                let is_stable =
                    restarted.is_none_or(|restarted| restarted.elapsed() > RESTART_UPTIME_MIN);
                let may_go_on = !successor.is_shutting_down && is_stable;
                let executable =
                    executable.as_ref().filter(|_| may_go_on && held_sockets.has_sockets());
                let Some(executable) = executable else { return Ok(ExitCode::FAILURE) };
                let number = successor.pid.as_raw_nonzero();
                let child = held_sockets.spawn_server(executable).map_err(std::io::Error::other)?;
                eprintln!(
                    "ferrovia: process {number} has crashed, process {} replaces it",
                    child.id()
                );
                successor = ServingProcess::new(Pid::from_child(&child), watchdog.clone());
                restarted = Some(Instant::now());
            }
            None => {}
        }
        successor.reap_orphans();
        tokio::select! {
            event = events.next_event() => {
                if event.is_shutdown() {
                    // Refuse new connections instead of leaving them in the backlog.
                    held_sockets.close_all();
                }
                successor.send_signal(event);
            }
            _ = ended.recv() => {}
            () = tokio::time::sleep(POLL_INTERVAL), if successor.is_aborted => {
                successor.send_signal(SignalEvent::Abort);
            }
        }
    }
}

/// The serving process's sockets, held by the supervisor.
#[derive(Clone, Default)]
struct HeldSockets(Arc<Mutex<Vec<NamedSocket>>>);

impl HeldSockets {
    /// Receives socket updates from a channel in the background. It takes the queued ones first,
    /// because the serving process may have crashed already.
    fn spawn_receiver(&self, channel: OwnedFd) {
        self.receive(&channel, RecvFlags::DONTWAIT);
        let held_sockets = self.clone();
        thread::spawn(move || held_sockets.receive(&channel, RecvFlags::empty()));
    }

    fn receive(&self, channel: &OwnedFd, flags: RecvFlags) {
        while let Some(mut sockets) = socket_passing::receive(channel, flags) {
            PendingSignals::raise_inherited(&mut sockets);
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = sockets;
        }
    }

    fn close_all(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn has_sockets(&self) -> bool {
        !self.0.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// Starts a serving process with these sockets.
    fn spawn_server(&self, executable: &Executable) -> anyhow::Result<Child> {
        let (own, others) = create_channel()?;
        let sockets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let copy = |(name, socket): &NamedSocket| Ok((name.clone(), socket.try_clone()?));
        let copies = sockets.iter().map(copy).collect::<std::io::Result<Vec<NamedSocket>>>()?;
        drop(sockets);
        self.spawn_receiver(own);
        let mut command = executable.successor_command();
        // Terminal signals go to this process only, which forwards them.
        command.process_group(0);
        let (child, _) = executable.spawn(command, copies, others)?;
        Ok(child)
    }
}

/// The process that serves in place of this one.
pub(crate) struct ServingProcess {
    pub(crate) pid: Pid,
    pub(crate) is_shutting_down: bool,
    /// Whether it must exit immediately. That signal is repeated, because the process may take the
    /// first one for a duplicate.
    is_aborted: bool,
    /// The last signal sent while the process may already have handed over, and when.
    unconfirmed_signal: Option<(SignalEvent, Instant)>,
    watchdog: Watchdog,
}

impl ServingProcess {
    pub(crate) fn new(pid: Pid, watchdog: Watchdog) -> Self {
        watchdog.follow(pid);
        Self { pid, is_shutting_down: false, is_aborted: false, unconfirmed_signal: None, watchdog }
    }

    pub(crate) fn send_signal(&mut self, event: SignalEvent) {
        self.is_shutting_down |= event.is_shutdown();
        self.is_aborted |= event == SignalEvent::Abort;
        // The kernel accepts a signal for an exiting process, which never forwards it. Check for
        // children first, because they are reparented on exit.
        let may_be_lost = !child_pids(self.pid).is_empty()
            || system::find_process(raw_pid(self.pid)).is_none_or(|it| it.is_zombie);
        self.unconfirmed_signal = may_be_lost.then(|| (event, Instant::now()));
        let _ = kill_process(self.pid, event.signal());
    }

    /// Returns the last signal if it must be resent should the process exit now.
    pub(crate) fn unconfirmed_signal(&self) -> Option<SignalEvent> {
        self.unconfirmed_signal
            .filter(|(_, sent)| sent.elapsed() < EXIT_DURATION_MAX)
            .map(|(event, _)| event)
    }

    /// Waits for the service to exit. A second termination signal is still forwarded.
    pub(crate) async fn wait_for_exit(&mut self, events: &mut SignalListener) {
        while self.try_wait().is_none() {
            match tokio::time::timeout(POLL_INTERVAL, events.next_event()).await {
                Ok(event) => self.send_signal(event),
                Err(_) if self.is_aborted => self.send_signal(SignalEvent::Abort),
                Err(_) => {}
            }
        }
    }

    /// Returns whether the service exited successfully, or `None` if it is still running. After a
    /// handover, follows the next process, which is then a child of this one.
    pub(crate) fn try_wait(&mut self) -> Option<bool> {
        loop {
            let (_, status) = waitpid(Some(self.pid), WaitOptions::NOHANG).ok()??;
            let Some(next) = child_pids(getpid()).first().copied() else {
                return Some(status.exit_status() == Some(0));
            };
            self.pid = next;
            self.watchdog.follow(next);
            // The previous process may have exited without forwarding the signal.
            if let Some(event) = self.unconfirmed_signal() {
                self.send_signal(event);
            }
        }
    }

    /// Reaps orphans, which PID 1 inherits.
    fn reap_orphans(&self) {
        let own = raw_pid(getpid());
        let all = system::list_processes().into_iter();
        let ended = all.filter(|it| it.is_zombie && it.parent_pid == own);
        for other in ended.filter(|it| it.pid != raw_pid(self.pid)) {
            let _ = waitpid(Pid::from_raw(other.pid), WaitOptions::NOHANG);
        }
    }
}

/// Returns the children of a process that run the same program as this one. Exited ones come last:
/// until their last threads stop, the serving process is still their child.
fn child_pids(parent: Pid) -> Vec<Pid> {
    let Some(own) = system::find_process(raw_pid(getpid())) else { return Vec::new() };
    let is_child =
        |other: &ProcessInfo| other.name == own.name && other.parent_pid == raw_pid(parent);
    let mut found: Vec<_> = system::list_processes().into_iter().filter(is_child).collect();
    found.compact_sort_by_key(|child| child.is_zombie);
    found.iter().filter_map(|child| Pid::from_raw(child.pid)).collect()
}

fn raw_pid(process: Pid) -> i32 {
    process.as_raw_nonzero().get()
}

impl SignalEvent {
    pub(crate) fn signal(self) -> Signal {
        match self {
            Self::Reload => Signal::HUP,
            Self::ReopenLog => Signal::USR1,
            Self::Upgrade => Signal::USR2,
            Self::Terminate => Signal::TERM,
            Self::Abort => Signal::INT,
        }
    }
}

/// The environment variable that holds the PID of the supervised process.
pub(crate) const SUPERVISED_PID_ENV: &str = "FERROVIA_SUPERVISES";
/// A restarted process that crashes within this time is not restarted again.
const RESTART_UPTIME_MIN: Duration = Duration::from_secs(2);
/// A process that outlives a signal by this long was not exiting, and has forwarded it.
const EXIT_DURATION_MAX: Duration = Duration::from_secs(30);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_sockets_are_held_before_a_crash_can_be_noticed() {
        let (own, other) = create_channel().expect("a channel");
        let sockets = [("web".to_owned(), other.try_clone().expect("a socket"))];
        socket_passing::send(&other, &sockets, SendFlags::DONTWAIT).expect("it is queued");
        let held_sockets = HeldSockets::default();
        held_sockets.spawn_receiver(own);
        assert!(held_sockets.has_sockets());
    }
}
