//! Limits on resource requests of clients without a pass, while their network is busy. With
//! `when: always`, unknown clients are limited at any load.
//!
//! Such a request cannot be challenged, and its headers may be forged. The response shows what it
//! really was, so an HTML page uses 50 times as much quota as an image. Denied requests use none.

use std::time::Duration;

use exchange::Response;
use http::StatusCode;
use http::header::CONTENT_TYPE;

use super::client_binding::ClientNetwork;
use super::known_clients::ClientId;
use super::sliding_counts::SlidingCounts;

pub(super) struct ResourceQuota(SlidingCounts);

/// Who is charged for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QuotaAccount {
    Known(ClientId, ClientNetwork),
    /// Another node or a cache may have served its page, or it is a feed reader. Unknown clients
    /// share one quota, so that more addresses gain a scraper nothing.
    Unknown(ClientNetwork),
}

#[derive(Clone, Copy, Hash)]
enum Bucket {
    KnownClient(ClientId),
    KnownInNetwork(ClientNetwork),
    UnknownInNetwork(ClientNetwork),
    AllUnknown,
}

pub(super) const PERIOD: Duration = Duration::from_secs(60);
/// The costs of responses. A request pays the lowest in advance.
const ASSET_COST: u64 = 1;
const DATA_COST: u64 = 5;
const PAGE_COST: u64 = 50;
const ASSET_TYPES: [&str; 7] = [
    "image/",
    "font/",
    "audio/",
    "video/",
    "text/css",
    "text/javascript",
    "application/javascript",
];

impl ResourceQuota {
    pub(super) fn new() -> Self {
        Self(SlidingCounts::new(PERIOD))
    }

    /// `now` is measured from any fixed instant.
    pub(super) fn has_capacity(&self, account: QuotaAccount, now: Duration) -> bool {
        account.buckets().into_iter().all(|(bucket, limit)| self.0.get(bucket, now) < limit)
    }

    pub(super) fn charge_request(&self, account: QuotaAccount, now: Duration) {
        self.charge(account, ASSET_COST, now);
    }

    pub(super) fn charge_response(
        &self,
        account: QuotaAccount,
        response: &Response,
        now: Duration,
    ) {
        self.charge(account, response_cost(response) - ASSET_COST, now);
    }

    fn charge(&self, account: QuotaAccount, cost: u64, now: Duration) {
        for (bucket, _) in account.buckets() {
            self.0.add(bucket, cost, now);
        }
    }
}

impl QuotaAccount {
    /// Returns the buckets to charge, with their limits per period.
    fn buckets(self) -> [(Bucket, u64); 2] {
        match self {
            Self::Known(client, network) => {
                [(Bucket::KnownClient(client), 5_000), (Bucket::KnownInNetwork(network), 15_000)]
            }
            Self::Unknown(network) => {
                [(Bucket::UnknownInNetwork(network), 500), (Bucket::AllUnknown, 5_000)]
            }
        }
    }
}

fn response_cost(response: &Response) -> u64 {
    let kind = response.headers.get(CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    let is = |prefix: &str| {
        kind.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
    };
    if response.status == StatusCode::NOT_MODIFIED || ASSET_TYPES.into_iter().any(is) {
        ASSET_COST
    } else if is("text/html") || is("application/xhtml+xml") {
        PAGE_COST
    } else {
        DATA_COST
    }
}
