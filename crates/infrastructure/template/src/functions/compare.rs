//! Go's comparison and print functions, overriding the engine's where those are more lenient or
//! lack structs.

use std::cmp::Ordering;

use gtmpl_ng::{FuncError, NumberKind, Value, funcs};

use crate::functions::{Arguments, Outcome, VARIADIC, table};
use crate::value;

table! { pub(super) TABLE:
    "eq", 1..=VARIADIC => equal;
    "ne", 2..=2 => |arguments| Ok((!equal_values(arguments, 0, 1)?).into());
    "lt", 2..=2 => |arguments| Ok((compare_arguments(arguments)? == Some(Ordering::Less)).into());
    "le", 2..=2 => |arguments| Ok(compare_arguments(arguments)?.is_some_and(Ordering::is_le).into());
    "gt", 2..=2 => |arguments| Ok((compare_arguments(arguments)? == Some(Ordering::Greater)).into());
    "ge", 2..=2 => |arguments| Ok(compare_arguments(arguments)?.is_some_and(Ordering::is_ge).into());
    "print", 0..=VARIADIC => |arguments| funcs::print(&printable_arguments(arguments));
    "println", 0..=VARIADIC => |arguments| funcs::println(&printable_arguments(arguments));
    "printf", 1..=VARIADIC => printf;
    "html", 0..=VARIADIC => |arguments| funcs::html(&printable_arguments(arguments));
    "js", 0..=VARIADIC => |arguments| funcs::js(&printable_arguments(arguments));
    "urlquery", 0..=VARIADIC => |arguments| funcs::urlquery(&printable_arguments(arguments));
}

/// The kinds that Go's comparison functions distinguish.
#[derive(PartialEq)]
enum Basic {
    Bool,
    Integer,
    Float,
    Text,
    Nil,
    Other,
}

fn basic_kind(value: &Value) -> Basic {
    match value {
        Value::Bool(_) => Basic::Bool,
        Value::String(_) => Basic::Text,
        Value::NoValue | Value::Nil => Basic::Nil,
        Value::Number(number) => match number.kind() {
            NumberKind::Float(_) => Basic::Float,
            _ => Basic::Integer,
        },
        _ => Basic::Other,
    }
}

fn equal(arguments: &Arguments) -> Outcome {
    if arguments.len() == 1 {
        return Err(arguments.error("missing argument for comparison"));
    }
    for index in 1..arguments.len() {
        if equal_values(arguments, 0, index)? {
            return Ok(true.into());
        }
    }
    Ok(false.into())
}

fn equal_values(arguments: &Arguments, left: usize, right: usize) -> Result<bool, FuncError> {
    let (left, right) = (arguments.value(left), arguments.value(right));
    match (basic_kind(left), basic_kind(right)) {
        (Basic::Nil, Basic::Nil) => Ok(true),
        (Basic::Nil, _) | (_, Basic::Nil) => Ok(false),
        (Basic::Other, Basic::Other)
            if matches!(
                (left, right),
                (Value::Array(_) | Value::Map(_), _) | (_, Value::Array(_) | Value::Map(_))
            ) =>
        {
            let name = value::type_name(left);
            Err(arguments.error(format!("non-comparable type {name}")))
        }
        (one, other) if one == other => Ok(left == right),
        _ => Err(arguments.error("incompatible types for comparison")),
    }
}

fn compare_arguments(arguments: &Arguments) -> Result<Option<Ordering>, FuncError> {
    let (left, right) = (arguments.value(0), arguments.value(1));
    if basic_kind(left) != basic_kind(right) {
        return Err(arguments.error("incompatible types for comparison"));
    }
    match (left, right) {
        (Value::String(left), Value::String(right)) => Ok(Some(left.cmp(right))),
        (Value::Number(left), Value::Number(right)) => Ok(left.partial_cmp(right)),
        _ => Err(arguments.error("invalid type for comparison")),
    }
}

fn printf(arguments: &Arguments) -> Outcome {
    let format = arguments.string(0)?;
    let is_simple = !format.contains(['*', '[']);
    let needs_care = |verb| matches!(verb, 'T' | 'f' | 'F' | 'e' | 'E' | 'g' | 'G');
    if !is_simple || !format.contains(needs_care) {
        return funcs::printf(&printable_arguments(arguments));
    }
    funcs::printf(&rewrite_typed_verbs(format, arguments))
}

/// Replaces the verbs that depend on Go's types with `%s`: `%T`, and float verbs with an integer
/// argument.
fn rewrite_typed_verbs(format: &str, arguments: &Arguments) -> Vec<Value> {
    let mut values = printable_arguments(arguments);
    let mut rewritten = String::with_capacity(format.len());
    let mut argument = 0;
    let mut rest = format;
    while let Some(start) = rest.find('%') {
        let after = &rest[start + 1..];
        let flags =
            after.find(|symbol: char| !"+-# 0123456789.".contains(symbol)).unwrap_or(after.len());
        let verb = after[flags..].chars().next();
        rewritten.push_str(&rest[..start + 1]);
        if verb != Some('%') {
            argument += 1;
        }
        let found = arguments.value(argument);
        let replaced = match verb {
            _ if argument >= values.len() => None,
            Some('T') => Some(value::type_name(found).to_owned()),
            Some(verb @ ('f' | 'F' | 'e' | 'E' | 'g' | 'G'))
                if basic_kind(found) == Basic::Integer =>
            {
                Some(format!("%!{verb}({}={found})", value::type_name(found)))
            }
            _ => None,
        };
        match replaced {
            Some(text) => {
                rewritten.push('s');
                values[argument] = Value::String(text);
            }
            None => {
                rewritten.push_str(&after[..flags]);
                rewritten.extend(verb);
            }
        }
        rest = &after[flags + verb.map_or(0, char::len_utf8)..];
    }
    rewritten.push_str(rest);
    values[0] = Value::String(rewritten);
    values
}

fn printable_arguments(arguments: &Arguments) -> Vec<Value> {
    arguments.values.iter().cloned().map(value::to_printable).collect()
}
