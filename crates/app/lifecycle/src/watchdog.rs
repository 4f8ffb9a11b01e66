//! Pings systemd's watchdog for as long as the serving process and all its workers run.
//!
//! Only the main process pings, because `NotifyAccess=main` ignores the others. After a binary
//! upgrade it first probes its successor, which may have a successor of its own. A probe connects to
//! an abstract socket, and the successor closes the connection once it has confirmed its health.
//!
//! Only silence counts as a hang. A process without the socket passes.

use std::io;
use std::time::Duration;

use proxy::WorkerLiveness;
use rustix::process::{Pid, geteuid, getpid};
use tokio::io::AsyncReadExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::systemd;

/// The watchdog's handle. It does nothing unless the unit has `WatchdogSec=`.
#[derive(Clone)]
pub struct Watchdog(watch::Sender<Subject>);

/// The part that serves clients, as this process sees it.
#[derive(Clone)]
enum Subject {
    Workers(WorkerLiveness),
    Successor(Pid),
}

impl Watchdog {
    /// Starts to watch this process's workers and the current runtime.
    pub fn for_workers(workers: WorkerLiveness) -> Self {
        Self::start(Subject::Workers(workers))
    }

    pub(crate) fn for_successor(pid: Pid) -> Self {
        Self::start(Subject::Successor(pid))
    }

    /// Watches another process from now on.
    pub(crate) fn follow(&self, pid: Pid) {
        self.0.send_replace(Subject::Successor(pid));
    }

    fn start(subject: Subject) -> Self {
        let watchdog = Self(watch::Sender::new(subject));
        if let Some(timeout) = sd_notify::watchdog_enabled() {
            tasks::spawn(watchdog.clone().ping_systemd(timeout));
        }
        if std::env::var_os("WATCHDOG_USEC").is_some() {
            tasks::spawn(watchdog.clone().serve_probes(listen()));
        }
        watchdog
    }

    async fn ping_systemd(self, timeout: Duration) {
        loop {
            self.confirm_health().await;
            systemd::notify_watchdog();
            sleep(timeout / PINGS_PER_TIMEOUT).await;
        }
    }

    async fn serve_probes(self, mut listening: io::Result<UnixListener>) {
        loop {
            // Without a free descriptor, this closes the listener, which lets probes pass.
            if let Ok(listener) = listening {
                while let Ok((probe, _)) = listener.accept().await {
                    if probe.peer_cred().is_ok_and(|peer| peer.uid() == geteuid().as_raw()) {
                        self.confirm_health().await;
                    }
                }
            }
            sleep(LISTEN_BACKOFF).await;
            listening = listen();
        }
    }

    /// Does not resolve while the subject hangs.
    async fn confirm_health(&self) {
        let mut subjects = self.0.subscribe();
        loop {
            let subject = subjects.borrow_and_update().clone();
            let confirmation = async {
                match subject {
                    Subject::Workers(workers) => workers.confirm().await,
                    Subject::Successor(pid) => probe(pid).await,
                }
            };
            tokio::select! {
                () = confirmation => return,
                _ = subjects.changed() => {}
            }
        }
    }
}

async fn probe(pid: Pid) {
    // Any local user can take an abstract name.
    if let Ok(mut stream) = UnixStream::connect(socket_name(pid)).await
        && stream.peer_cred().is_ok_and(|peer| peer.pid() == Some(pid.as_raw_nonzero().get()))
    {
        let _ = stream.read_u8().await;
    }
}

fn listen() -> io::Result<UnixListener> {
    UnixListener::bind(socket_name(getpid()))
}

fn socket_name(pid: Pid) -> String {
    format!("\0ferrovia-watchdog-{}", pid.as_raw_nonzero())
}

/// A confirmation may take the remaining three quarters of the timeout.
const PINGS_PER_TIMEOUT: u32 = 4;
const LISTEN_BACKOFF: Duration = Duration::from_secs(1);
