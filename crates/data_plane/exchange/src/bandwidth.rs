//! Bandwidth limits. A middleware selects the token buckets, and the data plane waits for them.

use std::rc::Rc;
use std::time::{Duration, Instant};

/// The buckets that one middleware has selected for a request or a TCP connection.
pub struct BandwidthBuckets {
    /// Identifies the middleware instance while its snapshot is alive. A retry may pass it again.
    pub limiter_id: usize,
    pub download: Option<Rc<dyn ByteBucket>>,
    pub upload: Option<Rc<dyn ByteBucket>>,
}

/// A token bucket of bytes, which transfers on other workers may share.
pub trait ByteBucket {
    /// Reserves between one and `wanted` bytes, behind all earlier reservations.
    fn reserve(&self, wanted: usize, now: Instant) -> ByteGrant;

    /// Returns reserved bytes that were not sent.
    fn refund(&self, bytes: usize);
}

/// Permission to send `bytes` after `wait`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByteGrant {
    pub bytes: usize,
    pub wait: Duration,
}
