//! Access logs in Traefik's formats. Each worker formats one line per request into its own buffer,
//! and a single thread writes all buffers.
//!
//! The request path never blocks. Buffers are queued in batches. If the queue is full because the
//! disk is slow or full, lines are dropped, counted and reported. This module handles files, but
//! not sockets or configuration syntax.

mod common_log_format;
mod connections;
mod export;
mod field_format;
mod headers;
mod json;
mod json_fields;
mod json_fragment_cache;
mod json_primitives;
mod record;
mod settings;
mod timestamps;
mod waf_record;
mod writer;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use self::json_fragment_cache::RouteCache;
use self::timestamps::TimestampFormatter;
use self::writer::Writer;
use crate::log_file::{LogFile, Rotation};
use crate::{ObserverInterest, RequestObserver};

pub use self::connections::ConnectionRecord;
pub use self::export::{AccessLogExport, ExportedAccessLogEntry};
pub use self::headers::{HeaderLogMode, HeaderLogPolicy};
pub use self::json_fields::AccessLogFieldSet;
pub use self::record::{
    AccessRecord, ClientRecord, FailedAttempt, Field, MatchedRouterRecord, OriginBodyProgress,
    OriginResponseRecord, RequestRecord, ResponseRecord, RouteRecord, TlsRecord,
};
pub use self::settings::{AccessLogOptions, LineFilters, LineFormat, UtcOffsetFn};
pub use self::waf_record::WafRecord;

/// Buffer size at which a worker flushes. Every batch wakes the writer thread and any watcher of
/// the log directory. Larger batches gain little.
const BATCH_BYTES: usize = 256 * 1024;

/// A running access log.
pub struct AccessLog {
    shared: Arc<Shared>,
}

/// State shared by the workers' observers.
struct Shared {
    settings: AccessLogOptions,
    writer: Writer,
    /// Total number of requests.
    request_count: AtomicU64,
}

/// Statistics on dropped lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DroppedLines {
    /// Lines dropped since startup.
    pub count: u64,
    /// The last write error.
    pub last_error: Option<String>,
}

impl AccessLog {
    /// Opens the file, or standard output if there is no path, and starts the writer thread.
    ///
    /// # Errors
    ///
    /// Fails if the file, its directory or the thread cannot be created.
    pub fn start(
        path: Option<PathBuf>,
        rotation: Option<Rotation>,
        settings: AccessLogOptions,
    ) -> io::Result<Self> {
        let open = |path: PathBuf| {
            LogFile::open(&path, rotation).map_err(|error| {
                io::Error::new(error.kind(), format!("access log file {path:?}: {error}"))
            })
        };
        let writer = Writer::start(path.map(open).transpose()?, settings.queue_bytes_max)?;
        Ok(Self { shared: Arc::new(Shared { settings, writer, request_count: AtomicU64::new(0) }) })
    }

    /// Creates an observer for a worker.
    pub fn observer(&self) -> Box<dyn RequestObserver + Send> {
        Box::new(AccessLogObserver::new(Arc::clone(&self.shared)))
    }

    /// Reopens the file by name after log rotation.
    pub fn reopen(&self) {
        self.shared.writer.reopen();
    }

    /// Returns statistics on dropped lines.
    pub fn dropped_lines(&self) -> DroppedLines {
        self.shared.writer.dropped_lines()
    }

    /// Waits up to `timeout` for queued lines to be written.
    pub fn flush(&self, timeout: Duration) {
        self.shared.writer.flush(timeout);
    }
}

/// Per-worker formatting caches, valid for one set of settings.
struct FormatCache {
    timestamps: TimestampFormatter,
    routes: RouteCache,
}

impl FormatCache {
    fn new(settings: &AccessLogOptions) -> Self {
        let timestamps = TimestampFormatter::new(Arc::clone(&settings.local_offset));
        Self { timestamps, routes: RouteCache::default() }
    }
}

/// Formats records as log lines.
struct AccessLogObserver {
    shared: Arc<Shared>,
    format_cache: FormatCache,
    buffer: Vec<u8>,
    /// Lines in the buffer.
    line_count: u64,
}

impl AccessLogObserver {
    fn new(shared: Arc<Shared>) -> Self {
        let format_cache = FormatCache::new(&shared.settings);
        Self { shared, format_cache, buffer: Vec::new(), line_count: 0 }
    }

    fn flush_buffer(&mut self) {
        if self.line_count > 0 {
            let lines = std::mem::take(&mut self.buffer);
            self.shared.writer.enqueue(lines, std::mem::take(&mut self.line_count));
        }
    }
}

impl RequestObserver for AccessLogObserver {
    fn interest(&self) -> ObserverInterest {
        let settings = &self.shared.settings;
        observer_interest(settings, settings.format == LineFormat::Json)
    }

    fn observe(&mut self, client: &ClientRecord<'_>, record: &AccessRecord) {
        let settings = &self.shared.settings;
        let Some(number) = settings.assign_sequence_number(record, &self.shared.request_count)
        else {
            return;
        };
        if self.buffer.capacity() == 0 {
            self.buffer = self.shared.writer.take_buffer();
        }
        settings.write_line(&mut self.buffer, &mut self.format_cache, client, record, number);
        self.line_count += 1;
        if self.buffer.len() >= BATCH_BYTES {
            self.flush_buffer();
        }
    }

    fn observe_connection(&mut self, client: &ClientRecord<'_>, record: &ConnectionRecord<'_>) {
        let settings = &self.shared.settings;
        if !settings.filters.matches_connection(record) {
            return;
        }
        let number = self.shared.request_count.fetch_add(1, Ordering::Relaxed) + 1;
        if self.buffer.capacity() == 0 {
            self.buffer = self.shared.writer.take_buffer();
        }
        let stamps = &mut self.format_cache.timestamps;
        settings.write_connection(&mut self.buffer, stamps, client, record, number);
        self.line_count += 1;
        if self.buffer.len() >= BATCH_BYTES {
            self.flush_buffer();
        }
    }

    fn is_buffered(&self) -> bool {
        true
    }

    fn flush(&mut self) {
        self.flush_buffer();
    }
}

impl AccessLogOptions {
    /// Assigns a sequence number to a request. Returns `None` if it is not logged.
    fn assign_sequence_number(
        &self,
        record: &AccessRecord,
        request_count: &AtomicU64,
    ) -> Option<u64> {
        let observability = record.enabled_observers;
        if !observability.access_logs || observability.is_internal && !self.includes_internals {
            return None;
        }
        let number = request_count.fetch_add(1, Ordering::Relaxed) + 1;
        self.filters.matches_request(record).then_some(number)
    }

    /// Writes a line in the configured format.
    fn write_line(
        &self,
        out: &mut Vec<u8>,
        cache: &mut FormatCache,
        client: &ClientRecord<'_>,
        record: &AccessRecord,
        sequence_number: u64,
    ) {
        match self.format {
            LineFormat::Json => json::write_line(out, self, cache, client, record, sequence_number),
            LineFormat::Common | LineFormat::GenericClf => {
                common_log_format::write_line(
                    out,
                    self,
                    &mut cache.timestamps,
                    client,
                    record,
                    sequence_number,
                );
            }
        }
    }
}

/// Returns which headers the log needs captured. `is_structured` is set for structured output with
/// all fields.
fn observer_interest(settings: &AccessLogOptions, is_structured: bool) -> ObserverInterest {
    let request_headers = settings.headers.keeps_any();
    let wants = is_structured && request_headers;
    ObserverInterest {
        request_headers,
        response_headers: wants,
        origin_headers: wants,
        service_calls: false,
    }
}

#[cfg(test)]
pub(crate) mod tests;
