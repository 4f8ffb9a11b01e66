use std::sync::LazyLock;

use serde_json::json;

use super::*;
use crate::{DYNAMIC_SCHEMA, ValueEdit, edit, redact_text, redact_to_lines, restore_all_secrets};

/// Does what the editor does with a text and a change, and checks the peak memory. `.fuzz` has the same bound.
fn check_peak(text: &str, format: FileFormat, change: &ValueEdit) -> Result<(), EditErrorKind> {
    let options = LazyLock::force(&DYNAMIC_SCHEMA);
    let mut result = Ok(());
    let measured = allocation_counter::measure(|| {
        result = check_text_limits(text, "a", format).and_then(|()| {
            let _ = restore_all_secrets(
                &redact_text(text, format, options),
                text,
                "a",
                format,
                options,
            );
            let changed = edit(text, "a", format, options, std::slice::from_ref(change))?;
            redact_to_lines(&changed, format, options);
            Ok(())
        });
    });
    let input = text.len() + json!([change.path, change.value]).to_string().len();
    let (peak, start) = (measured.bytes_max, &text[..text.len().min(200)]);
    assert!(peak <= (16 << 20) + 4096 * input as u64, "{peak} bytes for {input}: {start}");
    result.map_err(|declined| declined.kind)
}

fn set(path: Vec<KeyPathSegment>, value: Json) -> ValueEdit {
    ValueEdit { path, value: Some(value) }
}

fn nested(depth: usize, key: &str, leaf: Json) -> Json {
    (0..depth).fold(leaf, |value, _| json!({key: value}))
}

/// Each level has `fan_out` aliases of the one before.
fn aliases(levels: usize, fan_out: usize, leaf: &str) -> String {
    let level =
        |at| format!("a{at}: &a{at} [{}]\n", vec![format!("*a{}", at - 1); fan_out].join(","));
    format!("a0: &a0 {leaf}\n{}", (1..=levels).map(level).collect::<String>())
}

#[test]
fn oversized_changes_are_rejected() {
    let long_key = "k".repeat(100_000);
    for change in [
        set(vec!["a".into(); 10_000], json!(1)),
        set(vec![KeyPathSegment::Index(0); 10_000], json!(1)),
        set(vec!["a".into(); 20], nested(20, "a", json!(1))),
        set(vec![long_key.as_str().into()], json!(vec![1; 10_000])),
        set(vec!["a".into()], json!(vec![1; VALUES_MAX])),
    ] {
        assert_eq!(check_peak("b: 1\n", FileFormat::Yaml, &change), Err(EditErrorKind::TooLarge));
    }
}

#[test]
fn yaml_alias_bombs_are_rejected() {
    let long = "x".repeat(100_000);
    let anchors: String = (0..90).map(|at| format!("&a{at} [")).collect();
    for text in [
        aliases(9, 9, "x"),
        aliases(2, 200, &long),
        format!("b: ***\n{}", aliases(9, 9, "x")),
        format!("a: {anchors}{}{}\n", "1,".repeat(5_000), "]".repeat(90)),
        format!("? {long}\n: [{}]\n", "1,".repeat(10_000)),
    ] {
        let change = set(vec!["c".into()], json!(1));
        assert_eq!(check_peak(&text, FileFormat::Yaml, &change), Err(EditErrorKind::TooLarge));
    }
}

#[test]
fn alias_limit_also_applies_to_files_on_disk() {
    let text = aliases(2, 600, &"x".repeat(1 << 20));
    assert!(
        config::parse::parse(&text, "a", FileFormat::Yaml)
            .is_err_and(|error| error.is_alias_limit())
    );
}

#[test]
fn edit_with_15000_keys_is_rejected_as_too_large_in_bounded_memory() {
    let entries: serde_json::Map<_, _> =
        (0..15_000).map(|at| (format!("key{at}"), json!(1))).collect();
    let change = set(vec!["a".into()], entries.into());
    assert_eq!(check_peak("a:\n  b: 1\n", FileFormat::Yaml, &change), Err(EditErrorKind::TooLarge));
}

#[test]
fn peak_memory_of_random_edits_is_proportional_to_input_size() {
    let mut dice = fastrand::Rng::with_seed(61);
    let mut made = 0;
    for _ in 0..150 {
        let key = ["password", "a", &"k".repeat(dice.usize(1..60))][dice.usize(..3)].to_owned();
        let leaf = ["1", "\"***\"", "\"http://a:b@c\"", "\"\\\\\\\"\""][dice.usize(..4)];
        let list = format!("[{}]", vec![leaf; dice.usize(1..300)].join(","));
        let depth = dice.usize(1..40);
        let (text, format) = match dice.u8(..3) {
            0 => (aliases(dice.usize(1..8), dice.usize(1..8), &list), FileFormat::Yaml),
            1 => (
                format!("{}{list}{}\n", format!("{{{key}: ").repeat(depth), " }".repeat(depth)),
                FileFormat::Yaml,
            ),
            _ => (
                format!("[{}]\nx = {list}\n", vec![key.as_str(); depth].join(".")),
                FileFormat::Toml,
            ),
        };
        let value = nested(dice.usize(..24), &key, json!(vec!["\"\\"; dice.usize(..200)]));
        let change = set(vec!["new".into(); dice.usize(1..24)], value);
        made += usize::from(check_peak(&text, format, &change).is_ok());
    }
    assert!(made > 20, "only {made} edits were made");
}

#[test]
fn a_list_edit_parses_the_file_a_constant_number_of_times() {
    let styles = [
        (FileFormat::Yaml, "a:\n  - first # kept\n  - b"),
        (FileFormat::Yaml, "a:\r\n- first # kept\r\n- b\r\n"),
        (FileFormat::Yaml, "a: [first, b] # kept\n"),
        (FileFormat::Toml, "a = ['first', 'b'] # kept\n"),
        (FileFormat::Toml, "a = [\n  'first', # kept\n  'b',\n]\n"),
        (FileFormat::Toml, "a = [\n  'first', # kept\n  'b'\n]\n"),
        (FileFormat::Toml, "[[a]]\nurl = 'first' # kept\n"),
    ];
    for (format, text) in styles {
        let has_tables = text.starts_with("[[");
        let mut text = text.to_owned();
        // Appends, inserts, replaces, and removes in the middle and at the end.
        for numbers in [200..400, 0..400, 1..401, 200..401, 200..202, 0..0] {
            let names = ["first".to_owned()].into_iter().chain(numbers.map(|at| format!("n{at}")));
            let items =
                names.map(|name| if has_tables { json!({"url": name}) } else { json!(name) });
            let value: Json = items.collect();
            let mut budget = EditBudget::new(4 * (text.len() + value.to_string().len()));
            let changes = [set(vec!["a".into()], value)];
            text =
                crate::edit_with_budget(&text, "a", format, &DYNAMIC_SCHEMA, &changes, &mut budget)
                    .unwrap_or_else(|error| panic!("{error}: {text}"));
            assert!(text.contains("# kept"), "{text}");
        }
    }
}
