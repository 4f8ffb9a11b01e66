//! Why a response is not stored, and the last such reason for each request.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::sparse_table::SparseTable;

/// Why a response is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UncacheableReason {
    Forbidden,
    Personal,
    /// A hit would bypass the access control.
    Guarded,
    Cookie,
    Vary,
    NoLifetime,
    Status,
    Address,
    LaterStep,
    Replaced,
    RequestCookie,
}

/// The last reason by cache key, for `ferrovia explain`. Keys share slots, and the newest wins.
pub(crate) struct RefusalLog(SparseTable<AtomicU64>);

impl UncacheableReason {
    /// In the order of their discriminants.
    const ALL: [Self; 11] = [
        Self::Forbidden,
        Self::Personal,
        Self::Guarded,
        Self::Cookie,
        Self::Vary,
        Self::NoLifetime,
        Self::Status,
        Self::Address,
        Self::LaterStep,
        Self::Replaced,
        Self::RequestCookie,
    ];

    /// Returns a clause about the response, to follow "because".
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::Forbidden => "it is marked private or no-store",
            Self::Personal => "it is for an authenticated user and lacks public or s-maxage",
            Self::Guarded => "its request reached access control or another side behind the cache",
            Self::Cookie => "it sets a cookie",
            Self::Vary => "its Vary cannot be matched against the request",
            Self::NoLifetime => "it has no lifetime",
            Self::Status => "its status or type is not cacheable",
            Self::Address => "a later step makes it depend on the client's address",
            Self::LaterStep => "a later middleware denied the request or set a header in its Vary",
            Self::Replaced => "it replaces or includes a response that is not cacheable",
            Self::RequestCookie => "its request had cookies, and it lacks public or s-maxage",
        }
    }
}

impl RefusalLog {
    pub(crate) fn new() -> Self {
        Self(SparseTable::new(SLOTS))
    }

    pub(crate) fn set(&self, hash: u64, reason: Option<UncacheableReason>) {
        let code = reason.map_or(CODE_MASK, |reason| reason as u64);
        self.0.get_or_allocate(hash).store(hash & !CODE_MASK | code, Ordering::Relaxed);
    }

    pub(crate) fn get(&self, hash: u64) -> Option<UncacheableReason> {
        let slot = self.0.get(hash)?.load(Ordering::Relaxed);
        let reason = UncacheableReason::ALL.get((slot & CODE_MASK) as usize);
        reason.copied().filter(|_| slot & !CODE_MASK == hash & !CODE_MASK)
    }
}

const SLOTS: usize = 1024;
/// The bits of a slot that hold the reason. The others identify the key.
const CODE_MASK: u64 = 0xff;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_reason_is_kept_for_its_own_key() {
        let (log, key) = (RefusalLog::new(), 0xabc_0123);
        for reason in UncacheableReason::ALL.map(Some).into_iter().chain([None]) {
            log.set(key, reason);
            assert_eq!([log.get(key), log.get(key + SLOTS as u64)], [reason, None]);
        }
    }
}
