//! Reflection functions, and the internal functions that only preprocessed source calls.

use gtmpl_ng::{FuncError, Value};

use crate::functions::{Arguments, Outcome, VARIADIC, table};
use crate::{time_value, value};

table! { pub(super) TABLE:
    "typeOf", 1..=1 => |arguments| Ok(value::type_name(arguments.value(0)).into());
    "typeIs", 2..=2 => |arguments| {
        Ok((arguments.string(0)? == value::type_name(arguments.value(1))).into())
    };
    "typeIsLike", 2..=2 => |arguments| {
        let name = value::type_name(arguments.value(1));
        let wanted = arguments.string(0)?;
        Ok((wanted == name || name.strip_prefix('*') == Some(wanted)).into())
    };
    "kindOf", 1..=1 => |arguments| Ok(value::kind_name(arguments.value(0)).into());
    "kindIs", 2..=2 => |arguments| {
        Ok((arguments.string(0)? == value::kind_name(arguments.value(1))).into())
    };
    "deepEqual", 2..=2 => |arguments| {
        Ok(value::deep_equal(arguments.value(0), arguments.value(1)).into())
    };
}

table! { pub(super) INTERNAL:
    "_print", 1..=1 => |arguments| Ok(print_value(arguments.value(0)));
    "_assign", 2..=VARIADIC => assign;
    "_method", 2..=VARIADIC => call_method;
}

/// Returns what an action prints. Both a missing value and `nil` print as `<no value>`.
fn print_value(input: &Value) -> Value {
    match input {
        Value::Nil | Value::NoValue => Value::NoValue,
        other => value::to_printable(other.clone()),
    }
}

/// `_assign map value "key" …`: returns the map with `value` set at the key path.
fn assign(arguments: &Arguments) -> Outcome {
    let mut changed = arguments.value(0).clone();
    let mut place = &mut changed;
    for key in arguments.strings_from(2)? {
        match place {
            Value::Map(entries) => place = entries.entry(key.to_owned()).or_insert(Value::Nil),
            other => return Err(arguments.type_error("map[string]interface {}", other)),
        }
    }
    *place = arguments.value(1).clone();
    Ok(changed)
}

/// `_method receiver "Name" …`: calls a `time.Time` method that takes arguments.
fn call_method(arguments: &Arguments) -> Outcome {
    let name = arguments.string(1)?;
    let time = |index: usize| {
        let found = arguments.value(index);
        time_value::from_value(found).ok_or_else(|| arguments.type_error("time.Time", found))
    };
    let receiver = time(0)?;
    match (name, arguments.len()) {
        ("Format", 3) => Ok(receiver.format(arguments.string(2)?).into()),
        ("Before", 3) => Ok((receiver.instant() < time(2)?.instant()).into()),
        ("After", 3) => Ok((receiver.instant() > time(2)?.instant()).into()),
        ("Equal", 3) => Ok((receiver.instant() == time(2)?.instant()).into()),
        ("AddDate", 5) => {
            let [years, months, days] =
                [arguments.integer(2)?, arguments.integer(3)?, arguments.integer(4)?];
            let moved = receiver.add_date(years, months, days);
            Ok(time_value::into_value(moved.ok_or_else(|| arguments.error("date out of range"))?))
        }
        (name, count) => {
            let message = format!("wrong number of args for {name}: got {}", count - 2);
            Err(FuncError::Generic(message))
        }
    }
}
