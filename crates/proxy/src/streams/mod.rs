//! Requests that have a stream each: what HTTP/2 and HTTP/3 share.
//!
//! A [`StreamProtocol`] is a client's connection in one of the two. A stream becomes one run of the same exchange
//! that HTTP/1.1 requests go through: `head.rs` gives admission a head in the form that it knows,
//! `response.rs` writes what comes back, and `under_way.rs` keeps one client from taking too much.

mod flood;
mod head;
mod job;
mod open_streams;
mod protocol;
mod request_body;
mod response;
mod stream;
mod tunnel;

pub use self::flood::AbuseCounts;
pub(crate) use self::flood::{Bucket, Counters, count};
pub(crate) use self::job::{StreamJob, begin, note_broken};
pub(crate) use self::open_streams::OpenStreams;
pub(crate) use self::protocol::{Abort, StreamProtocol};
pub(crate) use self::stream::Stream;
