//! Reduces a failing case by editing its JSON, so that new fields need no code here.

use std::collections::VecDeque;
use std::thread;
use std::time::Instant;

use serde_json::Value;

use super::case::Case;

/// Returns the smallest case found that still fails. Tries `jobs` candidates at a time, and starts
/// none after the deadline.
pub(super) fn reduce(
    mut case: Case,
    jobs: usize,
    deadline: Instant,
    fails: impl Fn(&Case) -> bool + Sync,
) -> Case {
    // Edits before this index have not helped, so they wait for the next pass.
    let mut next = 0;
    let mut before_pass = case.clone();
    while Instant::now() < deadline {
        let batch: Vec<Case> = candidates(&case).into_iter().skip(next).take(jobs).collect();
        if batch.is_empty() {
            if case == before_pass {
                break;
            }
            before_pass = case.clone();
            next = 0;
        }
        let results: Vec<bool> = thread::scope(|scope| {
            let runs: Vec<_> = batch.iter().map(|smaller| scope.spawn(|| fails(smaller))).collect();
            runs.into_iter().map(|run| run.join().expect("a run does not panic")).collect()
        });
        match results.iter().position(|has_failed| *has_failed) {
            Some(index) => {
                case = batch[index].clone();
                next += index;
            }
            None => next += batch.len(),
        }
    }
    case
}

/// Returns the valid cases that are one edit smaller, with the largest edits first.
fn candidates(case: &Case) -> Vec<Case> {
    let json = case.to_json();
    let mut found: Vec<Case> = Vec::new();
    let mut pointers = VecDeque::from([String::new()]);
    while let Some(pointer) = pointers.pop_front() {
        let node = json.pointer(&pointer).expect("the path of a visited node");
        for (key, smaller) in edits(node) {
            pointers.push_back(format!("{pointer}/{key}"));
            let mut edited = json.clone();
            *edited.pointer_mut(&pointer).expect("the same path") = smaller;
            let Ok(candidate) = serde_json::from_value::<Case>(edited) else { continue };
            let has_requests = !candidate.clients.is_empty()
                && candidate.clients.iter().all(|client| !client.lanes.is_empty());
            if has_requests && candidate != *case && !found.contains(&candidate) {
                found.push(candidate);
            }
        }
    }
    found
}

/// Returns each child's key, and the node without that child. A count is halved instead.
fn edits(node: &Value) -> Vec<(String, Value)> {
    match node {
        Value::Array(items) => {
            let without = |index: usize| {
                (index.to_string(), [&items[..index], &items[index + 1..]].concat().into())
            };
            (0..items.len()).map(without).collect()
        }
        Value::Object(fields) => {
            let without = |(key, value): (&String, &Value)| {
                let mut fields = fields.clone();
                match value.as_u64().filter(|_| ["copies", "rounds"].contains(&key.as_str())) {
                    Some(count) => fields.insert(key.clone(), count.div_ceil(2).into()),
                    None => fields.remove(key),
                };
                (key.clone(), fields.into())
            };
            fields.iter().map(without).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::faults::mixed::case::Site;
    use crate::faults::mixed::generate;

    #[test]
    fn shrinking_keeps_only_the_cause_of_the_failure() {
        let mut case = generate::case(1);
        case.site.is_sticky = true;
        let deadline = Instant::now() + Duration::from_secs(600);
        let reduced = reduce(case, 3, deadline, |case| case.site.is_sticky);
        assert_eq!(reduced.site, Site { is_sticky: true, ..Site::default() });
        assert_eq!((reduced.faults.len(), reduced.clients.len()), (0, 1));
        assert_eq!(reduced.clients[0].lanes.len(), 1);
        assert_eq!(reduced.clients[0].lanes[0].copies, 1);
    }
}
