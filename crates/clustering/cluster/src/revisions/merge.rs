//! Merges forks object by object. Both sides compute the same result.

use std::sync::Arc;

use util::CompactSort;

use super::access_rules::is_weaker;
use super::tree::{CommitId, Digest, Entry, Header, Lineage, Revision};

impl Revision {
    /// Returns `true` if the two have a common ancestor. The empty revision is that of all.
    pub(super) fn is_related(&self, other: &Self) -> bool {
        let is_shared = |origin| other.header.origins.contains_key(origin);
        self.is_empty() || other.is_empty() || self.header.origins.keys().any(is_shared)
    }

    /// Returns `true` if `self` has every change of `other`, or a later one to the same object.
    pub(super) fn descends_from(&self, other: &Self) -> bool {
        self.is_related(other) && self.merge(other).id == self.id
    }

    /// Returns the first common descendant of two related revisions.
    pub(super) fn merge(&self, other: &Self) -> Self {
        let changes = self.differences(other).filter_map(|(key, ours, theirs)| {
            let is_replaced = match theirs {
                Some(theirs) => self.has_missed(theirs),
                None => !other.has_missed(ours?),
            };
            is_replaced.then(|| (Arc::clone(key), theirs.cloned()))
        });
        self.with_changes(self.header.merge(&other.header), changes.collect())
    }

    /// Returns `true` if a merge would take this entry from the other side.
    pub(super) fn has_missed(&self, entry: &Entry) -> bool {
        match self.get(&entry.key) {
            Some(own) => rank(entry) > rank(own),
            None => entry.lineage.revision > self.header.horizon,
        }
    }

    /// Merges a part of another revision.
    pub(super) fn merge_entries<'a>(&self, entries: impl Iterator<Item = &'a Arc<Entry>>) -> Self {
        let missed = entries.filter(|it| self.has_missed(it));
        let changes = missed.map(|it| (Arc::clone(&it.key), Some(Arc::clone(it))));
        self.with_changes(self.header.clone(), changes.collect())
    }

    /// Returns a descendant of two unrelated revisions, in which `other` only adds objects and
    /// access control. The control nodes of `other` then count as new.
    ///
    /// Nodes that still have either revision will [`merge`](Self::merge) it with the result. Each
    /// entry must win that merge, although the versions of unrelated chains are not comparable.
    pub(super) fn graft(&self, other: &Self) -> Self {
        let number = self.header.number.max(other.header.number) + 1;
        let mut grafted = Header { number, ..other.header.clone() };
        grafted.origins.values_mut().for_each(|it| *it = number);
        let header = self.header.merge(&grafted);
        let changes = self.differences(other).filter_map(|(key, ours, theirs)| {
            // The only value of ours that theirs replaces: a graft must not open a protected site.
            if let Some((ours, theirs)) = ours.zip(theirs).filter(|it| adds_protection(it.0, it.1))
            {
                return Some((Arc::clone(key), Some(supersede(ours, theirs, &header))));
            }
            let kept = match (ours, theirs) {
                // Ours already wins a merge with theirs, so it needs no new version.
                (Some(ours), Some(theirs)) if rank(ours) > rank(theirs) => return None,
                // Ours is above their horizon, so a merge takes it for an entry that they missed.
                (Some(ours), None) if ours.lineage.revision > other.header.horizon => return None,
                // These could lose a merge as they are, so they are written again:
                // - ours, if theirs outranks it;
                // - ours at or below their horizon, where a missing entry counts as deleted;
                // - theirs, if we have none: it may be at or below our horizon.
                _ => ours.or(theirs)?,
            };
            // The version outranks theirs, and the revision is above both horizons.
            let lineage = Lineage {
                version: theirs.unwrap_or(kept).lineage.version.max(header.horizon) + 1,
                revision: number,
                is_tentative: ours.is_none() || kept.lineage.is_tentative,
                ..kept.lineage.clone()
            };
            Some((Arc::clone(key), Some(Entry::new(Arc::clone(key), kept.object.clone(), lineage))))
        });
        let changes = changes.collect();
        self.with_changes(header, changes)
    }

    /// Drops the older half of the tombstones if there are more than `count_max`.
    pub(super) fn limit_tombstones(self, count_max: usize) -> Self {
        let mut tombstones: Vec<_> = self.entries().filter(|it| it.object.is_none()).collect();
        if tombstones.len() <= count_max {
            return self;
        }
        tombstones.compact_sort_by_key(|it| it.lineage.revision);
        let horizon = tombstones[tombstones.len() / 2].lineage.revision.max(self.header.horizon);
        let dropped = tombstones.iter().take_while(|it| it.lineage.revision <= horizon);
        let changes = dropped.map(|it| (Arc::clone(&it.key), None)).collect();
        self.with_changes(Header { horizon, ..self.header.clone() }, changes)
    }
}

impl Header {
    fn merge(&self, other: &Self) -> Self {
        let mut origins = self.origins.clone();
        for (origin, grafted_in) in &other.origins {
            let known = origins.entry(*origin).or_default();
            *known = (*known).max(*grafted_in);
        }
        let mut grafted: Vec<_> =
            origins.iter().filter(|it| *it.1 > 0).map(|it| (*it.1, *it.0)).collect();
        grafted.sort_unstable();
        for (_, origin) in grafted.iter().rev().skip(GRAFTED_ORIGINS_MAX) {
            origins.remove(origin);
        }
        Self {
            number: self.number.max(other.number),
            horizon: self.horizon.max(other.horizon),
            origins,
        }
    }
}

/// The trunk may be the older chain, as that of a data node that was off during a reinstallation.
pub(super) fn adds_protection(trunk: &Entry, other: &Entry) -> bool {
    is_weaker(&trunk.key, trunk.object.as_ref(), other.object.as_ref())
        && trunk.value() != other.value()
        && trunk.find_replaced(other.value(), 0).is_none()
}

/// Returns an entry with the value of `other`, which is later than both.
pub(super) fn supersede(trunk: &Entry, other: &Entry, header: &Header) -> Arc<Entry> {
    let mut lineage = Lineage { revision: header.number, ..trunk.lineage.clone() };
    lineage.history.push((lineage.version, trunk.value()));
    lineage.version = lineage.version.max(other.lineage.version).max(header.horizon) + 1;
    Entry::new(Arc::clone(&trunk.key), other.object.clone(), lineage)
}

/// The side with more changes to the object wins, then a router with access control.
pub(super) fn rank(entry: &Entry) -> (u64, bool, CommitId, Digest) {
    (entry.lineage.version, entry.is_protected() == Some(true), entry.lineage.commit, entry.digest)
}

const GRAFTED_ORIGINS_MAX: usize = 32;
