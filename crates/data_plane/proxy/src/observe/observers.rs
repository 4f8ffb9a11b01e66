//! hot path
//!
//! A worker's observers and the queue of records for them.
//!
//! Records that finish in one worker turn are observed in a batch, after client work. Clients do
//! not wait for it, and the observers' code is loaded into the CPU cache once for many requests.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Instant;

use ::exchange::{ClientConnectionInfo, Request, Response};
use codec::{BodyLength, RequestHead};
use http::{Method, StatusCode, Version};
use telemetry::metrics::ProtocolLabel;
use telemetry::{
    AccessRecord, ClientRecord, ConnectionRecord, IntermediateCallRecord, ObserverInterest,
    ReasonCode, RequestObserver, TlsRecord, WafRecord,
};

use super::access_record::GRPC_STATUS;
use super::spans::Tracer;
use super::transfer_stats::TransferStats;
use crate::coarse_clock::CoarseClock;
use crate::entry_point_settings::EntryPointSettings;
use crate::header_pool::HeaderListPool;

/// The observers of a worker's requests.
pub(crate) struct Observers {
    clock: Rc<CoarseClock>,
    /// Recycles the records' header lists.
    header_pool: Rc<HeaderListPool>,
    /// The union of all observers' interests; `None` without observers.
    interest: Cell<Option<ObserverInterest>>,
    /// Present if tracing is enabled.
    tracer: RefCell<Option<Rc<Tracer>>>,
    observers: RefCell<Vec<Box<dyn RequestObserver + Send>>>,
    /// The number of finished records that starts a delivery before the next flush.
    batch_size: Cell<usize>,
    /// Finished records not yet observed.
    finished_records: RefCell<Vec<(Rc<ClientConnectionInfo>, Box<AccessRecord>)>>,
    /// Finished records whose WAF inspection is still running.
    awaiting_inspection: RefCell<Vec<(Rc<ClientConnectionInfo>, Box<AccessRecord>)>>,
    /// The waker of the task that delivers them.
    waker: Cell<Option<Waker>>,
    /// Free list of records. They are large, so allocating them mainly costs cache misses.
    #[expect(clippy::vec_box, reason = "records are passed around as boxes")]
    free_records: RefCell<Vec<Box<AccessRecord>>>,
}

/// Capacity of the free list; each record is about 800 bytes.
const FREE_RECORDS_MAX: usize = 256;
const BUFFERED_BATCH_SIZE: usize = 16;

impl Observers {
    pub(crate) fn new(
        clock: Rc<CoarseClock>,
        header_pool: Rc<HeaderListPool>,
        list: Vec<Box<dyn RequestObserver + Send>>,
    ) -> Self {
        let observers = Self {
            clock,
            header_pool,
            interest: Cell::default(),
            tracer: RefCell::default(),
            observers: RefCell::default(),
            batch_size: Cell::default(),
            finished_records: RefCell::default(),
            awaiting_inspection: RefCell::default(),
            waker: Cell::default(),
            free_records: RefCell::default(),
        };
        observers.replace(list);
        observers
    }

    /// Flushes the current observers and replaces them. The new ones also observe in-flight
    /// requests, whose records may lack data that they need.
    pub(crate) fn replace(&self, list: Vec<Box<dyn RequestObserver + Send>>) {
        self.flush();
        let tracer = Tracer::new(&list);
        let mut interest =
            list.iter().map(|observer| observer.interest()).reduce(ObserverInterest::union);
        if let (Some(interest), Some(tracer)) = (&mut interest, &tracer) {
            interest.response_headers |= tracer.settings.captures_response_headers();
        }
        let is_buffered = !list.is_empty() && list.iter().all(|observer| observer.is_buffered());
        self.batch_size.set(if is_buffered { BUFFERED_BATCH_SIZE } else { 1 });
        self.interest.set(interest);
        self.tracer.replace(tracer.map(Rc::new));
        self.observers.replace(list);
    }

    /// Returns the tracer, if tracing is enabled.
    pub(super) fn tracer(&self) -> Option<Rc<Tracer>> {
        // The next tick flushes its spans.
        self.clock.resume();
        self.tracer.borrow().clone()
    }

    /// Begins the record of a request.
    pub(crate) fn begin_record(
        &self,
        head: &RequestHead,
        settings: &EntryPointSettings,
    ) -> Box<AccessRecord> {
        let mut record = self.acquire_record();
        let mut interest = self.interest.get();
        if settings.http.reason_header_ips.is_some() {
            // The reason header needs the record too.
            interest = interest.or(Some(ObserverInterest::default()));
        }
        if interest.is_none() {
            return record;
        }
        record.interest = interest;
        record.enabled_observers = settings.http.observability;
        // The worker's clock is too coarse for this.
        record.started_at = Instant::now();
        record.wall_started_at = self.clock.to_wall_time(record.started_at);
        record.request.method.clone_from(&head.method);
        record.request.host.clone_from(&head.host);
        record.request.version = head.version;
        if let BodyLength::Fixed(length) = head.body_length {
            record.request.content_length = Some(length);
        }
        record
    }

    /// Begins the record of a malformed request.
    pub(crate) fn begin_malformed_record(
        &self,
        settings: &EntryPointSettings,
        version: Version,
    ) -> Box<AccessRecord> {
        let mut record = self.acquire_record();
        record.interest = self.interest.get();
        record.enabled_observers = settings.http.observability;
        record.started_at = Instant::now();
        record.wall_started_at = self.clock.to_wall_time(record.started_at);
        // The log's placeholder for an unknown value.
        record.request.method = Method::from_bytes(b"-").unwrap_or_default();
        record.request.version = version;
        record
    }

    /// Begins the record of an internal request. Only its service calls are observed.
    pub(crate) fn begin_subrequest_record(
        &self,
        request: &Request,
        is_observed: bool,
    ) -> Box<AccessRecord> {
        let mut record = self.acquire_record();
        record.interest =
            self.interest.get().filter(|interest| is_observed && interest.service_calls);
        record.request.method.clone_from(&request.method);
        record.request.version = request.version;
        record
    }

    /// Updates the record once there is a response. Returns `None` if it is not observed.
    pub(crate) fn record_response(
        &self,
        mut record: Box<AccessRecord>,
        request: &mut Request,
        response: &Response,
    ) -> Option<Box<AccessRecord>> {
        let Some(interest) = record.interest else {
            self.recycle_record(record);
            return None;
        };
        if interest.service_calls {
            let protocol = ProtocolLabel::detect(&request.headers, record.request.upgrade.as_ref());
            record.request.protocol = protocol;
            if protocol.is_grpc() {
                record.response.grpc_status = response.headers.get(GRPC_STATUS).cloned();
            }
        }
        if interest.request_headers {
            record.request.headers = std::mem::take(&mut request.headers);
        }
        Some(record)
    }

    /// Returns the record of a rejected request, or `None` if it is not observed or has no reason
    /// because it addressed the proxy itself.
    pub(crate) fn filter_rejection_record(
        &self,
        record: Box<AccessRecord>,
    ) -> Option<Box<AccessRecord>> {
        if record.interest.is_none() || record.reason.is_none() {
            self.recycle_record(record);
            return None;
        }
        Some(record)
    }

    /// Finishes the record after the last response byte.
    pub(crate) fn finish_record(
        &self,
        record: Option<Box<AccessRecord>>,
        connection: &Rc<ClientConnectionInfo>,
        response: &mut Response,
        transfer: &TransferStats,
    ) {
        let Some(mut record) = record else { return };
        record.request.body_bytes = transfer.received_bytes.get();
        record.response.body_bytes = transfer.sent_bytes.get();
        record.response.status = response.status;
        if record.needs_response_headers() {
            record.response.headers = Some(std::mem::take(&mut response.headers));
        }
        if let Some(status) = transfer.grpc_status.take() {
            record.response.grpc_status = Some(status);
        }
        let mut abort_reason = transfer.abort_reason.get();
        let is_aborted = abort_reason.is_some() || record.reason == Some(ReasonCode::ClientGone);
        if is_aborted && self.clock.is_aborting(&connection.entry_point) {
            // Otherwise it would be attributed to the client.
            (record.reason, abort_reason) = (None, Some(ReasonCode::Shutdown));
        }
        record.finish(Instant::now(), abort_reason);
        let is_due = record.waf_record.is_some()
            || self.finished_records.borrow().len() + 1 >= self.batch_size.get();
        let queue = if record.waf_record.is_some() {
            &self.awaiting_inspection
        } else {
            &self.finished_records
        };
        queue.borrow_mut().push((Rc::clone(connection), record));
        // Otherwise the next tick delivers it.
        self.clock.resume();
        if is_due && let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Finishes the record of an exchange whose client disconnected before the response.
    pub(crate) fn finish_disconnected(
        &self,
        record: Option<Box<AccessRecord>>,
        connection: &Rc<ClientConnectionInfo>,
        response: &mut Response,
        transfer: &TransferStats,
    ) {
        // nginx's status, which Traefik also uses.
        response.status = StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST);
        self.finish_record(record, connection, response, transfer);
    }

    /// Delivers finished records for the lifetime of the worker.
    pub(crate) async fn run(&self) {
        loop {
            poll_fn(|context| {
                if !self.awaiting_inspection.borrow().is_empty() {
                    self.queue_inspected_records(|waf_record| {
                        waf_record.poll_pending(context).is_ready()
                    });
                }
                if !self.finished_records.borrow().is_empty() {
                    return Poll::Ready(());
                }
                self.waker.set(Some(context.waker().clone()));
                Poll::Pending
            })
            .await;
            self.deliver_records();
        }
    }

    /// Delivers all records, without waiting for inspections, because the worker ends.
    pub(crate) fn close(&self) {
        self.queue_inspected_records(|_| true);
        self.flush();
    }

    /// Queues the records whose inspection is over.
    fn queue_inspected_records(&self, mut is_finished: impl FnMut(&mut WafRecord) -> bool) {
        let mut awaiting = self.awaiting_inspection.borrow_mut();
        let finished = awaiting.extract_if(.., |(_, record)| {
            record.waf_record.as_deref_mut().is_none_or(&mut is_finished)
        });
        for (connection, mut record) in finished {
            record.waf_record.take_if(|waf_record| waf_record.findings.is_empty());
            self.finished_records.borrow_mut().push((connection, record));
        }
    }

    /// Delivers the finished records.
    fn deliver_records(&self) {
        // The next tick flushes the observers.
        self.clock.resume();
        let mut finished = self.finished_records.take();
        for (connection, mut record) in finished.drain(..) {
            let client = client_record(&connection);
            for observer in self.observers.borrow_mut().iter_mut() {
                observer.observe(&client, &record);
            }
            if let Some(trace) = record.trace.take() {
                let (status, headers) = (record.response.status, record.response.headers.as_ref());
                self.buffer_spans(trace.finish(
                    status,
                    headers,
                    record.started_at + record.duration,
                ));
            }
            self.recycle_record(record);
        }
        // Reuse the allocation in the next turn.
        self.finished_records.replace(finished);
    }

    /// Flushes all observers.
    pub(crate) fn flush(&self) {
        self.deliver_records();
        self.flush_spans();
        for observer in self.observers.borrow_mut().iter_mut() {
            observer.flush();
        }
    }

    /// Returns `true` if an observer needs another flush.
    pub(crate) fn has_pending_data(&self) -> bool {
        self.observers.borrow().iter().any(|it| it.has_pending_data())
    }

    /// Delivers the finished spans.
    pub(super) fn flush_spans(&self) {
        if let Some(tracer) = self.tracer() {
            tracer.flush(&mut self.observers.borrow_mut());
        }
    }

    pub(super) fn observe_call(
        &self,
        connection: &ClientConnectionInfo,
        call: &IntermediateCallRecord,
    ) {
        let client = client_record(connection);
        for observer in self.observers.borrow_mut().iter_mut() {
            observer.observe_call(&client, call);
        }
    }

    /// Returns `true` if there are any observers.
    pub(crate) fn has_observers(&self) -> bool {
        !self.observers.borrow().is_empty()
    }

    /// Delivers the record of a TCP connection or UDP session.
    pub(crate) fn observe_connection(
        &self,
        client: &ClientRecord<'_>,
        record: &ConnectionRecord<'_>,
    ) {
        self.clock.resume();
        for observer in self.observers.borrow_mut().iter_mut() {
            observer.observe_connection(client, record);
        }
    }

    fn acquire_record(&self) -> Box<AccessRecord> {
        let free = self.free_records.borrow_mut().pop();
        free.unwrap_or_else(|| Box::new(AccessRecord::new(self.clock.now())))
    }

    /// Recycles a record. Clears everything that holds the request's memory, such as the host,
    /// which points into the head's buffer.
    pub(crate) fn recycle_record(&self, mut record: Box<AccessRecord>) {
        if record.interest.is_none() {
            record.clear_unobserved();
            let mut free = self.free_records.borrow_mut();
            if free.len() < FREE_RECORDS_MAX {
                free.push(record);
            }
            return;
        }
        let request_headers = std::mem::take(&mut record.request.headers);
        for headers in [Some(request_headers), record.response.headers.take()].into_iter().flatten()
        {
            self.header_pool.put(headers);
        }
        let mut free = self.free_records.borrow_mut();
        if free.len() < FREE_RECORDS_MAX {
            *record = AccessRecord::new(record.started_at);
            free.push(record);
        }
    }
}

fn client_record(connection: &ClientConnectionInfo) -> ClientRecord<'_> {
    ClientRecord {
        entry_point: &connection.entry_point,
        address: connection.peer,
        ip: &connection.peer_ip,
        tls: connection.tls.as_ref().map(|tls| TlsRecord {
            version: tls.version,
            cipher: tls.cipher,
            server_name: tls.server_name.as_deref(),
            client_subject: tls.client_subject.as_deref(),
        }),
    }
}
