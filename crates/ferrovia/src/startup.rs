//! Process startup and the main event loop.

use std::future::Future;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::pin::Pin;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use config::load_static::{LoadedStaticConfig, StaticConfigSource};
use config::static_config::StaticConfiguration;
use config_check::{diagnostic_output, load_config};
use exporters::ExporterTasks;
use lifecycle::binary_upgrade::Executable;
use lifecycle::signals::{SignalEvent, SignalListener};
use lifecycle::supervisor::SupervisorChannel;
use lifecycle::takeover::InheritedState;
use lifecycle::watchdog::Watchdog;
use lifecycle::{binary_upgrade, systemd, takeover};
use monitoring::logging::LogHandle;
use provider_api::Provider;

use crate::server::ProxyServer;
use crate::version::VERSION;

/// A description of what to run.
pub(crate) struct StartupPlan {
    origin: ConfigOrigin,
    providers: Vec<Arc<dyn Provider>>,
    background_task: Option<BackgroundTask>,
    startup_message: Option<Announcement>,
}

/// The source of the static configuration, at startup and on each reload.
enum ConfigOrigin {
    Arguments(Vec<String>),
    Fixed(Box<StaticConfiguration>),
}

type BackgroundTask = Pin<Box<dyn Future<Output = ()> + Send>>;
type Announcement = Box<dyn FnOnce(&[(String, SocketAddr)]) -> String>;

impl StartupPlan {
    /// Runs the configuration from the arguments, a file or the environment.
    pub(crate) fn from_args(args: &[String]) -> Self {
        Self::new(ConfigOrigin::Arguments(args.to_vec()), Vec::new())
    }

    /// Runs a generated configuration.
    pub(crate) fn from_config(
        configuration: StaticConfiguration,
        providers: Vec<Arc<dyn Provider>>,
    ) -> Self {
        Self::new(ConfigOrigin::Fixed(Box::new(configuration)), providers)
    }

    /// Adds a background task.
    #[must_use]
    pub(crate) fn with_background_task(
        mut self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        self.background_task = Some(Box::pin(task));
        self
    }

    /// Prints a message, built from the bound addresses, once all entry points are open.
    #[must_use]
    pub(crate) fn with_startup_message(
        mut self,
        announcement: impl FnOnce(&[(String, SocketAddr)]) -> String + 'static,
    ) -> Self {
        self.startup_message = Some(Box::new(announcement));
        self
    }

    fn new(origin: ConfigOrigin, providers: Vec<Arc<dyn Provider>>) -> Self {
        Self { origin, providers, background_task: None, startup_message: None }
    }
}

impl ConfigOrigin {
    fn load(&self) -> LoadedStaticConfig {
        match self {
            Self::Arguments(args) => {
                let loaded = load_config::load(&load_config::with_image_defaults(args.clone()));
                control::protected_files::protect_config_file(&loaded.source);
                loaded
            }
            Self::Fixed(configuration) => {
                let configuration = Some(StaticConfiguration::clone(configuration));
                LoadedStaticConfig {
                    configuration,
                    source: StaticConfigSource::Flags,
                    diagnostics: Vec::new(),
                }
            }
        }
    }
}

/// Runs a plan until shutdown.
pub(crate) fn run(plan: StartupPlan) -> ExitCode {
    let LoadedStaticConfig { configuration, source, diagnostics } = plan.origin.load();
    let Some(configuration) = configuration else {
        let (findings, summary) = (
            diagnostic_output::render(&diagnostics),
            diagnostic_output::format_counts(&diagnostics),
        );
        takeover::report_failure(&format!("invalid static configuration:\n{findings}{summary}"));
        return crate::print_error_lines(&format!(
            "{findings}ferrovia: failed to start: {summary}"
        ));
    };
    let (logging, collected) = match LogHandle::start(configuration.log.as_ref(), VERSION) {
        Ok(started) => started,
        Err(error) => return report_startup_failure(&error.to_string()),
    };
    if matches!(plan.origin, ConfigOrigin::Arguments(_)) {
        tracing::info!("Ferrovia {VERSION}, configured by {source}");
    }
    for diagnostic in &diagnostics {
        diagnostic_output::log(diagnostic);
    }
    system::raise_open_file_limit();
    // The control plane needs few threads; the data plane has its own.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(CONTROL_THREADS)
        .thread_name("control")
        .on_thread_start(tls::init_thread_rng)
        .enable_all()
        .build();
    let outcome = match runtime {
        Ok(runtime) => {
            let outcome = runtime.block_on(async {
                let mut exporters = ExporterTasks::default();
                if let Some(collected) = collected {
                    exporters.spawn_batch_exporter(collected);
                }
                let outcome = serve(plan, configuration, source, &logging).await;
                // Stop the exporters last, so that they send the shutdown messages.
                exporters.stop().await;
                outcome
            });
            match outcome {
                Ok(Some(mut supervisor_channel)) => {
                    // A signal is lost if `exec` kills the thread that is handling it.
                    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
                    logging.flush();
                    Err(supervisor_channel.exec()).context("failed to exec the supervisor")
                }
                outcome => {
                    // A blocking task, such as a DNS lookup, must not delay the exit.
                    runtime.shutdown_background();
                    outcome.map(drop)
                }
            }
        }
        Err(error) => {
            Err(anyhow::Error::new(error).context("failed to create the control plane runtime"))
        }
    };
    if let Err(error) = &outcome
        && !logging.is_stdout()
    {
        tracing::error!("failed to start: {error:#}");
    }
    logging.flush();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report_startup_failure(&format!("{error:#}")),
    }
}

fn report_startup_failure(cause: &str) -> ExitCode {
    takeover::report_failure(cause);
    crate::print_error_lines(&format!("ferrovia: failed to start: {cause}"))
}

/// Serves until shutdown. After a binary upgrade, may return the supervisor command to exec.
async fn serve(
    plan: StartupPlan,
    configuration: StaticConfiguration,
    source: StaticConfigSource,
    logging: &LogHandle,
) -> anyhow::Result<Option<Command>> {
    let StartupPlan { origin, providers, background_task: beside, startup_message: announcement } =
        plan;
    let mut events = SignalListener::listen()?;
    let _restore_lock = backup::DataDirLock::for_node(&configuration)?;
    let program = Executable::current();
    let mut taken_over = InheritedState::receive();
    let is_first = taken_over.is_none();
    if !is_first {
        events.expect_forwarded();
    }
    let supervisor_channel = taken_over.as_mut().and_then(|it| it.supervisor_channel.0.take());
    let supervisor_channel = SupervisorChannel(supervisor_channel);
    if let Some(beside) = beside {
        tasks::spawn(beside);
    }
    let file = if let StaticConfigSource::File(path) = source { Some(path) } else { None };
    let mut server = tokio::select! {
        server = ProxyServer::start(configuration, file, providers, taken_over) => server?,
        () = events.wait_for_termination() => return Ok(None),
    };
    // An interactive demo has no configuration to reload.
    let is_trial = announcement.is_some();
    match announcement {
        Some(announcement) => {
            logging.flush();
            let _ = crate::print_output(&announcement(&server.addresses()));
        }
        None => server.log_summary(),
    }
    let watchdog = Watchdog::for_workers(server.worker_liveness());
    if !is_first {
        supervisor_channel.publish_sockets(server.sockets());
        takeover::report_serving().await;
    }
    server.start_hooks().await;
    systemd::notify_ready();
    let (mut reload_requests, mut settings_changes) =
        (server.reload_requests(), server.settings_changes());
    loop {
        // `ferrovia reload` waits on this channel for the result.
        let mut reply_sender = None;
        let event = tokio::select! {
            event = events.next_event() => event,
            Some(sender) = reload_requests.recv(), if !is_trial => {
                reply_sender = Some(sender);
                SignalEvent::Reload
            }
            Ok(()) = settings_changes.changed() => {
                server.apply_stored_settings().await;
                continue;
            }
            () = server.await_entry_point_requests() => {
                server.sync_requested_entry_points().await;
                supervisor_channel.publish_sockets(server.sockets());
                continue;
            }
        };
        match event {
            SignalEvent::Terminate | SignalEvent::Abort => break,
            SignalEvent::Reload if is_trial => break,
            SignalEvent::Upgrade => {
                let Some(program) = program.as_ref().filter(|_| !is_trial) else { continue };
                let next = tokio::select! {
                    next = binary_upgrade::hand_over(program, &server, &supervisor_channel) => next,
                    () = events.wait_for_termination() => break,
                };
                match next {
                    Ok(next) => {
                        return binary_upgrade::retire(
                            program,
                            server,
                            next,
                            &mut events,
                            watchdog,
                            is_first,
                        )
                        .await;
                    }
                    Err(error) => tracing::error!(
                        "binary upgrade failed; this process keeps serving: {error:#}"
                    ),
                }
            }
            SignalEvent::ReopenLog => reopen_logs(&server, logging),
            SignalEvent::Reload => {
                systemd::notify_reloading();
                supervisor_channel.release_sockets();
                let outcome = reload(&origin, &mut server, logging).await;
                server.record_reload(&outcome);
                supervisor_channel.publish_sockets(server.sockets());
                systemd::notify_ready();
                if let Some(reply_sender) = reply_sender {
                    server.reply_to_reload(reply_sender, outcome);
                }
            }
        }
    }
    shut_down(server, &mut events).await;
    Ok(None)
}

fn reopen_logs(server: &ProxyServer, logging: &LogHandle) {
    server.reopen_files();
    match logging.reopen() {
        Ok(()) => tracing::info!("reopened the log files"),
        Err(error) => tracing::error!(%error, "failed to reopen the log file"),
    }
}

/// Drains in-flight requests, unless a second signal arrives.
async fn shut_down(server: ProxyServer, events: &mut SignalListener) {
    systemd::notify_stopping();
    tracing::info!("shutting down: waiting for in-flight requests");
    tokio::select! {
        left = server.shut_down() => match left {
            0 => tracing::info!("shutdown complete"),
            _ => tracing::warn!("shutdown complete; closed {}", diagnostic_output::pluralize(left, "connection")),
        },
        () = events.wait_for_termination() => tracing::warn!("second signal received: exiting immediately"),
    }
}

/// Reloads the configuration. Invalid parts keep their previous settings, and the error lists them.
async fn reload(
    origin: &ConfigOrigin,
    server: &mut ProxyServer,
    logging: &LogHandle,
) -> Result<(), String> {
    let LoadedStaticConfig { configuration, source, diagnostics } = origin.load();
    for diagnostic in &diagnostics {
        diagnostic_output::log(diagnostic);
    }
    let Some(configuration) = configuration else {
        let summary = diagnostic_output::format_counts(&diagnostics);
        tracing::error!(
            "invalid static configuration; keeping the active one: {source}: {summary}"
        );
        // The dynamic configuration may still have changed.
        server.reload_providers();
        let findings = diagnostic_output::render(&diagnostics);
        return Err(format!(
            "{findings}invalid static configuration; keeping the active one: {summary}"
        ));
    };
    let mut refused = Vec::new();
    if let Err(error) = logging.reconfigure(configuration.log.as_ref()) {
        tracing::error!(%error, "failed to apply the log settings; keeping the previous ones");
        refused
            .push(format!("failed to apply the log settings; keeping the previous ones: {error}"));
    }
    refused.extend(server.reload(configuration).await);
    tracing::info!("configuration reloaded: {source}");
    let lines: Vec<_> = refused.iter().map(|line| util::terminal::escape_line(line)).collect();
    if lines.is_empty() { Ok(()) } else { Err(lines.join("\n")) }
}

const CONTROL_THREADS: usize = 2;
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
