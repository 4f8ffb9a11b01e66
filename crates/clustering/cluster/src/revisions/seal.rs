//! Statements that data nodes carry between control nodes. They are encrypted with the cluster
//! secret, so a token cannot forge them.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use serde::{Deserialize, Serialize};

use super::vote::Vote;
use crate::Cluster;

/// The control nodes that were removed. A data node passes it to one that is cut off from the rest.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RemovalNotice {
    pub(super) ids: BTreeSet<u64>,
    pub(super) seal: String,
}

impl RemovalNotice {
    pub(super) fn new(cluster: &Cluster) -> Option<Self> {
        let table = cluster.membership.lock_table();
        let ids: BTreeSet<u64> =
            table.directory.removals.values().flat_map(|it| &it.ids).copied().collect();
        drop(table);
        ids.first()?;
        let list: Vec<_> = ids.iter().map(u64::to_string).collect();
        Some(Self { seal: seal(cluster, REMOVAL, &list.join(",")).ok()?, ids })
    }

    /// Fences this node if the seal of a notice names it.
    pub(super) fn apply(cluster: &Cluster, seal: &[u8]) -> Result<(), StatusCode> {
        if open(cluster, REMOVAL, seal)?
            .split(',')
            .any(|id| id.parse() == Ok(cluster.membership.member_id))
        {
            cluster.membership.is_removed.send_replace(true);
        }
        Ok(())
    }
}

pub(super) fn seal_vote(cluster: &Cluster, vote: &Vote) -> Result<String, StatusCode> {
    let json = serde_json::to_vec(&(cluster.node_name(), vote)).unwrap_or_default();
    seal(cluster, VOTE, &STANDARD.encode(json))
}

/// Returns the name of a control node, and its vote.
pub(super) fn open_vote(cluster: &Cluster, seal: &[u8]) -> Result<(String, Vote), StatusCode> {
    let json = STANDARD.decode(open(cluster, VOTE, seal)?).unwrap_or_default();
    serde_json::from_slice(&json).map_err(|_| StatusCode::BAD_REQUEST)
}

/// Seals a subject without spaces, and this node's member ID.
pub(super) fn seal(cluster: &Cluster, kind: &str, subject: &str) -> Result<String, StatusCode> {
    let text = format!("{kind} {subject} {}", cluster.membership.member_id);
    let sealed = cluster.override_source.cipher.get().and_then(|it| it.seal(text.as_bytes()));
    Ok(STANDARD.encode(sealed.ok_or(StatusCode::INTERNAL_SERVER_ERROR)?))
}

/// Returns the subject.
///
/// # Errors
/// 403 if the seal is invalid, and 409 if its node has been removed.
pub(super) fn open(cluster: &Cluster, kind: &str, seal: &[u8]) -> Result<String, StatusCode> {
    let seal = STANDARD.decode(seal).unwrap_or_default();
    let text = cluster.override_source.cipher.get().and_then(|it| it.open(&seal));
    let text = String::from_utf8(text.unwrap_or_default()).unwrap_or_default();
    let mut words = text.split(' ');
    if words.next() != Some(kind) {
        return Err(StatusCode::FORBIDDEN);
    }
    let (subject, author) = (words.next().unwrap_or_default(), words.next());
    match cluster
        .membership
        .lock_table()
        .directory
        .is_removed(author.and_then(|it| it.parse().ok()))
    {
        true => Err(StatusCode::CONFLICT),
        false => Ok(subject.to_owned()),
    }
}

/// Its subject is a revision's ID.
pub(super) const REVISION: &str = "revision";
const VOTE: &str = "vote";
const REMOVAL: &str = "removal";
