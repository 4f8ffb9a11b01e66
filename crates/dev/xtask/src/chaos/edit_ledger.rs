//! The concurrent edits of a round, and the configurations that they allow.
//!
//! Each edit adds an object of its own, which shows whether it is in effect. All its other changes
//! must agree with that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::{Result, ensure};

/// The number of the edit that last set each object.
pub(super) type Objects = BTreeMap<String, usize>;

#[derive(Clone, Debug)]
pub(super) struct Edit {
    pub(super) number: usize,
    pub(super) node: usize,
    /// Objects and their values. `None` deletes. The first is this edit's own.
    pub(super) changes: Vec<(String, Option<usize>)>,
    pub(super) started: Instant,
    pub(super) outcome: Outcome,
    /// A fault has destroyed the only copy that it had to have.
    pub(super) is_wiped: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    InFlight,
    /// It may or may not take effect.
    Unknown,
    Rejected,
    Acknowledged {
        id: String,
        at: Instant,
        is_on_all_nodes: bool,
    },
}

impl Edit {
    fn change_of(&self, object: &str) -> Option<Option<usize>> {
        self.changes.iter().find(|(name, _)| name == object).map(|(_, value)| *value)
    }

    pub(super) fn is_in_effect(&self, objects: &Objects) -> bool {
        objects.contains_key(&self.changes[0].0)
    }

    fn precedes(&self, other: &Self) -> bool {
        matches!(self.outcome, Outcome::Acknowledged { at, .. } if at < other.started)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.number != other.number
            && self.changes.iter().any(|(name, _)| other.change_of(name).is_some())
    }
}

/// Checks that edits may lead from one state to another. `lost` has the IDs of reported losers.
pub(super) fn check(
    before: &Objects,
    edits: &[Edit],
    after: &Objects,
    lost: &[&str],
) -> Result<()> {
    for edit in edits {
        let is_in_effect = edit.is_in_effect(after);
        match &edit.outcome {
            Outcome::Acknowledged { id, .. } if lost.contains(&id.as_str()) => {
                ensure!(!is_in_effect, "a losing edit is in effect: {edit:?}");
                let has_rival = edits.iter().any(|it| it.overlaps(edit));
                ensure!(has_rival, "an edit has lost without a conflict: {edit:?}");
            }
            Outcome::Acknowledged { .. } => {
                ensure!(is_in_effect || edit.is_wiped, "an acknowledged edit is lost: {edit:?}");
            }
            Outcome::Rejected => ensure!(!is_in_effect, "a rejected edit is in effect: {edit:?}"),
            Outcome::InFlight | Outcome::Unknown => {}
        }
    }
    let effective = Vec::from_iter(edits.iter().filter(|it| it.is_in_effect(after)));
    let changed = edits.iter().flat_map(|it| &it.changes).map(|(name, _)| name);
    for object in BTreeSet::from_iter(changed.chain(before.keys()).chain(after.keys())) {
        let writers = || effective.iter().filter(|it| it.change_of(object).is_some());
        let latest = writers().filter(|it| !writers().any(|later| it.precedes(later)));
        let mut allowed = Vec::from_iter(latest.filter_map(|it| it.change_of(object)));
        if allowed.is_empty() {
            allowed.push(before.get(object).copied());
        }
        let value = after.get(object).copied();
        ensure!(allowed.contains(&value), "{object} is from edit {value:?}, not {allowed:?}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The edits 1 and then 2 each set `shared` and their own object, `1` and `2`.
    fn allows(after: &[(&str, usize)], lost: &[&str]) -> bool {
        let edits = [1, 2].map(|number: usize| {
            let (id, at) =
                (number.to_string(), Instant::now() + Duration::from_secs(number as u64));
            let changes = [id.clone(), "shared".to_owned()].map(|it| (it, Some(number))).into();
            let outcome = Outcome::Acknowledged { id, at, is_on_all_nodes: true };
            Edit { number, node: 0, changes, started: at, outcome, is_wiped: false }
        });
        let after = after.iter().map(|(name, value)| (name.to_string(), *value)).collect();
        check(&Objects::new(), &edits, &after, lost).is_ok()
    }

    #[test]
    fn checker_requires_each_edit_fully_applied_or_fully_lost_in_a_reported_conflict() {
        assert!(allows(&[("1", 1), ("2", 2), ("shared", 2)], &[]));
        assert!(allows(&[("1", 1), ("shared", 1)], &["2"]));
        assert!(!allows(&[("1", 1), ("shared", 1)], &[]));
        assert!(!allows(&[("1", 1), ("shared", 2)], &["2"]));
        assert!(!allows(&[("1", 1), ("2", 2), ("shared", 1)], &[]));
        assert!(!allows(&[("1", 1), ("2", 2), ("shared", 2)], &["1"]));
        assert!(!allows(&[("1", 1), ("2", 2), ("shared", 2), ("deleted", 0)], &[]));
    }
}
