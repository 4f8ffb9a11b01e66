//! The listeners of entry points: what other crates know them by, and how their connections come to workers.

use std::fmt;
use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use telemetry::metrics::LiveGauge;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::net;
use crate::settings::EntryPointSettings;
use crate::udp;
use crate::worker::Worker;

/// How long accepting rests when the process is out of descriptors or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// One of the sockets by which clients reach an entry point.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Listener {
    pub entry_point: Arc<str>,
    pub transport: Transport,
}

/// What a listener's clients send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Transport {
    Tcp,
    Udp,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
        })
    }
}

/// One entry point as its connections see it.
pub(crate) struct EntryPoint {
    /// Its open connections.
    pub(crate) connections: LiveGauge,
    pub(crate) settings: ArcSwap<EntryPointSettings>,
    /// Sessions of UDP that had to end for others.
    displaced_sessions: AtomicU64,
}

impl EntryPoint {
    pub(crate) fn new(settings: EntryPointSettings) -> Arc<Self> {
        Arc::new(Self {
            connections: LiveGauge::default(),
            settings: ArcSwap::from_pointee(settings),
            displaced_sessions: AtomicU64::new(0),
        })
    }

    /// Counts a session that had to end for another one, and says so seldom.
    pub(crate) fn note_displaced_session(&self) {
        let sessions = self.displaced_sessions.fetch_add(1, Ordering::Relaxed) + 1;
        if sessions.is_power_of_two() {
            let entry_point = &*self.settings.load().name;
            tracing::warn!(
                entry_point,
                sessions,
                "there are too many clients: sessions that were silent lately end for new ones"
            );
        }
    }

    pub(crate) fn displaced_sessions(&self) -> u64 {
        self.displaced_sessions.load(Ordering::Relaxed)
    }
}

/// A listener's socket, for the worker that serves it.
pub(crate) struct ListenerJob {
    pub(crate) transport: Transport,
    pub(crate) socket: OwnedFd,
    pub(crate) entry_point: Arc<EntryPoint>,
    /// Ends when the entry point is closed, changes at the end of the program. Dropped when no new client is served.
    pub(crate) stop: watch::Receiver<()>,
}

impl ListenerJob {
    pub(crate) async fn run(self, worker: Rc<Worker>) {
        let name = Arc::clone(&self.entry_point.settings.load().name);
        let transport = self.transport;
        let served = match transport {
            Transport::Tcp => accept(self, &worker).await,
            Transport::Udp => udp::receive(self, worker).await,
        };
        if let Err(error) = served {
            tracing::error!(%error, "entry point {name:?} cannot be served over {transport}");
        }
    }
}

/// Accepts connections until it is stopped, then until the queue is empty.
async fn accept(job: ListenerJob, worker: &Rc<Worker>) -> io::Result<()> {
    let ListenerJob { socket, entry_point, mut stop, .. } = job;
    let hand_over = |stream, peer| worker.workers.hand_over(worker, stream, peer, &entry_point);
    let listener = TcpListener::from_std(socket.into())?;
    loop {
        // The stop is looked at first: connections may come faster than they are accepted.
        let accepted = tokio::select! {
            biased;
            _ = stop.changed() => break,
            accepted = net::accept(&listener) => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                let is_short = net::is_among_the_last(&stream);
                hand_over(stream, peer);
                if is_short {
                    tracing::warn!("few file descriptors left: not accepting connections for now");
                    tokio::select! {
                        biased;
                        _ = stop.changed() => break,
                        () = rest() => {}
                    }
                }
            }
            Err(error) if system::is_about_one_connection(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections for the moment");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    // The rest of the kernel's queue is taken without tokio, which would report an empty one
    // before it has looked, or when this task has used up its budget.
    let listener = listener.into_std()?;
    for _ in 0..=net::LISTEN_BACKLOG {
        let (stream, peer) = match listener.accept() {
            Ok(accepted) => accepted,
            Err(error) if system::is_about_one_connection(&error) => continue,
            Err(_) => break,
        };
        if stream.set_nonblocking(true).is_ok()
            && let Ok(stream) = TcpStream::from_std(stream)
        {
            hand_over(stream, peer);
        }
    }
    Ok(())
}

/// Waits until there are descriptors again.
async fn rest() {
    loop {
        tokio::time::sleep(ACCEPT_PAUSE).await;
        if !net::is_short_of_descriptors() {
            return;
        }
    }
}
