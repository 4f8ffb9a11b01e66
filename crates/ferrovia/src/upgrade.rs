//! Another program takes over without a lost connection (SIGUSR2).
//!
//! The program that is now at this one's path starts as a child and gets the listening sockets. When it serves, this
//! process takes nothing new and ends what is under way. The process that was started first stays, with its number,
//! for as long as the service runs ([`keeper`](crate::keeper)).

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use control::State;
use routing::compile::Runtime;
use routing::provider_of;
use rustix::net::{RecvFlags, SendFlags};
use rustix::process::{Pid, getpid, getppid};
use tokio::sync::watch;

use crate::descriptors::{self, Named};
use crate::keeper::{Keeper, LOOK_PAUSE, Queue, SUPERVISES, Successor, forwarded};
use crate::late_signals::LateSignals;
use crate::server::Server;
use crate::signals::{Event, Events};

/// The program as it was started.
pub(crate) struct Program {
    path: PathBuf,
    arguments: Vec<OsString>,
}

impl Program {
    /// Must be asked before the file at its path is replaced.
    pub(crate) fn current() -> Option<Self> {
        let path = std::env::current_exe().ok()?;
        Some(Self { path, arguments: std::env::args_os().skip(1).collect() })
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments);
        // LISTEN_FDNAMES stays: it tells which of the sockets are systemd's.
        for name in ["LISTEN_FDS", "LISTEN_PID", TAKES_OVER, AWAITS, SUPERVISES] {
            command.env_remove(name);
        }
        command
    }

    /// The command for a process that takes over from this one.
    pub(crate) fn next(&self) -> Command {
        let mut command = self.command();
        command.env(TAKES_OVER, getpid().as_raw_nonzero().to_string());
        command
    }

    /// Starts it with these sockets and the way to its keeper. It writes a byte to the stream when it serves.
    pub(crate) fn start(
        &self,
        mut command: Command,
        mut sockets: Vec<Named>,
        keeper: OwnedFd,
    ) -> anyhow::Result<(Child, UnixStream)> {
        // Those whose parents end become children of this process, not of a stranger.
        system::adopt_children().context("no children can be taken over")?;
        let (own, others) = UnixStream::pair()?;
        sockets.push((KEEPER.to_owned(), keeper));
        descriptors::send(&own, &sockets, SendFlags::empty())?;
        command.stdin(OwnedFd::from(others));
        let child = command.spawn().with_context(|| self.path.display().to_string())?;
        Ok((child, own))
    }

    /// Starts the next program, and waits until it serves what these providers have.
    async fn start_next(
        &self,
        providers: &BTreeSet<&str>,
        sockets: Vec<Named>,
        keeper: OwnedFd,
    ) -> anyhow::Result<Child> {
        let mut command = self.next();
        command.env(AWAITS, Vec::from_iter(providers.iter().copied()).join(","));
        let (child, stream) = self.start(command, sockets, keeper)?;
        let mut starting = Starting(Some(child));
        tokio::task::spawn_blocking(move || serves(&stream)).await??;
        starting.0.take().context("it has started")
    }
}

/// A program that does not serve yet. It ends when nobody waits for it any more.
struct Starting(Option<Child>);

impl Drop for Starting {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Waits for the word that the sockets are served.
fn serves(child: &UnixStream) -> anyhow::Result<()> {
    child.set_read_timeout(Some(START_TIME))?;
    let mut word = [0];
    match std::io::Read::read(&mut &*child, &mut word) {
        Ok(1) => Ok(()),
        Ok(_) => bail!("the new program ended; its last lines in the log say why"),
        Err(error) => Err(error).context("the new program does not serve"),
    }
}

/// What the process before this one has passed on.
pub(crate) struct TakenOver {
    /// None at the very first start.
    pub(crate) sockets: Vec<Named>,
    pub(crate) keeper: Keeper,
    /// The providers whose routes it serves; none after a crash.
    awaited: Vec<String>,
}

impl TakenOver {
    /// Takes it, if another process has started this one for that.
    pub(crate) fn find() -> Option<Self> {
        let parent: i32 = std::env::var(TAKES_OVER).ok()?.parse().ok()?;
        if getppid().is_none_or(|own| own.as_raw_nonzero().get() != parent) {
            return None;
        }
        let received = descriptors::receive(std::io::stdin(), RecvFlags::empty())?;
        let (keepers, sockets): (Vec<Named>, _) =
            received.into_iter().partition(|(name, _)| name == KEEPER);
        let keeper = keepers.into_iter().next().map(|(_, channel)| channel);
        let awaited = std::env::var(AWAITS).unwrap_or_default();
        let awaited =
            awaited.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
        Some(Self { sockets, keeper: Keeper(keeper), awaited })
    }

    /// Waits until everything can be served that the process before this one serves. The error says what is missing: that
    /// one shall serve on.
    pub(crate) async fn await_routes(
        &self,
        state: watch::Receiver<Arc<State>>,
    ) -> anyhow::Result<()> {
        await_providers(&self.awaited, state, PROVIDERS_TIME).await
    }

    /// Says that the sockets are served.
    pub(crate) fn serves() {
        let _ = rustix::io::write(std::io::stdin(), b"!");
    }
}

async fn await_providers(
    awaited: &[String],
    mut state: watch::Receiver<Arc<State>>,
    limit: Duration,
) -> anyhow::Result<()> {
    if awaited.is_empty() {
        return Ok(());
    }
    // Another configuration may have other providers.
    let missing = |state: &State| {
        let silent = state.providers.iter().filter(|provider| provider.updated.is_none());
        let names = silent.map(|provider| provider.name.to_string());
        names.filter(|name| awaited.contains(name)).collect::<Vec<_>>()
    };
    let all = state.wait_for(|state| state.generation > 0 && missing(state).is_empty());
    if tokio::time::timeout(limit, all).await.is_ok() {
        return Ok(());
    }
    let missing = missing(&state.borrow()).join(", ");
    ensure!(!missing.is_empty(), "no configuration is in force yet");
    bail!("routes would be missing, because nothing came from these providers: {missing}")
}

/// The providers that have anything to do with routes.
fn providers_of(runtime: &Runtime) -> BTreeSet<&str> {
    let http = runtime.routers.keys().chain(runtime.services.keys());
    let http = http.chain(runtime.middlewares.keys());
    let tcp = runtime.tcp_routers.keys().chain(runtime.tcp_services.keys());
    let tcp = tcp.chain(runtime.tcp_middlewares.keys());
    let udp = runtime.udp_routers.keys().chain(runtime.udp_services.keys());
    http.chain(tcp).chain(udp).map(|name| provider_of(name)).collect()
}

/// The next process, and what it says if this one is to be its keeper.
pub(crate) struct Next {
    child: Child,
    queue: Option<Queue>,
}

/// Lets the next program take over. The error says why this one serves on.
pub(crate) async fn hand_over(
    program: &Program,
    server: &Server,
    keeper: &Keeper,
) -> anyhow::Result<Next> {
    ensure!(
        system::ADOPTS_CHILDREN,
        "a service manager of this system would lose the program; restart the service instead"
    );
    ensure!(
        !server.state().has_last_good,
        "its configuration has a mistake, and the next program would not have what was good before; see `ferrovia check`"
    );
    let (queue, channel) = match &keeper.0 {
        Some(channel) => (None, channel.try_clone()?),
        None => {
            let queue = Queue::new()?;
            let channel = queue.channel()?;
            (Some(queue), channel)
        }
    };
    let (state, sockets) = (server.state(), server.sockets_for_next()?);
    let child = program.start_next(&providers_of(&state.runtime), sockets, channel).await?;
    Ok(Next { child, queue })
}

/// Ends what is under way, while signals go to the process that serves now. Then this process only stands for that
/// one, unless another does so already: the command is the program that it has to become for that.
pub(crate) async fn retire(
    program: &Program,
    server: Server,
    mut next: Next,
    events: &mut Events,
    is_first: bool,
) -> anyhow::Result<Option<Command>> {
    tracing::info!("process {} serves now; what is under way ends here", next.child.id());
    let mut successor = Successor::new(Pid::from_child(&next.child));
    let ended = {
        let mut ending = std::pin::pin!(server.retire());
        loop {
            tokio::select! {
                () = &mut ending => break None,
                event = events.next() => {
                    // Clients shall be refused, not wait for nobody.
                    next.queue.take_if(|_| event == Event::Terminate);
                    successor.send(event);
                }
                () = tokio::time::sleep(LOOK_PAUSE) => {
                    next.queue.iter_mut().for_each(Queue::look);
                    if let Some(is_well) = successor.ended() {
                        break Some(is_well);
                    }
                }
            }
        }
    };
    let ended = match ended {
        None if is_first => {
            let late = LateSignals::record().context("signals cannot be kept")?;
            let ended = pass_on_last_signals(&mut successor, events, &late).await;
            if ended.is_none() && !successor.shall_end {
                return Ok(Some(keeper_command(program, &successor, next.queue, &late)));
            }
            ended
        }
        ended => ended,
    };
    drop(next.queue);
    match ended {
        Some(is_well) => ensure!(is_well || !is_first, "the process that served has failed"),
        // If this one ended now, the one before would repeat the signal, and a second one cuts connections.
        None if successor.shall_end => successor.await_end(events).await,
        None => {}
    }
    Ok(None)
}

/// Passes on what came in the last moment, until that has surely arrived. Tells what [`Successor::ended`] tells.
async fn pass_on_last_signals(
    successor: &mut Successor,
    events: &mut Events,
    late: &LateSignals,
) -> Option<bool> {
    loop {
        while let Ok(event) = tokio::time::timeout(LAST_MOMENT, events.next()).await {
            late.forget(event.signal());
            successor.send(event);
        }
        let ended = successor.ended();
        if ended.is_some() || successor.shall_end || successor.doubtful().is_none() {
            return ended;
        }
    }
}

/// The command that makes the keeper of this process. Signals that come from now on are passed on by that.
fn keeper_command(
    program: &Program,
    successor: &Successor,
    queue: Option<Queue>,
    late: &LateSignals,
) -> Command {
    let mut command = program.command();
    command.env(SUPERVISES, successor.process.as_raw_nonzero().to_string());
    if let Some(queue) = queue {
        command.stdin(queue.into_channel(late));
    }
    let _ = forwarded().thread_block();
    command
}

/// Variable with the process before this one.
const TAKES_OVER: &str = "FERROVIA_TAKES_OVER";
/// Variable with the providers whose routes that one serves, with commas.
const AWAITS: &str = "FERROVIA_AWAITS";
/// Among the sockets: no entry point is called so.
const KEEPER: &str = "";
/// Time until the new program must serve.
const START_TIME: Duration = Duration::from_secs(60);
/// A part of that: how long the new program waits for its providers.
const PROVIDERS_TIME: Duration = Duration::from_secs(30);
/// Longer than signals wait for others of their kind.
const LAST_MOMENT: Duration = Duration::from_millis(150);

#[cfg(test)]
mod tests {
    use provider::{Activity, ProviderState};

    use super::*;

    async fn check(awaited: &str, expected: Result<(), &str>) {
        let provider = |name: &str, updated| ProviderState {
            name: name.into(),
            activity: Activity::Delivering,
            updated,
        };
        let there = Some(std::time::SystemTime::UNIX_EPOCH);
        let providers = vec![provider("file", there), provider("consul", None)];
        let state = State { generation: 1, providers, ..State::default() };
        let (_sender, state) = watch::channel(Arc::new(state));
        let found = await_providers(&[awaited.to_owned()], state, Duration::ZERO).await;
        assert_eq!(found.map_err(|error| error.to_string()), expected.map_err(str::to_owned));
    }

    #[tokio::test]
    async fn only_providers_with_routes_are_awaited() {
        check("file", Ok(())).await;
        check("gone", Ok(())).await;
        let missing = "routes would be missing, because nothing came from these providers: consul";
        check("consul", Err(missing)).await;
    }
}
