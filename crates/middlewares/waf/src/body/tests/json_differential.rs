//! The rules must see the values that an upstream's JSON parser sees.

use fastrand::Rng;
use serde_json::{Number, Value};

use super::{check, read};

#[test]
fn json_parser_agrees_with_serde_json_on_random_documents() {
    let mut valid = 0;
    for seed in 0..10_000 {
        let random = &mut Rng::with_seed(seed);
        let mut body: Vec<char> = document(random, 3).chars().collect();
        if random.bool() {
            let at = random.usize(..body.len());
            let letter = random.choice(b"{}[],:\"\\ \n\x0c\0/'-.0eux").map(|it| char::from(*it));
            body.splice(at..at + random.usize(..2), letter.filter(|_| random.bool()));
        }
        valid += usize::from(compare(&String::from_iter(body)));
    }
    assert!((5000..9000).contains(&valid), "{valid} valid documents");
}

/// `serde_json` rejects lone surrogates, but Go, Python and JavaScript accept them.
#[test]
fn lone_json_surrogate_is_replaced_without_dropping_next_character() {
    let units = [0x3c, 0xd83d, 0xde00, 0xffff];
    for case in 0..64 {
        let text = [units[case % 4], units[case / 4 % 4], units[case / 16]];
        let escapes = text.map(|unit| format!("\\u{unit:04x}")).concat();
        check(
            "application/json",
            &format!("\"{escapes}\""),
            &[("json", &String::from_utf16_lossy(&text))],
        );
    }
}

/// Returns `true` if both parsers accept the body.
fn compare(body: &str) -> bool {
    let (contents, result) = read("application/json", body);
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("UTF-8");
    let mut found: Vec<_> = contents
        .arguments
        .iter()
        .map(|(name, value)| (text(name), canonical(&text(value))))
        .collect();
    let Ok(value) = serde_json::from_str::<Value>(body) else {
        // The WAF also accepts and inspects lone surrogates, and numbers such as `01`.
        let is_lenient = |(name, value): &(String, String)| {
            let is_numeric =
                !value.is_empty() && value.chars().all(|it| "0123456789+-.eE".contains(it));
            format!("{name}{value}").contains('\u{fffd}')
                || is_numeric && value.parse::<Number>().is_err()
        };
        assert!(
            result.is_err() || body.trim().is_empty() || found.iter().any(is_lenient),
            "{body}"
        );
        return false;
    };
    let mut expected = flatten("json", &value);
    for arguments in [&mut found, &mut expected] {
        arguments.retain(|(_, value)| !value.is_empty());
        arguments.sort();
    }
    assert_eq!((result, found), (Ok(()), expected), "{body}");
    true
}

fn flatten(name: &str, value: &Value) -> Vec<(String, String)> {
    let child = |key: &str, value: &Value| flatten(&format!("{name}.{key}"), value);
    match value {
        Value::Object(members) => members.iter().flat_map(|(key, it)| child(key, it)).collect(),
        Value::Array(items) => {
            items.iter().enumerate().flat_map(|(at, it)| child(&at.to_string(), it)).collect()
        }
        Value::Null => Vec::new(),
        Value::String(text) => vec![(name.to_owned(), canonical(text))],
        other => vec![(name.to_owned(), other.to_string())],
    }
}

/// `serde_json` does not keep the spelling of numbers.
fn canonical(text: &str) -> String {
    text.parse::<Number>().map_or_else(|_| text.to_owned(), |number| number.to_string())
}

/// Keys differ in two places, so that one mutation creates no duplicate, which `Value` would drop.
fn document(random: &mut Rng, depth: u8) -> String {
    let children = 0..random.usize(..4);
    let value = match random.u8(..if depth == 0 { 2 } else { 6 }) {
        0 => {
            pick(random, "true|false|null|0|-0|12|-1.50|2E+3|1e-2|18446744073709551616").to_owned()
        }
        1 => format!("\"{}\"", string(random)),
        2 | 3 => {
            format!("[{}]", Vec::from_iter(children.map(|_| document(random, depth - 1))).join(","))
        }
        _ => {
            let member =
                |at| format!("\"{at}{at}{}\":{}", string(random), document(random, depth - 1));
            format!("{{{}}}", Vec::from_iter(children.map(member)).join(","))
        }
    };
    [pick(random, "|| |\r\n"), &value, pick(random, "||\t")].concat()
}

fn string(random: &mut Rng) -> String {
    let pieces = r#"a|é|😀| |,|]|}|\"|\\|\/|\b|\f|\n|\r|\t|\u0000|\u003C|\ud83d\uDE00"#;
    (0..random.usize(..4)).map(|_| pick(random, pieces)).collect()
}

fn pick(random: &mut Rng, choices: &'static str) -> &'static str {
    random.choice(Vec::from_iter(choices.split('|'))).expect("a choice")
}
