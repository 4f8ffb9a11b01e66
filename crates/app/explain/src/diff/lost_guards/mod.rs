//! Finds the requests that no longer pass one of their guards.
//!
//! The search for other changes stops at a router's first difference, and at the first middleware
//! that responds. This one follows each example through all guards, as an admitted client would.

mod connection_examples;
mod destination;
mod guard_index;
mod report;
mod search;

use std::time::Instant;

use self::guard_index::GuardIndex;
use self::report::LossReport;
pub use self::report::{GuardLoss, GuardSummary};
use self::search::LossSearch;
use super::DiffInput;
use super::effective_settings::EffectiveSettings;
use super::entry_points::pair_entry_points;

/// Returns the losses, and whether a limit ended the search early.
pub(super) fn find(
    (old, new): (&DiffInput<'_>, &DiffInput<'_>),
    settings: &(EffectiveSettings<'_>, EffectiveSettings<'_>),
    deadline: Option<Instant>,
) -> (Vec<GuardLoss>, bool) {
    let (old_guards, new_guards) = (GuardIndex::new(old), GuardIndex::new(new));
    if !old_guards.has_guards() {
        return (Vec::new(), false);
    }
    let pairs = pair_entry_points(old.explainable, new.explainable);
    let mut report = LossReport::default();
    let mut is_partial = false;
    for entry_point in &new.explainable.entry_points {
        let pair = pairs.iter().find(|pair| pair.1.name == entry_point.name);
        let mut search = LossSearch {
            old: &old_guards,
            new: &new_guards,
            old_entry_point: pair.map(|pair| pair.0),
            entry_point,
            deadline,
            example_count: 0,
            report: &mut report,
        };
        is_partial |= search.run(settings).is_break();
    }
    (report.finish(), is_partial)
}
