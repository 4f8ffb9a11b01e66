//! Reverting the diff of a change, after later changes.

use config::decode::schema::{self, OptionTree};
use config::dynamic::Configuration;
use config::parse::{FileFormat, parse};
use config_edit::{KeyPathSegment, ValueEdit, edit};

use super::{ChangedFile, redacted_diff};
use crate::config_dir::sha256_hex;
use crate::drafts::changed_paths;
use edit_history::diff::*;

const OLD: &str = "a:\n  x: 1\n  y: 2\nb:\n  x: 1\n  y: 2\nc:\n  x: 1\n";

#[test]
fn undo_restores_the_exact_text_of_files_with_many_identical_lines() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..2000 {
        let [old, new] = [(); 2].map(|()| {
            let count = random.usize(..40);
            let line =
                |_| ["a\n", "-- b\n", "@\n"][random.usize(..12).saturating_sub(9)].to_owned();
            (0..count).map(line).collect::<Vec<_>>()
        });
        let (before, after) = (old.concat(), new.concat());
        // The diffs of other files may follow.
        let diff = format_unified("f", (&before, &after), (&old, &new)).repeat(2);
        let diff = diff.strip_prefix("--- f\n+++ f\n").expect("a header");
        assert_eq!(
            revert_at_recorded_positions(&after, &compute_hunks(&before, &after), diff),
            Some(before)
        );
    }
}

#[test]
fn distant_changes_in_a_long_file_stay_separate_hunks() {
    let mut random = fastrand::Rng::with_seed(2);
    let old: Vec<String> =
        (0..9000).map(|at| format!("{}\n", if at % 3 == 0 { at } else { 1 })).collect();
    for _ in 0..10 {
        let mut new = old.clone();
        for start in [8000, 5000, 2500, 0] {
            let at = start + random.usize(..500);
            new.splice(at..at + random.usize(..3), vec!["new\n".to_owned(); random.usize(1..3)]);
        }
        let (before, after) = (old.concat(), new.concat());
        let diff = format_unified("f", (&before, &after), (&old, &new));
        assert!(diff.lines().count() < 60, "{} lines", diff.lines().count());
        let diff = diff.strip_prefix("--- f\n+++ f\n").expect("a header");
        let hunks = compute_hunks(&before, &after);
        assert_eq!(revert_at_recorded_positions(&after, &hunks, diff), Some(before));
    }
}

#[test]
fn changes_are_formatted_as_a_unified_diff() {
    let new = OLD.replace("b:\n  x: 1\n", "b:\n  x: 3\n  z: 4\n");
    let lines = |text: &str| text.split_inclusive('\n').map(str::to_owned).collect::<Vec<_>>();
    let found = format_unified("a.yml", (OLD, &new), (&lines(OLD), &lines(&new)));
    let expected = "--- a.yml\n+++ a.yml\n@@ -2,7 +2,8 @@\n   x: 1\n   y: 2\n b:\n-  x: 1\n+  x: 3\n+  z: 4\n   y: 2\n c:\n   x: 1\n";
    assert_eq!(found, expected);
    assert_eq!(compute_hunks(OLD, OLD), []);
}

#[test]
fn changes_can_be_reverted_in_any_order() {
    let steps: Vec<String> = (0..20)
        .scan(OLD.to_owned(), |text, step| {
            *text = format!("{text}new{step}:\n  x: {step}\n");
            Some(text.clone())
        })
        .collect();
    let all: Vec<_> = [OLD.to_owned()]
        .iter()
        .chain(&steps)
        .zip(&steps)
        .map(|(old, new)| compute_hunks(old, new))
        .collect();
    let mut text = steps[19].clone();
    for at in (0..20).map(|at| at * 7 % 20) {
        text = revert_hunks(&text, &all[at]).unwrap_or_else(|| panic!("{at}: {text}"));
    }
    assert_eq!(text, OLD);
}

#[test]
fn revert_fails_if_the_hunk_is_modified_or_ambiguous() {
    let new = OLD.replace("b:\n  x: 1\n", "b:\n  x: 3\n");
    let change = compute_hunks(OLD, &new);
    assert_eq!(revert_hunks(&new.replace("x: 3", "x: 5"), &change), None);
    assert_eq!(revert_hunks(&format!("# top\n{new}"), &change), Some(format!("# top\n{OLD}")));
    // Two places look alike.
    assert_eq!(revert_hunks(&new.repeat(2), &change), None);
}

#[test]
fn change_to_one_of_several_similar_objects_is_reverted() {
    let object = |name: &str, value: u32| {
        format!("{name}:\n  a: 1\n  b: 1\n  c: 1\n  d: {value}\n  e: 1\n  f: 1\n  g: 1\n")
    };
    let [old, new] = [1, 2].map(|value| object("one", value) + &object("other", 2));
    let changed = ChangedFile {
        file: "a.yml".to_owned(),
        before: sha256_hex(old.as_bytes()),
        after: sha256_hex(new.as_bytes()),
        paths: changed_paths("a.yml", &old, &new),
        hunks: compute_hunks(&old, &new),
    };
    assert_eq!(revert_hunks(&new, &changed.hunks), None, "the context is ambiguous");
    let lines = redacted_diff("a.yml", &old, &new);
    assert_eq!(changed.revert(&new, &lines), Some(old));
    // The recorded position says nothing about a file that has changed since.
    assert_eq!(changed.revert(&format!("# top\n{new}"), &lines), None);
}

/// A hundred random edits are taken back in a random order: each as it was, or not at all.
#[test]
fn random_reverts_yield_valid_yaml_or_are_rejected() {
    let mut dice = fastrand::Rng::with_seed(7);
    let options = OptionTree::new(&schema::list_options::<Configuration>());
    let (mut undone, mut left) = (0, 0);
    for _ in 0..10 {
        let mut text = OLD_ROUTERS.to_owned();
        let mut changes = Vec::new();
        while changes.len() < 100 {
            let name = format!("r{}", dice.u8(0..12));
            let option = dice.choice(["rule", "service", "priority"]).unwrap_or_default();
            let path = ["http", "routers", &name, option].map(KeyPathSegment::from).to_vec();
            let value = (dice.u8(0..4) > 0).then(|| dice.u8(0..9).to_string().into());
            let change = ValueEdit { path, value };
            let Ok(new) = edit(&text, "a.yml", FileFormat::Yaml, &options, &[change]) else {
                continue;
            };
            if new != text && !new.is_empty() {
                changes.push((compute_hunks(&text, &new), changed_paths("a.yml", &text, &new)));
                text = new;
            }
        }
        dice.shuffle(&mut changes);
        for (hunks, paths) in changes {
            let back = revert_hunks(&text, &hunks);
            match back.filter(|back| changed_paths("a.yml", &text, back).is_subset(&paths)) {
                Some(back) => {
                    assert!(
                        parse(&back, "a.yml", FileFormat::Yaml).is_ok(),
                        "{text}\nbecame\n{back}"
                    );
                    (text, undone) = (back, undone + 1);
                }
                None => left += 1,
            }
        }
    }
    assert!(undone > left / 4, "{undone} taken back, {left} left");
}

const OLD_ROUTERS: &str = "http:\n  routers:\n    # first\n    r1:\n      rule: a   # a\n      service: s\n\n    r2:\n      rule: a\n      service: s\n";
