//! Batched export of spans and log records.
//!
//! An [`ExportQueue`] accepts records from any thread and never blocks. When it is full because the
//! collector is slow or down, new records are dropped and counted. Queued records are kept until
//! the collector accepts them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use config::static_config::OtlpLog;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use util::Backoff;
use util::memory_pressure::pool_bytes;

use crate::Error;
use crate::otlp::{
    CollectorClient, OtlpProcessIdentity, OtlpRecord, build_resource, encode_compressed,
};

/// The log target of this module. The OTLP log exporter skips entries with this target.
pub const EXPORT_LOG_TARGET: &str = module_path!();

/// A bounded queue of records to export.
pub struct ExportQueue<T> {
    sender: UnboundedSender<Vec<T>>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    /// Bytes of records that are queued or in flight.
    queued_bytes: AtomicUsize,
    /// The number of dropped records.
    dropped_count: AtomicU64,
}

impl<T> Clone for ExportQueue<T> {
    fn clone(&self) -> Self {
        Self { sender: self.sender.clone(), counts: Arc::clone(&self.counts) }
    }
}

impl<T: OtlpRecord> ExportQueue<T> {
    /// Enqueues records, or drops them if the queue is full.
    pub fn enqueue(&self, records: Vec<T>) {
        let bytes = records.iter().map(OtlpRecord::estimated_size).sum();
        let count = records.len() as u64;
        let waiting = self.counts.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let has_room = waiting.saturating_add(bytes) <= pool_bytes(64, QUEUE_BYTES_MAX);
        if !has_room || self.sender.send(records).is_err() {
            self.counts.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.counts.dropped_count.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Returns the number of records dropped since startup.
    pub fn dropped_count(&self) -> u64 {
        self.counts.dropped_count.load(Ordering::Relaxed)
    }
}

/// The task that exports the records of a queue.
pub struct BatchExporter<T> {
    record_kind: &'static str,
    receiver: UnboundedReceiver<Vec<T>>,
    counts: Arc<Counts>,
    collector: CollectorClient,
    identity: OtlpProcessIdentity,
    /// Dequeued records, in order.
    pending_records: Vec<T>,
    in_flight_batch: Option<Batch>,
    /// Whether the last attempt failed.
    is_failing: bool,
    /// The reason for the last permanent rejection.
    last_rejection: Option<String>,
}

/// An encoded batch in flight.
struct Batch {
    payload: Bytes,
    /// The number of records, and their size in the queue.
    record_count: u64,
    queued_bytes: usize,
}

impl<T: OtlpRecord> BatchExporter<T> {
    /// Creates a queue and its export task. `record_kind` names the records in log messages.
    pub(crate) fn new(
        record_kind: &'static str,
        collector: CollectorClient,
        identity: OtlpProcessIdentity,
    ) -> (ExportQueue<T>, Self) {
        let (sender, receiver) = unbounded_channel();
        let counts = Arc::<Counts>::default();
        let queue = ExportQueue { sender, counts: Arc::clone(&counts) };
        let sending = Self {
            record_kind,
            receiver,
            counts,
            collector,
            identity,
            pending_records: Vec::new(),
            in_flight_batch: None,
            is_failing: false,
            last_rejection: None,
        };
        (queue, sending)
    }

    /// Creates a log exporter. `record_kind` names the records in log messages.
    ///
    /// # Errors
    /// Fails if the collector's address or TLS settings are invalid.
    pub fn for_logs(
        record_kind: &'static str,
        settings: &OtlpLog,
        version: &str,
    ) -> Result<(ExportQueue<T>, Self), Error> {
        let OtlpLog { service_name, resource_attributes, grpc, http } = settings;
        let collector = CollectorClient::new("logs", grpc.as_ref(), http.as_ref())?;
        let attributes = [resource_attributes, &Default::default()];
        let source = OtlpProcessIdentity {
            resource: build_resource(service_name, attributes, version),
            version: version.to_owned(),
        };
        Ok(Self::new(record_kind, collector, source))
    }

    /// Exports until stopped, then flushes once. Logs the number of dropped records.
    pub(crate) async fn run(self, stopped: watch::Receiver<bool>) {
        let (what, counts) = (self.record_kind, Arc::clone(&self.counts));
        let mut reported = 0;
        let mut tell = || {
            let total = counts.dropped_count.load(Ordering::Relaxed);
            let lost = total - std::mem::replace(&mut reported, total);
            if lost > 0 {
                tracing::error!(lost, total, "dropped {what}: the collector is not accepting them");
            }
        };
        let mut sending = std::pin::pin!(self.export_loop(stopped));
        while tokio::time::timeout(DROP_REPORT_INTERVAL, &mut sending).await.is_err() {
            tell();
        }
        tell();
    }

    async fn export_loop(mut self, mut stopped: watch::Receiver<bool>) {
        loop {
            let is_stopping = tokio::select! {
                _ = stopped.wait_for(|stopped| *stopped) => true,
                is_more = self.wait_for_batch() => !is_more,
            };
            if is_stopping {
                break;
            }
            // Shutdown does not wait for an unresponsive collector.
            tokio::select! {
                _ = stopped.wait_for(|stopped| *stopped) => break,
                () = self.send_batch() => {}
            }
        }
        while let Ok(records) = self.receiver.try_recv() {
            self.pending_records.extend(records);
        }
        while !self.is_drained() && self.try_send_batch().await.is_ok() {}
        let left = self.pending_records.len() as u64
            + self.in_flight_batch.as_ref().map_or(0, |batch| batch.record_count);
        self.counts.dropped_count.fetch_add(left, Ordering::Relaxed);
    }

    /// Waits for a full batch, or for a timeout after the first record. Returns `false` if the
    /// queue is closed.
    async fn wait_for_batch(&mut self) -> bool {
        if self.pending_records.is_empty() {
            match self.receiver.recv().await {
                Some(records) => self.pending_records.extend(records),
                None => return false,
            }
        }
        let deadline = Instant::now() + BATCH_DELAY;
        let size = |records: &[T]| records.iter().map(T::estimated_size).sum::<usize>();
        let mut bytes = size(&self.pending_records);
        while self.pending_records.len() < FLUSH_THRESHOLD_RECORDS && bytes < BATCH_TARGET_BYTES {
            tokio::select! {
                records = self.receiver.recv() => match records {
                    Some(records) => {
                        bytes += size(&records);
                        self.pending_records.extend(records);
                    }
                    None => return true,
                },
                () = sleep_until(deadline) => return true,
            }
        }
        true
    }

    /// Sends the next batch, retrying with backoff until the collector accepts or permanently
    /// rejects it.
    async fn send_batch(&mut self) {
        let mut backoff = BACKOFF;
        while let Err(error) = self.try_send_batch().await {
            if !std::mem::replace(&mut self.is_failing, true) {
                tracing::warn!(%error, "failed to export {} to the collector; retrying", self.record_kind);
            }
            let pause = backoff.next_delay();
            sleep(error.retry_after().unwrap_or_default().clamp(pause, RETRY_AFTER_MAX)).await;
        }
        if std::mem::take(&mut self.is_failing) {
            tracing::info!("export of {} to the collector recovered", self.record_kind);
        }
    }

    /// Makes one attempt to send the next batch. The batch is kept unless it was accepted or
    /// permanently rejected.
    async fn try_send_batch(&mut self) -> Result<(), Error> {
        if self.in_flight_batch.is_none() {
            self.in_flight_batch = Some(self.next_batch());
        }
        let Some(batch) = &self.in_flight_batch else { return Ok(()) };
        let sent = timeout(PUSH_TIMEOUT, self.collector.send(&batch.payload)).await;
        let lost = match sent.unwrap_or(Err(Error::TooSlow)) {
            Ok(()) => {
                self.last_rejection = None;
                0
            }
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => {
                let reason = error.reason();
                // A collector that rejects one batch usually rejects all, so log each reason once.
                if self.last_rejection.as_ref() != Some(&reason) {
                    tracing::error!(%error, "the collector rejected {}", self.record_kind);
                    self.last_rejection = Some(reason);
                }
                match error {
                    Error::Rejected { count, .. } => count,
                    _ => batch.record_count,
                }
            }
        };
        self.counts.dropped_count.fetch_add(lost, Ordering::Relaxed);
        self.counts.queued_bytes.fetch_sub(batch.queued_bytes, Ordering::Relaxed);
        self.in_flight_batch = None;
        Ok(())
    }

    /// Encodes the oldest records as a batch.
    fn next_batch(&mut self) -> Batch {
        let (mut count, mut queued_bytes) = (0, 0);
        for record in self.pending_records.iter().take(BATCH_RECORDS_MAX) {
            let more = record.estimated_size();
            if count > 0 && queued_bytes + more > BATCH_TARGET_BYTES {
                break;
            }
            count += 1;
            queued_bytes += more;
        }
        let records = self.pending_records.drain(..count).collect();
        let payload = encode_compressed(&T::build_request(records, &self.identity));
        Batch { payload, record_count: count as u64, queued_bytes }
    }

    /// Returns `true` if nothing is left to send.
    fn is_drained(&self) -> bool {
        self.in_flight_batch.is_none() && self.pending_records.is_empty()
    }
}

/// Capacity of the queue, in bytes.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// The number of records that triggers an immediate send.
const FLUSH_THRESHOLD_RECORDS: usize = 512;
const BATCH_RECORDS_MAX: usize = 4096;
/// Target size of one batch in bytes. Collectors accept 4 MiB over gRPC.
const BATCH_TARGET_BYTES: usize = 2 << 20;
/// How long the first record of a batch waits for more.
const BATCH_DELAY: Duration = Duration::from_secs(1);
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// Upper bound on a retry delay requested by the collector.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5 * 60);
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    struct LargeRecord;

    impl OtlpRecord for LargeRecord {
        fn estimated_size(&self) -> usize {
            BATCH_TARGET_BYTES / 2
        }

        fn build_request(_: Vec<Self>, _: &OtlpProcessIdentity) -> impl prost::Message {}
    }

    #[tokio::test]
    async fn batch_that_is_full_by_size_does_not_wait() {
        let (queue, mut exporter) =
            BatchExporter::for_logs("records", &OtlpLog::default(), "1").expect("valid settings");
        let mut context = Context::from_waker(Waker::noop());
        for is_full in [false, true] {
            queue.enqueue(vec![LargeRecord]);
            assert_eq!(pin!(exporter.wait_for_batch()).poll(&mut context).is_ready(), is_full);
        }
    }
}
