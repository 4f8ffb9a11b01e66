//! hot path
//!
//! Paces transfers by the token buckets of their bandwidth limits.
//!
//! A transfer reads one chunk, and passes it on in the pieces that its buckets grant. It reads no
//! more until then, so flow control slows the sender. An idle transfer has no timer and no credit.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use exchange::{BandwidthBuckets, ByteBucket};
use tokio::time::Sleep;

use crate::current_work::watch_write;

/// The end of the latest wait of a request's throttles. Timeouts do not blame a peer for it.
pub(crate) type DelayedUntil = Rc<Cell<Option<Instant>>>;

/// The throttles of a tunnel or a TCP connection.
#[derive(Default)]
pub(crate) struct Throttles {
    pub(crate) download: Throttle,
    pub(crate) upload: Throttle,
}

impl Throttles {
    pub(crate) fn add(&mut self, buckets: &BandwidthBuckets, delayed_until: &DelayedUntil) {
        self.download.add(buckets.download.as_ref(), delayed_until);
        self.upload.add(buckets.upload.as_ref(), delayed_until);
    }
}

/// Paces one direction of a transfer. Without buckets, it passes everything.
#[derive(Default)]
pub(crate) struct Throttle {
    accounts: Vec<Account>,
}

impl Throttle {
    pub(crate) fn add(
        &mut self,
        bucket: Option<&Rc<dyn ByteBucket>>,
        delayed_until: &DelayedUntil,
    ) {
        self.accounts.extend(bucket.map(|bucket| Account {
            bucket: Rc::clone(bucket),
            credit: 0,
            timer: None,
            is_backlogged: false,
            delayed_until: Rc::clone(delayed_until),
        }));
    }

    pub(crate) fn is_limited(&self) -> bool {
        !self.accounts.is_empty()
    }

    /// Returns `true` if data waits for a bucket.
    pub(crate) fn is_waiting(&self) -> bool {
        self.accounts.iter().any(|account| account.timer.is_some())
    }

    /// Resolves to the part of `length` bytes that may pass now, and charges it.
    #[inline]
    pub(crate) fn poll_take(&mut self, length: usize, context: &mut Context<'_>) -> Poll<usize> {
        let length = ready!(self.poll_credit(length, context));
        for account in &mut self.accounts {
            account.credit -= length;
        }
        Poll::Ready(length)
    }

    /// Like [`Self::poll_take`], but leaves the credit for the next call.
    #[inline]
    pub(crate) fn poll_credit(
        &mut self,
        mut length: usize,
        context: &mut Context<'_>,
    ) -> Poll<usize> {
        for account in &mut self.accounts {
            length = ready!(watch_write(account.poll_credit(length, context)));
        }
        Poll::Ready(length)
    }

    /// Returns unused credit to the buckets, because the sender has nothing more for now.
    #[inline]
    pub(crate) fn release_credit(&mut self) {
        self.accounts.iter_mut().for_each(Account::release_credit);
    }
}

/// A transfer's credit with one bucket.
struct Account {
    bucket: Rc<dyn ByteBucket>,
    /// Reserved bytes, which may be sent once `timer` has fired.
    credit: usize,
    timer: Option<Pin<Box<Sleep>>>,
    /// The transfer has waited, and has not run out of data since.
    is_backlogged: bool,
    delayed_until: DelayedUntil,
}

impl Account {
    fn poll_credit(&mut self, length: usize, context: &mut Context<'_>) -> Poll<usize> {
        if self.credit == 0 && length > 0 {
            self.reserve(length);
        }
        if let Some(timer) = &mut self.timer {
            ready!(timer.as_mut().poll(context));
            self.timer = None;
        }
        Poll::Ready(length.min(self.credit))
    }

    fn reserve(&mut self, length: usize) {
        // With whole turns, a transfer's share does not depend on the size of its chunks.
        let wanted = if self.is_backlogged { usize::MAX } else { length };
        let now = Instant::now();
        let grant = self.bucket.reserve(wanted, now);
        self.credit = grant.bytes;
        if !grant.wait.is_zero() {
            let until = now + grant.wait;
            self.is_backlogged = true;
            self.delayed_until.set(self.delayed_until.get().max(Some(until)));
            // Allocates: only if a limit delays the transfer.
            self.timer = Some(Box::pin(tokio::time::sleep_until(until.into())));
        }
    }

    fn release_credit(&mut self) {
        self.is_backlogged = false;
        if self.credit > 0 {
            self.bucket.refund(std::mem::take(&mut self.credit));
        }
    }
}

impl Drop for Account {
    /// Canceled requests would otherwise pile up debt for the others.
    fn drop(&mut self) {
        self.release_credit();
    }
}
