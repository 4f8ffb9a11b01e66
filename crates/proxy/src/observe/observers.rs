//! hot path
//!
//! A worker's observers, and the records on their way to them.
//!
//! Records that end in one turn of the worker are observed together, behind the work for clients: those do not
//! wait for it, and its code comes into the processor's cache once for many requests.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Instant;

use ::exchange::{Connection, Request, Response};
use codec::{BodyLength, RequestHead};
use http::{Method, StatusCode, Version};
use telemetry::metrics::Protocol;
use telemetry::{
    AccessRecord, CallRecord, ClientRecord, ConnectionRecord, Interest, Observer, Reason, TlsRecord,
};

use super::Transfer;
use super::record::GRPC_STATUS;
use super::spans::Tracer;
use crate::clock::Clock;
use crate::header_pool::HeaderListPool;
use crate::settings::EntryPointSettings;

/// What observes the requests of a worker.
pub(crate) struct Observers {
    clock: Rc<Clock>,
    /// Takes the header fields back that records had.
    spare_headers: Rc<HeaderListPool>,
    /// What all of them together want to know; `None`: there are none.
    interest: Cell<Option<Interest>>,
    /// There if requests are traced.
    tracer: RefCell<Option<Rc<Tracer>>>,
    list: RefCell<Vec<Box<dyn Observer + Send>>>,
    /// Records that are complete, and that nobody observed yet.
    ended: RefCell<Vec<(Rc<Connection>, Box<AccessRecord>)>>,
    /// Of the task that hands them over.
    waker: Cell<Option<Waker>>,
    /// For the next requests: they are large, and making them new costs the cache more than the processor.
    #[expect(clippy::vec_box, reason = "they are handed on as boxes")]
    blank: RefCell<Vec<Box<AccessRecord>>>,
}

/// What is kept for the next requests, some 800 bytes each.
const BLANK_MAX: usize = 256;

impl Observers {
    pub(crate) fn new(
        clock: Rc<Clock>,
        spare_headers: Rc<HeaderListPool>,
        list: Vec<Box<dyn Observer + Send>>,
    ) -> Self {
        let observers = Self {
            clock,
            spare_headers,
            interest: Cell::default(),
            tracer: RefCell::default(),
            list: RefCell::default(),
            ended: RefCell::default(),
            waker: Cell::default(),
            blank: RefCell::default(),
        };
        observers.replace(list);
        observers
    }

    /// Puts others in their place, after they have handed on what they have gathered. These observe
    /// requests under way too, of which what they want to know may not have been kept.
    pub(crate) fn replace(&self, list: Vec<Box<dyn Observer + Send>>) {
        self.flush();
        let tracer = Tracer::new(&list);
        let mut interest = list.iter().map(|observer| observer.interest()).reduce(Interest::or);
        if let (Some(interest), Some(tracer)) = (&mut interest, &tracer) {
            interest.response_headers |= tracer.tracing.captures_responses();
        }
        self.interest.set(interest);
        self.tracer.replace(tracer.map(Rc::new));
        self.list.replace(list);
    }

    /// What traces requests, if they are traced.
    pub(super) fn tracer(&self) -> Option<Rc<Tracer>> {
        self.tracer.borrow().clone()
    }

    /// Begins the record of a request.
    pub(crate) fn begin(
        &self,
        head: &RequestHead,
        settings: &EntryPointSettings,
    ) -> Box<AccessRecord> {
        let mut record = self.blank();
        let mut interest = self.interest.get();
        if settings.http.reason_header.is_some() {
            // Clients want to know it too.
            interest = interest.or(Some(Interest::default()));
        }
        if interest.is_none() {
            return record;
        }
        record.interest = interest;
        record.observability = settings.http.observability;
        // The worker's clock is too coarse for this.
        record.began = Instant::now();
        record.started = self.clock.wall(record.began);
        record.request.method.clone_from(&head.method);
        record.request.host.clone_from(&head.host);
        record.request.version = head.version;
        if let BodyLength::Fixed(length) = head.body {
            record.request.content_length = Some(length);
        }
        record
    }

    /// Begins the record of a request that could not be read.
    pub(crate) fn begin_unread(
        &self,
        settings: &EntryPointSettings,
        version: Version,
    ) -> Box<AccessRecord> {
        let mut record = self.blank();
        record.interest = self.interest.get();
        record.observability = settings.http.observability;
        record.began = Instant::now();
        record.started = self.clock.wall(record.began);
        // The log's sign for what is not known.
        record.request.method = Method::from_bytes(b"-").unwrap_or_default();
        record.request.version = version;
        record
    }

    /// Begins the record of a request that Ferrovia makes: only its calls of services are observed.
    pub(crate) fn begin_call(&self, request: &Request, is_observed: bool) -> Box<AccessRecord> {
        let mut record = self.blank();
        record.interest = self.interest.get().filter(|interest| is_observed && interest.calls);
        record.request.method.clone_from(&request.method);
        record.request.version = request.version;
        record
    }

    /// Keeps what is known of an exchange once there is a response. `None`: nobody observes it.
    pub(crate) fn answered(
        &self,
        mut record: Box<AccessRecord>,
        request: &mut Request,
        response: &Response,
    ) -> Option<Box<AccessRecord>> {
        let Some(interest) = record.interest else {
            self.take_back(record);
            return None;
        };
        if interest.calls {
            let protocol = Protocol::of(&request.headers, record.request.upgrade.as_ref());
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

    /// Gives the record of a request that was not admitted. `None`: nobody observes it, or it
    /// has no reason, because it was a question to the proxy.
    pub(crate) fn refused(&self, record: Box<AccessRecord>) -> Option<Box<AccessRecord>> {
        if record.interest.is_none() || record.reason.is_none() {
            self.take_back(record);
            return None;
        }
        Some(record)
    }

    /// Ends the record of an exchange whose response's last byte is out.
    pub(crate) fn end(
        &self,
        record: Option<Box<AccessRecord>>,
        connection: &Rc<Connection>,
        response: &mut Response,
        transfer: &Transfer,
    ) {
        let Some(mut record) = record else { return };
        record.request.bytes = transfer.received.get();
        record.response.bytes = transfer.sent.get();
        record.response.status = response.status;
        if record.keeps_headers() {
            record.response.headers = Some(std::mem::take(&mut response.headers));
        }
        if let Some(status) = transfer.grpc_status.take() {
            record.response.grpc_status = Some(status);
        }
        let mut broken = transfer.broken.get();
        let is_broken = broken.is_some() || record.reason == Some(Reason::ClientGone);
        if is_broken && self.clock.is_cut() {
            // It would look like the client's fault.
            (record.reason, broken) = (None, Some(Reason::Shutdown));
        }
        record.end(Instant::now(), broken);
        self.ended.borrow_mut().push((Rc::clone(connection), record));
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Ends the record of an exchange whose client went away before there was a response.
    pub(crate) fn abandon(
        &self,
        record: Option<Box<AccessRecord>>,
        connection: &Rc<Connection>,
        response: &mut Response,
        transfer: &Transfer,
    ) {
        // Traefik has it from nginx.
        response.status = StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST);
        self.end(record, connection, response, transfer);
    }

    /// Hands records over as they come, for as long as the worker lives.
    pub(crate) async fn run(&self) {
        loop {
            poll_fn(|context| {
                if !self.ended.borrow().is_empty() {
                    return Poll::Ready(());
                }
                self.waker.set(Some(context.waker().clone()));
                Poll::Pending
            })
            .await;
            self.observe();
        }
    }

    /// Hands over the records that are complete.
    fn observe(&self) {
        let mut ended = self.ended.take();
        for (connection, mut record) in ended.drain(..) {
            let client = client(&connection);
            for observer in self.list.borrow_mut().iter_mut() {
                observer.observe(&client, &record);
            }
            if let Some(trace) = record.trace.take() {
                self.keep_spans(trace.finish(&record.response, record.began + record.duration));
            }
            self.take_back(record);
        }
        // Its room serves the next turn.
        self.ended.replace(ended);
    }

    /// Lets observers hand on what they have gathered.
    pub(crate) fn flush(&self) {
        self.observe();
        self.flush_spans();
        for observer in self.list.borrow_mut().iter_mut() {
            observer.flush();
        }
    }

    /// Hands over the spans that are over.
    pub(super) fn flush_spans(&self) {
        if let Some(tracer) = self.tracer() {
            tracer.flush(&mut self.list.borrow_mut());
        }
    }

    pub(super) fn observe_call(&self, connection: &Connection, call: &CallRecord) {
        let client = client(connection);
        for observer in self.list.borrow_mut().iter_mut() {
            observer.observe_call(&client, call);
        }
    }

    /// Tells whether anybody takes note of connections.
    pub(crate) fn has_any(&self) -> bool {
        !self.list.borrow().is_empty()
    }

    /// Hands over a connection of a TCP router, or a session of a UDP router.
    pub(crate) fn observe_connection(
        &self,
        client: &ClientRecord<'_>,
        record: &ConnectionRecord<'_>,
    ) {
        for observer in self.list.borrow_mut().iter_mut() {
            observer.observe_connection(client, record);
        }
    }

    fn blank(&self) -> Box<AccessRecord> {
        let blank = self.blank.borrow_mut().pop();
        blank.unwrap_or_else(|| Box::new(AccessRecord::new(self.clock.now())))
    }

    /// Takes a record back for the next request. Nothing is left that holds memory of this one, such as the
    /// buffer of its head, in which its host lies.
    pub(crate) fn take_back(&self, mut record: Box<AccessRecord>) {
        if record.interest.is_none() {
            record.clear_unobserved();
            let mut blank = self.blank.borrow_mut();
            if blank.len() < BLANK_MAX {
                blank.push(record);
            }
            return;
        }
        let of_request = std::mem::take(&mut record.request.headers);
        for headers in [Some(of_request), record.response.headers.take()].into_iter().flatten() {
            self.spare_headers.put(headers);
        }
        let mut blank = self.blank.borrow_mut();
        if blank.len() < BLANK_MAX {
            *record = AccessRecord::new(record.began);
            blank.push(record);
        }
    }
}

fn client(connection: &Connection) -> ClientRecord<'_> {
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
