//! Fetches a control node's head. The client compares the hashes of the buckets, lists its entries
//! in those that differ, and gets the entries that it lacks. Any revision can serve as the base.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clients::{HttpRequestError, OutboundHttpClient};
use http::{Request, StatusCode};
use serde::{Deserialize, Serialize};

use super::delta::{self, Delta};
use super::seal::RemovalNotice;
use super::tree::{Revision, shorten};

/// The top level of a head.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    pub(super) id: String,
    /// Empty if the client has this revision.
    buckets: String,
    /// The ID, encrypted with the cluster secret. It proves that a control node made the revision.
    pub(super) seal: String,
    /// Whether a data node has requested this node's head.
    pub(super) is_served: bool,
    /// The control node's member ID.
    pub(super) member: Option<u64>,
    pub(super) removals: Option<RemovalNotice>,
    /// The control node's sealed vote.
    pub(super) vote: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ObjectsRequest {
    pub(super) id: String,
    /// The client's entries, by bucket.
    known: BTreeMap<u8, String>,
}

/// The context of a delta with which a data node passes its revision to a control node.
#[derive(Serialize, Deserialize)]
pub(super) struct Relay {
    pub(super) base: String,
    pub(super) seal: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error(transparent)]
    Request(#[from] HttpRequestError),
    #[error("status {0}")]
    Status(StatusCode),
    #[error("timed out")]
    Timeout,
    #[error("invalid response")]
    Invalid,
}

impl Summary {
    pub(super) fn new(head: &Revision, known_id: &[u8], seal: String, is_served: bool) -> Self {
        let buckets = head.buckets.iter().filter(|_| head.id.as_bytes() != known_id);
        Self {
            id: head.id.clone(),
            buckets: pack(buckets.map(|it| shorten(&it.digest))),
            seal,
            is_served,
            member: None,
            removals: None,
            vote: None,
        }
    }
}

impl ObjectsRequest {
    pub(super) fn new(summary: &Summary, base: &Revision) -> Self {
        let buckets = (0..=u8::MAX).zip(base.buckets.iter()).zip(unpack(&summary.buckets));
        let differing = buckets.filter(|((_, bucket), theirs)| shorten(&bucket.digest) != *theirs);
        let known = differing.map(|((index, bucket), _)| {
            (index, pack(bucket.entries.values().map(|it| shorten(&it.digest))))
        });
        Self { id: summary.id.clone(), known: known.collect() }
    }

    /// Returns a page of the missing entries. Its context lists the client's obsolete ones.
    pub(super) fn respond(&self, head: &Revision, page_bytes: usize) -> Vec<u8> {
        let (mut changes, mut obsolete, mut size) = (Vec::new(), Vec::new(), 0);
        for (index, known) in &self.known {
            let mut known: HashSet<u64> = unpack(known).into_iter().collect();
            let entries = head.buckets[usize::from(*index)].entries.values();
            for entry in entries.filter(|it| !known.remove(&shorten(&it.digest))) {
                size += ENTRY_BYTES + entry.object.as_ref().map_or(0, |it| it.content().len());
                if size <= page_bytes || changes.is_empty() {
                    changes.push((Arc::clone(&entry.key), Some(Arc::clone(entry))));
                }
            }
            obsolete.extend(known);
        }
        delta::encode(changes, head, pack(obsolete.into_iter()))
    }

    /// Returns `None` if the page is malformed, or brings `base` no closer to the head.
    pub(super) fn apply(&self, page: &Bytes, base: &Revision) -> Option<Revision> {
        let mut delta = Delta::<String>::decode(page)?;
        let obsolete: HashSet<u64> = unpack(&delta.context).into_iter().collect();
        let listed =
            self.known.keys().flat_map(|it| base.buckets[usize::from(*it)].entries.values());
        let listed = listed.filter(|it| obsolete.contains(&shorten(&it.digest)));
        delta.removed.extend(listed.map(|it| Arc::clone(&it.key)));
        delta.apply(base).filter(|it| it.id != base.id)
    }
}

/// Turns `copy` into the node's head. After an error it is incomplete, but a better base for the
/// next attempt.
pub(super) async fn fetch(
    client: &OutboundHttpClient,
    copy: &mut Revision,
) -> Result<Summary, TransferError> {
    let summary = fetch_summary(client, copy.id.clone()).await?;
    for _ in 0..PAGES_MAX {
        if copy.id == summary.id {
            return Ok(summary);
        }
        let (request, base) = (ObjectsRequest::new(&summary, copy), copy.clone());
        let page =
            post(client, "objects", serde_json::to_vec(&request).unwrap_or_default()).await?;
        let applied = tasks::spawn_blocking(move || request.apply(&page, &base)).await;
        *copy = applied.ok().flatten().ok_or(TransferError::Invalid)?;
    }
    Err(TransferError::Invalid)
}

pub(super) async fn fetch_summary(
    client: &OutboundHttpClient,
    known_id: String,
) -> Result<Summary, TransferError> {
    let summary = tokio::time::timeout(SUMMARY_TIMEOUT, post(client, "head", known_id.into()));
    let summary = summary.await.map_err(|_| TransferError::Timeout)??;
    serde_json::from_slice(&summary).map_err(|_| TransferError::Invalid)
}

pub(super) async fn post(
    client: &OutboundHttpClient,
    operation: &str,
    body: Vec<u8>,
) -> Result<Bytes, TransferError> {
    let request = Request::post(format!("{PATH}{operation}")).body(body);
    let response = client.send(request.map_err(HttpRequestError::from)?).await?;
    response
        .status
        .is_success()
        .then_some(response.body)
        .ok_or(TransferError::Status(response.status))
}

fn pack(hashes: impl Iterator<Item = u64>) -> String {
    STANDARD.encode(hashes.flat_map(u64::to_le_bytes).collect::<Vec<u8>>())
}

fn unpack(text: &str) -> Vec<u64> {
    let bytes = STANDARD.decode(text).unwrap_or_default();
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
}

/// Followed by `head`, `objects`, `relay`, `vote` or `removal`.
pub(crate) const PATH: &str = "/v3/revisions/";
pub(super) const PAGE_BYTES: usize = 4 << 20;
const PAGES_MAX: usize = 1024;
/// An estimate for a key and its lineage.
const ENTRY_BYTES: usize = 256;
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(5);
