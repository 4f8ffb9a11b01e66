//! hot path
//!
//! Starts a stream's request, within the limits of its connection.

use std::rc::Rc;

use codec::{BodyLength, FieldSection};
use http::StatusCode;

use crate::future_pool::Job;
use crate::multiplexed::flood::increment;
use crate::multiplexed::request_head::{self, HeadRejection, StreamHead};
use crate::multiplexed::serve_stream::{self, StreamOutcome};
use crate::multiplexed::{AbortReason, StreamProtocol};

/// A guard for an in-flight stream.
struct ActiveStream<C: StreamProtocol> {
    session: Rc<C>,
    stream_id: C::Id,
    head_bytes: usize,
}

impl<C: StreamProtocol> ActiveStream<C> {
    fn register(session: &Rc<C>, stream_id: C::Id) -> Self {
        session.open_streams().add_stream();
        Self { session: Rc::clone(session), stream_id, head_bytes: 0 }
    }

    /// Accounts for the memory of the request head.
    fn account_head_bytes(&mut self, head_bytes: usize) {
        self.head_bytes = head_bytes;
        self.session.open_streams().add_head_bytes(head_bytes);
    }
}

impl<C: StreamProtocol> Drop for ActiveStream<C> {
    fn drop(&mut self) {
        let session = &self.session;
        session.close(self.stream_id);
        let now = session.context().worker.clock.now();
        if session.open_streams().remove_stream(self.head_bytes, now) {
            session.wake();
        }
    }
}

/// An opened stream, to be run by a runner. Unless it is one word, the compiler copies its whole
/// future twice.
pub(crate) struct StreamJob<C: StreamProtocol>(Box<(ActiveStream<C>, StreamHead)>);

impl<C: StreamProtocol> Job for StreamJob<C> {
    type Output = ();

    async fn run(self) {
        let (guard, head) = *self.0;
        let session = &guard.session;
        let timer = session.context().worker.clock.new_timer();
        match serve_stream::serve(session, guard.stream_id, Rc::clone(&timer), head).await {
            StreamOutcome::Answered => session.open_streams().record_completed(),
            StreamOutcome::Broken => record_aborted_stream(&**session),
        }
        session.context().worker.clock.recycle_timer(timer);
    }
}

/// Starts or rejects the request of a stream.
pub(crate) fn start_stream<C: StreamProtocol>(
    session: &Rc<C>,
    stream: C::Id,
    fields: FieldSection,
    end_stream: bool,
) {
    let context = session.context();
    let counters = C::abuse_counters(context.worker);
    session.open_streams().count_request();
    let mut guard = ActiveStream::register(session, stream);
    let head = match request_head::parse(fields, !end_stream, C::VERSION) {
        Ok(head) => head,
        Err(HeadRejection::Malformed) => {
            increment(&counters.malformed_requests);
            session.reset(stream, AbortReason::Malformed);
            return record_aborted_stream(&**session);
        }
        Err(HeadRejection::Answered(status)) => {
            if status == StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE {
                record_aborted_stream(&**session);
            }
            session.time_share().spawn(async move {
                serve_stream::reject_head(&guard.session, guard.stream_id, status).await;
            });
            return;
        }
    };
    guard.account_head_bytes(head.size_bytes);
    if !session.open_streams().has_capacity(&context.settings.http, context.worker.clock.now()) {
        increment(&counters.refused_streams);
        session.reset(stream, AbortReason::Refused);
        return record_aborted_stream(&**session);
    }
    if let BodyLength::Fixed(length) = head.request.body_length {
        session.set_content_length(stream, length);
    }
    let runners = Rc::clone(session.runners());
    let job = StreamJob(Box::new((guard, head)));
    session.time_share().spawn_request(async move {
        // A request that has waited for its turn gets the runner of one that has just finished,
        // which is still in the CPU cache.
        let runner = runners.assign(job);
        runners.run(runner).await;
    });
}

/// Counts a stream that ended without its response.
pub(crate) fn record_aborted_stream<C: StreamProtocol>(session: &C) {
    if !session.open_streams().record_aborted(session.context().worker.clock.now()) {
        session.wake();
    }
}
