//! Texts in the replicated store, each under its SHA-256.
//!
//! A long text is split where its content says so, and the list of its parts is a text itself. An
//! edit of a large file therefore stores a few small records.

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::digest::{SHA256, digest};
use replication::ReplicatedStore;
use serde::{Deserialize, Serialize};

use crate::revision::EditRevision;

/// The stored texts, and new ones that are not written yet.
#[derive(Clone)]
pub(crate) struct Blobs {
    store: ReplicatedStore,
    pub(crate) unwritten: BTreeMap<String, Blob>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Blob {
    Text(String),
    /// The hash of a text that has the hash of one part on each line.
    Parts(String),
}

/// The hashes of blobs that this node lacks, or cannot read.
#[derive(Debug, PartialEq)]
pub(crate) struct Missing(pub(crate) Vec<String>);

impl Blobs {
    pub(crate) fn new(store: &ReplicatedStore) -> Self {
        Self { store: store.clone(), unwritten: BTreeMap::new() }
    }

    /// Adds a text, and returns its hash.
    pub(crate) fn add(&mut self, text: &str) -> String {
        let blob = if text.len() <= PART_BYTES_MAX {
            Blob::Text(text.to_owned())
        } else {
            let list: String = split(text).into_iter().map(|part| self.add(part) + "\n").collect();
            Blob::Parts(self.add(&list))
        };
        let hash = sha256_hex(text.as_bytes());
        self.unwritten.insert(hash.clone(), blob);
        hash
    }

    pub(crate) fn text(&self, hash: &str) -> Result<String, Missing> {
        self.read(hash, DEPTH_MAX, &mut BTreeSet::new())
    }

    pub(crate) fn revision(&self, id: &str) -> Result<EditRevision, Missing> {
        if id.is_empty() {
            return Ok(EditRevision::default());
        }
        let revision = serde_json::from_str(&self.text(id)?);
        Ok(EditRevision {
            id: id.to_owned(),
            ..revision.map_err(|_| Missing(vec![id.to_owned()]))?
        })
    }

    /// Returns the hashes of the blobs that make up these texts, as far as this node knows them.
    pub(crate) fn closure<'a>(&self, texts: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
        let mut visited = BTreeSet::new();
        for hash in texts {
            visited.insert(hash.clone());
            if let Some(Blob::Parts(list)) = self.get(hash) {
                let parts = self.read(&list, DEPTH_MAX, &mut visited).unwrap_or_default();
                visited.extend(parts.lines().map(str::to_owned));
            }
        }
        visited
    }

    fn get(&self, hash: &str) -> Option<Blob> {
        let stored = || Blob::deserialize(&self.store.value(&blob_key(hash))?["blob"]).ok();
        self.unwritten.get(hash).cloned().or_else(stored)
    }

    fn read(
        &self,
        hash: &str,
        depth_left: u8,
        visited: &mut BTreeSet<String>,
    ) -> Result<String, Missing> {
        visited.insert(hash.to_owned());
        let (mut text, mut missing) = (String::new(), Vec::new());
        match self.get(hash) {
            Some(Blob::Text(whole)) => text = whole,
            Some(Blob::Parts(list)) if depth_left > 0 => {
                for part in self.read(&list, depth_left - 1, visited)?.lines() {
                    visited.insert(part.to_owned());
                    match self.get(part) {
                        _ if text.len() > TEXT_BYTES_MAX => break,
                        Some(Blob::Text(part)) => text += &part,
                        _ => missing.push(part.to_owned()),
                    }
                }
            }
            _ => {}
        }
        if missing.is_empty() && sha256_hex(text.as_bytes()) != hash {
            missing.push(hash.to_owned());
        }
        if missing.is_empty() { Ok(text) } else { Err(Missing(missing)) }
    }
}

/// Splits at positions that depend on the preceding 64 bytes, so an insertion moves no other cut.
fn split(text: &str) -> Vec<&str> {
    let (mut parts, mut start, mut rolling) = (Vec::new(), 0, 0_u64);
    for (position, byte) in text.bytes().enumerate() {
        let length = position - start;
        let is_cut = length >= PART_BYTES_MIN && rolling.wrapping_mul(MIXER) >> 52 == 0
            || length + size_of::<char>() > PART_BYTES_MAX;
        if is_cut && text.is_char_boundary(position) {
            parts.push(&text[start..position]);
            start = position;
        }
        rolling = (rolling << 1).wrapping_add(u64::from(byte).wrapping_mul(MIXER).rotate_left(29));
    }
    parts.push(&text[start..]);
    parts
}

pub(crate) fn blob_key(hash: &str) -> String {
    format!("{BLOBS_PREFIX}{hash}")
}

/// Returns the SHA-256 of a file, as used in `If-Match`.
pub fn sha256_hex(bytes: &[u8]) -> String {
    util::hex::encode(digest(&SHA256, bytes).as_ref())
}

/// It sorts before the head, so that a node that copies all records gets these first.
pub(crate) const BLOBS_PREFIX: &str = "editor/blobs/";
const PART_BYTES_MIN: usize = 4 << 10;
const PART_BYTES_MAX: usize = 16 << 10;
const TEXT_BYTES_MAX: usize = 64 << 20;
const DEPTH_MAX: u8 = 4;
const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;

#[cfg(test)]
mod tests {
    use replication::StoreSettings;

    use super::*;

    fn blobs() -> Blobs {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let store = ReplicatedStore::open(StoreSettings::new("edge1"));
        Blobs::new(&runtime.expect("a runtime").block_on(store).expect("a store"))
    }

    #[test]
    fn blobs_round_trip_and_corruption_is_detected() {
        for seed in 0..40 {
            let (mut random, mut blobs) = (fastrand::Rng::with_seed(seed), blobs());
            let alphabet = &['🚂', 'a', 'ä', '\n'][..random.usize(1..=4)];
            let length = random.usize(1..30_000);
            let text: String = (0..length).filter_map(|_| random.choice(alphabet)).collect();
            let hash = blobs.add(&text);
            assert_eq!(blobs.text(&hash), Ok(text));
            let all = blobs.closure([&hash].into_iter());
            assert!(all.iter().eq(blobs.unwritten.keys()));
            let damaged = random.choice(all).expect("a blob");
            blobs.unwritten.insert(damaged, Blob::Text("other".to_owned()));
            assert!(blobs.text(&hash).is_err());
        }
    }

    #[test]
    fn an_insertion_into_a_large_file_adds_few_blobs() {
        let router =
            |n| format!("    site{n}:\n      rule: Host(`{n}.test`)\n      service: app\n");
        let (text, mut blobs) = ((0..10_000).map(router).collect::<String>(), blobs());
        blobs.add(&text);
        let count = blobs.unwritten.len();
        blobs.add(&text.replace(&router(7), &(router(7) + &router(-1))));
        assert!(count > 40 && blobs.unwritten.len() <= count + 4, "{count}");
    }
}
