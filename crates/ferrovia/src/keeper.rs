//! The process that stands for the one that serves.
//!
//! It has the number that service managers and containers watch, passes signals on, and keeps the listening sockets.
//! If the process that serves crashes, clients wait in their queues until the next one serves them. There is such a
//! process after a take-over ([`upgrade`](crate::upgrade)), and from the start where Ferrovia is process 1, as in a
//! container.

use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, ExitCode};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::SigSet;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, socketpair};
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};
use system::Process;
use tokio::signal::unix::{SignalKind, signal};

use crate::descriptors::{self, Named};
use crate::late_signals::LateSignals;
use crate::server::Server;
use crate::signals::{Event, Events};
use crate::systemd;
use crate::upgrade::Program;

/// The way to the process that keeps the sockets, if there is one.
pub(crate) struct Keeper(pub(crate) Option<OwnedFd>);

impl Keeper {
    /// Gives it the sockets that are served now.
    pub(crate) fn tell(&self, server: &Server) {
        match server.sockets() {
            Ok(sockets) => self.send(&sockets),
            Err(error) => tracing::debug!(%error, "after a crash nobody has the sockets"),
        }
    }

    /// Lets it close all sockets: some of them may be opened anew at the same place.
    pub(crate) fn release(&self) {
        self.send(&[]);
    }

    fn send(&self, sockets: &[Named]) {
        let Some(channel) = &self.0 else { return };
        if let Err(error) = descriptors::send(channel, sockets, SendFlags::DONTWAIT) {
            tracing::debug!("after a crash nobody has the sockets: {error:#}");
        }
    }
}

/// What a process that serves says to one that will be its keeper.
pub(crate) struct Queue {
    own: OwnedFd,
    others: OwnedFd,
    sockets: Vec<Named>,
}

impl Queue {
    pub(crate) fn new() -> rustix::io::Result<Self> {
        let (own, others) = channel()?;
        Ok(Self { own, others, sockets: Vec::new() })
    }

    /// The end that is for the process that serves.
    pub(crate) fn channel(&self) -> std::io::Result<OwnedFd> {
        self.others.try_clone()
    }

    /// Takes what has come: sockets that are served no more must not stay open.
    pub(crate) fn look(&mut self) {
        while let Some(sockets) = descriptors::receive(&self.own, RecvFlags::DONTWAIT) {
            self.sockets = sockets;
        }
    }

    /// Gives the channel to the keeper, with the last word still in it.
    pub(crate) fn into_channel(mut self, late: &LateSignals) -> OwnedFd {
        self.look();
        // Apart from the sockets: a keeper that does not know them drops them with the next word.
        let _ = descriptors::send(&self.others, late.sockets(), SendFlags::DONTWAIT);
        let _ = descriptors::send(&self.others, &self.sockets, SendFlags::DONTWAIT);
        self.own
    }
}

/// Both ends of the way from a process that serves to its keeper.
fn channel() -> rustix::io::Result<(OwnedFd, OwnedFd)> {
    socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, system::SOCKET_NOT_INHERITED, None)
}

/// Stands for the process that serves, if this is what the program was started for.
pub(crate) fn supervise() -> Option<ExitCode> {
    let child = std::env::var(SUPERVISES).ok()?.parse().ok().and_then(Pid::from_raw)?;
    // A program that somebody started by a script of the service is not meant. The child may have ended by now.
    if system::process(number(child))?.parent != number(getpid()) {
        return None;
    }
    let program = Program::current();
    let kept = Kept::default();
    if let Ok(channel) = std::io::stdin().as_fd().try_clone_to_owned() {
        kept.follow(channel);
    }
    Some(run(child, kept, program))
}

/// Starts the process that serves as a child, if this one is process 1.
pub(crate) fn begin() -> Option<ExitCode> {
    if number(getpid()) != 1 {
        return None;
    }
    let (program, kept) = (Program::current()?, Kept::default());
    let child = kept.start(&program).ok()?;
    Some(run(Pid::from_child(&child), kept, Some(program)))
}

fn run(child: Pid, kept: Kept, program: Option<Program>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = runtime.and_then(|runtime| runtime.block_on(stand_for(child, kept, program)));
    outcome.unwrap_or(ExitCode::FAILURE)
}

async fn stand_for(child: Pid, kept: Kept, program: Option<Program>) -> std::io::Result<ExitCode> {
    let mut successor = Successor::new(child);
    let mut events = Events::listen()?;
    let _ = forwarded().thread_unblock();
    let mut ended = signal(SignalKind::child())?;
    tokio::spawn(systemd::watch());
    let mut restarted: Option<Instant> = None;
    loop {
        match successor.ended() {
            Some(true) => return Ok(ExitCode::SUCCESS),
            Some(false) => {
                // One that crashes again and again is a matter of the service manager.
                let is_stable = restarted.is_none_or(|restarted| restarted.elapsed() > LIFE_MIN);
                let may_go_on = !successor.shall_end && is_stable;
                let program = program.as_ref().filter(|_| may_go_on && kept.has_sockets());
                let Some(program) = program else { return Ok(ExitCode::FAILURE) };
                let number = successor.process.as_raw_nonzero();
                let child = kept.start(program).map_err(std::io::Error::other)?;
                eprintln!("ferrovia: process {number} has crashed, process {} goes on", child.id());
                successor = Successor::new(Pid::from_child(&child));
                restarted = Some(Instant::now());
            }
            None => {}
        }
        successor.reap_others();
        tokio::select! {
            event = events.next() => {
                if event == Event::Terminate {
                    // Clients shall be refused, not wait for nobody.
                    kept.release();
                }
                successor.send(event);
            }
            _ = ended.recv() => {}
        }
    }
}

/// The sockets of the process that serves.
#[derive(Clone, Default)]
struct Kept(Arc<Mutex<Vec<Named>>>);

impl Kept {
    /// Takes what comes by a channel from now on.
    fn follow(&self, channel: OwnedFd) {
        let kept = self.clone();
        thread::spawn(move || {
            while let Some(mut sockets) = descriptors::receive(&channel, RecvFlags::empty()) {
                LateSignals::raise(&mut sockets);
                *kept.0.lock().unwrap_or_else(PoisonError::into_inner) = sockets;
            }
        });
    }

    fn release(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn has_sockets(&self) -> bool {
        !self.0.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// Starts a process that serves them.
    fn start(&self, program: &Program) -> anyhow::Result<Child> {
        let (own, others) = channel()?;
        let sockets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let copy = |(name, socket): &Named| Ok((name.clone(), socket.try_clone()?));
        let copies = sockets.iter().map(copy).collect::<std::io::Result<Vec<Named>>>()?;
        drop(sockets);
        self.follow(own);
        let mut command = program.next();
        // What a terminal sends comes to this process, which passes it on.
        command.process_group(0);
        let (child, _) = program.start(command, copies, others)?;
        Ok(child)
    }
}

/// The signals that are for the process that serves.
pub(crate) fn forwarded() -> SigSet {
    use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
    [SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2].into_iter().collect()
}

/// The process that serves in the place of this one.
pub(crate) struct Successor {
    pub(crate) process: Pid,
    pub(crate) shall_end: bool,
    /// What was sent while the process may have handed over already, and when.
    doubtful: Option<(Event, Instant)>,
}

impl Successor {
    pub(crate) fn new(process: Pid) -> Self {
        Self { process, shall_end: false, doubtful: None }
    }

    pub(crate) fn send(&mut self, event: Event) {
        self.shall_end |= event == Event::Terminate;
        // One that ends does not pass it on, though the kernel takes the signal. Its children are looked for first,
        // because it loses them when it ends.
        let may_be_lost = !children(self.process).is_empty()
            || system::process(number(self.process)).is_none_or(|it| it.has_ended);
        self.doubtful = may_be_lost.then(|| (event, Instant::now()));
        let _ = kill_process(self.process, event.signal());
    }

    /// The last signal, if it has to be sent again when the process ends now.
    pub(crate) fn doubtful(&self) -> Option<Event> {
        self.doubtful.filter(|(_, sent)| sent.elapsed() < ENDING_TIME_MAX).map(|(event, _)| event)
    }

    /// Waits for the end of the service. A second signal to end still reaches it.
    pub(crate) async fn await_end(&mut self, events: &mut Events) {
        while self.ended().is_none() {
            if let Ok(event) = tokio::time::timeout(LOOK_PAUSE, events.next()).await {
                self.send(event);
            }
        }
    }

    /// Tells whether the service has ended, and whether it has ended well. A process that has handed over is
    /// followed by the next one, which is a child of this process then.
    pub(crate) fn ended(&mut self) -> Option<bool> {
        loop {
            let (_, status) = waitpid(Some(self.process), WaitOptions::NOHANG).ok()??;
            let Some(next) = children(getpid()).first().copied() else {
                return Some(status.exit_status() == Some(0));
            };
            self.process = next;
            // The one before may have ended without passing it on.
            if let Some(event) = self.doubtful() {
                self.send(event);
            }
        }
    }

    /// Process 1 has all those whose parents ended before them.
    fn reap_others(&self) {
        let own = number(getpid());
        let all = system::list_processes().into_iter();
        let ended = all.filter(|it| it.has_ended && it.parent == own);
        for other in ended.filter(|it| it.id != number(self.process)) {
            let _ = waitpid(Pid::from_raw(other.id), WaitOptions::NOHANG);
        }
    }
}

/// The children of a process that are the same program as this one. Those that have ended come last: while their last
/// threads end, the process that serves is still their child.
fn children(parent: Pid) -> Vec<Pid> {
    let Some(own) = system::process(number(getpid())) else { return Vec::new() };
    let is_child = |other: &Process| other.name == own.name && other.parent == number(parent);
    let mut found: Vec<_> = system::list_processes().into_iter().filter(is_child).collect();
    found.sort_by_key(|child| child.has_ended);
    found.iter().filter_map(|child| Pid::from_raw(child.id)).collect()
}

fn number(process: Pid) -> i32 {
    process.as_raw_nonzero().get()
}

impl Event {
    pub(crate) fn signal(self) -> Signal {
        match self {
            Self::Reload => Signal::HUP,
            Self::ReopenLog => Signal::USR1,
            Self::Upgrade => Signal::USR2,
            Self::Terminate => Signal::TERM,
        }
    }
}

/// Variable with the process that this one stands for.
pub(crate) const SUPERVISES: &str = "FERROVIA_SUPERVISES";
/// A process that goes on after a crash, and lives for a shorter time itself, is the last one.
const LIFE_MIN: Duration = Duration::from_secs(2);
/// A process that lives longer after a signal was not ending yet, and has passed it on.
const ENDING_TIME_MAX: Duration = Duration::from_secs(30);
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(100);
