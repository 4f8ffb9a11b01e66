//! Derives the mutations from the samples. `NAME` in a sample stands for a unique name.

use std::fmt;

use anyhow::{Context, Result};
use serde_json::{Value, json};

/// A sample with one value replaced.
pub(super) struct Mutation {
    /// No two mutations share an object, so none has a last known good version.
    pub(super) name: String,
    /// The JSON pointer to the value.
    pub(super) pointer: String,
    pub(super) original: Value,
    pub(super) replacement: Value,
    pub(super) file: Value,
    pub(super) uses_tls: bool,
}

impl fmt::Display for Mutation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {} instead of {}", self.pointer, self.replacement, self.original)
    }
}

pub(super) fn list_all() -> Result<Vec<Mutation>> {
    let samples: Vec<Value> = serde_json::from_str(include_str!("samples.json"))?;
    let mut mutations = Vec::new();
    for sample in &samples {
        let routed = with_router(sample);
        let uses_tls =
            sample["http"].is_null() || sample["http"]["routers"]["NAME"]["tls"].is_object();
        // The first two levels are sections, such as `/http/routers`.
        let values = descendants(sample, "").into_iter();
        for (pointer, original) in values.filter(|(pointer, _)| pointer.matches('/').count() > 2) {
            for replacement in replacements(original) {
                let mut file = routed.clone();
                *file.pointer_mut(&pointer).context("a key has a slash")? = replacement.clone();
                mutations.push(Mutation {
                    name: format!("m{}", mutations.len()),
                    pointer: pointer.clone(),
                    original: original.clone(),
                    replacement,
                    file,
                    uses_tls,
                });
            }
        }
    }
    Ok(mutations)
}

/// Adds a router that uses the sample's objects, unless it has one.
fn with_router(sample: &Value) -> Value {
    let (protocol, matcher) =
        if sample["tcp"].is_null() { ("http", "Host") } else { ("tcp", "HostSNI") };
    let has = |section: &str| sample[protocol][section].is_object();
    let mut file = sample.clone();
    if has("routers") {
        return file;
    }
    let router = &mut file[protocol]["routers"]["NAME"];
    router["rule"] = json!(format!("{matcher}(`NAME.test`)"));
    router["service"] = json!(if has("services") { "NAME" } else { "app" });
    if has("middlewares") {
        router["middlewares"] = json!(["NAME"]);
    }
    if sample["tls"]["options"].is_object() {
        router["tls"] = json!({"options": "NAME"});
    } else if sample["http"].is_null() {
        router["tls"] = json!({});
    }
    file
}

fn descendants<'a>(value: &'a Value, pointer: &str) -> Vec<(String, &'a Value)> {
    let mut found = vec![(pointer.to_owned(), value)];
    for (key, child) in value.as_object().into_iter().flatten() {
        found.extend(descendants(child, &format!("{pointer}/{key}")));
    }
    for (index, child) in value.as_array().into_iter().flatten().enumerate() {
        found.extend(descendants(child, &format!("{pointer}/{index}")));
    }
    found
}

/// Returns the empty value of each type, and `original` written as other types.
fn replacements(original: &Value) -> Vec<Value> {
    let mut values = vec![Value::Null, json!(""), json!([]), json!({}), json!(0), json!(false)];
    match original {
        Value::Bool(flag) => values.extend([json!(flag.to_string()), json!(f64::from(*flag))]),
        Value::Number(number) => values.extend([json!(number.to_string()), json!(number.as_f64())]),
        Value::String(text) => values.extend(text.parse::<u64>().map(Value::from)),
        Value::Array(items) => {
            if let Some(first) = items.first() {
                values.extend([
                    first.clone(),
                    json!({"0": first}),
                    json!({"a": first}),
                    json!([first, ""]),
                ]);
            }
            if let [Value::String(first), Value::String(second)] = &items[..] {
                values.push(json!(format!("{first}, {second}")));
            }
        }
        Value::Object(_) | Value::Null => values.push(json!(true)),
    }
    values.retain(|value| value != original);
    values
}
