//! The application log, in Traefik's two formats, on standard output or in a file.
//!
//! Settings can change at runtime (SIGHUP), and the file can be reopened after rotation (SIGUSR1).

mod event;
pub mod journal;
mod output;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use config::keyword_enums::{LogFormat, LogLevel};
use config::static_config::{Log, OtlpLog};
use exporters::{BatchExporter, ExportQueue, LogLine};
use telemetry::log_file::Rotation;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::registry::Registry;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, reload};

use self::event::{LogEvent, LogLineFormat};
use self::output::{LogWriter, OutputSettings};

/// A handle to reconfigure the running log.
pub struct LogHandle {
    level: reload::Handle<LevelFilter, Registry>,
    output: Arc<LogWriter>,
    otlp: Option<OtlpLog>,
}

impl LogHandle {
    /// Starts logging. If OTLP export is configured, also returns the exporter, which needs a
    /// runtime.
    ///
    /// # Errors
    /// Fails if the writer thread cannot be started.
    pub fn start(
        settings: Option<&Log>,
        version: &'static str,
    ) -> io::Result<(Self, Option<BatchExporter<LogLine>>)> {
        let output = Arc::new(LogWriter::start(output_settings(settings))?);
        let (filter, level) = reload::Layer::new(parse_level(settings).0);
        let otlp = settings.and_then(|log| log.otlp.clone());
        let collected =
            otlp.as_ref().map(|otlp| BatchExporter::for_logs("log records", otlp, version));
        let (collected, error) = match collected.transpose() {
            Ok(collected) => (collected, None),
            Err(error) => (None, Some(error)),
        };
        let (otlp_queue, sending) = collected.unzip();
        let lines = LogLayer { output: Arc::clone(&output), otlp_queue };
        // Fails only if a subscriber is already installed, which never happens.
        let _ = tracing_subscriber::registry().with(filter).with(lines).try_init();
        report_unknown_level(settings);
        if let Some(error) = error {
            tracing::error!(%error, "failed to set up OpenTelemetry export of the log");
        }
        Ok((Self { level, output, otlp }, sending))
    }

    /// Applies new settings.
    ///
    /// # Errors
    /// Fails if the new file cannot be opened. The previous settings then stay active.
    pub fn reconfigure(&self, settings: Option<&Log>) -> io::Result<()> {
        self.output.reconfigure(output_settings(settings))?;
        let _ = self.level.reload(parse_level(settings).0);
        report_unknown_level(settings);
        if settings.and_then(|log| log.otlp.as_ref()) != self.otlp.as_ref() {
            tracing::warn!("changes to log.otlp require a restart");
        }
        Ok(())
    }

    /// Returns `true` if the log goes to standard output rather than a file.
    pub fn is_stdout(&self) -> bool {
        self.output.is_stdout()
    }

    /// Flushes the log, with a short timeout. Call before exiting or printing directly.
    pub fn flush(&self) {
        self.output.flush();
    }

    /// Reopens the log file.
    pub fn reopen(&self) -> io::Result<()> {
        self.output.reopen()
    }
}

/// Returns the log level, and whether the configured value is valid.
fn parse_level(settings: Option<&Log>) -> (LevelFilter, bool) {
    // Traefik: logs only errors by default.
    let Some(log) = settings else { return (LevelFilter::INFO, true) };
    let filter = match log.level.known() {
        Some(LogLevel::Trace) => LevelFilter::TRACE,
        Some(LogLevel::Debug) => LevelFilter::DEBUG,
        Some(LogLevel::Info) => LevelFilter::INFO,
        Some(LogLevel::Warn) => LevelFilter::WARN,
        Some(LogLevel::Error | LogLevel::Fatal | LogLevel::Panic) => LevelFilter::ERROR,
        None if log.level.as_str().eq_ignore_ascii_case("warning") => LevelFilter::WARN,
        None => return (LevelFilter::ERROR, false),
    };
    (filter, true)
}

fn report_unknown_level(settings: Option<&Log>) {
    if let (Some(log), (_, false)) = (settings, parse_level(settings)) {
        tracing::error!(logLevel = log.level.as_str(), "unknown log.level; logging errors only");
    }
}

fn output_settings(settings: Option<&Log>) -> OutputSettings {
    let path = settings.map(|log| log.file_path.as_str()).filter(|path| !path.is_empty());
    let format = match settings {
        Some(log) if log.format.known() == Some(LogFormat::Json) => LogLineFormat::Json,
        _ => {
            let wants_colors = settings.is_none_or(|log| !log.no_color) && path.is_none();
            // Traefik: also colors output to files and pipes.
            let is_terminal = io::stdout().is_terminal();
            let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
            LogLineFormat::Common { has_colors: wants_colors && is_terminal && !no_color }
        }
    };
    let rotation = settings
        .and_then(|log| Rotation::new(log.max_size, log.max_age, log.max_backups, log.compress));
    OutputSettings { format, path: path.map(PathBuf::from), rotation }
}

/// A tracing layer that turns each event into a log line.
struct LogLayer {
    output: Arc<LogWriter>,
    /// The OTLP export queue.
    otlp_queue: Option<ExportQueue<LogLine>>,
}

impl<S: Subscriber> Layer<S> for LogLayer {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        // The h2 crate logs every frame and request, which is useful only to its developers.
        !metadata.target().starts_with("h2::") || *metadata.level() <= Level::WARN
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = LogEvent::new(event, SystemTime::now());
        // Do not export the exporter's own events: each failure would cause another.
        let queue = self
            .otlp_queue
            .as_ref()
            .filter(|_| event.metadata().target() != exporters::EXPORT_LOG_TARGET);
        if let Some(queue) = queue {
            queue.enqueue(vec![line.clone().into_otlp_record()]);
        }
        self.output.write(line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: LevelFilter, is_known: bool) {
        let log = Log { level: text.into(), ..Log::default() };
        assert_eq!(parse_level(Some(&log)), (expected, is_known), "level {text}");
    }

    #[test]
    fn log_levels_parse_as_in_traefik() {
        check("debug", LevelFilter::DEBUG, true);
        check("Info", LevelFilter::INFO, true);
        check("WARN", LevelFilter::WARN, true);
        check("FATAL", LevelFilter::ERROR, true);
        check("loud", LevelFilter::ERROR, false);
    }

    #[test]
    fn without_settings_the_level_is_info() {
        assert_eq!(parse_level(None), (LevelFilter::INFO, true));
    }
}
