//! Parses and evaluates a test on a single claim.

use std::borrow::Cow;

use go_compat::go_expression::{GoExpression, GoOperand, parse_operand};
use serde_json::Value;

use super::{ClaimOperator, ClaimPath, ClaimTest, Claims, item_lists, stringify_value};

impl ClaimTest {
    pub(super) fn from_call(name: &str, arguments: &[GoExpression<'_>]) -> Result<Self, String> {
        let (operator, count) = match name {
            "Equals" => (ClaimOperator::Equals, 2..=2),
            "Exists" => (ClaimOperator::Exists, 1..=1),
            "Prefix" => (ClaimOperator::Prefix, 2..=2),
            "Suffix" => (ClaimOperator::Suffix, 2..=2),
            "Contains" => (ClaimOperator::Contains, 2..=2),
            "SplitContains" => (ClaimOperator::SplitContains, 3..=3),
            "OneOf" => (ClaimOperator::OneOf, 2..=usize::MAX),
            _ => {
                return Err(format!(
                    "unknown function {name}: expected Equals, OneOf, Contains, SplitContains, Prefix, Suffix or Exists"
                ));
            }
        };
        if !count.contains(&arguments.len()) {
            return Err(format!(
                "{name} has {} arguments, expected {}",
                arguments.len(),
                count.start()
            ));
        }
        let texts = arguments.iter().map(|argument| match parse_operand(argument)? {
            GoOperand::Text(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            GoOperand::Integer(number) => Ok(number.to_string()),
            _ => Err(format!("{name} expects string arguments")),
        });
        let mut values = texts.collect::<Result<Vec<_>, String>>()?;
        let path = ClaimPath::parse(&values.remove(0));
        Ok(Self { operator, path, values, allows_unverified_email: false })
    }

    pub(super) fn needs_verified_email(&self) -> bool {
        self.path.is_email() && !self.allows_unverified_email
    }

    pub(super) fn reads_unverified_email(&self, claims: &Claims) -> bool {
        self.needs_verified_email() && claims.disowns_email(&self.path)
    }

    /// Returns `true` if the test is certainly true.
    pub(super) fn matches(&self, claims: &Claims) -> bool {
        let Some(claim) = claims.get(&self.path).filter(|claim| !claim.is_null()) else {
            return false;
        };
        match (self.operator, claim) {
            (ClaimOperator::Exists, _) => true,
            (ClaimOperator::Contains | ClaimOperator::OneOf, Value::Array(items)) => {
                items.iter().any(|item| self.values.iter().any(|value| equals_str(item, value)))
            }
            (_, Value::Array(_) | Value::Object(_)) => false,
            (ClaimOperator::Contains, claim) => {
                let (name, value) =
                    (self.path.leaf(), self.values.first().map_or("", String::as_str));
                string_forms(claim).any(|text| item_lists::contains(name, &text, value))
            }
            (_, claim) => self.matches_scalar(claim),
        }
    }

    /// Returns `true` if the test may be true: it certainly is, the value appears anywhere in the
    /// claim, or the claim was omitted.
    pub(super) fn may_match(&self, claims: &Claims) -> bool {
        if self.matches(claims) || claims.omitted_claim(&self.path).is_some() {
            return true;
        }
        let mut found = Vec::new();
        for end in 1..=self.path.0.len() {
            let name = self.path.0[..end].join(".");
            claims
                .0
                .get(&name)
                .into_iter()
                .for_each(|it| collect_values(it, &self.path.0[end..], &mut found));
        }
        found.into_iter().any(|claim| match self.operator {
            ClaimOperator::Exists => !claim.is_null(),
            _ => self.matches_scalar(claim) || self.matches_nested(claim),
        })
    }

    /// Returns `true` if an array or object contains a match at any depth.
    fn matches_nested(&self, claim: &Value) -> bool {
        let fits = |item: &Value| match self.operator {
            // Array items must match exactly, not by substring.
            ClaimOperator::Contains => self.values.iter().any(|value| equals_str(item, value)),
            _ => self.matches_scalar(item),
        };
        match claim {
            Value::Array(items) => items.iter().any(|item| fits(item) || self.matches_nested(item)),
            Value::Object(fields) => fields.iter().any(|(name, value)| {
                fits(&Value::String(name.clone())) || fits(value) || self.matches_nested(value)
            }),
            _ => false,
        }
    }

    /// Tests a scalar value.
    fn matches_scalar(&self, claim: &Value) -> bool {
        if matches!(claim, Value::Null | Value::Array(_) | Value::Object(_)) {
            return false;
        }
        let value = self.values.first().map_or("", String::as_str);
        string_forms(claim).any(|text| match self.operator {
            ClaimOperator::Exists => true,
            ClaimOperator::Equals | ClaimOperator::OneOf => {
                self.values.iter().any(|value| text == *value)
            }
            ClaimOperator::Prefix => text.starts_with(value),
            ClaimOperator::Suffix => text.ends_with(value),
            ClaimOperator::Contains => text.contains(value),
            ClaimOperator::SplitContains => match &*self.values {
                [separator, expected] if !separator.is_empty() => {
                    text.split(separator.as_str()).any(|part| part == expected)
                }
                _ => false,
            },
        })
    }
}

/// Collects all values at `path`. Arrays along the path contribute one value per item, and member
/// names may contain dots.
fn collect_values<'v>(value: &'v Value, path: &[String], found: &mut Vec<&'v Value>) {
    match value {
        _ if path.is_empty() => found.push(value),
        Value::Array(items) => items.iter().for_each(|item| collect_values(item, path, found)),
        Value::Object(fields) => {
            for end in 1..=path.len() {
                let inner = fields.get(&path[..end].join("."));
                inner.into_iter().for_each(|it| collect_values(it, &path[end..], found));
            }
        }
        _ => {}
    }
}

fn equals_str(value: &Value, expected: &str) -> bool {
    string_forms(value).any(|text| text == expected)
}

/// Returns the string forms of a value. A number such as `3.0` also matches its integer form.
fn string_forms(value: &Value) -> impl Iterator<Item = Cow<'_, str>> {
    let whole = value.as_f64().filter(|it| value.is_f64() && it.fract() == 0.0);
    let whole = whole.filter(|it| it.abs() < EXACT_INTEGER_MAX).map(|it| (it as i64).to_string());
    std::iter::once(stringify_value(value)).chain(whole.map(Cow::Owned))
}

/// 2^53. Larger numbers may have been rounded.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;
