//! Traefik's template functions: sprig v3.2.3 and two of its own.
//!
//! Each file registers its functions in one `TABLE` of name, arity and implementation. A function
//! sees only its arguments, and must not depend on the template, files or configuration.

mod case_conversion;
mod certificates;
mod compare;
mod crypto;
mod dates;
mod decimal;
mod defaults;
mod dicts;
mod encoding;
mod json;
mod lists;
mod math;
mod network;
mod paths;
mod random;
mod reflection;
mod regex;
mod semver;
mod strings;

use std::collections::HashMap;
use std::ops::RangeInclusive;

use gtmpl_ng::{Func, FuncError, Number, NumberKind, Template, Value};

use crate::value;

/// The sprig features that this crate does not support, each with the reason.
pub const UNSUPPORTED: &[(&str, &str)] = &[(
    "genPrivateKey \"dsa\"",
    "DSA is withdrawn (FIPS 186-5) and the cryptographic library has no DSA key generation",
)];

/// Returns the sorted names of all functions, excluding Go's built-ins such as `printf`.
pub fn names() -> Vec<&'static str> {
    let mut names: Vec<_> =
        TABLES.iter().flat_map(|table| table.iter().map(|(name, _)| *name)).collect();
    names.sort_unstable();
    names
}

pub(crate) fn register(template: &mut Template) {
    for table in TABLES.iter().chain([&compare::TABLE, &reflection::INTERNAL]) {
        template.add_funcs(table);
    }
}

type Table = &'static [(&'static str, Func)];

type Outcome = Result<Value, FuncError>;

const TABLES: &[Table] = &[
    certificates::TABLE,
    crypto::TABLE,
    dates::TABLE,
    defaults::TABLE,
    dicts::TABLE,
    encoding::TABLE,
    json::TABLE,
    lists::TABLE,
    math::TABLE,
    network::TABLE,
    paths::TABLE,
    random::TABLE,
    reflection::TABLE,
    regex::TABLE,
    semver::TABLE,
    strings::TABLE,
    case_conversion::TABLE,
];

/// The maximum arity of a variadic function.
const VARIADIC: usize = usize::MAX;

/// Builds a registration table; the number of arguments is checked before each call.
macro_rules! table {
    ($visibility:vis $table:ident: $($name:literal, $arity:expr => $function:expr;)*) => {
        $visibility const $table: $crate::functions::Table = &[$(($name, |values| {
            $crate::functions::call($name, $arity, $function, values)
        })),*];
    };
}
use table;

fn call(
    function_name: &'static str,
    arity: RangeInclusive<usize>,
    function: fn(&Arguments) -> Outcome,
    values: &[Value],
) -> Outcome {
    if !arity.contains(&values.len()) {
        let expected = match (*arity.start(), *arity.end()) {
            (min, VARIADIC) => format!("at least {min}"),
            (min, max) if min == max => min.to_string(),
            (min, max) => format!("{min} to {max}"),
        };
        let message = format!(
            "wrong number of args for {function_name}: want {expected} got {}",
            values.len()
        );
        return Err(FuncError::Generic(message));
    }
    function(&Arguments { function_name, values })
}

/// The arguments of one call, with conversions to the function's Go parameter types.
struct Arguments<'a> {
    function_name: &'static str,
    values: &'a [Value],
}

impl<'a> Arguments<'a> {
    fn len(&self) -> usize {
        self.values.len()
    }

    fn value(&self, index: usize) -> &'a Value {
        self.values.get(index).unwrap_or(&Value::NoValue)
    }

    fn values_from(&self, index: usize) -> &'a [Value] {
        self.values.get(index..).unwrap_or_default()
    }

    fn string(&self, index: usize) -> Result<&'a str, FuncError> {
        match self.value(index) {
            Value::String(text) => Ok(text),
            other => Err(self.type_error("string", other)),
        }
    }

    fn strings_from(&self, index: usize) -> Result<Vec<&'a str>, FuncError> {
        (index..self.len()).map(|index| self.string(index)).collect()
    }

    fn bool(&self, index: usize) -> Result<bool, FuncError> {
        match self.value(index) {
            Value::Bool(flag) => Ok(*flag),
            other => Err(self.type_error("bool", other)),
        }
    }

    fn integer(&self, index: usize) -> Result<i64, FuncError> {
        match self.value(index) {
            Value::Number(number) => match number.kind() {
                // Go accepts a constant such as 2.0 where an integer is required.
                NumberKind::Float(number) if number.fract() == 0.0 && number.abs() < 9e15 => {
                    Ok(number as i64)
                }
                _ => number.as_i64().ok_or_else(|| self.type_error("int", self.value(index))),
            },
            other => Err(self.type_error("int", other)),
        }
    }

    /// Returns a count. A negative one is an error, as in Go.
    fn non_negative_integer(&self, index: usize) -> Result<usize, FuncError> {
        let number = self.integer(index)?;
        usize::try_from(number).map_err(|_| self.error(format!("negative count {number}")))
    }

    fn map(&self, index: usize) -> Result<&'a HashMap<String, Value>, FuncError> {
        match self.value(index) {
            Value::Map(entries) => Ok(entries),
            other => Err(self.type_error("map[string]interface {}", other)),
        }
    }

    fn maps_from(&self, index: usize) -> Result<Vec<&'a HashMap<String, Value>>, FuncError> {
        (index..self.len()).map(|index| self.map(index)).collect()
    }

    /// Returns a list, for parameters that sprig inspects by reflection.
    fn list(&self, index: usize) -> Result<&'a [Value], FuncError> {
        match self.value(index) {
            Value::Array(items) => Ok(items),
            other => {
                let kind = value::kind_name(other);
                Err(self.error(format!("cannot find {} on type {kind}", self.function_name)))
            }
        }
    }

    /// Converts bytes to a string. Unlike Go, this requires valid UTF-8.
    fn decode_utf8(&self, bytes: impl Into<Vec<u8>>) -> Outcome {
        String::from_utf8(bytes.into())
            .map(Value::String)
            .map_err(|_| self.error("the result is not valid UTF-8"))
    }

    /// Rejects a result that would exceed the size limit, before it is allocated.
    fn check_size(&self, size: usize) -> Result<(), FuncError> {
        match gtmpl_ng::limits::active().function_output {
            Some(limit) if size > limit => {
                Err(self
                    .error(format!("a result of {size} bytes is more than the {limit} allowed")))
            }
            _ => Ok(()),
        }
    }

    fn error(&self, message: impl std::fmt::Display) -> FuncError {
        FuncError::Generic(format!("error calling {}: {message}", self.function_name))
    }

    fn type_error(&self, expected: &str, found: &Value) -> FuncError {
        let found = match found {
            Value::NoValue => {
                return self.error(format!("invalid value; expected {expected}"));
            }
            found => value::type_name(found),
        };
        self.error(format!("wrong type for value; expected {expected}; got {found}"))
    }
}

/// Returns the value of an integer, whether the engine stores it as signed or unsigned.
fn integer_value(number: &Number) -> Option<i64> {
    match number.kind() {
        NumberKind::Float(_) => None,
        _ => number.as_i64(),
    }
}

#[cfg(test)]
mod tests;
