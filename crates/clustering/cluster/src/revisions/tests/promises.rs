//! Promises of the manual that random histories rarely reach.

use super::{Node, pair};

#[test]
fn first_listing_of_a_catalog_waits_while_a_peer_contradicts_it() {
    let (old, mut new) = (Node::after(&["u0"]), Node::default());
    new.read("", Some(&old));
    assert_eq!(new.read("u1", Some(&old)), "u0");
}

#[test]
fn new_engine_adds_its_containers_at_once_and_may_have_none() {
    let (old, mut new) = (Node::after(&["a0 x0"]), Node::default());
    assert_eq!(new.clone().read("a0 y0", Some(&old)), "a0 x0 y0");
    new.read("a0", Some(&old));
    assert_eq!(new.read("a0", None), "a0");
}

#[test]
fn lagging_node_adds_access_control_at_once_but_removes_none() {
    let (one, mut two) = pair("a0 u0", &["a1 u1!"]);
    assert_eq!(two.read("a2! u2", Some(&one)), "a2! u1!");
}

#[test]
fn files_that_all_vanish_remove_nothing() {
    assert_eq!(Node::after(&["a0!"]).read("", None), "a0!");
}

#[test]
fn release_that_was_rolled_back_does_not_return_through_a_late_node() {
    let (one, mut two) = pair("a0!", &["a1", "a0! b0"]);
    assert_eq!(two.read("a1", Some(&one)), "a0! b0");
}

#[test]
fn node_that_has_missed_more_changes_than_a_history_holds_is_not_promoted() {
    let (mut one, mut two) = pair("m0", &[]);
    (1..=40).for_each(|version| _ = one.read(&format!("m{version}"), None));
    two.merge(&one.head);
    assert_eq!(two.read("m0", None), "m40");
}

#[test]
fn file_that_all_nodes_receive_again_wins_beside_a_value_per_node() {
    let (mut canary, mut one) = pair("a0 b0 k1", &[]);
    let mut two = Node::default();
    two.read("a0 b0 k2", Some(&one));
    canary.read("a0 k1", None);
    one.read("a0 b0 k1", Some(&canary));
    assert_eq!(two.read("a0 b0 k2", Some(&one)), "a0 k1");
    assert_eq!(one.read("a1 b0 k1", Some(&two)), "a1 b0 k1");
}
