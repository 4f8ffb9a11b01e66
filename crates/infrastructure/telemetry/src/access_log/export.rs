//! Structured access log entries for log exporters.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use super::{AccessLogOptions, ConnectionRecord, FormatCache, LineFormat, json, observer_interest};
use crate::traces::SpanContext;
use crate::{AccessRecord, ClientRecord, ObserverInterest, RequestObserver};

/// Batch size that triggers a flush before the next tick.
const BATCH_ENTRIES: usize = 512;

/// The log entry of one request.
#[derive(Clone, Debug)]
pub struct ExportedAccessLogEntry {
    /// The line as it would appear in a file.
    pub line: Vec<u8>,
    /// All fields as a JSON object. Empty if the line itself is JSON.
    pub json_fields: Vec<u8>,
    /// When the request head was received.
    pub started_at: SystemTime,
    /// The span of the entry point, if the request is traced.
    pub span_context: Option<SpanContext>,
}

/// Access log that produces structured entries instead of writing to a file.
#[derive(Clone)]
pub struct AccessLogExport {
    shared: Arc<Shared>,
}

/// State shared by the workers' observers.
struct Shared {
    settings: AccessLogOptions,
    sink: Box<dyn Fn(Vec<ExportedAccessLogEntry>) + Send + Sync>,
    /// Total number of requests.
    request_count: AtomicU64,
}

impl AccessLogExport {
    /// Creates a log that passes entries to `sink`, which must not block.
    pub fn new(
        settings: AccessLogOptions,
        sink: impl Fn(Vec<ExportedAccessLogEntry>) + Send + Sync + 'static,
    ) -> Self {
        let (sink, request_count) = (Box::new(sink), AtomicU64::new(0));
        Self { shared: Arc::new(Shared { settings, sink, request_count }) }
    }

    /// Creates an observer for a worker.
    pub fn observer(&self) -> Box<dyn RequestObserver + Send> {
        let shared = Arc::clone(&self.shared);
        let format_cache = FormatCache::new(&shared.settings);
        Box::new(ExportObserver { shared, format_cache, entries: Vec::new() })
    }
}

struct ExportObserver {
    shared: Arc<Shared>,
    format_cache: FormatCache,
    entries: Vec<ExportedAccessLogEntry>,
}

impl RequestObserver for ExportObserver {
    fn interest(&self) -> ObserverInterest {
        observer_interest(&self.shared.settings, true)
    }

    fn observe(&mut self, client: &ClientRecord<'_>, record: &AccessRecord) {
        let settings = &self.shared.settings;
        let Some(number) = settings.assign_sequence_number(record, &self.shared.request_count)
        else {
            return;
        };
        let (mut line, mut json_fields) = (Vec::new(), Vec::new());
        settings.write_line(&mut line, &mut self.format_cache, client, record, number);
        if settings.format != LineFormat::Json {
            json::write_line(
                &mut json_fields,
                settings,
                &mut self.format_cache,
                client,
                record,
                number,
            );
        }
        let (started_at, span_context) = (record.wall_started_at, record.span_context());
        self.entries.push(ExportedAccessLogEntry { line, json_fields, started_at, span_context });
        if self.entries.len() >= BATCH_ENTRIES {
            self.flush();
        }
    }

    fn observe_connection(&mut self, client: &ClientRecord<'_>, record: &ConnectionRecord<'_>) {
        let settings = &self.shared.settings;
        if !settings.filters.matches_connection(record) {
            return;
        }
        let number = self.shared.request_count.fetch_add(1, Ordering::Relaxed) + 1;
        let (mut line, mut json_fields) = (Vec::new(), Vec::new());
        let stamps = &mut self.format_cache.timestamps;
        settings.write_connection(&mut line, stamps, client, record, number);
        if settings.format != LineFormat::Json {
            settings.write_connection_json(&mut json_fields, stamps, client, record, number);
        }
        self.entries.push(ExportedAccessLogEntry {
            line,
            json_fields,
            started_at: record.started_at,
            span_context: None,
        });
    }

    fn flush(&mut self) {
        if !self.entries.is_empty() {
            (self.shared.sink)(std::mem::take(&mut self.entries));
        }
    }
}
