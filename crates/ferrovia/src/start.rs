//! From a plan to a running program, until it is told to end.

use std::future::Future;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::pin::Pin;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use config::load::{Loaded, Source};
use config::static_config::StaticConfiguration;
use exporters::Exporters;
use provider::Provider;

use crate::keeper::Keeper;
use crate::logging::Logging;
use crate::server::Server;
use crate::signals::{Event, Events};
use crate::upgrade::{self, Program, TakenOver};
use crate::{report, settings, systemd};

/// What shall run.
pub(crate) struct Plan {
    origin: Origin,
    providers: Vec<Arc<dyn Provider>>,
    beside: Option<Beside>,
    announcement: Option<Announcement>,
}

/// Where the static configuration comes from, now and at each reload.
enum Origin {
    Arguments(Vec<String>),
    Fixed(Box<StaticConfiguration>),
}

type Beside = Pin<Box<dyn Future<Output = ()> + Send>>;
type Announcement = Box<dyn FnOnce(&[(String, SocketAddr)]) -> String>;

impl Plan {
    /// Runs what the arguments, or else a file or the environment, say.
    pub(crate) fn of_arguments(args: &[String]) -> Self {
        Self::new(Origin::Arguments(args.to_vec()), Vec::new())
    }

    /// Runs a configuration that no user wrote.
    pub(crate) fn fixed(
        configuration: StaticConfiguration,
        providers: Vec<Arc<dyn Provider>>,
    ) -> Self {
        Self::new(Origin::Fixed(Box::new(configuration)), providers)
    }

    /// Runs a task beside.
    #[must_use]
    pub(crate) fn beside(mut self, task: impl Future<Output = ()> + Send + 'static) -> Self {
        self.beside = Some(Box::pin(task));
        self
    }

    /// Prints a text once all entry points are open; it is made from their addresses.
    #[must_use]
    pub(crate) fn announced_by(
        mut self,
        announcement: impl FnOnce(&[(String, SocketAddr)]) -> String + 'static,
    ) -> Self {
        self.announcement = Some(Box::new(announcement));
        self
    }

    fn new(origin: Origin, providers: Vec<Arc<dyn Provider>>) -> Self {
        Self { origin, providers, beside: None, announcement: None }
    }
}

impl Origin {
    fn load(&self) -> Loaded {
        match self {
            Self::Arguments(args) => settings::load(args),
            Self::Fixed(configuration) => {
                let configuration = Some(StaticConfiguration::clone(configuration));
                Loaded { configuration, source: Source::Flags, diagnostics: Vec::new() }
            }
        }
    }
}

/// Runs a plan to its end.
pub(crate) fn run(plan: Plan) -> ExitCode {
    let Loaded { configuration, source, diagnostics } = plan.origin.load();
    let Some(configuration) = configuration else {
        let (findings, summary) = (report::render(&diagnostics), report::summary(&diagnostics));
        return crate::complain(&format!("{findings}ferrovia: not started: {summary}"));
    };
    let (logging, collected) = match Logging::start(configuration.log.as_ref()) {
        Ok(started) => started,
        Err(error) => return crate::complain(&format!("ferrovia: not started: {error}")),
    };
    if matches!(plan.origin, Origin::Arguments(_)) {
        tracing::info!("Ferrovia {}, configured by {source}", crate::version::VERSION);
    }
    for diagnostic in &diagnostics {
        report::log(diagnostic);
    }
    system::raise_open_files();
    // The control plane has little to do; the data plane has threads of its own.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(CONTROL_THREADS)
        .thread_name("control")
        .on_thread_start(tls::ready_thread)
        .enable_all()
        .build();
    let outcome = match runtime {
        Ok(runtime) => {
            let outcome = runtime.block_on(async {
                let mut exporters = Exporters::default();
                if let Some(collected) = collected {
                    exporters.send(collected);
                }
                let outcome = serve(plan, configuration, &logging).await;
                // The log's last lines tell of the end.
                exporters.stop().await;
                outcome
            });
            match outcome {
                Ok(Some(mut keeper)) => {
                    // A thread that `exec` ends in the middle of a signal loses it.
                    runtime.shutdown_timeout(THREADS_END_TIME);
                    logging.settle();
                    Err(keeper.exec()).context("this process cannot stand for the other one")
                }
                outcome => {
                    // A task that blocks, such as a name being resolved, shall not hold the end up.
                    runtime.shutdown_background();
                    outcome.map(drop)
                }
            }
        }
        Err(error) => Err(anyhow::Error::new(error).context("the control plane cannot be started")),
    };
    if let Err(error) = &outcome
        && !logging.is_on_standard_output()
    {
        tracing::error!("not started: {error:#}");
    }
    logging.settle();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => crate::complain(&format!("ferrovia: not started: {error:#}")),
    }
}

/// Serves until the end. After a take-over it may give the program that this process has to become.
async fn serve(
    plan: Plan,
    configuration: StaticConfiguration,
    logging: &Logging,
) -> anyhow::Result<Option<Command>> {
    let Plan { origin, providers, beside, announcement } = plan;
    let mut events = Events::listen()?;
    let program = Program::current();
    let mut taken_over = TakenOver::find();
    let is_first = taken_over.is_none();
    let is_new = taken_over.as_ref().is_none_or(|it| it.sockets.is_empty());
    let keeper = taken_over.as_mut().and_then(|it| it.keeper.0.take());
    let keeper = Keeper(keeper);
    if let Some(beside) = beside {
        tokio::spawn(beside);
    }
    let mut server = tokio::select! {
        server = Server::start(configuration, providers, taken_over) => server?,
        () = events.terminated() => return Ok(None),
    };
    // What somebody tries out in a terminal has nothing to read again.
    let is_trial = announcement.is_some();
    match announcement {
        Some(announcement) => {
            logging.settle();
            crate::say(&announcement(&server.addresses()));
        }
        None => server.log_facts(),
    }
    if !is_first {
        keeper.tell(&server);
        TakenOver::serves();
    }
    if is_new {
        server.announce().await;
    }
    systemd::ready();
    tokio::spawn(systemd::watch());
    let mut wishes = server.reloads();
    loop {
        // A command waits for what becomes of it.
        let mut wish = None;
        let event = tokio::select! {
            event = events.next() => event,
            Some(asked) = wishes.recv(), if !is_trial => {
                wish = Some(asked);
                Event::Reload
            }
            () = server.others_asked() => {
                server.open_asked().await;
                keeper.tell(&server);
                continue;
            }
        };
        match event {
            Event::Terminate => break,
            Event::Reload if is_trial => break,
            Event::Upgrade => {
                let Some(program) = program.as_ref().filter(|_| !is_trial) else { continue };
                let next = tokio::select! {
                    next = upgrade::hand_over(program, &server, &keeper) => next,
                    () = events.terminated() => break,
                };
                match next {
                    Ok(next) => {
                        return upgrade::retire(program, server, next, &mut events, is_first).await;
                    }
                    Err(error) => tracing::error!("this program serves on: {error:#}"),
                }
            }
            Event::ReopenLog => {
                server.reopen_files();
                match logging.reopen() {
                    Ok(()) => tracing::info!("opened the log files again"),
                    Err(error) => tracing::error!(%error, "logging stays as it was"),
                }
            }
            Event::Reload => {
                systemd::reloading();
                keeper.release();
                let outcome = reload(&origin, &mut server, logging).await;
                keeper.tell(&server);
                systemd::ready();
                if let Some(wish) = wish {
                    let _ = wish.send(outcome);
                }
            }
        }
    }
    systemd::stopping();
    tracing::info!("ending: requests under way are finished");
    tokio::select! {
        left = server.end() => match left {
            0 => tracing::info!("ended"),
            _ => tracing::warn!("ended, closing {}", report::count(left, "connection")),
        },
        () = events.terminated() => tracing::warn!("second signal: ended without waiting"),
    }
    Ok(None)
}

/// Reads everything again. What is wrong stays as it was; the error says what that is.
async fn reload(origin: &Origin, server: &mut Server, logging: &Logging) -> Result<(), String> {
    let Loaded { configuration, source, diagnostics } = origin.load();
    for diagnostic in &diagnostics {
        report::log(diagnostic);
    }
    let Some(configuration) = configuration else {
        let summary = report::summary(&diagnostics);
        tracing::error!("the static configuration stays as it was: {source}: {summary}");
        // The rest may have changed all the same.
        server.reload_providers();
        let findings = report::render(&diagnostics);
        return Err(format!("{findings}the static configuration stays as it was: {summary}"));
    };
    let mut refused = Vec::new();
    if let Err(error) = logging.change(configuration.log.as_ref()) {
        tracing::error!(%error, "logging stays as it was");
        refused.push(format!("logging stays as it was: {error}"));
    }
    refused.extend(server.reload(configuration).await);
    tracing::info!("read everything again: {source}");
    if refused.is_empty() { Ok(()) } else { Err(refused.join("\n")) }
}

const CONTROL_THREADS: usize = 2;
const THREADS_END_TIME: Duration = Duration::from_secs(1);
