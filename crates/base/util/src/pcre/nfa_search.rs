//! NFA simulation (a Pike VM) in which a group can be conditional on the position. The engines of
//! `regex-automata` have no such hook.

use std::rc::Rc;

use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::primitives::StateID;

/// A search has used up its steps.
#[derive(Debug, PartialEq, Eq)]
pub struct StepLimitError;

/// The start and end of each group. A search fills as many as it is given.
pub(super) type Slots = Rc<[Option<usize>]>;

pub(super) struct NfaSearch<'a> {
    pub(super) nfa: &'a NFA,
    pub(super) subject: &'a [u8],
    /// Groups that match only at the positions marked `true`.
    pub(super) conditions: &'a [(usize, Vec<bool>)],
}

impl NfaSearch<'_> {
    /// Returns the match that a backtracking engine would find first, from `start` on.
    pub(super) fn find(
        &self,
        start: usize,
        slot_count: usize,
        steps_left: &mut u64,
    ) -> Result<Option<Slots>, StepLimitError> {
        let mut found = None;
        self.run(start, slot_count, steps_left, |_, slots| {
            found = Some(slots);
            false
        })?;
        Ok(found)
    }

    /// Returns for each position whether a match ends there.
    pub(super) fn match_ends(&self, steps_left: &mut u64) -> Result<Vec<bool>, StepLimitError> {
        let mut ends = vec![false; self.subject.len() + 1];
        self.run(0, 0, steps_left, |at, _| {
            ends[at] = true;
            true
        })?;
        Ok(ends)
    }

    /// Visits each state at most once per position. `on_match` returns whether the threads of lower
    /// priority continue.
    fn run(
        &self,
        start: usize,
        slot_count: usize,
        steps_left: &mut u64,
        mut on_match: impl FnMut(usize, Slots) -> bool,
    ) -> Result<(), StepLimitError> {
        let Self { nfa, subject, conditions } = *self;
        let mut visited_at = vec![usize::MAX; nfa.states().len()];
        let mut advanced: Vec<(StateID, Slots)> =
            vec![(nfa.start_unanchored(), vec![None; slot_count].into())];
        let mut stack = Vec::new();
        let mut at = start;
        while !advanced.is_empty() {
            stack.extend(advanced.drain(..).rev());
            while let Some((id, mut slots)) = stack.pop() {
                *steps_left = steps_left.checked_sub(1).ok_or(StepLimitError)?;
                if std::mem::replace(&mut visited_at[id.as_usize()], at) == at {
                    continue;
                }
                match nfa.state(id) {
                    State::ByteRange { trans } => {
                        advanced.extend(trans.matches(subject, at).then_some((trans.next, slots)))
                    }
                    State::Sparse(it) => advanced.extend(it.matches(subject, at).zip(Some(slots))),
                    State::Dense(it) => advanced.extend(it.matches(subject, at).zip(Some(slots))),
                    State::Look { look, next } => {
                        let holds = nfa.look_matcher().matches(*look, subject, at);
                        stack.extend(holds.then_some((*next, slots)));
                    }
                    State::Union { alternates } => {
                        stack.extend(alternates.iter().rev().map(|it| (*it, Rc::clone(&slots))))
                    }
                    State::BinaryUnion { alt1, alt2 } => {
                        stack.extend([(*alt2, Rc::clone(&slots)), (*alt1, slots)])
                    }
                    State::Capture { next, group_index, slot, .. } => {
                        if slot.as_usize() < slot_count {
                            Rc::make_mut(&mut slots)[slot.as_usize()] = Some(at);
                        }
                        let holds = conditions
                            .iter()
                            .all(|(group, holds)| *group != group_index.as_usize() || holds[at]);
                        stack.extend(holds.then_some((*next, slots)));
                    }
                    State::Match { .. } => {
                        let continues = on_match(at, slots);
                        if !continues {
                            stack.clear();
                        }
                    }
                    State::Fail => {}
                }
            }
            at += 1;
        }
        Ok(())
    }
}
