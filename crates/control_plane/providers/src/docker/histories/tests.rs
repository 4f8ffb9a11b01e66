//! The verdict on a container is the same in every order of its events and the daemon's lists.

use ContainerEvent::{Created, Exited, OutOfMemory, Removed, Started, StopRequested};
use serde_json::json;

use super::*;

/// An event, and the daemon's list after it. The lists name each container's status by its ID.
type Step = (&'static str, ContainerEvent, &'static [(&'static str, &'static str)]);

const UP: &[(&str, &str)] = &[("old", "Up 2 hours")];
const STARTING: &[(&str, &str)] = &[("old", "Up 1 second (health: starting)")];
const REPLACED: &[(&str, &str)] = &[("new", "Up 1 second (health: starting)")];
const TERMINATED: &[(&str, &str)] = &[("old", "Exited (143) 1 second ago")];
const KILLED: &[(&str, &str)] = &[("old", "Exited (137) 1 second ago")];
const FAILED: &[(&str, &str)] = &[("old", "Exited (1) 1 second ago")];

fn list(statuses: &[(&str, &str)]) -> Vec<Container> {
    let entry = |(id, status): &(&str, &str)| {
        let state = if status.starts_with("Up") { "running" } else { "exited" };
        let entry = json!({"Id": id, "Names": ["/shop"], "State": state, "Status": status});
        serde_json::from_value(entry).expect("a container")
    };
    statuses.iter().map(entry).collect()
}

/// Takes a list as the provider does, and returns the failures.
fn judge(histories: &mut ContainerHistories, statuses: &[(&str, &str)]) -> Vec<String> {
    let list = list(statuses);
    histories.update(&list, |_| true, true);
    let removed = histories.removed_failures().into_iter().map(|it| it.predicate);
    let listed = list.iter().filter_map(|it| histories.judge(it));
    let confirmed = listed.filter(|(kind, _)| *kind != InstanceFailure::Unconfirmed);
    confirmed.map(|(_, predicate)| predicate).chain(removed).collect()
}

/// Returns all sequences in which each step's event, and any of the lists, can arrive. A list is
/// requested after the events so far, so it is never older than they are. `true` stands for a list.
fn orders(events: usize, lists: usize, count: usize) -> Vec<Vec<(bool, usize)>> {
    if events == count {
        return vec![Vec::new()];
    }
    let newer_lists = lists.max(events.saturating_sub(1))..count;
    let choices = newer_lists.map(|step| (true, step)).chain([(false, events)]);
    let continue_with = |(is_list, step): (bool, usize)| {
        let (events, lists) = if is_list { (events, step + 1) } else { (step + 1, lists) };
        let rests = orders(events, lists, count).into_iter();
        rests.map(move |rest| [vec![(is_list, step)], rest].concat())
    };
    choices.flat_map(continue_with).collect()
}

/// The events arrive `lag` after the lists.
#[track_caller]
fn check(steps: &[Step], lags: &[u64], expected: &[&str]) {
    for order in orders(0, 0, steps.len()) {
        for &lag in lags {
            let mut histories = ContainerHistories::default();
            assert_eq!(judge(&mut histories, UP), [""; 0]);
            for &(is_list, index) in &order {
                let (id, event, statuses) = steps[index];
                let time = Instant::now() + Duration::from_secs(lag);
                match is_list {
                    true => _ = judge(&mut histories, statuses),
                    false => histories.record(id, "shop", event, time),
                }
            }
            let (.., last_list) = steps[steps.len() - 1];
            assert_eq!(judge(&mut histories, last_list), expected, "{order:?}, {lag} s late");
        }
    }
}

const LAGS: &[u64] = &[0, 20];

#[test]
fn stop_and_restart_are_no_failure_in_any_order() {
    for (code, exited) in [(143, TERMINATED), (137, KILLED), (1, FAILED)] {
        let stop = [
            ("old", StopRequested, UP),
            ("old", Exited(code), exited),
            ("old", StopRequested, exited),
        ];
        check(&stop, LAGS, &[]);
        check(&[&stop[..], &[("old", Started, STARTING)]].concat(), LAGS, &[]);
        check(&[&stop[..], &[("old", Removed, &[])]].concat(), LAGS, &[]);
        let update: [Step; 3] =
            [("old", Removed, &[]), ("new", Created, &[]), ("new", Started, REPLACED)];
        check(&[&stop[..], &update].concat(), LAGS, &[]);
    }
}

#[test]
fn interrupt_of_a_container_with_automatic_removal_is_no_failure_in_any_order() {
    check(&[("old", Exited(143), TERMINATED), ("old", Removed, &[])], LAGS, &[]);
}

#[test]
fn crash_is_a_failure_in_any_order() {
    let (crash, expected) = (("old", Exited(1), FAILED), &["exited with code 1"]);
    check(&[crash], LAGS, expected);
    check(&[crash, ("old", Started, STARTING)], LAGS, expected);
    check(&[crash, ("old", Removed, &[])], LAGS, expected);
    let killed = [("old", OutOfMemory, UP), ("old", Exited(137), KILLED)];
    check(&killed, LAGS, &["was killed for lack of memory"]);
}

#[test]
fn exit_without_events_is_a_failure_that_a_successor_takes_over_after_a_gap() {
    let mut histories = ContainerHistories::default();
    judge(&mut histories, UP);
    assert_eq!(judge(&mut histories, FAILED), ["exited with code 1"]);
    histories.record_gap();
    assert_eq!(judge(&mut histories, REPLACED), ["exited with code 1"]);
    assert!(!histories.tracked.contains_key("old"));
}
