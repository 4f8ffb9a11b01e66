//! hot path
//!
//! Applies bandwidth limits to the bodies of a request.
//!
//! The limits belong to the client's side of the exchange. So a download is paced after all
//! middlewares, as the client receives it, and a retry does not pay twice.

use std::cell::RefCell;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use ::exchange::{BandwidthBuckets, Body, BodyError, BodyFrame, BodyStream};
use bytes::Bytes;

use crate::throttle::{DelayedUntil, Throttle, Throttles};

/// The bandwidth limits of a client's current request. Only a request that has one allocates.
#[derive(Default)]
pub(crate) struct BandwidthLimits(RefCell<Option<Box<ActiveLimits>>>);

#[derive(Default)]
struct ActiveLimits {
    limiter_ids: Vec<usize>,
    throttles: Throttles,
    delayed_until: DelayedUntil,
}

impl BandwidthLimits {
    /// Adds a limit, unless the request has it already, and paces the request body.
    pub(crate) fn add(&self, buckets: &BandwidthBuckets, request_body: &mut Body) {
        let mut active = self.0.borrow_mut();
        let ActiveLimits { limiter_ids, throttles, delayed_until } =
            &mut **active.get_or_insert_default();
        if limiter_ids.contains(&buckets.limiter_id) {
            return;
        }
        limiter_ids.push(buckets.limiter_id);
        throttles.add(buckets, delayed_until);
        if request_body.is_empty() {
            return;
        }
        let mut throttle = Throttle::default();
        throttle.add(buckets.upload.as_ref(), delayed_until);
        // A whole body that need not wait stays whole, so that it can be replayed.
        let context = &mut Context::from_waker(Waker::noop());
        if let Body::Full(bytes) = &*request_body
            && throttle.poll_credit(bytes.len(), context) == Poll::Ready(bytes.len())
            && throttle.poll_take(bytes.len(), context).is_ready()
        {
            return;
        }
        ThrottledBody::wrap(request_body, throttle);
    }

    /// Paces the response body.
    #[inline]
    pub(crate) fn limit_download(&self, body: &mut Body) {
        if self.0.borrow().is_some() {
            ThrottledBody::wrap(body, self.take_throttles().download);
        }
    }

    /// Takes the throttles for the response or its tunnel.
    #[cold]
    pub(crate) fn take_throttles(&self) -> Throttles {
        let mut active = self.0.borrow_mut();
        active.as_mut().map(|active| std::mem::take(&mut active.throttles)).unwrap_or_default()
    }

    /// Returns `true` if a limit is delaying the request, or did so within the last `period`.
    pub(crate) fn has_delayed_within(&self, period: Duration) -> bool {
        let until = self.0.borrow().as_ref().and_then(|active| active.delayed_until.get());
        until.is_some_and(|until| until + period > Instant::now())
    }

    /// Removes the limits, for the connection's next request.
    pub(crate) fn clear(&self) {
        *self.0.borrow_mut() = None;
    }
}

/// A paced body. It offers no zero-copy source and ignores hints for larger reads, so it holds one
/// small chunk at most.
struct ThrottledBody {
    body: Body,
    pending_data: Bytes,
    throttle: Throttle,
}

impl ThrottledBody {
    #[cold]
    fn wrap(body: &mut Body, throttle: Throttle) {
        if throttle.is_limited() && !body.is_empty() {
            let throttled = Self { body: body.take(), pending_data: Bytes::new(), throttle };
            *body = Body::Stream(Box::new(throttled));
        }
    }
}

impl BodyStream for ThrottledBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        if self.pending_data.is_empty() {
            match self.body.poll_frame(context) {
                Poll::Ready(Some(Ok(BodyFrame::Data(data)))) => self.pending_data = data,
                other => {
                    self.throttle.release_credit();
                    return other;
                }
            }
        }
        let length = ready!(self.throttle.poll_take(self.pending_data.len(), context));
        Poll::Ready(Some(Ok(BodyFrame::Data(self.pending_data.split_to(length)))))
    }

    fn remaining(&self) -> Option<u64> {
        Some(self.body.length()? + self.pending_data.len() as u64)
    }

    fn poll_upload(&mut self, context: &mut Context<'_>) {
        self.body.poll_upload(context);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use ::exchange::{ByteBucket, ByteGrant};

    use super::*;
    use crate::coarse_clock::CoarseClock;
    use crate::http::minimum_rate::MinimumRate;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Grants four bytes at a time. All after the first eight wait for an hour.
    #[derive(Default)]
    struct FakeBucket {
        charged: Cell<usize>,
    }

    impl ByteBucket for FakeBucket {
        fn reserve(&self, wanted: usize, _now: Instant) -> ByteGrant {
            let bytes = wanted.min(4);
            self.charged.set(self.charged.get() + bytes);
            ByteGrant { bytes, wait: if self.charged.get() > 8 { HOUR } else { Duration::ZERO } }
        }

        fn refund(&self, bytes: usize) {
            self.charged.set(self.charged.get() - bytes);
        }
    }

    /// Passes an upload through the same limit twice, as a retry does.
    fn upload(text: &'static str) -> (BandwidthLimits, Rc<FakeBucket>, Body) {
        let bucket = Rc::new(FakeBucket::default());
        let shared: Rc<dyn ByteBucket> = Rc::<FakeBucket>::clone(&bucket);
        let buckets = BandwidthBuckets { limiter_id: 1, download: None, upload: Some(shared) };
        let limits = BandwidthLimits::default();
        let mut body = Body::Full(Bytes::from_static(text.as_bytes()));
        limits.add(&buckets, &mut body);
        limits.add(&buckets, &mut body);
        (limits, bucket, body)
    }

    fn read_available(body: &mut Body) -> Vec<u8> {
        let context = &mut Context::from_waker(Waker::noop());
        let mut read = Vec::new();
        while let Poll::Ready(Some(Ok(BodyFrame::Data(data)))) = body.poll_frame(context) {
            read.extend_from_slice(&data);
        }
        read
    }

    #[test]
    fn small_upload_is_charged_once_and_stays_replayable() {
        let (_limits, bucket, body) = upload("abc");
        assert_eq!(bucket.charged.get(), 3);
        assert!(body.try_clone().is_some());
    }

    #[tokio::test]
    async fn canceled_upload_counts_only_bytes_already_read_against_bandwidth_limit() {
        let (_limits, bucket, mut body) = upload("0123456789");
        assert_eq!(read_available(&mut body), b"01234567");
        assert_eq!(body.length(), Some(2));
        drop(body);
        assert_eq!(bucket.charged.get(), 8);
    }

    #[tokio::test]
    async fn upload_is_exempt_from_minimum_rate_only_while_bandwidth_limit_throttles_it() {
        let is_too_slow = |text: &'static str| {
            let (limits, _bucket, mut body) = upload(text);
            read_available(&mut body);
            let clock = Rc::new(CoarseClock::new());
            let timer = clock.new_timer();
            let minimum_rate = MinimumRate::default();
            minimum_rate.start(&timer, clock.now(), Some(Duration::ZERO), 0);
            clock.tick();
            clock.wake_expired();
            minimum_rate.poll_too_slow(&timer, 0, &limits, &mut Context::from_waker(Waker::noop()))
        };
        assert!(is_too_slow("01234567"));
        assert!(!is_too_slow("0123456789"));
    }
}
