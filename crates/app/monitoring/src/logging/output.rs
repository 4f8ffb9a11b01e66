//! The log writer.
//!
//! A dedicated thread writes the lines, so that workers never block on a slow disk, terminal or
//! pipe.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use telemetry::log_file::{LogFile, Rotation};
use util::memory_pressure::pool_bytes;

use super::event::{LogEvent, LogLineFormat};
use super::journal;
use crate::permission_hint;

/// Standard output or a file, shared by all threads that log.
pub(crate) struct LogWriter {
    queue: Sender<Message>,
    /// Bytes queued or being written.
    queued_bytes: Arc<AtomicUsize>,
    /// Lines dropped since the last queued one.
    dropped_count: AtomicU64,
    settings: Mutex<OutputSettings>,
}

/// The configured output. Without a path, it is standard output.
#[derive(Clone)]
pub(super) struct OutputSettings {
    pub(super) format: LogLineFormat,
    pub(super) path: Option<PathBuf>,
    pub(super) rotation: Option<Rotation>,
}

enum Message {
    Line(LogEvent),
    /// Switch to this destination.
    Move(Destination),
    /// Signal once all earlier lines are written.
    Settle(SyncSender<()>),
}

struct Destination {
    format: LogLineFormat,
    /// `None`: standard output.
    file: Option<LogFile>,
    /// Whether the standard stream is connected to journald.
    is_journal: bool,
    /// The settings of a file that failed to open. Each line tries again, or goes to standard error.
    pending_file_settings: Option<OutputSettings>,
}

impl LogWriter {
    /// Opens the destination and starts the writer thread. A missing log volume must not keep the
    /// proxy from starting, so standard error stands in for a file that cannot be opened.
    pub(super) fn start(settings: OutputSettings) -> io::Result<Self> {
        let destination = settings.open().unwrap_or_else(|error| {
            let message = format!("ferrovia: {error}; logging to standard error");
            let _ = writeln!(io::stderr(), "{}", util::terminal::escape_line(&message));
            let is_journal = journal::is_connected(io::stderr());
            Destination {
                format: settings.format,
                file: None,
                is_journal,
                pending_file_settings: Some(settings.clone()),
            }
        });
        let (output, receiver) = Self::new(settings);
        let queued_bytes = Arc::clone(&output.queued_bytes);
        let run = move || run_writer(destination, &receiver, &queued_bytes);
        let thread = thread::Builder::new().name("log".to_owned());
        system::spawn_without_control_signals(|| thread.spawn(run))?;
        Ok(output)
    }

    fn new(settings: OutputSettings) -> (Self, Receiver<Message>) {
        let (queue, receiver) = channel();
        let (queued_bytes, dropped_count) = Default::default();
        (Self { queue, queued_bytes, dropped_count, settings: Mutex::new(settings) }, receiver)
    }

    /// Queues a line, or drops and counts it if the queue is full. Never blocks.
    pub(crate) fn write(&self, line: LogEvent) {
        if self.queued_bytes.load(Ordering::Relaxed) > pool_bytes(256, QUEUE_BYTES_MAX) {
            self.dropped_count.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let lost = self.dropped_count.swap(0, Ordering::Relaxed);
        if lost > 0 {
            self.enqueue(LogEvent::for_dropped_lines(lost));
        }
        self.enqueue(line);
    }

    fn enqueue(&self, line: LogEvent) {
        self.queued_bytes.fetch_add(line.estimated_size(), Ordering::Relaxed);
        let _ = self.queue.send(Message::Line(line));
    }

    /// Waits until all lines are written, with a timeout in case the reader has stalled.
    pub(crate) fn flush(&self) {
        let (done, is_done) = sync_channel(1);
        if self.queue.send(Message::Settle(done)).is_ok() {
            let _ = is_done.recv_timeout(FLUSH_TIMEOUT);
        }
    }

    /// Returns `true` if this is standard output.
    pub(crate) fn is_stdout(&self) -> bool {
        self.lock_settings().path.is_none()
    }

    /// Switches to another destination. Keeps the current one if the new one cannot be opened.
    pub(super) fn reconfigure(&self, settings: OutputSettings) -> io::Result<()> {
        let destination = settings.open()?;
        *self.lock_settings() = settings;
        let _ = self.queue.send(Message::Move(destination));
        Ok(())
    }

    /// Reopens the file, if there is one.
    pub(crate) fn reopen(&self) -> io::Result<()> {
        let settings = self.lock_settings().clone();
        if settings.path.is_some() {
            let _ = self.queue.send(Message::Move(settings.open()?));
        }
        Ok(())
    }

    fn lock_settings(&self) -> MutexGuard<'_, OutputSettings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs the writer loop for the lifetime of the process.
fn run_writer(
    mut destination: Destination,
    receiver: &Receiver<Message>,
    queued_bytes: &AtomicUsize,
) {
    for message in receiver {
        match message {
            Message::Line(line) => {
                destination.write(&line);
                queued_bytes.fetch_sub(line.estimated_size(), Ordering::Relaxed);
            }
            Message::Move(next) => destination = next,
            Message::Settle(done) => {
                let _ = done.try_send(());
            }
        }
    }
}

impl OutputSettings {
    fn open(&self) -> io::Result<Destination> {
        let Self { format, path, rotation } = self;
        let file = path.as_deref().map(|path| open_log_file(path, *rotation)).transpose()?;
        let is_journal = file.is_none() && journal::is_connected(io::stdout());
        Ok(Destination { format: *format, file, is_journal, pending_file_settings: None })
    }
}

fn open_log_file(path: &Path, rotation: Option<Rotation>) -> io::Result<LogFile> {
    // A file with rotation has a cleanup thread.
    system::spawn_without_control_signals(|| LogFile::open(path, rotation)).map_err(|error| {
        let (name, hint) = (path.display().to_string(), permission_hint::for_error(&error));
        io::Error::new(error.kind(), format!("failed to open log file {name:?}: {error}{hint}"))
    })
}

impl Destination {
    /// Writes a line. Write errors are ignored, because there is nowhere to report them.
    fn write(&mut self, line: &LogEvent) {
        if let Some(opened) =
            self.pending_file_settings.as_ref().and_then(|settings| settings.open().ok())
        {
            *self = opened;
        }
        let text = match self.is_journal {
            true => line.render_for_journal(self.format),
            false => line.render(self.format),
        };
        let _ = match &mut self.file {
            Some(file) => file.write_all(text.as_bytes()),
            None if self.pending_file_settings.is_some() => io::stderr().write_all(text.as_bytes()),
            None => io::stdout().write_all(text.as_bytes()),
        };
    }
}

/// The queue limit in bytes, enough for tens of thousands of typical lines.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// How long shutdown waits for the log to flush.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_overflow_logs_dropped_line_count_in_order() {
        let (output, receiver) = LogWriter::new(OutputSettings {
            format: LogLineFormat::Json,
            path: None,
            rotation: None,
        });
        let next = || match receiver.try_recv() {
            Ok(Message::Line(line)) => line.render(LogLineFormat::Json),
            _ => String::new(),
        };
        output.write(LogEvent::for_dropped_lines(1));
        output.queued_bytes.fetch_add(QUEUE_BYTES_MAX, Ordering::Relaxed);
        output.write(LogEvent::for_dropped_lines(2));
        output.write(LogEvent::for_dropped_lines(3));
        output.queued_bytes.store(0, Ordering::Relaxed);
        output.write(LogEvent::for_dropped_lines(4));
        assert!(next().contains("\"lines\":1,"));
        assert!(next().contains("\"lines\":2,"), "two are missing here");
        assert!(next().contains("\"lines\":4,"));
        assert_eq!(next(), "");
    }
}
