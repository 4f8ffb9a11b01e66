//! Counts a buffer or a temporary file toward the request that holds it, and toward its service.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use crate::saturation::ServiceLoad;

/// The buffers of one request or TCP connection.
#[derive(Debug)]
pub struct MemoryAccount {
    service: Arc<ServiceLoad>,
    bytes: AtomicU64,
}

/// Bytes that count until the charge is dropped, on any thread.
#[derive(Debug, Default)]
pub struct MemoryCharge {
    account: Option<Arc<MemoryAccount>>,
    bytes: u64,
}

/// A file descriptor that counts until the charge is dropped, on any thread.
#[derive(Debug)]
pub struct DescriptorCharge(Option<Arc<MemoryAccount>>);

type AccountLookup = fn() -> Option<Arc<MemoryAccount>>;

impl MemoryAccount {
    pub fn new(service: &Arc<ServiceLoad>) -> Arc<Self> {
        Arc::new(Self { service: Arc::clone(service), bytes: AtomicU64::new(0) })
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Tells charges how to find the account of the request that a thread is serving.
    pub fn set_lookup(lookup: AccountLookup) {
        LOOKUP.get_or_init(|| lookup);
    }
}

impl MemoryCharge {
    /// Charges the request that this thread is serving, if any.
    pub fn new(bytes: usize) -> Self {
        let mut charge = Self::default();
        charge.add(bytes);
        charge
    }

    /// The first call that runs for a request decides who pays.
    pub fn add(&mut self, bytes: usize) {
        if self.account.is_none() {
            self.account = LOOKUP.get().and_then(|lookup| lookup());
        }
        let Some(account) = &self.account else { return };
        self.bytes += bytes as u64;
        account.bytes.fetch_add(bytes as u64, Relaxed);
        account.service.buffer_bytes.fetch_add(bytes as u64, Relaxed);
    }

    #[inline]
    pub fn subtract(&mut self, bytes: usize) {
        let Some(account) = &self.account else { return };
        let bytes = self.bytes.min(bytes as u64);
        self.bytes -= bytes;
        account.bytes.fetch_sub(bytes, Relaxed);
        account.service.buffer_bytes.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for MemoryCharge {
    #[inline]
    fn drop(&mut self) {
        self.subtract(usize::MAX);
    }
}

impl DescriptorCharge {
    /// Charges the request that this thread is serving, if any.
    pub fn for_current_request() -> Self {
        let account = LOOKUP.get().and_then(|lookup| lookup());
        Self(account.inspect(|account| account.service.add(0, 1)))
    }

    /// Returns how many descriptors the charged service holds.
    pub fn service_descriptors(&self) -> u64 {
        self.0.as_ref().map_or(0, |account| account.service.descriptors())
    }
}

impl Drop for DescriptorCharge {
    fn drop(&mut self) {
        if let Some(account) = &self.0 {
            account.service.subtract(0, 1);
        }
    }
}

static LOOKUP: OnceLock<AccountLookup> = OnceLock::new();
